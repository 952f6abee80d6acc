//! What operators and the brokers' log cleaner do during a swarm seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::tenant::{Tenant, TenantLimits};
use redrive_core::operator::control::Command;
use redrive_core::record::position::Lane;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_engine::Input;

use super::{Swarm, tenants};
use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::control_requests::asked;
use crate::coverage::Situation;
use crate::lineage::{self, RecordOrigin};
use crate::offset_expiry::{OffsetChange, Shutdown};
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::random::Random;
use crate::slot::Slot;
use crate::world::{Step, WorkerStep, World};

/// The start of the id of every resend.
pub(crate) const RESEND: &str = "resend-";

/// How often the check of the reports looks for a moment of rest.
pub(crate) const TRIES: u32 = 40;

#[derive(Clone, Debug)]
pub(crate) enum Action {
    PauseTenant(Tenant),
    ResumeTenant(Tenant),
    ReloadTenants(Arc<TenantLimits>),
    /// Resends the finished records of a partition.
    Resend(i32),
    /// Stops all workers, and sets the group's source offsets back by at most this much.
    Rewind(i64),
    /// Removes replaced records and tombstones from the source.
    Compact,
    Retention,
    /// Checks the reports at the next moment of rest, within this many tries.
    CheckReports(u32),
}

pub(super) fn draw(plan: &Plan, swarm: &Swarm, random: &mut Random) -> Vec<(Duration, Action)> {
    let (mut actions, end) = (Vec::new(), plan.faults_end);
    // Longer than the short deadline, `forget-after`, `expires-after` and most gap timeouts.
    let stretched = end + Duration::from_secs(150);
    if let Some(tenants) = &swarm.tenants {
        for _ in 0..*random.pick(&[0, 1, 1, 3]) {
            let tenant = tenants::name(random.below(tenants.count));
            let from = random.time(Duration::ZERO, end);
            let soon = random.time(from, end);
            let until = *random.pick(&[soon, stretched]);
            actions.push((from, Action::PauseTenant(tenant.clone())));
            actions.push((until, Action::ResumeTenant(tenant)));
        }
        if actions.iter().any(|(at, _)| *at == stretched) {
            let at = stretched - Duration::from_secs(30);
            actions.push((at, Action::CheckReports(TRIES)));
        }
    }
    if swarm.is_calm {
        return actions;
    }
    let mut sometimes = |percent, action: &dyn Fn(&mut Random) -> Action| {
        for _ in 0..u64::from(random.chance(percent)) * random.between(1, 3) {
            let at = random.time(end / 4, end + Duration::from_secs(20));
            actions.push((at, action(random)));
        }
    };
    let partitions = plan.partitions as u64;
    sometimes(25, &|it| Action::ReloadTenants(tenants::draw_limits(it)));
    sometimes(35, &|it| Action::Resend(it.below(partitions) as i32));
    sometimes(25, &|it| Action::Rewind(*it.pick(&[0, 5, 1_000])));
    sometimes(20, &|_| Action::Compact);
    sometimes(15, &|_| Action::Retention);
    actions
}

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
                    if machine.is_some_and(|it| it.options.tenants.is_some()) {
                        let input = Box::new(Input::TenantLimits(Arc::clone(&limits)));
                        self.worker_after(slot, Duration::ZERO, WorkerStep::Deliver(input));
                    }
                }
            }
            Action::Resend(partition) => self.resend(partition),
            Action::Rewind(by) => self.begin_outage(Shutdown::Graceful, OffsetChange::Rewind(by)),
            Action::Compact => (0..self.plan.partitions).for_each(|it| self.compact(it)),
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
            let own = [
                ("redrive-origin-topic", lineage::topic_name(Topic::Source)),
                ("redrive-origin-partition", partition.to_string()),
                ("redrive-origin-offset", record.offset.to_string()),
                (
                    "redrive-origin-timestamp",
                    record.timestamp.as_millis().to_string(),
                ),
                (
                    "redrive-replay-id",
                    format!("{RESEND}{:x}", self.random.next()),
                ),
                ("redrive-replays", "1".to_owned()),
            ];
            let own = own.map(|(name, value)| Header {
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
    }

    /// Cleans the log below the group's offset. A consumer that is behind that misses records too.
    fn compact(&mut self, partition: i32) {
        let place = TopicPartition::lane(Lane::Source, partition);
        let end = self.cluster.committed(place).map_or(0, |at| at.offset);
        let records = self
            .cluster
            .read(place, 0, usize::MAX, Isolation::Committed);
        let mut last = BTreeMap::new();
        for record in records.iter().filter(|it| it.offset.0 < end) {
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
