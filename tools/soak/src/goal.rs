//! The totals that a soak run must reach, and each round's share of them.

use std::time::Duration;

use crate::chaos::drawn::Drawn;
use crate::chaos::{Done, Size};

/// The totals of a complete run.
pub(crate) const GOAL: Done = Done {
    records: 1_000_000,
    kills: 100,
    freezes: 10,
    node_kills: 15,
    node_bounces: 15,
    node_stops: 8,
    moves: 20,
    rolls: 6,
    delayed_requests: 100,
    repeated_requests: 100,
};

/// A round of this many records has six SIGKILLs and one of most other faults.
const SHARE: usize = 50_000;

/// A smaller round has time for only one outage of a node, besides the immediate restart.
const SMALL: usize = 10_000;

/// A cut costs its worker a new producer. Most transactions still run without one.
const LATE_REQUEST_INTERVAL: Duration = Duration::from_secs(2);

/// The records and faults of the round with this seed.
pub(crate) fn size(seed: u64, records: usize) -> Size {
    let of = |faults: usize| (faults * records).div_ceil(SHARE);
    let once_if = |holds: bool| if holds { of(1) } else { 0 };
    let stops = seed % if records < SMALL { 4 } else { 2 } == 1;
    // A frozen process can deliver a call that it had already started, which the models of the
    // handler's data would report. So the rounds without them get all freezes.
    let may_freeze = !Drawn::new(seed).keeps_rows_in_order();
    Size {
        records,
        kills: of(6).max(2),
        long_kills: 0,
        freezes: if may_freeze { of(3) } else { 0 },
        node_kills: once_if(!stops || records >= SMALL),
        node_bounces: of(1),
        node_stops: once_if(stops),
        moves: of(1),
        rolls: once_if(seed.is_multiple_of(2)),
        late_request_interval: Some(LATE_REQUEST_INTERVAL),
    }
}

/// The name, progress and goal of each total.
pub(crate) fn compared(done: &Done) -> [(&'static str, usize, usize); 10] {
    [
        ("records", done.records, GOAL.records),
        ("SIGKILL of a process", done.kills, GOAL.kills),
        ("SIGSTOP of a process", done.freezes, GOAL.freezes),
        ("SIGKILL of a node", done.node_kills, GOAL.node_kills),
        (
            "SIGKILL, restart at once",
            done.node_bounces,
            GOAL.node_bounces,
        ),
        ("orderly stop of a node", done.node_stops, GOAL.node_stops),
        ("moves of all coordinators", done.moves, GOAL.moves),
        ("rolling restarts", done.rolls, GOAL.rolls),
        (
            "delayed requests",
            done.delayed_requests,
            GOAL.delayed_requests,
        ),
        (
            "repeated requests",
            done.repeated_requests,
            GOAL.repeated_requests,
        ),
    ]
}

pub(crate) fn is_reached(done: &Done) -> bool {
    compared(done).iter().all(|(_, done, goal)| done >= goal)
}
