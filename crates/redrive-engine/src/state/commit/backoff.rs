//! Which parts of a task have an unwritable target topic, and when each is probed.

use std::time::Duration;

use redrive_core::time::Monotonic;
use redrive_core::worker::event::{Part, Target};

/// The wait before the first probe. Each failed probe doubles it.
const FIRST_PROBE: Duration = Duration::from_secs(1);

const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Why a part of a task is blocked, and when it is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteBackoff {
    pub(crate) target: Target,
    pub(crate) retry_at: Monotonic,
    failures: u32,
}

impl WriteBackoff {
    /// Blocks records while the cases are loading. It is never probed.
    pub(crate) fn until_cases_load() -> Self {
        Self {
            target: Target::Cases,
            retry_at: Monotonic::from_start(Duration::MAX),
            failures: 0,
        }
    }
}

/// The backoffs of one task.
#[derive(Debug, Default)]
pub(crate) struct Backoffs {
    records: Option<WriteBackoff>,
    requests: Option<WriteBackoff>,
}

impl Backoffs {
    /// An unwritable state topic blocks requests too, because whatever moves a lane writes a
    /// checkpoint there.
    pub(crate) fn effective(&self, part: Part) -> Option<WriteBackoff> {
        match part {
            Part::Records => self.records,
            Part::Requests if self.blocks_state_topic() => self.requests.or(self.records),
            Part::Requests => self.requests,
        }
    }

    pub(crate) fn blocks_state_topic(&self) -> bool {
        self.records
            .is_some_and(|backoff| backoff.target == Target::State)
    }

    /// A probe has begun. Whatever its result, the others get their turn before the next one.
    pub(crate) fn postpone(&mut self, part: Part, now: Monotonic) {
        // The state topic blocks both parts with the backoff of the records.
        let part = if self.slot(part).is_some() {
            part
        } else {
            Part::Records
        };
        if let Some(backoff) = self.slot(part) {
            backoff.retry_at = next_probe(backoff.failures, now);
        }
    }

    pub(crate) fn retry_now(&mut self, targets: &[Target], now: Monotonic) {
        for backoff in self.records.iter_mut().chain(&mut self.requests) {
            if targets.contains(&backoff.target) {
                backoff.retry_at = now;
            }
        }
    }

    /// Blocks a part after another failure. `current` is the backoff that applies to it so far.
    pub(crate) fn block(
        &mut self,
        part: Part,
        target: Target,
        current: Option<WriteBackoff>,
        now: Monotonic,
    ) {
        let failures = current
            .map_or(0, |backoff| backoff.failures)
            .saturating_add(1);
        *self.slot(part) = Some(WriteBackoff {
            target,
            retry_at: next_probe(failures, now),
            failures,
        });
    }

    /// Returns the target that has blocked the part.
    pub(crate) fn unblock(&mut self, part: Part) -> Option<Target> {
        Some(self.slot(part).take()?.target)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.records.is_none() && self.requests.is_none()
    }

    const fn slot(&mut self, part: Part) -> &mut Option<WriteBackoff> {
        match part {
            Part::Records => &mut self.records,
            Part::Requests => &mut self.requests,
        }
    }
}

/// `first`, doubled `failures - 1` times, and at most `max`.
pub(crate) fn exponential(first: Duration, failures: u32, max: Duration) -> Duration {
    let factor = 1u32
        .checked_shl(failures.saturating_sub(1))
        .unwrap_or(u32::MAX);
    first.checked_mul(factor).unwrap_or(max).min(max)
}

fn next_probe(failures: u32, now: Monotonic) -> Monotonic {
    now.plus(exponential(FIRST_PROBE, failures, MAX_PROBE_INTERVAL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        let seconds = |failures| exponential(FIRST_PROBE, failures, MAX_PROBE_INTERVAL).as_secs();
        assert_eq!([1, 2, 5, 6, u32::MAX].map(seconds), [1, 2, 16, 30, 30]);
    }
}
