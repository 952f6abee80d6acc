//! Decides which of two live workers with the same transactional id stops, so that the other can
//! continue.
//!
//! Each takes the id from the other whenever it recreates a producer:
//!
//! 1. B starts and creates its producers, which fences A's;
//! 2. A notices and recreates a producer, which fences B's;
//! 3. B notices, and so on forever.
//!
//! So one must stop. *Exactly* one does if it does not recreate its producer first, because then
//! the other's producer stays the newest. That holds for one producer, whatever rule each worker
//! follows. With two producers both workers could stop, each for a different one. So only the first
//! producer decides, and the second is just recreated.
//!
//! The newer worker stops at its first fence. The older one stops only if the fencing continues. It
//! never stops for a duplicate that a supervisor keeps restarting, however rarely it commits
//! itself:
//!
//! 1. each run of the duplicate fences it once, when creating its producers, and stops when it is
//!    first fenced;
//! 2. to be fenced the duplicate needs a task, so it has joined the group by then;
//! 3. so at most two fences within one generation of the group come from such runs: one before the
//!    duplicate joined, and one from its next run, which has not joined yet.
//!
//! Two established workers keep fencing each other within one generation.

use std::time::Duration;

use redrive_core::config::policy::DuplicateInstances;
use redrive_core::time::Monotonic;
use redrive_core::worker::event::{Generation, Slot};

/// This many fences in one generation, with hardly a commit in between, stop an established worker.
const MAX_FENCES: usize = 5;
/// This many consecutive commits show that two workers are not fencing each other. The slower of
/// two would get only one or two before the next fence.
const STABLE_COMMITS: usize = 10;
/// A worker counts as the newer one until it has stable commits, or this long after its first
/// commit. The older one may have had nothing to commit since the newer one started.
const PROBATION: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct DuplicateDetector {
    seniority: Seniority,
    streak: Option<Streak>,
    first_commit: Option<Monotonic>,
    /// Commits since the last fence.
    commits: usize,
}

/// Fences of the first producer within one generation, without stable commits in between.
#[derive(Debug)]
struct Streak {
    generation: Generation,
    since: Monotonic,
    fences: usize,
}

/// A producer was fenced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fence {
    pub(super) slot: Slot,
    /// The generation of the group when the fenced transaction began.
    pub(super) generation: Generation,
    pub(super) at: Monotonic,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Seniority {
    /// It has no stable commits, and is still on probation.
    #[default]
    Newcomer,
    /// It was there before any worker that fences it.
    Established,
    /// It is shutting down, so its replacement is already running.
    Draining,
}

impl DuplicateDetector {
    pub(super) fn committed(&mut self, now: Monotonic) {
        self.first_commit.get_or_insert(now);
        self.commits = self.commits.saturating_add(1);
        if self.commits < STABLE_COMMITS {
            return;
        }
        self.streak = None;
        self.establish();
    }

    fn establish(&mut self) {
        match self.seniority {
            Seniority::Newcomer => self.seniority = Seniority::Established,
            Seniority::Established | Seniority::Draining => {}
        }
    }

    pub(super) fn start_draining(&mut self) {
        self.seniority = Seniority::Draining;
    }

    /// Returns the number of fences if this worker must stop. Its producer must not be recreated
    /// then.
    pub(super) fn fenced(&mut self, fence: Fence, detection: DuplicateInstances) -> Option<usize> {
        match (detection, fence.slot) {
            (DuplicateInstances::Group, _) | (_, Slot::Second) => return None,
            (DuplicateInstances::Fences | DuplicateInstances::GroupWithin(_), Slot::First) => {}
        }
        self.commits = 0;
        let Fence {
            generation,
            at,
            slot: _,
        } = fence;
        if self
            .first_commit
            .is_some_and(|first| at.since(first) >= PROBATION)
        {
            self.establish();
        }
        let known = self
            .streak
            .take()
            .filter(|streak| streak.generation == generation);
        let streak = self.streak.insert(known.unwrap_or(Streak {
            generation,
            since: at,
            fences: 0,
        }));
        streak.fences = streak.fences.saturating_add(1);
        let persists = streak.fences >= MAX_FENCES;
        let stops = match (detection, self.seniority) {
            (DuplicateInstances::Fences, Seniority::Newcomer | Seniority::Draining) => true,
            (DuplicateInstances::Fences, Seniority::Established) => persists,
            (DuplicateInstances::GroupWithin(session), _) => {
                persists && at.since(streak.since) > session
            }
            (DuplicateInstances::Group, _) => false,
        };
        stops.then_some(streak.fences)
    }
}
