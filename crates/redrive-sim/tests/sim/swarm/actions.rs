//! What operators and the brokers' log cleaner do during a swarm seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::control::Command;
use redrive_core::record::position::{Lane, Offset, Origin};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::state::deferred::SOURCE_LANE;
use redrive_engine::Input;

use super::tenants;
use crate::cluster::TopicPartition;
use crate::cluster::log::Isolation;
use crate::control_requests::asked;
use crate::coverage::Situation;
use crate::lineage::{self, RecordOrigin};
use crate::offset_expiry::{OffsetChange, Shutdown};
use crate::planted_bugs::Bug;
use crate::slot::Slot;
use crate::world::{Step, WorkerStep, World};

pub(crate) use redrive_sim::swarm::actions::{Action, TRIES};

/// The start of the id of every resend.
pub(crate) const RESEND: &str = "resend-";

impl World {
    pub(crate) fn perform(&mut self, action: Action) {
        self.log_line(format_args!("action: {action:?}"));
        self.actions_left -= 1;
        self.checker.acted_at = self.now;
        match action {
            Action::PauseTenant(tenant) => self.ask_all_tasks(&Command::PauseTenant(tenant)),
            Action::ResumeTenant(tenant) => self.ask_all_tasks(&Command::ResumeTenant(tenant)),
            Action::ReloadTenants(limits) => {
                for slot in 0..self.slots.len() {
                    let machine = self.slots[slot].machine.as_ref();
                    if machine.is_some_and(|machine| machine.process_policy.tenants.is_some()) {
                        let input = Box::new(Input::TenantLimits(Arc::clone(&limits)));
                        self.worker_after(slot, Duration::ZERO, WorkerStep::Deliver(input));
                    }
                }
            }
            Action::CancelDeferred(tenant, percent) => self.cancel_deferred(tenant, percent),
            Action::Resend(partition) => self.resend(partition),
            Action::Rewind(by) => self.begin_outage(Shutdown::Graceful, OffsetChange::Rewind(by)),
            // An input topic is never compacted.
            Action::Compact if self.sources.is_some() => {}
            Action::Compact => {
                (0..self.plan.partitions).for_each(|partition| self.compact(partition))
            }
            Action::Retention => self.apply_retention(),
            Action::CheckReports(_) if self.is_at_rest() && !self.in_outage => self.check_reports(),
            Action::CheckReports(0) => {}
            Action::CheckReports(tries) => {
                self.actions_left += 1;
                let again = Step::Act(Action::CheckReports(tries - 1));
                self.after(Duration::from_millis(700), again);
            }
        }
    }

    pub(crate) fn ask_all_tasks(&mut self, command: &Command) {
        for partition in 0..self.plan.partitions {
            let id = format!("{}-{:x}", command.word(), self.random.next());
            let place = TopicPartition::lane(Lane::Control, partition);
            self.write_request(place, asked(&id, command.clone(), self.now));
        }
    }

    fn cancel_deferred(&mut self, tenant: Option<Tenant>, percent: u64) {
        for RecordOrigin { place, offset } in self.checker.deferred_in_source() {
            let stored = self.cluster.log(place).at(offset).expect("a source record");
            let own = tenants::tenant_in(&stored.record.headers);
            if tenant.as_ref().is_none_or(|tenant| *tenant == own) && self.random.chance(percent) {
                let lane = SOURCE_LANE.to_owned();
                let offset = Offset(offset);
                self.ask(place.partition, Command::Cancel { lane, offset });
            }
        }
    }

    fn resend(&mut self, partition: i32) {
        let place = TopicPartition::lane(Lane::Source, partition);
        let from = self.cluster.log(place).start();
        let mut records = self.cluster.read(place, from, 60, Isolation::Committed);
        let root = |record: &Record| RecordOrigin::source(partition, record.offset.0);
        records.retain(|record| self.checker.begin_resend(root(record)));
        if self.bug == Some(Bug::ResendReversed) {
            records.reverse();
        }
        for record in records {
            self.dependency.forget(root(&record));
            self.write_resent(partition, record);
        }
    }

    /// Writes a copy of a source record to the replay lane.
    pub(crate) fn write_resent(&mut self, partition: i32, record: Record) {
        let root = RecordOrigin::source(partition, record.offset.0);
        let (origin, timestamp) = root.in_source(&record);
        let origin = Origin::read(&origin).expect("an origin");
        let own = [
            ("redrive-origin-topic", origin.topic.to_string()),
            ("redrive-origin-partition", origin.partition.to_string()),
            ("redrive-origin-offset", origin.offset.to_string()),
            ("redrive-origin-timestamp", timestamp.to_string()),
            (
                "redrive-replay-id",
                format!("{RESEND}{:x}", self.random.next()),
            ),
            ("redrive-replays", "1".to_owned()),
        ];
        let position = self
            .sources
            .as_ref()
            .map(|_| ("redrive-input", root.to_string()));
        let own = own.into_iter().chain(position).map(|(name, value)| Header {
            name: HeaderName::from_static(name),
            value: Some(Bytes::from(value)),
        });
        let copy = Record {
            timestamp: Slot::new(0).wall(self.now),
            headers: lineage::foreign(&record.headers)
                .cloned()
                .chain(own)
                .collect(),
            ..record
        };
        let replays = TopicPartition::lane(Lane::Replay, partition);
        self.cluster.append_plain(replays, copy);
    }

    /// Cleans the log below the group's offset. A consumer that is behind that misses records too.
    fn compact(&mut self, partition: i32) {
        let place = TopicPartition::lane(Lane::Source, partition);
        let end = self.cluster.committed(place).map_or(0, |at| at.offset);
        let records = self
            .cluster
            .read(place, 0, usize::MAX, Isolation::Committed);
        let mut last = BTreeMap::new();
        for record in records.iter().filter(|record| record.offset.0 < end) {
            let Some(key) = &record.key else { continue };
            let replaced = last.insert(key, record.offset);
            let removed = record.value.is_none().then_some(record.offset);
            for offset in replaced.into_iter().chain(removed) {
                self.reached.insert(Situation::Swarm("compacted"));
                self.cluster.compact(place, offset.0);
            }
        }
    }
}
