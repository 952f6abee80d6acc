//! Seeds with competing operators, who replay dead letters, change cases and withdraw records from
//! tiers.

use std::time::Duration;

use redrive_core::operator::case::{Change, State};
use redrive_core::operator::control::Command;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, TierIndex};

use super::cluster::log::Isolation;
use super::cluster::transactions::TxnNumber;
use super::cluster::{Topic, TopicPartition};
use super::control_requests::asked_by;
use super::swarm::SHORT_RETENTION;

use super::replays::{Consent, case_id, is_replayable};
use super::slot::Slot;
use super::versions::order_key;
use super::world::{Faults, Step, World};

pub(crate) use redrive_sim::operators::FIRST_SEED;

/// The target of an operator's action.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OperatorTarget {
    /// Any record of any task.
    Anything,
    /// The dead letter at this offset.
    Letter(TopicPartition, i64),
    /// The record at this offset of a tier.
    Waiting(TierIndex, i32, i64),
}

impl World {
    pub(crate) fn schedule_operators(&mut self) {
        for _ in 0..if self.plan.features.operators { 80 } else { 0 } {
            let at = self.random.time(self.now, self.plan.faults_end);
            self.schedule(at, Step::Operate(OperatorTarget::Anything));
        }
    }

    /// Operators act on some dead letters before their writer has learned that they are committed.
    pub(crate) fn react_to_dead_letters(&mut self, serial: TxnNumber) {
        // During a change the checker knows no cases, and a stopped key stays stopped.
        if self.plan.policy.order.is_strict() && self.plan.change().is_none() {
            self.schedule_resolutions(serial);
        }
        for root in self.checker.take_overtaken_cases() {
            let letter = self.last_dead_letter(root).expect("it has a case");
            let topic = Topic::DeadLetter;
            let place = TopicPartition {
                topic,
                ..root.place
            };
            self.schedule_resolution(place, letter.record.offset.0);
        }
        if !self.plan.features.operators {
            return;
        }
        let letters = self.cluster.written(serial, Topic::DeadLetter);
        for aim in letters
            .map(|(place, offset, _)| OperatorTarget::Letter(place, offset))
            .collect::<Vec<_>>()
        {
            if self.random.chance(30) {
                self.after(Duration::ZERO, Step::Operate(aim));
            }
        }
    }

    /// Operators replay some open cases just when a task gets a new owner, who has not read anything yet.
    pub(crate) fn react_to_restore(&mut self, partition: i32) {
        let features = self.plan.features;
        if !(features.default_order && features.operators) || self.faults == Faults::Over {
            return;
        }
        let topic = Topic::DeadLetter;
        let log = self.cluster.log(TopicPartition { topic, partition });
        let letters = log.data(0, log.end()).map(|(_, letter)| letter);
        let letters =
            letters.filter(|letter| self.cluster.counts(letter.by) && is_replayable(letter));
        for letter in Vec::from_iter(letters.cloned()) {
            let id = case_id(&letter);
            let is_open = self
                .checker
                .case(&id)
                .is_some_and(|case| case.state == State::Open);
            if is_open && self.random.chance(40) && self.reserves_origin(&id) {
                self.send_dead_letter(letter, Consent::None);
            }
        }
    }

    /// The records behind a stopped key get their fates only if every case is resolved.
    fn schedule_resolutions(&mut self, serial: TxnNumber) {
        let letters = self.cluster.written(serial, Topic::DeadLetter);
        for (place, offset) in Vec::from_iter(letters.map(|(place, offset, _)| (place, offset))) {
            self.schedule_resolution(place, offset);
        }
    }

    fn schedule_resolution(&mut self, place: TopicPartition, offset: i64) {
        let longest = *self.random.pick(&[10, 1_000, 30_000]);
        let wait = match self.plan.is_calm() {
            true => Duration::from_secs(1),
            false => self.random.millis(0, longest),
        };
        self.actions_left += 1;
        self.after(wait, Step::Resolve(place, offset));
    }

    /// Replays or closes a case, and returns to it until it is finished. An overtaken one is sent anyway.
    pub(crate) fn resolve(&mut self, place: TopicPartition, offset: i64) {
        let letter = self.cluster.log(place).at(offset).expect("it was written");
        let letter = letter.clone();
        let id = case_id(&letter);
        let case = self.checker.case(&id).cloned();
        let Some(case) = case.filter(|case| !case.state.is_finished()) else {
            self.actions_left -= 1;
            return;
        };
        // A request that waits for its task would only be refused once more.
        let is_free = case.state != State::Replaying && self.checker.has_answered();
        let wait = if is_free { 2 } else { 20 };
        self.after(Duration::from_secs(wait), Step::Resolve(place, offset));
        if !is_free {
            return;
        }
        let replays = !self.plan.is_calm()
            && is_replayable(&letter)
            && self.random.chance(50 / u64::from(id.number))
            && self.reserves_origin(&id);
        if replays
            && letter
                .origin
                .is_some_and(|root| self.checker.was_overtaken(root))
        {
            return self.send_dead_letter(letter, Consent::Forced);
        } else if replays {
            return self.replay(letter);
        }
        let change = match case.state_at(Slot::new(0).wall(self.now)) {
            State::Claimed => Change::Release,
            _ => Change::Close(State::WontFix, "no".to_owned()),
        };
        let command = Command::Case {
            id,
            seen: case.version,
            opened: case.opened,
            change,
        };
        let command = self.may_give_up(command, &letter.record);
        self.ask(place.partition, command);
    }

