//! Seeds with operators, who get in each other's way: they replay dead letters, change their cases, and take records out of tiers.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::case::{CaseId, Change, State};
use redrive_core::control::Command;
use redrive_core::event::Target;
use redrive_core::position::{Lane, Offset, TierIndex};
use redrive_core::record::{Header, HeaderName, Record};

use super::asking::asked_by;
use super::cluster::log::Isolation;
use super::cluster::transactions::Serial;
use super::cluster::{Place, Topic};
use super::limited;
use super::lineage;
use super::plan::Fault;
use super::random::Random;
use super::slot::Slot;
use super::world::{Faults, Step, World};

/// The first of them. So many behind the first with a failure policy they have both.
pub(crate) const FIRST: u64 = 500_000_001;

/// What a record keeps of its dead letter through a replay, beside its foreign headers: the beginnings of the names.
const KEPT: [&str; 6] = [
    "origin-", "first-", "event-id", "version", "case", "in-doubt",
];

/// What an operator sees to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Aim {
    /// Whatever there is in any task.
    Anything,
    /// The dead letter at this place.
    Letter(Place, i64),
    /// The record at this place of a tier.
    Waiting(TierIndex, i32, i64),
}

fn has_operators(seed: u64) -> bool {
    seed % (limited::FIRST - 1) >= FIRST
}

/// Times in which nothing can be taken out of a tier.
pub(crate) fn faults(seed: u64, until: Duration) -> Vec<(Duration, Fault)> {
    let mut random = Random::new(seed ^ 0x09e7);
    let count = if has_operators(seed) {
        random.below(3)
    } else {
        0
    };
    let fault = |_| {
        let lasts = random.millis(50, 10_000);
        (
            random.time(Duration::ZERO, until),
            Fault::Unwritable {
                target: Target::Replay,
                lasts,
            },
        )
    };
    (0..count).map(fault).collect()
}

impl World {
    pub(crate) fn call_operators(&mut self) {
        for _ in 0..if has_operators(self.plan.seed) { 80 } else { 0 } {
            let at = self.random.time(Duration::ZERO, self.plan.faults_end);
            self.schedule(at, Step::Operate(Aim::Anything));
        }
    }

    /// Some dead letters are seen to before their writer has heard that they are committed.
    pub(crate) fn notice_letters(&mut self, serial: Serial) {
        if !has_operators(self.plan.seed) {
            return;
        }
        let letters = self.cluster.written(serial, Topic::DeadLetter);
        for aim in letters
            .map(|(place, offset, _)| Aim::Letter(place, offset))
            .collect::<Vec<_>>()
        {
            if self.random.chance(30) {
                self.after(Duration::ZERO, Step::Operate(aim));
            }
        }
    }

    /// One operator does one thing, and often another comes for the same soon.
    pub(crate) fn operate(&mut self, aim: Aim) {
        if self.faults == Faults::Over {
            return;
        }
        let again = match aim {
            Aim::Anything => self.find_aim(),
            Aim::Letter(place, offset) => {
                self.see_to_letter(place, offset);
                self.random.chance(60).then_some(aim)
            }
            Aim::Waiting(tier, partition, offset) => {
                let (lane, offset) = (self.plan.policy.word(Lane::Tier(tier)), Offset(offset));
                let cancels = self.random.chance(30);
                let command = if cancels {
                    Command::Cancel { lane, offset }
                } else {
                    Command::Expedite { lane, offset }
                };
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

    fn find_aim(&mut self) -> Option<Aim> {
        let partition = self.random.index(self.plan.partitions as usize) as i32;
        let tier = TierIndex::at(self.random.index(self.plan.policy.tiers.len()));
        let topic = if self.random.chance(50) {
            Topic::DeadLetter
        } else {
            Topic::Tier(tier)
        };
        let place = Place { topic, partition };
        let from = self
            .cluster
            .committed(place)
            .map_or(0, |committed| committed.offset);
        let records = self
            .cluster
            .read(place, from, usize::MAX, Isolation::Committed);
        let offset = records.get(self.random.index(records.len()))?.offset.0;
        Some(match topic {
            Topic::DeadLetter => Aim::Letter(place, offset),
            _ => Aim::Waiting(tier, partition, offset),
        })
    }

    fn see_to_letter(&mut self, place: Place, offset: i64) {
        let letter = self
            .cluster
            .log(place)
            .at(offset)
            .expect("it was written")
            .clone();
        let text = |name| lineage::text(&letter.record.headers, name);
        let id: CaseId = text("redrive-case")
            .expect("a case")
            .parse()
            .expect("its id");
        let Some(case) = self.checker.case(&id).cloned() else {
            return;
        };
        let is_whole = text("redrive-payload-ref").is_none()
            && letter
                .origin
                .is_some_and(|root| root.place.topic == Topic::Source);
        let change = match self.random.below(10) {
            0..=4 if is_whole => return self.replay(place.partition, letter.record),
            5 => Change::Release,
            6 => Change::Close(State::WontFix, "no".to_owned()),
            // Whoever takes a replay for lost has its record run twice, and knows that.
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

    /// Sends the copy of a dead letter under an id of its own, whatever has become of its case.
    fn replay(&mut self, partition: i32, mut letter: Record) {
        let replays = lineage::number(&letter.headers, "redrive-replays").unwrap_or(0) + 1;
        let is_named = lineage::text(&letter.headers, "redrive-reason") != Some("no-operation-id");
        letter.headers.retain(
            |header| match header.name.as_str().strip_prefix("redrive-") {
                Some("operation-id") => is_named,
                Some(name) => KEPT.iter().any(|kept| name.starts_with(kept)),
                None => true,
            },
        );
        letter.timestamp = Slot::new(0).wall(self.now);
        let due = letter.timestamp.plus(self.plan.policy.ladder.delays[0]);
        let id = format!("r{:x}", self.random.next());
        self.say(format_args!(
            "{:?} is sent as {id}",
            lineage::text(&letter.headers, "redrive-case")
        ));
        let due = self
            .random
            .chance(20)
            .then(|| ("redrive-due", due.to_string()));
        let own = [
            ("redrive-replay-id", id),
            ("redrive-replays", replays.to_string()),
        ];
        for (name, value) in own.into_iter().chain(due) {
            letter.headers.push(Header {
                name: HeaderName::from_static(name),
                value: Some(Bytes::from(value)),
            });
        }
        self.cluster
            .append_plain(Place::lane(Lane::Replay, partition), letter);
    }

    fn ask(&mut self, partition: i32, command: Command) {
        let (by, id) = (
            *self.random.pick(&["ada", "bob"]),
            format!("{:x}", self.random.next()),
        );
        self.say(format_args!("{by} asks task {partition} to {command}"));
        self.write_request(
            Place::lane(Lane::Control, partition),
            asked_by(by, &id, command, self.now),
        );
    }
}
