//! The threads that a process shares among the loops that mostly wait.
//!
//! A loop runs in turns, and has no thread in between. A turn may block for any time and delays no other
//! loop: the last idle thread starts another one before it takes a turn. So a lease never waits for a
//! request of another pipeline.

use std::collections::BTreeMap;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use crossbeam_channel::Sender;

use crate::client::stopwatch::MonotonicTimer;

/// A thread exits after its turn if this many are idle. They cover short turns that overlap.
const MAX_IDLE_THREADS: usize = 4;

pub(super) static POOL: LazyLock<Pool> = LazyLock::new(Pool::new);

pub(super) struct Pool {
    state: Mutex<State>,
    /// Makes one idle thread look for the earliest turn again. It must follow each change of that turn,
    /// and each departure of an idle thread, which may have been the one that waited for it.
    changed: Condvar,
    clock: MonotonicTimer,
}

pub(super) struct Loop {
    /// Returns the time until the next turn, or `None` to end the loop.
    pub(super) turn: Box<dyn FnMut() -> Option<Duration> + Send>,
    /// Dropped after the clients that `turn` owns.
    pub(super) _ends: Sender<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoopId(u64);

#[derive(Default)]
struct State {
    slots: BTreeMap<LoopId, Slot>,
    added: u64,
    /// Includes those that are starting.
    idle_threads: usize,
}

struct Slot {
    /// `None` during a turn.
    waiting: Option<Loop>,
    /// The time of the next turn, by the pool's clock.
    due: Duration,
}

impl Pool {
    fn new() -> Self {
        Self {
            state: Mutex::default(),
            changed: Condvar::new(),
            clock: MonotonicTimer::start(),
        }
    }

    /// The first turn starts at once.
    pub(super) fn add(&'static self, new: Loop) -> io::Result<LoopId> {
        let mut state = self.lock();
        self.ensure_idle_thread(&mut state)?;
        state.added += 1;
        let id = LoopId(state.added);
        let slot = Slot {
            waiting: Some(new),
            due: Duration::ZERO,
        };
        state.slots.insert(id, slot);
        self.changed.notify_one();
        Ok(id)
    }

    /// Starts a turn now, or after the one that is running.
    pub(super) fn wake(&'static self, id: LoopId) {
        let mut state = self.lock();
        let Some(slot) = state.slots.get_mut(&id) else {
            return;
        };
        slot.due = Duration::ZERO;
        if slot.waiting.is_some() {
            self.call_idle_thread(&mut state);
        }
    }

    fn serve(&'static self) {
        let mut state = self.lock();
        loop {
            let (id, mut running) = match state.take_due(self.clock.elapsed()) {
                Ok(due) => due,
                Err(wait) => {
                    let waited = self.changed.wait_timeout(state, wait);
                    state = waited.unwrap_or_else(PoisonError::into_inner).0;
                    continue;
                }
            };
            state.idle_threads -= 1;
            self.call_idle_thread(&mut state);
            drop(state);

            if let Some(pause) = (running.turn)() {
                state = self.lock();
                state.put_back(id, running, self.clock.elapsed().saturating_add(pause));
            } else {
                // Closing a client blocks.
                drop(running);
                state = self.lock();
                state.slots.remove(&id);
            }
            if state.idle_threads >= MAX_IDLE_THREADS {
                self.changed.notify_one();
                return;
            }
            state.idle_threads += 1;
        }
    }

    fn call_idle_thread(&'static self, state: &mut State) {
        if let Err(error) = self.ensure_idle_thread(state) {
            tracing::warn!(
                %error,
                hint = "raise the limit on processes and threads",
                "cannot start a background thread: Kafka requests wait for a free one"
            );
        }
        self.changed.notify_one();
    }

    fn ensure_idle_thread(&'static self, state: &mut State) -> io::Result<()> {
        if state.idle_threads == 0 {
            let thread = thread::Builder::new().name("background".to_owned());
            thread.spawn(move || self.serve())?;
            state.idle_threads += 1;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Takes the loop whose turn is the earliest, or returns the time until it is due.
    fn take_due(&mut self, now: Duration) -> Result<(LoopId, Loop), Duration> {
        let slots = self.slots.iter_mut();
        let waiting = slots.filter(|(_, slot)| slot.waiting.is_some());
        let earliest = waiting.min_by_key(|(_, slot)| slot.due);
        let (id, slot) = earliest.ok_or(Duration::MAX)?;
        if slot.due > now {
            return Err(slot.due - now);
        }
        slot.due = Duration::MAX;
        Ok((*id, slot.waiting.take().ok_or(Duration::ZERO)?))
    }

    /// A wake-up during the turn takes precedence over `due`.
    fn put_back(&mut self, id: LoopId, waiting: Loop, due: Duration) {
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.waiting = Some(waiting);
            slot.due = slot.due.min(due);
        }
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::{Receiver, bounded, unbounded};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn pool() -> &'static Pool {
        Box::leak(Box::new(Pool::new()))
    }

    /// Adds a loop that reports each turn, and then blocks until it gets a permit.
    fn add(pool: &'static Pool, pause: Duration) -> (LoopId, Receiver<()>, Sender<()>) {
        let (starts, started) = unbounded();
        let (permits, permitted) = unbounded();
        let turn = Box::new(move || {
            starts.send(()).ok()?;
            permitted.recv().ok().map(|()| pause)
        });
        let (_ends, _) = bounded(0);
        (pool.add(Loop { turn, _ends }).unwrap(), started, permits)
    }

    #[test]
    fn blocked_turns_do_not_hold_up_a_periodic_loop() {
        let pool = pool();
        let (_, periodic, permits) = add(pool, Duration::from_millis(2));
        let mut blocked = Vec::new();
        for _ in 0..MAX_IDLE_THREADS * 5 {
            periodic.recv_timeout(PATIENCE).unwrap();
            permits.send(()).unwrap();
            let (_, started, permits) = add(pool, Duration::MAX);
            started.recv_timeout(PATIENCE).unwrap();
            blocked.push(permits);
        }
    }

    #[test]
    fn no_wake_up_is_lost_during_a_turn_or_between_turns() {
        let pool = pool();
        let (id, started, permits) = add(pool, Duration::MAX);
        for round in 0..200 {
            started.recv_timeout(PATIENCE).unwrap();
            if round % 2 == 0 {
                pool.wake(id);
                permits.send(()).unwrap();
            } else {
                permits.send(()).unwrap();
                pool.wake(id);
            }
        }
    }

    #[test]
    fn waiting_loops_keep_no_threads() {
        let pool = pool();
        let loops = Vec::from_iter((0..20).map(|_| add(pool, Duration::MAX)));
        for (_, started, _) in &loops {
            started.recv_timeout(PATIENCE).unwrap();
        }
        for (_, _, permits) in &loops {
            permits.send(()).unwrap();
        }
        let clock = MonotonicTimer::start();
        while pool
            .lock()
            .slots
            .values()
            .any(|slot| slot.waiting.is_none())
        {
            assert!(clock.elapsed() < PATIENCE);
            thread::yield_now();
        }
        assert_eq!(pool.lock().idle_threads, MAX_IDLE_THREADS);
    }
}
