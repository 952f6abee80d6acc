//! The applied and attempted versions and the held records of keys. Times are epoch milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use utoipa::ToSchema;

use super::collect::{AppliedVersion, CollectedKey, HeldRecordInfo, StateCollector};
use super::hold_reason;
use super::record_ref::RecordRef;
use redrive_core::config::policy::{OrderMode, OrderPolicy};
use redrive_core::config::tenant::Tenant;
use redrive_core::record::position::Partition;
use redrive_core::redact::{Redacted, Redactor};
use redrive_core::state::guard::Version;
use redrive_core::state::{Blocker, DeadPredecessor, Stop};
use redrive_core::time::format_duration;

/// The state of the requested keys.
#[derive(Debug, Serialize)]
pub struct KeysReport {
    pub pipeline: String,
    pub keys: Vec<KeyReport>,
    pub unknown: Vec<UnknownKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forget_after: Option<String>,
    #[serde(skip)]
    pub has_applied_versions: bool,
}

/// A key without state.
#[derive(Debug, Serialize)]
pub struct UnknownKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_topic: Option<String>,
    pub key: Redacted,
    pub key_base64: Redacted,
}

/// One key in one task.
#[derive(Debug, Serialize)]
pub struct KeyReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_topic: Option<String>,
    pub key: Redacted,
    pub key_base64: Redacted,
    pub partition: i32,
    pub applied: Option<AppliedReport>,
    /// A version above the applied one that may have taken effect. Older versions are stale.
    pub attempted_version: Option<i64>,
    /// With offsets, the versions that have failed and that no later record has replaced.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unresolved: Vec<i64>,
    /// The earliest time at which the key's state can expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<i64>,
    pub waiting: Vec<OriginReport>,
    /// Inclusive ranges of versions that wait in a tier because the held-record limit was reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aside: Vec<(i64, i64)>,
    pub dead: Option<OriginReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<KeyStop>,
    pub held: Vec<HeldReport>,
    #[serde(skip)]
    pub held_count: usize,
    /// That of its held records, without masks.
    #[serde(skip)]
    pub(crate) tenant: Tenant,
    /// The key without its topic and without masks.
    #[serde(skip)]
    pub(crate) bytes: Vec<u8>,
    /// As the state topic has it: with `sources`, after its topic.
    #[serde(skip)]
    pub(crate) stored_key: Vec<u8>,
    pub unreadable: Vec<Redacted>,
    /// The version to skip to, if missing versions block the key and none waits in a tier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skip_to: Option<i64>,
    /// The key as the argument of a suggested command, unless it is masked.
    #[serde(skip)]
    pub argument: Option<String>,
}

/// The dead letter that has stopped a key under `guard = "strict"`.
#[derive(Debug, Serialize, ToSchema)]
pub struct KeyStop {
    /// The key continues when this case is replayed successfully or closed.
    pub case: String,
    pub since: i64,
}

