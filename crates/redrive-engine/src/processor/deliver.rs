//! From a record that was read to its fate: its lane, the window, the turn of its key.

use std::collections::VecDeque;

use hashbrown::hash_map::Entry as KeyEntry;

use super::cases::{has_case, is_imported};
use super::forget::forgets;
use super::gate::floods;
use super::look::Look;
use super::order::Turn;
use super::write::weight_of;
use super::{Processor, Timer};
use crate::lane::{Disposition, Entry, Form, Pending, Presence, Settled, Stage, Unread};
use redrive_core::envelope::DeliveryId;
use redrive_core::event::{Action, Dropped, Part};
use redrive_core::guard::KeyHash;
use redrive_core::invariant::InvariantId;
use redrive_core::position::{Epoch, Lane, Partition};
use redrive_core::record::Record;
use redrive_core::time::{Monotonic, Now, Timestamp};

impl Processor {
    pub(super) fn fetched(&mut self, at: (Partition, Epoch, Lane), records: Vec<Record>, now: Now) {
        let (partition, epoch, lane) = at;
        let delay = self.policy.lane_delay(lane);
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.epoch == epoch)
        else {
            return;
        };
        if !task.executes() {
            return;
        }
        let Some(state) = task.lane(lane) else { return };
        state.fetching = false;
        let mut repeated = None;
        for record in records {
            if record.offset < state.next_read {
                repeated = Some((record.offset, state.next_read));
                continue;
            }
            state.next_read = record.offset.next();
            // A writer's clock may be ahead: nothing waits longer than the delay from when it was first seen.
            let wait = |delay| record.timestamp.plus(delay).since(now.wall).min(delay);
            let release = delay.map(|delay| now.mono.plus(wait(delay)));
            state.unread.push_back(Unread { record, release });
        }
        self.touched.insert(partition);
        if let Some((offset, expected)) = repeated {
            let detail = format!(
                "{lane:?} of task {partition}: offset {offset} was read again below {expected}"
            );
            self.broken(InvariantId::R1, detail);
        }
    }

    /// Takes records of a task into the window as far as its lanes have any that are due, and asks for more.
    pub(super) fn admit(&mut self, partition: Partition, now: Now) {
        self.see_room();
        // What operators want comes first, then the tiers: their records have waited.
        let order = Lane::Control.index();
        for lane in self.policy.all_lanes().skip(order).chain([Lane::Source]) {
            if lane == Lane::Held {
                self.release(partition, now);
                continue;
            }
            let state = self
                .tasks
                .get(&partition)
                .and_then(|task| task.lanes.get(lane.index()));
            if lane != Lane::Control
                && state.is_some_and(|state| state.fetching && state.unread.is_empty())
            {
                continue;
            }
            while let Some((Unread { record, release }, epoch)) =
                self.next_due(partition, lane, now)
            {
                let id = DeliveryId {
                    partition,
                    epoch,
                    lane,
                    offset: record.offset,
                };
                let stamp = record.timestamp;
                let look = self.look(id, record, now);
                self.enter(id, stamp, look, release, now);
            }
            self.ask_for_more(partition, lane, now);
            if lane == Lane::Control {
                self.catch_up(partition, now);
            }
        }
        self.wind_down(partition, now);
        self.see_to_custody(partition, now);
        self.line_up(partition, now);
    }

    /// The record at the front of a lane, if it is due and there is room for it.
    fn next_due(&mut self, partition: Partition, lane: Lane, now: Now) -> Option<(Unread, Epoch)> {
        let lead = self.lead(now.mono);
        let task = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.processes(lane))?;
        if !task.admits(lane, &self.policy, lead) || forgets(task) {
            return None;
        }
        let epoch = task.epoch;
        let state = task.lane(lane)?;
        if let Some(release) = state.held_until(now.mono) {
            if state.wakes_at != Some(release) {
                state.wakes_at = Some(release);
                self.timers
                    .insert((release, Timer::Release(partition, epoch, lane)));
            }
            return None;
        }
        state.unread.pop_front().map(|unread| (unread, epoch))
    }

    fn ask_for_more(&mut self, partition: Partition, lane: Lane, now: Now) {
        let (window, lead) = (self.policy.flow.window, self.lead(now.mono));
        let most = (window / 2).max(1);
        let Some(task) = self
            .tasks
            .get_mut(&partition)
            .filter(|task| task.processes(lane))
        else {
            return;
        };
        let room = task.room(lane, window, lead);
        let epoch = task.epoch;
        let Some(state) = task.lane(lane) else { return };
        let held = state.held_until(now.mono).is_some();
        if state.presence == Presence::Absent
            || state.fetching
            || held
            || room == 0
            || state.unread.len() >= most
        {
            return;
        }
        state.fetching = true;
        self.actions.push_back(Action::Fetch {
            partition,
            epoch,
            lane,
            most,
        });
    }

    /// Puts a record into the window: settled, with the handler, or behind the record of its key.
    fn enter(
        &mut self,
        id: DeliveryId,
        stamp: Timestamp,
        look: Look,
        release: Option<Monotonic>,
        now: Now,
    ) {
        if let Look::Decided { envelope, fate } = &look
            && floods(envelope, fate)
        {
            self.count_failure(envelope, None);
        }
        let Some(task) = self.tasks.get_mut(&id.partition) else {
            return;
        };
        let (envelope, due) = match look {
            Look::Deliver { envelope, due } => (envelope, due),
            Look::Wait { record, remaining } => {
                let Some(lane) = task.lane(id.lane) else {
                    return;
                };
                let release = Some(now.mono.plus(remaining));
                lane.unread.push_front(Unread { record, release });
                return;
            }
            Look::Decided { envelope, fate } => {
                // It may be what others of its key are held behind.
                let holds = task
                    .guarded
                    .as_ref()
                    .is_some_and(|guarded| guarded.mode.holds());
                let is_apart = id.lane == Lane::Control
                    || fate == Disposition::Drop(Dropped::Withdrawn)
                    || is_imported(&envelope);
                let key = self
                    .policy
                    .order
                    .key_of(&envelope)
                    .filter(|_| holds && !is_apart);
                let key = key.map(|key| task.hash(key));
                let Some(lane) = task.lane(id.lane) else {
                    return;
                };
                lane.window.push_back(Entry {
                    offset: id.offset,
                    stamp,
                    stage: Stage::Moving,
                });
                self.put(id, Pending::new(envelope, key), fate, now);
                return;
            }
            Look::Skips { envelope, reply } => {
                // It waits for nobody's turn: whatever of its key runs is judged anew when it ends.
                let key = self
                    .policy
                    .order
                    .key_of(&envelope)
                    .map(|key| task.hash(key));
                let Some(lane) = task.lane(id.lane) else {
                    return;
                };
                lane.window.push_back(Entry {
                    offset: id.offset,
                    stamp,
                    stage: Stage::Moving,
                });
                let pending = Pending {
                    admitted: true,
                    ..Pending::new(envelope, key)
                };
                self.put(id, pending, Disposition::Obeyed(reply), now);
                return;
            }
        };
        let key = self
            .policy
            .order
            .key_of(&envelope)
            .map(|key| task.hash(key));
        let has_turn = match key.map(|key| task.keys.entry(key)) {
            Some(KeyEntry::Occupied(mut waiting)) => {
                waiting.get_mut().push_back((id.lane, id.offset));
                false
            }
            Some(KeyEntry::Vacant(free)) => {
                free.insert(VecDeque::new());
                true
            }
            None => true,
        };
        let pending = Pending {
            due,
            release,
            ..Pending::new(envelope, key)
        };
        let Some(lane) = task.lane(id.lane) else {
            return;
        };
        lane.window.push_back(Entry {
            offset: id.offset,
            stamp,
            stage: Stage::Queued(pending),
        });
        match key {
            _ if !has_turn => {}
            Some(key) if self.take_turn(key, id, now) == Turn::Passed => self.next_of(key, id, now),
            Some(_) | None => self.execute(id, now),
        }
    }

    /// Decides the fate of a record that had the turn of its key, and lets the next one have it.
    pub(super) fn settle(&mut self, id: DeliveryId, pending: Pending, fate: Disposition, now: Now) {
        let key = pending.key;
        if let Some(key) = key
            && matches!(fate, Disposition::Emit(_))
            && self.is_late(key, id, &pending)
        {
            // What it was let through by has got another fate since.
            let entry = self
                .tasks
                .get_mut(&id.partition)
                .and_then(|task| task.lane(id.lane)?.entry(id.offset));
            if let Some(entry) = entry {
                let again = Pending {
                    began: None,
                    executions: 0,
                    inquiry: None,
                    admitted: false,
                    ..pending
                };
                entry.stage = Stage::Queued(again);
            }
            return match self.take_turn(key, id, now) {
                Turn::Taken => self.execute(id, now),
                Turn::Passed => self.next_of(key, id, now),
            };
        }
        self.put(id, pending, fate, now);
        if let Some(key) = key {
            self.next_of(key, id, now);
        }
    }

    /// The next record of a key that waits for its turn has it, if there is one. `id` is any record of the task.
    pub(super) fn next_of(&mut self, key: KeyHash, id: DeliveryId, now: Now) {
        loop {
            let Some(task) = self.tasks.get_mut(&id.partition) else {
                return;
            };
            let Some(waiting) = task.keys.get_mut(&key) else {
                self.key_was_free(id);
                return;
            };
            let Some((lane, offset)) = waiting.pop_front() else {
                task.keys.remove(&key);
                if let Some(guarded) = task
                    .guarded
                    .as_deref_mut()
                    .filter(|guarded| guarded.mode.holds())
                {
                    guarded.held.look_at(key);
                    self.touched.insert(id.partition);
                }
                return;
            };
            let next = DeliveryId { lane, offset, ..id };
            match self.take_turn(key, next, now) {
                Turn::Taken => return self.execute(next, now),
                Turn::Passed => {}
            }
        }
    }

    /// Puts the fate of a record into the window.
    pub(super) fn put(&mut self, id: DeliveryId, pending: Pending, fate: Disposition, now: Now) {
        self.settled = self.settled.saturating_add(1);
        self.check_attempts(id, &pending.envelope, &fate);
        if floods(&pending.envelope, &fate) {
            self.gate.breaker.dead_letter(now.mono);
        }
        if has_case(&pending.envelope, &fate) {
            self.await_cases(id.partition, now);
        }
        let Some(task) = self.tasks.get(&id.partition) else {
            return;
        };
        let place = (id.lane, id.offset);
        let effect = self.effect_of(task, &pending, &fate, place);
        let dead = self.dead_of(
            task,
            (pending.key, pending.held, pending.admitted),
            &pending.envelope,
            &fate,
        );
        let Pending {
            envelope,
            key,
            follows,
            due,
            judged,
            held,
            admitted,
            ..
        } = pending;
        let follows = match (
            task.guarded
                .as_deref()
                .filter(|guarded| guarded.mode.holds()),
            key,
        ) {
            // One after another, whatever becomes of them.
            (Some(guarded), Some(key)) => guarded.newest(key, place).1,
            // A failure goes by nothing but itself.
            (None, _) | (_, None) => {
                follows.filter(|_| judged.is_some() || matches!(fate, Disposition::Emit(_)))
            }
        };
        let (form, order, at) = (Form::Whole, self.settled, now.mono);
        let settled = Settled {
            id,
            envelope,
            fate,
            form,
            key,
            follows,
            due,
            judged,
            held,
            admitted,
            effect,
            dead,
            order,
            at,
        };
        // The record is kept until the commit, however little it writes.
        let bytes = weight_of(&settled).max(settled.envelope.weight());
        self.pace.settled_bytes = self.pace.settled_bytes.saturating_add(bytes);
        let Some(task) = self.tasks.get_mut(&id.partition) else {
            return;
        };
        if let Some(guarded) = &mut task.guarded {
            guarded.settled(&settled);
        }
        let crosses = task.crosses();
        let Some(lane) = task.lane(id.lane) else {
            return;
        };
        if let Some(entry) = lane.entry(id.offset) {
            entry.stage = Stage::Settled(settled);
        }
        let grown = lane.extend_settled();
        let there = lane.presence == Presence::There;
        if grown > 0 && there && task.block_of(Part::of(id.lane)).is_none() {
            if self.search.is_empty() && !crosses {
                self.pace.grew(grown, now.mono);
            } else {
                // They may stand behind a suspect, where only the search takes them, or follow what is not settled.
                self.pace.uncounted = true;
            }
        }
    }
}
