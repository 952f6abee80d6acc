//! The keys that are stopped or have held or waiting records, oldest first.

use serde::Serialize;

use super::collect::{CollectedKey, StateCollector};
use super::report::{KeyStop, clock_of, millis};
use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::position::Partition;
use redrive_core::redact::{Redacted, Redactor};
use redrive_core::time::Timestamp;

#[derive(Debug, Serialize)]
pub struct HeldKeyList {
    pub pipeline: String,
    pub keys: Vec<HeldKeyRow>,
    /// The number of keys omitted because of the limit.
    pub left_off: usize,
    /// Whether the keys are masked.
    #[serde(skip)]
    pub is_masked: bool,
}

#[derive(Debug, Serialize)]
pub struct HeldKeyRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_topic: Option<String>,
    pub key: Redacted,
    pub key_base64: Redacted,
    pub partition: i32,
    pub held: usize,
    pub waiting: usize,
    /// When the key stopped, or its oldest record began to be held or to wait.
    pub since: i64,
    /// Upper bound on the processing time until the next gap can time out.
    pub gap_left_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<KeyStop>,
    #[serde(skip)]
    pub(crate) key_bytes: Vec<u8>,
}

impl HeldKeyList {
    pub fn of(
        pipeline: &str,
        order: &OrderPolicy,
        gathered: &StateCollector,
        limit: usize,
        redactor: &Redactor,
    ) -> Self {
        let keys = gathered.keys.iter().filter(|(_, of_key)| of_key.holds());
        let mut keys: Vec<_> = keys
            .map(|(at, of_key)| (of_key.since(), at, of_key))
            .collect();
        keys.sort_unstable_by_key(|(since, at, _)| (*since, *at));
        let counts = order.mode.is_contiguous();
        let line = |(since, (key, partition), of_key): &(
            Option<Timestamp>,
            &(Vec<u8>, Partition),
            &CollectedKey,
        )| {
            let clock = clock_of(&gathered.clocks, *partition);
            let due = if counts {
                of_key.held.values().map(|held| held.due).min()
            } else {
                None
            };
            HeldKeyRow {
                source_topic: gathered.topic(key),
                key: gathered.shown(key, redactor),
                key_base64: gathered.base64(key, redactor),
                key_bytes: key.clone(),
                partition: partition.0,
                held: of_key.held.len(),
                waiting: of_key
                    .blockers
                    .aside
                    .iter()
                    .map(|run| run.size_hint().0)
                    .fold(of_key.blockers.waiting.len(), usize::saturating_add),
                since: since.map_or(0, Timestamp::as_millis),
                gap_left_ms: due.map(|due| millis(due.saturating_sub(clock))),
                stop: of_key.stop.as_ref().map(KeyStop::from),
            }
        };
        Self {
            pipeline: pipeline.to_owned(),
            keys: keys.iter().take(limit).map(line).collect(),
            left_off: keys.len().saturating_sub(limit),
            is_masked: redactor.hides_names(),
        }
    }
}
