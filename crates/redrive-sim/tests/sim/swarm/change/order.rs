//! What the simulated runtime does while processes have different order settings.

use redrive_core::config::policy::OrderPolicy;
use redrive_core::record::position::Offset;
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::{Keys, has_unordered_retries};
use redrive_core::worker::event::{Report, Restored};
use redrive_core::worker::read::RetryScan;
use redrive_engine::Input;
use redrive_sim::swarm::change::Change;

use crate::cluster::log::Isolation;
use crate::cluster::{Topic, TopicPartition};
use crate::coverage::Situation;
use crate::planted_bugs::Bug;
use crate::world::{WorkerStep, World};

impl World {
    /// Whether no process without the order will start any more.
    pub(super) fn has_order_for_good(&self) -> bool {
        match self.plan.change() {
            Some(Change::Order { off, .. }) => self.now >= off.end,
            Some(Change::Growth(_) | Change::Tears { .. } | Change::Reset) | None => {
                self.plan.policy.order.keeps_state()
            }
        }
    }

    /// Whether a process without the order is blocked by the state of a task.
    pub(crate) fn refuses_order(&self, slot: usize, partition: i32) -> bool {
        let Some(Change::Order { is_released, .. }) = self.plan.change() else {
            return false;
        };
        let order = self.order_of(slot);
        if order.keeps_state() {
            return false;
        }
        let keys = self.keys_under(order, partition);
        keys.ignored_stops() + keys.misfits() > 0 || *is_released && !keys.held.is_empty()
    }

    pub(super) fn restore_order(&mut self, slot: usize, partition: i32, found: &mut Restored) {
        let order = self.order_of(slot).clone();
        if !order.keeps_state() {
            let cleans_up = matches!(
                self.plan.change(),
                Some(Change::Order {
                    is_released: false,
                    ..
                })
            );
            let keys = Box::new(self.keys_under(&order, partition));
            found.keys = (cleans_up && keys.is_needed()).then_some(keys);
        }
        let has_run = found.mark.is_some() || found.is_mark_missing && self.resets_under_load();
        let offsets = found.keys.as_mut().and_then(|keys| keys.offsets.as_mut());
        if let Some(offsets) = offsets
            && has_run
        {
            offsets.has_history = true;
        }
        let end = |lane| {
            let log = self.cluster.log(TopicPartition::lane(lane, partition));
            Offset(log.last_stable())
        };
        found.ends = self.plan.policy.topic_lanes().map(end).collect();
        let machine = self.slots[slot].machine.as_ref().expect("a running worker");
        let guards = &mut self.changes.offset_guards;
        guards.insert(machine.writer.0, order.uses_offsets());
        let had_guard = found
            .mark
            .and_then(|mark| guards.get(&mark.writer.0).copied());
        found.has_unordered_retries = self.bug != Some(Bug::EarlierRetriesIgnored)
            && has_unordered_retries(&order, found.mark, found.keys.as_deref(), had_guard);
    }

    /// Reads a few records at a time, so that faults strike between the reads.
    pub(crate) fn scan_retries(&mut self, slot: usize, mut scan: Box<RetryScan>) {
        let place = TopicPartition::lane(scan.lane, scan.partition.0);
        let most = self.random.between(1, 20) as usize;
        let from = scan.offsets.start.0;
        scan.records = self.cluster.read(place, from, most, Isolation::Committed);
        scan.records
            .retain(|record| record.offset < scan.offsets.end);
        let last = scan.records.last().map(|last| last.offset.next());
        self.reached
            .extend(last.map(|_| Situation::Swarm("earlier retries scanned")));
        scan.offsets.start = last.unwrap_or(scan.offsets.end);
        let wait = self.delay(1, 200);
        let input = Box::new(Input::RetriesScanned(scan));
        self.worker_after(slot, wait, WorkerStep::Deliver(input));
    }

    /// Nothing deletes a retry in such a run, so its blocker must have outlived it.
    pub(crate) fn fail_on_stale_blocker(&mut self, report: &Report) {
        if matches!(self.plan.change(), Some(Change::Order { .. })) {
            let detail = format!("the engine reports a loss, but nothing is lost: {report:?}");
            self.changes.surprise.get_or_insert(detail);
        }
    }

    fn order_of(&self, slot: usize) -> &OrderPolicy {
        let machine = self.slots[slot].machine.as_ref().expect("a running worker");
        &machine.policy().order
    }

    pub(super) fn keys_under(&self, order: &OrderPolicy, partition: i32) -> Keys {
        let mut keys = Keys::for_order(KeyHasher::new(0), order);
        for record in self.committed_records(Topic::State, partition) {
            let headers = || record.headers.clone();
            keys.take_record(
                record.offset,
                record.key.as_deref(),
                record.value.as_deref(),
                headers,
            )
            .expect("a readable entry");
        }
        keys
    }
}
