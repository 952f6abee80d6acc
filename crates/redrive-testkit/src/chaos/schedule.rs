//! A seeded fault schedule, spread evenly over a round's records.

use std::time::Duration;

use crate::random::Random;

/// The number of records and faults in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub records: usize,
    /// Processes killed with SIGKILL.
    pub kills: usize,
    /// Further kills that outlast the session timeout, so that static members rebalance too.
    pub long_kills: usize,
    /// Processes suspended with SIGSTOP for well over the session timeout.
    pub freezes: usize,
    /// Kafka nodes killed with SIGKILL.
    pub node_kills: usize,
    /// Further kills of nodes, mostly of transaction coordinators, with an immediate restart.
    pub node_bounces: usize,
    /// Kafka nodes shut down gracefully.
    pub node_stops: usize,
    /// Moves of every group and transaction coordinator to another node.
    pub moves: usize,
    /// Rolling restarts of all processes.
    pub rolls: usize,
    /// The mean time between two requests that are delayed or repeated. With `None`, clients
    /// reach the nodes without a proxy.
    pub late_request_interval: Option<Duration>,
}

/// A fault of a process or node. `pick` selects the target, and `away` is the duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill { pick: usize, away: Duration },
    Freeze { pick: usize, away: Duration },
    KillNode { pick: usize, away: Duration },
    BounceNode { pick: usize },
    StopNode { pick: usize, away: Duration },
    MoveCoordinators,
    Roll,
}

/// A fault that is injected once `after` records have a fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Planned {
    pub after: usize,
    pub fault: Fault,
}

/// The faults of a round in order. `session` is the consumer session timeout.
pub(super) fn schedule(seed: u64, round: usize, size: &Size, session: Duration) -> Vec<Planned> {
    let mut random = Random::new(seed ^ u64::try_from(round).unwrap_or(u64::MAX).rotate_left(32));
    let mut pick =
        |low: Duration, high: Duration| (random.index(usize::MAX), random.time(low, high));
    let none = Duration::ZERO;
    let second = Duration::from_secs(1);
    let mut faults = Vec::new();
    for _ in 0..size.kills {
        let (pick, away) = pick(none, second * 2);
        faults.push(Fault::Kill { pick, away });
    }
    for _ in 0..size.long_kills {
        let (pick, away) = pick(session + second, session + second * 2);
        faults.push(Fault::Kill { pick, away });
    }
    for _ in 0..size.freezes {
        let (pick, away) = pick(session + second, session + second * 4);
        faults.push(Fault::Freeze { pick, away });
    }
    for _ in 0..size.node_kills {
        let (pick, away) = pick(none, second * 4);
        faults.push(Fault::KillNode { pick, away });
    }
    for _ in 0..size.node_stops {
        let (pick, away) = pick(none, second * 4);
        faults.push(Fault::StopNode { pick, away });
    }
    for _ in 0..size.node_bounces {
        let pick = random.index(usize::MAX);
        faults.push(Fault::BounceNode { pick });
    }
    faults.extend(std::iter::repeat_n(Fault::Roll, size.rolls));
    faults.extend(std::iter::repeat_n(Fault::MoveCoordinators, size.moves));
    // Fisher-Yates shuffle.
    for last in (1..faults.len()).rev() {
        faults.swap(last, random.index(last + 1));
    }
    let part = size.part();
    let places = (1..).map(|number| number * part + random.index(part / 2));
    places
        .zip(faults)
        .map(|(after, fault)| Planned { after, fault })
        .collect()
}

impl Size {
    fn faults(&self) -> usize {
        self.kills
            + self.long_kills
            + self.freezes
            + self.node_kills
            + self.node_bounces
            + self.node_stops
            + self.moves
            + self.rolls
    }

    /// The number of records per fault. The first part and half of the last have no fault.
    fn part(&self) -> usize {
        self.records / (self.faults() + 2)
    }

    /// How many records may be sent after `faults` faults. Holding the rest back ensures that every
    /// fault hits work in progress.
    pub fn sent_after(&self, faults: usize) -> usize {
        if faults >= self.faults() {
            self.records
        } else {
            (faults + 2) * self.part()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: Size = Size {
        records: 9_000,
        kills: 6,
        long_kills: 2,
        freezes: 1,
        node_kills: 2,
        node_bounces: 1,
        node_stops: 1,
        moves: 1,
        rolls: 1,
        late_request_interval: None,
    };

    #[test]
    fn a_seed_and_a_round_determine_the_schedule_and_every_fault_meets_work() {
        let session = Duration::from_secs(6);
        let faults = schedule(7, 1, &SIZE, session);
        assert_eq!(faults, schedule(7, 1, &SIZE, session));
        assert_ne!(faults, schedule(7, 2, &SIZE, session));
        assert_ne!(faults, schedule(8, 1, &SIZE, session));
        assert_eq!(faults.len(), SIZE.faults());
        let kills = faults
            .iter()
            .filter(|planned| matches!(planned.fault, Fault::Kill { .. }));
        assert_eq!(kills.count(), SIZE.kills + SIZE.long_kills);
        for (done, planned) in faults.iter().enumerate() {
            let sent = SIZE.sent_after(done);
            assert!(
                planned.after + SIZE.part() / 2 <= sent && sent <= SIZE.records,
                "{planned:?}"
            );
        }
    }

    #[test]
    fn who_is_frozen_stays_so_until_its_session_has_ended() {
        let session = Duration::from_secs(6);
        for planned in schedule(
            1,
            1,
            &Size {
                freezes: 100,
                ..SIZE
            },
            session,
        ) {
            if let Fault::Freeze { away, .. } = planned.fault {
                assert!(away > session);
            }
        }
    }
}
