//! The rate limit as a token bucket, the rotation of the shares, and their usage.

use std::time::Duration;

use redrive_core::config::limits::{ByShare, Share, Shares};
use redrive_core::time::Monotonic;

/// The bucket holds this many seconds of tokens. A worker that wakes late loses nothing, and any 10
/// s see at most 102.5 % of the rate.
const BURST_SECONDS: f64 = 0.25;

/// The recent usage covers one to two of these periods.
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
    /// A bucket with all its tokens, for a tenant that has been idle.
    pub(crate) fn full(rate: Option<f64>, now: Monotonic) -> Self {
        Self {
            rate,
            tokens: f64::MAX,
            at: now,
        }
    }

    pub(crate) fn is_full(&self, now: Monotonic) -> bool {
        self.tokens(now) >= Self::full(self.rate, now).tokens(now)
    }

    /// How many calls it allows from now on `within` this time.
    #[expect(clippy::as_conversions, reason = "rounds down, and saturates")]
    pub(crate) fn available(&self, now: Monotonic, within: Duration) -> usize {
        let tokens = |rate: f64| self.tokens(now) + rate * within.as_secs_f64();
        self.rate.map_or(usize::MAX, |rate| tokens(rate) as usize)
    }

    pub(crate) const fn rate(&self) -> Option<f64> {
        self.rate
    }

    /// Sets the rate per second.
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

    /// When the next token is available; `None` if one is available now.
    pub(crate) fn empty_until(&self, now: Monotonic) -> Option<Monotonic> {
        self.reaches(1.0, now)
    }

    /// When `wanted` tokens are available, or as many as the rate yields `within` this time. `None`
    /// if they are available now.
    pub(crate) fn short_until(
        &self,
        wanted: usize,
        within: Duration,
        now: Monotonic,
    ) -> Option<Monotonic> {
        // A full bucket would lose tokens while the worker wakes.
        let most = self.rate? * within.as_secs_f64().min(BURST_SECONDS / 2.0);
        let wanted = f64::from(u32::try_from(wanted).unwrap_or(u32::MAX));
        self.reaches(wanted.min(most.floor()), now)
    }

    fn reaches(&self, tokens: f64, now: Monotonic) -> Option<Monotonic> {
        let rate = self.rate?;
        let missing = tokens - self.tokens(now);
        let wait = || Duration::try_from_secs_f64(missing / rate).unwrap_or(Duration::MAX);
        // Rounded up, so that the token is there when the timer fires.
        (missing > 0.0).then(|| now.plus(wait()).plus(Duration::from_nanos(1)))
    }

    pub(crate) fn take(&mut self, now: Monotonic) {
        if self.rate.is_some() {
            self.tokens = self.tokens(now) - 1.0;
            self.at = now;
        }
    }

    /// Returns the token of a call that was not made.
    pub(crate) fn refund(&mut self) {
        self.tokens += 1.0;
    }
}

/// Smooth weighted round robin over the shares that want a call. An idle share earns no credit.
#[derive(Debug, Default)]
pub(crate) struct RoundRobin(ByShare<i64>);

impl RoundRobin {
    /// Picks the next share, and deducts the call from its credit.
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
    /// When counting `current` began. `before` covers the [`RECENT`] period before that.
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

    /// Recent calls per second.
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
