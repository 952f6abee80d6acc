//! Engine settings that [`Policy`](crate::policy::Policy) has no field for.

use std::sync::Arc;

use crate::batch::BatchLimits;
use crate::guard::Precision;
use crate::tenant::TenantLimits;

/// Further settings of a processor. The default turns all of them off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Whether the concurrency limit adapts to the handler, with `Policy::concurrency` as its
    /// ceiling.
    pub adaptive_concurrency: bool,
    /// Which failures open the circuit breaker.
    pub breaker_counts: BreakerCounts,
    /// When those failures open it.
    pub breaker_rule: BreakerRule,
    /// The event id of a record that has no configured one.
    pub default_id: DefaultId,
    /// Which earlier records a finished record waits for before it is committed.
    pub commit_order: CommitOrder,
    /// The precision of versions that are timestamps.
    pub version_precision: Precision,
    /// The bounds of [`CommitOrder::Key`].
    pub out_of_order: OutOfOrderLimits,
    /// The bytes that the worker's admitted records, results and held records may take.
    pub memory_bytes: Option<usize>,
    /// If set, executions are emitted as batches instead of one by one.
    pub batch: Option<BatchLimits>,
    /// Whether a value can be a change event that lacks unchanged columns.
    pub partial_rows: bool,
    /// If set, tenants are isolated from each other.
    #[doc(hidden)]
    pub tenants: Option<Arc<TenantLimits>>,
}

impl Options {
    /// Sets [`Self::adaptive_concurrency`].
    #[must_use]
    pub fn with_adaptive_concurrency(self, adaptive_concurrency: bool) -> Self {
        Self {
            adaptive_concurrency,
            ..self
        }
    }

    /// Sets [`Self::breaker_counts`].
    #[must_use]
    pub fn with_breaker_counts(self, breaker_counts: BreakerCounts) -> Self {
        Self {
            breaker_counts,
            ..self
        }
    }

    /// Sets [`Self::breaker_rule`].
    #[must_use]
    pub fn with_breaker_rule(self, breaker_rule: BreakerRule) -> Self {
        Self {
            breaker_rule,
            ..self
        }
    }

    /// Sets [`Self::default_id`].
    #[must_use]
    pub fn with_default_id(self, default_id: DefaultId) -> Self {
        Self { default_id, ..self }
    }

    /// Sets [`Self::version_precision`].
    #[must_use]
    pub fn with_version_precision(self, version_precision: Precision) -> Self {
        Self {
            version_precision,
            ..self
        }
    }

    /// Sets [`Self::commit_order`].
    #[must_use]
    pub fn with_commit_order(self, commit_order: CommitOrder) -> Self {
        Self {
            commit_order,
            ..self
        }
    }

    /// Sets [`Self::batch`].
    #[must_use]
    pub fn with_batch(self, batch: Option<BatchLimits>) -> Self {
        Self { batch, ..self }
    }

    /// Sets [`Self::memory_bytes`].
    #[must_use]
    pub fn with_memory_bytes(self, bytes: usize) -> Self {
        Self {
            memory_bytes: Some(bytes),
            ..self
        }
    }
}

/// Which earlier records of its lane a finished record waits for before it is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommitOrder {
    /// All of them.
    #[default]
    Partition,
    /// Only those of its own key.
    Key,
}

/// The bounds of [`CommitOrder::Key`]. The simulation lowers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfOrderLimits {
    /// The longest list of finished offsets in the offset metadata.
    pub metadata_bytes: usize,
    /// The most records of a lane that queue behind their keys without taking a slot of the window.
    pub queued: usize,
}

impl Default for OutOfOrderLimits {
    fn default() -> Self {
        Self {
            // A quarter of the broker's default `offset.metadata.max.bytes`.
            metadata_bytes: 1_024,
            // Every commit visits these records, and their state entry stays below 200 kB.
            queued: 20_000,
        }
    }
}

/// Which failures open the circuit breaker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerCounts {
    /// Every transient, throttled or unknown failure.
    #[default]
    Failures,
    /// Only failed connections, timeouts, 401, 408, 429 and 502 to 504. A failed connection costs a
    /// record no attempt.
    Outages,
}

/// When a circuit breaker that counts [outages](BreakerCounts::Outages) opens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerRule {
    /// At the thresholds `failing`, `over` and `min`. The topology sets at least one of them.
    #[default]
    Thresholds,
    /// Only after an unusually long run of failures. Any success closes it.
    Automatic,
}

/// The event id of a record that has no configured one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DefaultId {
    /// `topic/partition/offset`. It repeats when the topic is recreated, and in every pipeline that
    /// reads the topic.
    #[default]
    Origin,
    /// `topic/partition/offset-hash`, with a hash of the record's timestamp, key and value.
    Unique {
        /// Also hashed, so that pipelines on one source get different ids: `<app>.<pipeline>`.
        scope: String,
    },
}
