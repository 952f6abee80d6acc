//! What operators and the brokers' log cleaner do during a swarm seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redrive_core::config::tenant::Tenant;
use redrive_core::operator::control::Command;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::state::deferred::SOURCE_LANE;
use redrive_engine::Input;

use super::tenants;
use crate::cluster::TopicPartition;
use crate::cluster::log::Isolation;
use crate::control_requests::asked;
use crate::coverage::Situation;
use crate::lineage::RecordOrigin;
use crate::offset_expiry::{OffsetChange, Shutdown};
use crate::world::{Step, WorkerStep, World};

pub(crate) use redrive_sim::swarm::actions::{Action, TRIES};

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
            Action::Reset(reset) => self.begin_outage(reset.shutdown, OffsetChange::Reset(reset)),
            Action::CorrectOffsets => {
                self.begin_outage(Shutdown::Graceful, OffsetChange::Correction)
            }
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
