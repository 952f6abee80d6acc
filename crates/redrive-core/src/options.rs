//! Engine settings that [`Policy`](crate::policy::Policy) has no field for.

/// Further settings of a processor. The default turns all of them off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Whether the concurrency limit adapts to the handler, with `Policy::concurrency` as its
    /// ceiling.
    pub adaptive_concurrency: bool,
    /// Which failures open the circuit breaker.
    pub breaker_counts: BreakerCounts,
    /// The event id of a record that has no configured one.
    pub default_id: DefaultId,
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

    /// Sets [`Self::default_id`].
    #[must_use]
    pub fn with_default_id(self, default_id: DefaultId) -> Self {
        Self { default_id, ..self }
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
