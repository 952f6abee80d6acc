//! Operator requests to the simulated tasks, and other writers of the control lane.

use std::time::Duration;

use bytes::Bytes;
use redrive_core::operator::control::{self, Command, Request};
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, OffsetRange, Partition, TierIndex, TopicName};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Target;

use super::cluster::TopicPartition;
use super::coverage::Situation;
use super::plan::Fault;
use super::random::Random;
use super::slot::Slot;
use super::source;
use super::swarm::completeness;
use super::world::{Step, World};

/// Long enough for every task to run into an unwritable topic and block.
const UNTIL_BLOCKED: Duration = Duration::from_secs(60);
/// Longer than any run.
const FOREVER: Duration = Duration::from_secs(1 << 30);

/// The requests of a seed, with their times and partitions. They use their own random stream, so
/// the rest of the plan does not change.
pub(crate) fn requests(
    seed: u64,
    partitions: i32,
    until: Duration,
) -> Vec<(Duration, i32, Record)> {
    let mut random = Random::new(seed ^ 0xa5c);
    let count = random.between(2, 16);
    (0..count)
        .map(|number| {
            let at = random.time(Duration::ZERO, until);
            let partition = random.index(partitions as usize) as i32;
            (
                at,
                partition,
                request(&mut random, number, Slot::new(0).wall(at)),
            )
        })
        .collect()
}

/// Periods in which no response can be written.
pub(crate) fn faults(seed: u64, until: Duration) -> Vec<(Duration, Fault)> {
    let mut random = Random::new(seed ^ 0xa5d);
    let targets = [Target::Cases, Target::Audit];
    let fault = |random: &mut Random| {
        let (target, lasts) = (*random.pick(&targets), random.millis(50, 10_000));
        match random.chance(80) {
            true => Fault::Unwritable { target, lasts },
            false => Fault::Refuse { target, lasts },
        }
    };
    (0..random.below(4))
        .map(|_| (random.time(Duration::ZERO, until), fault(&mut random)))
        .collect()
}

/// A well-formed request.
pub(crate) fn asked(id: &str, command: Command, at: Duration) -> Record {
    asked_by("ada", id, command, at)
}

/// A well-formed request from the operator `by`.
pub(crate) fn asked_by(by: &str, id: &str, command: Command, at: Duration) -> Record {
    let at = Slot::new(0).wall(at);
    let request = Request {
        id: id.parse().unwrap(),
        by: by.to_owned(),
        at,
        ticket: None,
        command,
    };
    record(Some(request.key()), Some(request.value()), at)
}

fn request(random: &mut Random, number: u64, at: Timestamp) -> Record {
    let id = format!("{number}-{:x}", random.next());
    let range = OffsetRange {
        topic: TopicName::new("orders"),
        partition: Partition(0),
        from: Offset(0),
        to: Offset(1 + random.below(9) as i64),
    };
    let command = Command::AcceptRepeats(vec![range]);
    let request = Request {
        id: id.parse().unwrap(),
        by: "ada".to_owned(),
        at,
        ticket: None,
        command,
    };
    let (key, value) = match random.below(10) {
        0 => (None, None),
        1 => (Some(Bytes::from_static(b"\xff\xfe")), Some(request.value())),
        2 => (Some(request.key()), None),
        3 => (
            Some(request.key()),
            Some(Bytes::from_static(
                b"{\"version\":1,\"by\":\"x\",\"command\":\"fly\"}",
            )),
        ),
        4 => (
            Some(request.key()),
            Some(Bytes::from_static(b"{\"version\":7}")),
        ),
        5 => (Some(request.key()), Some(Bytes::from(vec![b'['; 300]))),
        _ => (Some(request.key()), Some(request.value())),
    };
    Record {
        unnamed_headers: usize::from(random.chance(5)),
        ..record(key, value, at)
    }
}

fn record(key: Option<Bytes>, value: Option<Bytes>, timestamp: Timestamp) -> Record {
    Record {
        offset: Offset(0),
        timestamp,
        key,
        value,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

impl World {
    /// Blocks every task: only responses and audit records stay writable, and each task gets a
    /// record that it cannot finish. A request to each task follows after a while.
    pub(crate) fn block_all_tasks(&mut self) {
        self.log_line(format_args!("siege"));
        let until = self.now + FOREVER;
        let tiers = (0..self.plan.policy.schedule.delays.len())
            .map(|tier| Target::Tier(TierIndex::at(tier)));
        for target in tiers.chain([Target::Output, Target::DeadLetter]) {
            self.unwritable.insert(target, until);
        }
        for partition in 0..self.plan.partitions {
            let timestamp = Slot::new(0).wall(self.now);
            let record = source::record(&self.plan, &mut self.random, timestamp);
            let place = TopicPartition::lane(Lane::Source, partition);
            self.after(Duration::ZERO, Step::SourceRecord(place, Box::new(record)));
            let asked = request(&mut self.random, 1_000 + partition as u64, timestamp);
            let place = TopicPartition::lane(Lane::Control, partition);
            self.after(UNTIL_BLOCKED, Step::Request(place, Box::new(asked)));
        }
        self.blocked_since = Some(self.now + UNTIL_BLOCKED);
    }

    /// Whether every task has responded although it is blocked.
    pub(crate) fn is_answered(&self) -> bool {
        self.blocked_since.is_some_and(|asked| asked < self.now) && self.checker.has_answered()
    }

    /// Makes all topics writable again.
    pub(crate) fn unblock_all_tasks(&mut self) {
        self.log_line(format_args!("all topics are writable again"));
        self.unwritable.clear();
    }

    pub(crate) fn write_request(&mut self, place: TopicPartition, record: Record) {
        let key = record.key.clone();
        let command = control::read(&record).1;
        let offset = self.cluster.append_plain(place, record);
        if let Ok(command) = command {
            self.reached
                .insert(Situation::Command(completeness::name_of(&command)));
            self.checker
                .command_written(place.partition, offset, command);
        }
        self.checker.request_written(place, offset, key);
        self.counts.records += 1;
    }
}