impl From<&Stop> for KeyStop {
    fn from(stop: &Stop) -> Self {
        Self {
            case: stop.case.to_string(),
            since: stop.since.as_millis(),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct AppliedReport {
    /// `None` if the sequence has started but no version is applied yet.
    pub version: Option<i64>,
    pub first: Option<i64>,
    pub at: i64,
    #[serde(flatten)]
    pub origin: RecordRef,
}

#[derive(Debug, Serialize)]
pub struct OriginReport {
    #[serde(flatten)]
    pub origin: RecordRef,
    pub version: Option<i64>,
}

#[derive(Debug, Serialize)]
pub struct HeldReport {
    pub place: i64,
    pub version: Option<i64>,
    pub origin: String,
    pub since: i64,
    pub why: String,
    /// Processing time left. An upper bound, since the task's clock is recorded once a minute.
    pub gap_left_ms: Option<u64>,
}

impl KeysReport {
    pub fn of(
        pipeline: &str,
        order: &OrderPolicy,
        wanted: &BTreeSet<Vec<u8>>,
        gathered: &StateCollector,
        max_held: usize,
        redactor: &Redactor,
    ) -> Self {
        let known: BTreeSet<&Vec<u8>> = gathered.keys.keys().map(|(key, _)| key).collect();
        let unknown = wanted.iter().filter(|key| !known.contains(key));
        let unknown = unknown.map(|key| UnknownKey {
            source_topic: gathered.topic(key),
            key: gathered.shown(key, redactor),
            key_base64: gathered.base64(key, redactor),
        });
        let keys = gathered.keys.iter();
        let keys = keys.map(|((key, partition), of_key)| {
            KeyReport::of(
                order,
                (key, *partition),
                of_key,
                gathered,
                max_held,
                redactor,
            )
        });
        Self {
            pipeline: pipeline.to_owned(),
            keys: keys.collect(),
            unknown: unknown.collect(),
            forget_after: order.forget_after.map(format_duration),
            has_applied_versions: order.is_guarded() && !order.uses_offsets(),
        }
    }
}

/// The task's last recorded processing time.
pub(super) fn clock_of(clocks: &BTreeMap<Partition, Duration>, partition: Partition) -> Duration {
    clocks.get(&partition).copied().unwrap_or_default()
}

impl KeyReport {
    fn of(
        order: &OrderPolicy,
        (key, partition): (&[u8], Partition),
        of_key: &CollectedKey,
        gathered: &StateCollector,
        max_held: usize,
        redactor: &Redactor,
    ) -> Self {
        let clock = clock_of(&gathered.clocks, partition);
        let origin = |origin: &redrive_core::record::position::Origin, version: Option<Version>| {
            OriginReport {
                origin: of_key.record_at(origin),
                version: version.map(|version| version.0),
            }
        };
        let applied = of_key.applied.as_ref().map(|applied| applied.version);
        let attempted = of_key.attempted.filter(|version| {
            matches!(order.mode, OrderMode::Latest(_)) && Some(*version) > applied
        });
        let waiting = of_key.blockers.waiting.iter();
        let dead = of_key.blockers.dead.as_ref();
        Self {
            source_topic: gathered.topic(key),
            key: gathered.shown(key, redactor),
            key_base64: gathered.base64(key, redactor),
            bytes: gathered.topics.split(key).1.to_vec(),
            stored_key: key.to_vec(),
            partition: partition.0,
            applied: of_key
                .applied
                .as_ref()
                .map(|applied| AppliedReport::of(applied, of_key)),
            attempted_version: attempted.map(|version| version.0),
            unresolved: of_key.unresolved.iter().map(|version| version.0).collect(),
            kept_until: of_key
                .applied
                .as_ref()
                .and_then(|applied| Some(applied.at.plus(order.forget_after?).as_millis())),
            waiting: waiting
                .map(
                    |Blocker {
                         origin: of,
                         version,
                     }| origin(of, *version),
                )
                .collect(),
            aside: of_key
                .blockers
                .aside
                .iter()
                .map(|run| (*run.start(), *run.end()))
                .collect(),
            dead: dead.map(
                |DeadPredecessor {
                     origin: of,
                     version,
                     ..
                 }| origin(of, *version),
            ),
            stop: of_key.stop.as_ref().map(KeyStop::from),
            held: of_key
                .held
                .iter()
                .take(max_held)
                .map(|(place, held)| HeldReport::of(order, of_key, (*place, held), clock))
                .collect(),
            held_count: of_key.held_count(),
            tenant: of_key.tenant.clone(),
            unreadable: of_key
                .unreadable
                .values()
                .map(|problem| redactor.quoting_key(problem, key))
                .collect(),
            skip_to: hold_reason::skips_to(order, of_key).map(|to| to.0),
            argument: gathered.topics.arguments(key, redactor),
        }
    }
}

impl AppliedReport {
    fn of(applied: &AppliedVersion, of_key: &CollectedKey) -> Self {
        let AppliedVersion {
            version,
            first,
            at,
            origin,
        } = applied;
        let is_applied = first.is_none_or(|first| *version >= first);
        Self {
            version: is_applied.then_some(version.0),
            first: first.map(|first| first.0),
            at: at.as_millis(),
            origin: of_key.record_at(origin),
        }
    }
}

impl HeldReport {
    fn of(
        order: &OrderPolicy,
        of_key: &CollectedKey,
        (place, held): (i64, &HeldRecordInfo),
        clock: Duration,
    ) -> Self {
        let counts = order.mode.is_contiguous();
        Self {
            place,
            version: counts.then_some(place),
            origin: held.origin.to_string(),
            since: held.since.as_millis(),
            why: hold_reason::held(order, of_key, place),
            gap_left_ms: counts.then(|| millis(held.due.saturating_sub(clock))),
        }
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