    /// Sometimes makes the close or cancel of a record also give up the backlog of its key.
    fn may_give_up(&mut self, command: Command, record: &Record) -> Command {
        let order = &self.plan.policy.order;
        let ends_wait = matches!(
            command,
            Command::Cancel { .. }
                | Command::Case {
                    change: Change::Close(..),
                    ..
                }
        );
        // The runs of a calm plan are compared, and a backlog depends on the scheduling.
        let may_give_up = ends_wait && order.parks() && !self.plan.is_calm();
        match order_key(order, record) {
            Some(key) if may_give_up && self.random.chance(25) => command.with_backlog(key.into()),
            _ => command,
        }
    }

    /// Performs one operator action. Often a second operator soon acts on the same target.
    pub(crate) fn operate(&mut self, aim: OperatorTarget) {
        if self.faults == Faults::Over {
            return;
        }
        let again = match aim {
            OperatorTarget::Anything => self.find_target(),
            OperatorTarget::Letter(place, offset) => {
                self.act_on_dead_letter(place, offset);
                self.random.chance(60).then_some(aim)
            }
            OperatorTarget::Waiting(tier, partition, offset) => {
                let lane = self.plan.policy.name_of(Lane::Tier(tier));
                let place = TopicPartition::lane(Lane::Tier(tier), partition);
                let copy = self.cluster.log(place).at(offset).cloned();
                let offset = Offset(offset);
                let cancels = self.random.chance(30);
                let mut command = if cancels {
                    Command::Cancel { lane, offset }
                } else {
                    Command::Expedite { lane, offset }
                };
                if let Some(copy) = copy {
                    command = self.may_give_up(command, &copy.record);
                }
                self.ask(partition, command);
                self.random.chance(25).then_some(aim)
            }
        };
        if let Some(aim) = again {
            let longest = *self.random.pick(&[1, 30, 1_000]);
            let wait = self.random.millis(0, longest);
            self.after(wait, Step::Operate(aim));
        }
    }

    fn find_target(&mut self) -> Option<OperatorTarget> {
        let partition = self.random.index(self.plan.partitions as usize) as i32;
        let tier = TierIndex::at(self.random.index(self.plan.policy.tiers.len()));
        let topic = if self.random.chance(50) {
            Topic::DeadLetter
        } else {
            Topic::Tier(tier)
        };
        let place = TopicPartition { topic, partition };
        let from = self
            .cluster
            .committed(place)
            .map_or(0, |committed| committed.offset);
        let records = self
            .cluster
            .read(place, from, usize::MAX, Isolation::Committed);
        let offset = records.get(self.random.index(records.len()))?.offset.0;
        Some(match topic {
            Topic::DeadLetter => OperatorTarget::Letter(place, offset),
            _ => OperatorTarget::Waiting(tier, partition, offset),
        })
    }

    fn act_on_dead_letter(&mut self, place: TopicPartition, offset: i64) {
        let letter = self
            .cluster
            .log(place)
            .at(offset)
            .expect("it was written")
            .clone();
        let age = Slot::new(0).wall(self.now).since(letter.record.timestamp);
        if self.plan.forgets() && age > SHORT_RETENTION {
            return;
        }
        let id = case_id(&letter);
        let Some(case) = self.checker.case(&id).cloned() else {
            return;
        };
        if !self.reserves_origin(&id) {
            return;
        }

        let change = match self.random.below(10) {
            0..=4 if is_replayable(&letter) => return self.replay(letter),
            5 => Change::Release,
            6 => Change::Close(State::WontFix, "no".to_owned()),
            // An operator who reopens a replay that seems lost accepts that its record may run
            // twice.
            7 | 8 if case.state != State::Replaying => Change::Reopen,
            _ => Change::Claim(self.random.millis(1_000, 10_000)),
        };
        let seen = match self.random.below(8) {
            0 => case.version - 1,
            1 if change != Change::Reopen => case.version + 1,
            _ => case.version,
        };
        self.ask(
            place.partition,
            Command::Case {
                id,
                seen,
                opened: case.opened,
                change,
            },
        );
    }

    pub(crate) fn ask(&mut self, partition: i32, command: Command) {
        let by = *self.random.pick(&["ada", "bob"]);
        let id = format!("{:x}", self.random.next());
        self.log_line(format_args!("{by} asks task {partition} to {command}"));
        self.write_request(
            TopicPartition::lane(Lane::Control, partition),
            asked_by(by, &id, command, self.now),
        );
    }
}
