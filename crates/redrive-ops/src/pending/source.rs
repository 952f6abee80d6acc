//! Reads the deferred source records: their lists from the state topic, and the records from the source.

use std::collections::BTreeMap;

use super::{PendingKind, PendingRetry};
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::record::record;
use redrive_core::config::policy::Policy;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Lane, Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, Record};
use redrive_core::state::deferred::SOURCE_LANE;
use redrive_core::time::Timestamp;
use redrive_kafka::reader::progress::LaneProgress;

/// The deferred source records of one tenant, or of all.
pub(super) struct DeferredSource<'a> {
    client: &'a PipelineClient,
    tasks: BTreeMap<Partition, LaneProgress>,
    tenant: Option<&'a Tenant>,
}

impl<'a> DeferredSource<'a> {
    pub(super) fn read(
        client: &'a PipelineClient,
        tenant: Option<&'a Tenant>,
    ) -> Result<Self, DlqError> {
        let pipeline = &client.pipeline;
        let count = client.logs.partitions(&pipeline.source)?.unwrap_or(0);
        let partitions: Vec<_> = (0..).take(count).map(Partition).collect();
        let lane = pipeline.policy.name_of(Lane::Source);
        Ok(Self {
            client,
            tasks: client.logs.progress(&lane, &pipeline.source, &partitions)?,
            tenant,
        })
    }

    pub(super) fn count(&self) -> usize {
        let tasks = self.tasks.keys();
        tasks.map(|task| self.offsets(*task).count()).sum()
    }

    /// Reads those that are wanted and have no body in the state topic. One that compaction has
    /// removed is passed on without content, because it is listed until it is loaded or cancelled.
    pub(super) fn scan(
        &self,
        is_wanted: impl Fn(Partition, Offset) -> bool,
        mut each: impl FnMut(PendingRetry),
    ) -> Result<(), DlqError> {
        let client = self.client;
        let source = &self.client.pipeline.source;
        let in_source = |task: Partition| {
            let bodies = self
                .tasks
                .get(&task)
                .map(|progress| progress.deferred().bodies());
            let has_body = move |at: &Offset| bodies.is_some_and(|bodies| bodies.contains_key(at));
            let is_wanted = &is_wanted;
            self.offsets(task)
                .filter(move |at| !has_body(at) && is_wanted(task, *at))
        };
        if self
            .tasks
            .keys()
            .all(|task| in_source(*task).next().is_none())
        {
            return Ok(());
        }
        let mut ranges = client.logs.ranges(source)?;
        let mut left = BTreeMap::new();
        for range in &mut ranges {
            // Those outside the log are lost.
            let task = range.partition;
            let log = range.from..range.to;
            let offsets = in_source(task).filter(move |at| log.contains(at));
            super::narrow(range, offsets.clone());
            left.insert(task, offsets.peekable());
        }
        let lane = TopicName::new(SOURCE_LANE);
        let mut versions = Versions::empty(client);
        let mut pass_on = |task, record: Record, kind| {
            let mut letter = DeadLetter::of_source(&client.pipeline.policy, task, record);
            if kind == PendingKind::Deferred {
                // Filters and lists read the ids from the headers, as a retry has them.
                let ([event, ..], operation) =
                    versions.ids(&letter, &client.pipeline.policy.default_id);
                let operation = operation.unwrap_or_else(|| event.clone());
                letter
                    .record
                    .headers
                    .retain(|header| header.name != name::EVENT_ID);
                let ids = [(name::EVENT_ID, event), (name::OPERATION_ID, operation)];
                letter.record.headers.extend(ids.map(|(name, id)| Header {
                    name,
                    value: Some(id),
                }));
            } else {
                // Its timestamp is unknown, and its id must be the same in every list.
                letter.case.born = Timestamp::from_millis(0);
            }
            each(PendingRetry {
                name: Origin {
                    topic: lane.clone(),
                    ..letter.place.clone()
                },
                kind,
                due: letter.record.timestamp,
                letter,
            });
        };
        let compacted = |offset, at| Record {
            offset,
            ..record(at, None, None, Vec::new())
        };
        let started_at = client.now();
        client.logs.read_all(&ranges, |task, record| {
            if let Some(offsets) = left.get_mut(&task) {
                while let Some(offset) = offsets.next_if(|at| *at < record.offset) {
                    let record = compacted(offset, record.timestamp);
                    pass_on(task, record, PendingKind::Compacted);
                }
                if offsets.next_if_eq(&record.offset).is_some() {
                    pass_on(task, record, PendingKind::Deferred);
                }
            }
        })?;
        for (task, offsets) in left {
            offsets.for_each(|at| pass_on(task, compacted(at, started_at), PendingKind::Compacted));
        }
        Ok(())
    }

    /// The list has a record's tenant, so no record is decoded for it.
    fn offsets(&self, task: Partition) -> impl Iterator<Item = Offset> + Clone {
        let records = self
            .tasks
            .get(&task)
            .into_iter()
            .flat_map(|progress| progress.deferred().iter());
        let policy = &self.client.pipeline.policy;
        records
            .filter(move |record| {
                self.tenant
                    .is_none_or(|wanted| has_tenant(record.tenant, wanted, policy))
            })
            .map(|record| record.offset)
    }
}

/// Where topics take turns, the list has a record's topic instead, and the record has no tenant.
fn has_tenant(listed: &Tenant, wanted: &Tenant, policy: &Policy) -> bool {
    if policy.topics_take_turns() {
        *wanted == Tenant::default()
    } else {
        listed == wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_topology::environment::Process;
    use redrive_topology::model::Topology;

    /// Whether `orders` and the empty name select a record that is listed under `orders`.
    fn selected(keys: &str) -> [bool; 2] {
        let text = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n\
             [pipeline.tables]\nsources = ['orders']\nstart = 'earliest'\n\
             retry.tiers = ['5s']\nhandler.passthrough = {{}}\n{keys}"
        );
        let topology = Topology::compile(&text, "topology.toml", &Process).unwrap();
        let policy = &topology.pipelines[0].policy;
        ["orders", ""].map(|wanted| has_tenant(&"orders".into(), &wanted.into(), policy))
    }

    #[test]
    fn the_topic_of_a_deferred_record_is_not_its_tenant() {
        assert_eq!(selected(""), [false, true]);
        assert_eq!(selected("tenants.key.header = 'customer'"), [true, false]);
    }
}
