//! How the simulated runtime restores a task and fetches from its lanes.

use std::time::Duration;

use redrive_core::config::policy::OrderMode;
use redrive_core::operator::case::{CaseIndex, Step};
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::position::{Epoch, InitialPartitionCount, Lane, Offset, Partition};
use redrive_core::state::commit_mark::ResumeState;
use redrive_core::state::has_unordered_retries;
use redrive_core::worker::event::{LaneStart, Restored};
use redrive_core::worker::read::{FoundEnd, FoundRecord, LoadedCases, RestoredTask};
use redrive_engine::Input;

use super::cluster::log::Isolation;
use super::cluster::{Committed, Topic, TopicPartition};
use super::plan::MicroStep;
use super::planted_bugs::Bug;
use super::positions;
use super::slot::Reader;
use super::world::{WorkerStep, World};

impl World {
    /// Restores a task once it has no pending transaction.
    pub(crate) fn restore(&mut self, slot: usize, partition: i32, epoch: Epoch) {
        if self.holds(slot, MicroStep::Restore, || {
            WorkerStep::Restore(partition, epoch)
        }) {
            return;
        }
        if self.slots[slot].epochs.get(&partition) != Some(&epoch) {
            return;
        }
        let Some(lanes) = self.lanes_of(slot) else {
            return;
        };
        let places: Vec<TopicPartition> = lanes
            .iter()
            .map(|lane| TopicPartition::lane(*lane, partition))
            .collect();
        let is_pending = places
            .iter()
            .any(|place| self.cluster.has_pending_offsets(*place));
        let mark = self.mark(partition);
        // A failing route defers records under either commit order.
        let has_positions = self.plan.out_of_order.is_some()
            || mark.is_some_and(|mark| mark.has_entries || mark.lost.is_some());
        let reads_state = self.plan.policy.order.keeps_state()
            || self.plan.policy.consumer.is_some()
            || mark.is_some_and(|mark| mark.has_withdrawals)
            || has_positions && self.needs_positions(&places);
        let waits = is_pending && self.bug != Some(Bug::UnstableRestore)
            || reads_state && !self.state_is_stable(partition);
        if waits || self.stalled_until > self.now {
            let wait = self.latency() + self.delay(5, 50);
            return self.worker_after(slot, wait, WorkerStep::Restore(partition, epoch));
        }
        let is_refused = self.awaits_keys(partition) || self.refuses_order(slot, partition);
        if is_refused || self.resets_under_load() && self.is_past_end(&places) {
            let wait = Duration::from_secs(5);
            return self.worker_after(slot, wait, WorkerStep::Restore(partition, epoch));
        }
        if self.tears_commits() && !self.passes_check(slot, (partition, epoch), reads_state) {
            let wait = Duration::from_secs(1);
            return self.worker_after(slot, wait, WorkerStep::Restore(partition, epoch));
        }
        let starts = places
            .iter()
            .map(|place| match self.cluster.committed(*place) {
                Some(committed) => LaneStart::Committed(Offset(committed.offset)),
                None => LaneStart::Fresh(Offset(0)),
            })
            .collect();
        let initial_partitions = InitialPartitionCount(self.plan.partitions as u32);
        let keys = self.keys(slot, partition);
        let mut found = Restored {
            mark,
            initial_partitions,
            lanes: starts,
            topics: Vec::new(),
            keys,
            ..Restored::default()
        };
        if reads_state && self.bug != Some(Bug::WithdrawnForgotten) {
            self.restore_withdrawn(partition, &mut found);
        }
        if has_positions {
            self.restore_positions(partition, &lanes, reads_state, &mut found);
            self.note_restored(slot, &found);
        } else {
            let mut positioned = Restored::default();
            self.restore_positions(partition, &lanes, false, &mut positioned);
            found.tier_counts = positioned.tier_counts;
        }
        let order = &self.plan.policy.order;
        // After a reset of the offsets, no mark says under which order the retries were written.
        found.has_unordered_retries = order.stops_overtaken_replays()
            && has_unordered_retries(order, mark, found.keys.as_deref(), None);
        if self.plan.has_failure_policy() || order.is_guarded() || found.has_unordered_retries {
            let end = |place: &TopicPartition| Offset(self.cluster.log(*place).last_stable());
            found.ends = places.iter().map(end).collect();
        }
        if self.plan.change().is_some() {
            self.restore_change(slot, partition, &mut found);
        }
        if self.plan.has_failure_policy() {
            self.taken_over(slot, (partition, epoch), &mut found);
        }
        let owner = (self.slots[slot].process(), partition, epoch);
        self.checker.restored.insert(owner, self.now);
        self.checker.note_inherited_doubt(&self.cluster, partition);
        self.react_to_restore(partition);
        if mark.is_none() || !matches!(found.lanes[Lane::Source.index()], LaneStart::Committed(_)) {
            self.checker.note_reset(&self.cluster, partition);
        }
        if self.cluster.group.owner(partition) == Some(owner.0) {
            self.checker.owner_restored(owner);
        }
        let partition = Partition(partition);
        let wait = self.latency();
        let event = Input::Restored(RestoredTask {
            partition,
            epoch,
            found: Box::new(found),
        });
        self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(event)));
    }

    fn restore_withdrawn(&self, partition: i32, found: &mut Restored) {
        let log = self.cluster.log(TopicPartition {
            topic: Topic::State,
            partition,
        });
        for (_, stored) in log
            .data(0, log.end())
            .filter(|(_, stored)| self.cluster.counts(stored.by))
        {
            found
                .withdrawn
                .take(stored.record.key.as_deref(), stored.record.value.as_deref());
        }
    }

    /// Whether the commit mark or a missing or a tool's offset requires the positions in the state topic.
    fn needs_positions(&self, places: &[TopicPartition]) -> bool {
        let mark = self.mark(places[0].partition);
        mark.is_none_or(|mark| {
            mark.has_entries
                || mark.lost.is_some()
                || mark.paused
                || mark.resume == ResumeState::Stale
        }) || places.iter().any(|at| {
            self.cluster
                .committed(*at)
                .is_none_or(Committed::is_from_tool)
        })
    }

    pub(crate) fn restore_positions(
        &self,
        partition: i32,
        lanes: &[Lane],
        reads_state: bool,
        found: &mut Restored,
    ) {
        let topic = Topic::State;
        let log = self.cluster.log(TopicPartition { topic, partition });
        let state = log
            .data(0, if reads_state { log.end() } else { 0 })
            .filter(|(_, stored)| self.cluster.counts(stored.by))
            .map(|(_, stored)| &stored.record);
        let task = (partition, lanes);
        positions::restore(&self.plan.policy, &self.cluster, task, state, found);
        if self.bug == Some(Bug::ReturnsForgotten) {
            found.returns.0.clear();
        }
        if let Some(bug) = self.bug {
            self.corrupt_finished_restore(bug, partition, &mut found.finished);
            super::swarm::tenants::corrupt_restore(bug, &mut found.finished.deferrals);
        }
    }

    pub(crate) fn ask_cases(&mut self, slot: usize, partition: Partition, epoch: Epoch) {
        let wait = self.reading_time();
        self.worker_after(slot, wait, WorkerStep::ReadCases(partition, epoch));
    }

    /// Reads the cases of a task, once no transaction is open on them.
    pub(crate) fn read_cases(&mut self, slot: usize, partition: Partition, epoch: Epoch) {
        let place = TopicPartition {
            topic: Topic::Cases,
            partition: partition.0,
        };
        if self.cluster.log(place).last_stable() < self.cluster.log(place).end() {
            let wait = self.delay(5, 50);
            return self.worker_after(slot, wait, WorkerStep::ReadCases(partition, epoch));
        }
        let mut cases = Box::<CaseIndex>::default();
        for record in self
            .cluster
            .read(place, 0, usize::MAX, Isolation::Committed)
        {
            let key = record.key.unwrap_or_default();
            let value = record.value.as_ref();
            let is_forgotten = self.bug == Some(Bug::ChangesForgotten)
                && Step::read(&key, value).is_some_and(|step| step.case.version > 1);
            if !is_forgotten {
                cases.take_entry(partition, &key, value);
            }
        }
        let wait = self.latency();
        let event = Input::CasesLoaded(LoadedCases {
            partition,
            epoch,
            cases,
        });
        self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(event)));
    }

    /// Reads a record by its offset. The following ones are delivered before it.
    pub(crate) fn seek(&mut self, slot: usize, at: DeliveryId) {
        let (topic, most) = match at.lane {
            Lane::Held => (Topic::State, 1),
            lane => (lane.into(), 8),
        };
        let partition = at.partition.0;
        let place = TopicPartition { topic, partition };
        let found = self
            .cluster
            .read(place, at.offset.0, most, Isolation::Committed);
        let mut found = found.into_iter().peekable();
        let requested = found.next_if(|record| record.offset == at.offset);
        let ahead = found.map(|record| (record.offset, Some(record)));
        let wait = self.reading_time();
        for (offset, record) in ahead.chain([(at.offset, requested)]) {
            let event = Input::RecordRead(FoundRecord {
                at: DeliveryId { offset, ..at },
                record: record.map(Box::new),
            });
            self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(event)));
        }
    }

    /// The duration of a background read, which is sometimes long.
    fn reading_time(&mut self) -> Duration {
        if self.random.chance(20) {
            self.delay(100, 3_000)
        } else {
            self.delay(0, 20)
        }
    }

    pub(crate) fn open_task(
        &mut self,
        slot: usize,
        partition: Partition,
        epoch: Epoch,
        lanes: &[(Lane, Offset)],
    ) {
        self.checker
            .task_opened(self.slots[slot].process(), partition, epoch, self.now);
        for (lane, offset) in lanes.iter().copied() {
            let too_far =
                i64::from(self.bug == Some(Bug::RecordSkippedAtOpen) && lane == Lane::Source);
            let position = offset.0 + too_far;
            let reader = Reader {
                epoch,
                position,
                asked: None,
                answering: false,
                watched: false,
            };
            self.slots[slot].readers.insert((partition.0, lane), reader);
        }
    }

    /// Fetches the end offset of a lane, including open transactions.
    pub(crate) fn find_end(&mut self, slot: usize, partition: Partition, epoch: Epoch, lane: Lane) {
        let end = self
            .cluster
            .log(TopicPartition::lane(lane, partition.0))
            .end();
        let wait = self.latency();
        let event = Input::EndOffset(FoundEnd {
            partition,
            epoch,
            lane,
            end: Offset(end),
        });
        self.worker_after(slot, wait, WorkerStep::Deliver(Box::new(event)));
    }

    /// The lanes in the policy of a slot's process.
    fn lanes_of(&self, slot: usize) -> Option<Vec<Lane>> {
        self.slots[slot]
            .machine
            .as_ref()
            .map(|machine| machine.policy().topic_lanes().collect())
    }

    pub(crate) fn ask_records(
        &mut self,
        slot: usize,
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
        most: usize,
    ) {
        let Some(reader) = self.slots[slot].readers.get_mut(&(partition.0, lane)) else {
            return;
        };
        assert!(reader.epoch == epoch, "fetch of an epoch that is not open");
        assert!(reader.asked.is_none(), "two fetches of one lane");
        assert!(most > 0, "a fetch of zero records");
        reader.asked = Some(most);
        self.pump(slot);
    }

    fn isolation(&self) -> Isolation {
        match self.bug {
            Some(Bug::ReadUncommitted) => Isolation::Uncommitted,
            Some(_) | None => Isolation::Committed,
        }
    }

    /// Starts to respond to every fetch for which records are available.
    pub(crate) fn pump(&mut self, slot: usize) {
        let isolation = self.isolation();
        let mut ready = Vec::new();
        let mut idle = Vec::new();
        for ((partition, lane), reader) in &mut self.slots[slot].readers {
            if reader.asked.is_none() || reader.answering {
                continue;
            }
            let place = TopicPartition::lane(*lane, *partition);
            if !self
                .cluster
                .read(place, reader.position, 1, isolation)
                .is_empty()
            {
                reader.answering = true;
                ready.push((*partition, reader.epoch, *lane));
            } else if !reader.watched && self.cluster.log(place).last_stable() > reader.position {
                reader.watched = true;
                idle.push((*partition, reader.epoch, *lane));
            }
        }
        for (partition, epoch, lane) in idle {
            // An idle worker polls once a second.
            let is_idle = self.plan.features.runtime_inputs;
            let wait = self.random.millis(1, if is_idle { 1_000 } else { 100 });
            self.worker_after(slot, wait, WorkerStep::Watch(partition, epoch, lane));
        }
        for (partition, epoch, lane) in ready {
            let wait = self.latency();
            self.worker_after(slot, wait, WorkerStep::FetchReady(partition, epoch, lane));
        }
    }

    /// Checks an idle lane, which may contain only transaction markers.
    pub(crate) fn watch(&mut self, slot: usize, partition: Partition, epoch: Epoch, lane: Lane) {
        let isolation = self.isolation();
        let place = TopicPartition::lane(lane, partition.0);
        let Some(reader) = self.slots[slot].readers.get_mut(&(partition.0, lane)) else {
            return;
        };
        if reader.epoch != epoch {
            return;
        }
        reader.watched = false;
        let next = self.cluster.log(place).last_stable();
        if self.bug == Some(Bug::EndAsked) {
            // The planted bug reports the log's end, regardless of the records delivered.
            return self.feed(
                slot,
                Input::Passed {
                    partition,
                    epoch,
                    lane,
                    next: Offset(next),
                },
            );
        }
        let gives = !self
            .cluster
            .read(place, reader.position, 1, isolation)
            .is_empty();
        if reader.asked.is_some() && !reader.answering && !gives && next > reader.position {
            reader.position = next;
            self.feed(
                slot,
                Input::Passed {
                    partition,
                    epoch,
                    lane,
                    next: Offset(next),
                },
            );
        }
    }

    /// Whether this is the source of a task that has a retry under `key`.
    fn awaits_retry(&self, partition: Partition, lane: Lane) -> bool {
        let waiting = self.checker.count(&self.cluster, partition.0).first_waiting;
        lane == Lane::Source
            && self.plan.policy.order.mode == OrderMode::Key
            && waiting.keys().any(|lane| matches!(lane, Lane::Tier(_)))
    }

    pub(crate) fn fetch_ready(
        &mut self,
        slot: usize,
        partition: Partition,
        epoch: Epoch,
        lane: Lane,
    ) {
        if self.stalled_until > self.now {
            let wait = self.latency();
            return self.worker_after(slot, wait, WorkerStep::FetchReady(partition.0, epoch, lane));
        }
        if self.bug == Some(Bug::SourceWaitsForRetries) && self.awaits_retry(partition, lane) {
            let step = WorkerStep::FetchReady(partition.0, epoch, lane);
            return self.worker_after(slot, Duration::from_millis(100), step);
        }
        if self.skips_deleted(slot, partition, epoch, lane) {
            return;
        }
        let isolation = self.isolation();
        let Some(reader) = self.slots[slot].readers.get_mut(&(partition.0, lane)) else {
            return;
        };
        if reader.epoch != epoch {
            return;
        }
        let Some(most) = reader.asked.take() else {
            return;
        };
        reader.answering = false;
        let some = match self.script {
            Some(_) => most,
            None => self.random.between(1, most.min(32) as u64) as usize,
        };
        let records = self.cluster.read(
            TopicPartition::lane(lane, partition.0),
            reader.position,
            some,
            isolation,
        );
        let Some(last) = records.last() else { return };
        reader.position = last.offset.0 + 1;
        self.feed(
            slot,
            Input::Fetched {
                partition,
                epoch,
                lane,
                filtered: self.plan.filtered(lane, &records),
                records,
            },
        );
    }
}
