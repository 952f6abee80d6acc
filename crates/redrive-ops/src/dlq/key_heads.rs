//! Finds the first unfinished record of each key under `guard = "strict"`, and counts the records
//! that are held behind it.

use std::collections::BTreeMap;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::error::DlqError;
use crate::keys::collect::{KeySelection, StateCollector};
use redrive_core::operator::case::CaseId;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition};
use redrive_core::time::Timestamp;
use redrive_kafka::operator::state_log::StateRecord;

#[derive(Debug, Default)]
pub(crate) struct KeyHeads {
    /// When the key of each case stopped, and its held records.
    stops: BTreeMap<(Partition, CaseId), (Timestamp, usize)>,
    /// The held records behind each record that waits in a tier.
    retries: BTreeMap<(Partition, Origin), usize>,
}

impl KeyHeads {
    /// Reads the state topic if the guard is `strict`.
    pub(crate) fn read(client: &PipelineClient) -> Result<Self, DlqError> {
        let mut state = StateCollector::new(KeySelection::Held);
        if client.pipeline.policy.order.is_strict() {
            let ranges = client.logs.ranges(&client.pipeline.state.name)?;
            client.logs.read_all(&ranges, |partition, record| {
                state.take(&StateRecord {
                    partition,
                    offset: record.offset,
                    at: record.timestamp,
                    key: record.key.as_deref(),
                    value: record.value.as_deref(),
                    headers: &|| record.headers.clone(),
                });
            })?;
        }
        Ok(Self::of(state))
    }

    /// The cases that have stopped keys, each with its task and the time of the stop.
    pub(crate) fn stops(&self) -> impl Iterator<Item = (Partition, &CaseId, Timestamp)> {
        let stops = self.stops.iter();
        stops.map(|((task, case), (since, _))| (*task, case, *since))
    }

    /// `None` unless the case has stopped a key.
    pub(crate) fn held_behind_case(&self, task: Partition, case: &CaseId) -> Option<usize> {
        Some(self.stops.get(&(task, case.clone()))?.1)
    }

    /// `None` unless the key waits for this pending record: a retry, or the replay of its stop.
    pub(crate) fn held_behind_pending(&self, pending: &DeadLetter) -> Option<usize> {
        let retry = self.retries.get(&(pending.task, pending.position()));
        retry.copied().or_else(|| {
            pending.text(&name::CASE)?;
            self.held_behind_case(pending.task, &pending.id)
        })
    }

    fn of(state: StateCollector) -> Self {
        let mut heads = Self::default();
        for ((_, task), key) in state.keys {
            let held = key.held.len();
            if let Some(stop) = key.stop {
                heads.stops.insert((task, stop.case), (stop.since, held));
            }
            for retry in key.blockers.waiting {
                heads.retries.insert((task, retry.origin), held);
            }
        }
        heads
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::record::Record;
    use redrive_core::record::position::{Offset, TopicName};

    use super::*;
    use crate::keys::fixture::{AT, Log};

    fn heads(log: &Log) -> KeyHeads {
        let mut state = StateCollector::new(KeySelection::Held);
        log.read(|logged| state.take(logged));
        KeyHeads::of(state)
    }

    #[test]
    fn only_the_current_case_of_a_stop_has_records_behind_it() {
        let log = Log::default()
            .stopped(3, "a", "orders/3/1#1")
            .held(3, "a", 0, 0)
            .held(3, "b", 0, 0)
            .stopped(3, "a", "orders/3/1#2");
        let held = |task, case: &str| {
            heads(&log).held_behind_case(Partition(task), &case.parse().unwrap())
        };
        assert_eq!(held(3, "orders/3/1#2"), Some(1));
        assert_eq!(
            [held(3, "orders/3/1#1"), held(2, "orders/3/1#2")],
            [None; 2]
        );
    }

    #[test]
    fn a_key_waits_for_its_retry_but_not_for_a_resend_of_its_dead_letter() {
        let log = Log::default()
            .blocked(3, "a", &[4], None)
            .held(3, "a", 0, 0)
            .stopped(3, "b", "orders/3/5#1");
        let held = |offset| {
            let record = Record {
                offset: Offset(offset),
                timestamp: Timestamp::from_millis(AT),
                key: None,
                value: None,
                headers: Vec::new(),
                unnamed_headers: 0,
                decoded: None,
            };
            let pending = DeadLetter::new(&TopicName::new("orders"), Partition(3), record);
            heads(&log).held_behind_pending(&pending)
        };
        assert_eq!([4, 5].map(held), [Some(1), None]);
    }
}
