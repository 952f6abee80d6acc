//! Checks operator requests: each has one response and one audit record, written by the transaction
//! that consumes the request.

use std::collections::BTreeMap;

use bytes::Bytes;
use redrive_core::operator::control::{Answer, RequestId};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::lineage::RecordOrigin;
use super::cases::is_case_record;
use super::finished::NewlyCommitted;
use super::{Checker, broken};

/// One record of the control lane.
#[derive(Clone, Debug)]
pub(super) struct TrackedRequest {
    /// The key of the response, or `None` if no client can wait for one.
    answer: Option<Bytes>,
    is_answered: bool,
}

impl Checker {
    pub(crate) fn request_written(
        &mut self,
        place: TopicPartition,
        offset: i64,
        key: Option<Bytes>,
    ) {
        let id = key.and_then(|key| std::str::from_utf8(&key).ok()?.parse::<RequestId>().ok());
        let asked = TrackedRequest {
            answer: id.map(|id| Answer::key(&id)),
            is_answered: false,
        };
        self.requests.insert(RecordOrigin { place, offset }, asked);
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.requests.values().all(|asked| asked.is_answered)
    }

    /// R1: a transaction responds to exactly the requests that it consumes, in order.
    pub(super) fn check_responses(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        newly: &NewlyCommitted,
    ) -> Result<(), Breach> {
        let mut unexplained = cluster.written(serial, Topic::Audit).count();
        unexplained += cluster
            .written(serial, Topic::Cases)
            .filter(|(.., stored)| !is_case_record(stored))
            .count();
        for (place, offsets) in newly {
            if place.topic != Topic::Control {
                continue;
            }
            let consumed: Vec<RecordOrigin> = offsets
                .iter()
                // The requests of an earlier phase have left only their offsets.
                .filter(|&&offset| cluster.log(*place).at(offset).is_some())
                .map(|&offset| RecordOrigin {
                    place: *place,
                    offset,
                })
                .collect();
            let audited: Vec<RecordOrigin> = written(cluster, serial, Topic::Audit, 0)
                .filter_map(|(place, at)| cluster.log(place).at(at)?.origin)
                .filter(|root| root.place == *place)
                .collect();
            let answered: Vec<Option<Bytes>> =
                written(cluster, serial, Topic::Cases, place.partition)
                    .filter_map(|(place, at)| {
                        cluster
                            .log(place)
                            .at(at)
                            .filter(|stored| !is_case_record(stored))
                    })
                    .map(|stored| stored.record.key.clone())
                    .collect();
            let expected: Vec<Option<Bytes>> = consumed
                .iter()
                .map(|root| self.requests[root].answer.clone())
                .filter(Option::is_some)
                .collect();
            if audited != consumed || answered != expected {
                let detail = format!(
                    "{consumed:?} are audited as {audited:?} and answered as {answered:?}, not {expected:?}"
                );
                return broken(Invariant::ONE_FATE_PER_RECORD, detail);
            }
            unexplained -= audited.len() + answered.len();
            self.cases.requests.extend(&consumed);
            for root in consumed {
                if let Some(asked) = self.requests.get_mut(&root) {
                    asked.is_answered = true;
                }
            }
        }
        if unexplained > 0 {
            let detail = format!(
                "{serial:?} answers or audits `{unexplained}` times what it does not consume"
            );
            return broken(Invariant::ONE_FATE_PER_RECORD, detail);
        }
        Ok(())
    }

    /// R10 for requests: a consumed request has one response and one audit record, and any other
    /// request has none.
    pub(super) fn check_request_totals(&self, cluster: &Cluster) -> Result<(), Breach> {
        let mut answers: BTreeMap<(i32, Bytes), usize> = BTreeMap::new();
        let mut audits: BTreeMap<RecordOrigin, usize> = BTreeMap::new();
        for partition in 0..cluster.partitions() {
            for (topic, partition) in [(Topic::Cases, partition), (Topic::Audit, partition)] {
                let log = cluster.log(TopicPartition { topic, partition });
                for (_, stored) in log
                    .data(0, log.end())
                    .filter(|(_, stored)| cluster.counts(stored.by))
                {
                    match (topic, stored.origin, &stored.record.key) {
                        (Topic::Audit, Some(root), _) => *audits.entry(root).or_default() += 1,
                        (Topic::Cases, ..) if is_case_record(stored) => {}
                        (_, _, Some(key)) => {
                            *answers.entry((partition, key.clone())).or_default() += 1
                        }
                        (_, _, None) => {
                            return broken(
                                Invariant::EVERY_RECORD_ACCOUNTED_FOR,
                                format!("{stored:?} answers nothing"),
                            );
                        }
                    }
                }
            }
        }
        for (root, asked) in &self.requests {
            let times = usize::from(self.is_committed(root.place, root.offset));
            let audited = audits.get(root).copied().unwrap_or(0);
            let key = asked.answer.clone().map(|key| (root.place.partition, key));
            let answered = key
                .as_ref()
                .map(|key| answers.get(key).copied().unwrap_or(0));
            if audited != times || answered.is_some_and(|answered| answered != times) {
                let detail = format!(
                    "{root:?} is consumed {times} times, audited {audited} and answered {answered:?} times"
                );
                return broken(Invariant::EVERY_RECORD_ACCOUNTED_FOR, detail);
            }
        }
        Ok(())
    }
}

/// The records that a transaction wrote to one partition, in order.
fn written(
    cluster: &Cluster,
    serial: TxnNumber,
    topic: Topic,
    partition: i32,
) -> impl Iterator<Item = (TopicPartition, i64)> {
    let writes = cluster.transactions.of(serial).writes.iter();
    writes
        .filter(move |(place, _)| *place == TopicPartition { topic, partition })
        .copied()
}
