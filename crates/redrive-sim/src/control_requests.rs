//! The operator requests of a plan.

use super::plan::Fault;
use super::plan::wall_clock;
use super::random::Random;
use bytes::Bytes;
use redrive_core::operator::control::{Command, Request};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Target;
use std::time::Duration;

/// The requests of a seed, with their times and partitions. They use their own random stream, so
/// the rest of the plan does not change.
pub fn requests(seed: u64, partitions: i32, until: Duration) -> Vec<(Duration, i32, Record)> {
    let mut random = Random::new(seed ^ 0xa5c);
    let count = random.between(2, 16);
    (0..count)
        .map(|number| {
            let at = random.time(Duration::ZERO, until);
            let partition = random.index(partitions as usize) as i32;
            (at, partition, request(&mut random, number, wall_clock(at)))
        })
        .collect()
}

/// Periods in which no response can be written.
pub fn faults(seed: u64, until: Duration) -> Vec<(Duration, Fault)> {
    let mut random = Random::new(seed ^ 0xa5d);
    let targets = [Target::Cases, Target::Audit];
    let fault = |random: &mut Random| {
        let target = *random.pick(&targets);
        let lasts = random.millis(50, 10_000);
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
pub fn asked(id: &str, command: Command, at: Duration) -> Record {
    asked_by("ada", id, command, at)
}

/// A well-formed request from the operator `by`.
pub fn asked_by(by: &str, id: &str, command: Command, at: Duration) -> Record {
    let at = wall_clock(at);
    let request = Request {
        id: id.parse().unwrap(),
        by: by.to_owned(),
        at,
        ticket: None,
        command,
    };
    record(Some(request.key()), Some(request.value()), at)
}

pub fn request(random: &mut Random, number: u64, at: Timestamp) -> Record {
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
