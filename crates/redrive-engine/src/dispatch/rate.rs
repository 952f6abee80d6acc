//! A worker's part of the rate as a token bucket, and which share has the next call.

use std::time::Duration;

use redrive_core::limits::{ByShare, Share, Shares};
use redrive_core::time::Monotonic;

/// Tokens are saved for so many seconds: a worker that wakes late loses nothing, and 10 s hold at most 102.5 % of their due.
const BURST_SECONDS: f64 = 0.25;

/// The use of the shares is told over one to two of these.
const RECENT: Duration = Duration::from_secs(5);

/// Tokens for calls. It starts empty, so that neither restarts nor rebalances add to the rate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TokenBucket {
    /// Per second; `None` without a limit.
    rate: Option<f64>,
    tokens: f64,
    at: Monotonic,
}

impl TokenBucket {
    pub(crate) const fn rate(&self) -> Option<f64> {
        self.rate
    }

    /// From now on it fills at this rate per second.
    pub(crate) fn set_rate(&mut self, rate: Option<f64>, now: Monotonic) {
        *self = Self {
            rate,
            tokens: self.tokens(now),
            at: now,
        };
    }

    pub(crate) fn tokens(&self, now: Monotonic) -> f64 {
        let filled = |rate: f64| self.tokens + rate * now.since(self.at).as_secs_f64();
        self.rate
            .map_or(0.0, |rate| filled(rate).min(1.0 + rate * BURST_SECONDS))
    }

    /// When there is a token again; `None` where there is one now.
    pub(crate) fn empty_until(&self, now: Monotonic) -> Option<Monotonic> {
        let (rate, missing) = (self.rate?, 1.0 - self.tokens(now));
        let wait = || Duration::try_from_secs_f64(missing / rate).unwrap_or(Duration::MAX);
        // Rounded up: whoever wakes then finds it.
        (missing > 0.0).then(|| now.plus(wait()).plus(Duration::from_nanos(1)))
    }

    pub(crate) fn take(&mut self, now: Monotonic) {
        if self.rate.is_some() {
            (self.tokens, self.at) = (self.tokens(now) - 1.0, now);
        }
    }
}

/// Smooth weighted round robin over the shares that want a call: one that wants none saves nothing up.
#[derive(Debug, Default)]
pub(crate) struct RoundRobin(ByShare<i64>);

impl RoundRobin {
    /// Whose turn it is; that turn is used up.
    pub(crate) fn next(
        &mut self,
        Shares(weights): &Shares,
        wants: impl Fn(Share) -> bool,
    ) -> Option<Share> {
        let wanting = || Share::ALL.into_iter().filter(|share| wants(*share));
        let weight = |share| i64::from(*weights.of(share));
        wanting().for_each(|share| *self.0.of_mut(share) += weight(share));
        let next = wanting().max_by_key(|share| *self.0.of(*share))?;
        *self.0.of_mut(next) -= wanting().map(weight).sum::<i64>();
        Some(next)
    }
}

/// The calls of each share.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    total: ByShare<u64>,
    /// Since when `current` is counted; `before` is of the [`RECENT`] before that.
    since: Monotonic,
    current: ByShare<u32>,
    before: ByShare<u32>,
}

impl Usage {
    pub(crate) const fn total(&self) -> ByShare<u64> {
        self.total
    }

    pub(crate) fn add(&mut self, share: Share, now: Monotonic) {
        if now.since(self.since) >= RECENT {
            *self = self.rolled(now);
        }
        *self.total.of_mut(share) += 1;
        *self.current.of_mut(share) += 1;
    }

    /// Calls per second, lately.
    pub(crate) fn recent(&self, now: Monotonic) -> ByShare<f64> {
        let Self {
            since,
            current,
            before,
            ..
        } = self.rolled(now);
        let seconds = (RECENT + now.since(since)).as_secs_f64();
        ByShare::from_fn(|share| {
            (f64::from(*current.of(share)) + f64::from(*before.of(share))) / seconds
        })
    }

    fn rolled(&self, now: Monotonic) -> Self {
        let fresh = Self {
            total: self.total,
            since: now,
            ..Self::default()
        };
        match now.since(self.since) {
            age if age < RECENT => Self { ..*self },
            age if age < RECENT * 2 => Self {
                since: self.since.plus(RECENT),
                before: self.current,
                ..fresh
            },
            _ => fresh,
        }
    }
}
