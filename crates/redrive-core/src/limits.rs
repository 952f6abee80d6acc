//! The limits that new work, retries and replays share. They may change while workers run.

use std::fmt;
use std::time::Duration;

use crate::time::in_words;

/// `[pipeline.X.limits]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Executions and verifications of the whole deployment.
    pub rate: Option<Rate>,
    /// Pipelines that name one group have one rate together.
    pub group: Option<String>,
    /// How much of the rate is this site's.
    pub site_share: Fraction,
    /// How calls are divided when there are not enough for all.
    pub shares: Shares,
    /// When a worker stops calling a dependency that fails.
    pub breaker: Option<BreakerPolicy>,
    /// More dead letters than this, over the whole deployment, open the breaker.
    pub flood: Option<Rate>,
}

/// So many in so much time. Text form: `900/1s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// At least 1.
    pub count: u32,
    /// Never zero.
    pub per: Duration,
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.count, in_words(self.per))
    }
}

/// A part of a whole; by default all of it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fraction(f64);

// Never NaN.
impl Eq for Fraction {}

impl Default for Fraction {
    fn default() -> Self {
        Self(1.0)
    }
}

impl Fraction {
    /// `None` unless it is above 0 and at most 1.
    pub fn new(part: f64) -> Option<Self> {
        (part > 0.0 && part <= 1.0).then_some(Self(part))
    }

    /// Above 0, at most 1.
    pub const fn as_f64(self) -> f64 {
        self.0
    }
}

/// Whose calls they are, by the lane that the record was read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// The source, and what was held behind a key.
    New,
    /// The tiers.
    Retry,
    /// Dead letters that are replayed.
    Replay,
}

impl Share {
    /// Every share.
    pub const ALL: [Self; 3] = [Self::New, Self::Retry, Self::Replay];

    /// Its word in the topology and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Retry => "retry",
            Self::Replay => "replay",
        }
    }
}

/// One value for each share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByShare<T> {
    /// Of [`Share::New`].
    pub new: T,
    /// Of [`Share::Retry`].
    pub retry: T,
    /// Of [`Share::Replay`].
    pub replay: T,
}

impl<T> ByShare<T> {
    /// Each by a function.
    pub fn from_fn(mut of: impl FnMut(Share) -> T) -> Self {
        Self {
            new: of(Share::New),
            retry: of(Share::Retry),
            replay: of(Share::Replay),
        }
    }

    /// That of one share.
    pub const fn of(&self, share: Share) -> &T {
        match share {
            Share::New => &self.new,
            Share::Retry => &self.retry,
            Share::Replay => &self.replay,
        }
    }

    pub const fn of_mut(&mut self, share: Share) -> &mut T {
        match share {
            Share::New => &mut self.new,
            Share::Retry => &mut self.retry,
            Share::Replay => &mut self.replay,
        }
    }
}

/// The weights of the shares, each at least 1. What one does not use goes to the others by theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares(pub ByShare<u32>);

impl Default for Shares {
    fn default() -> Self {
        Self(ByShare {
            new: 70,
            retry: 20,
            replay: 10,
        })
    }
}

/// When a worker stops calling a dependency that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerPolicy {
    /// It opens when so many of the calls are transient, throttled or unknown,
    pub failing: Fraction,
    /// over this time,
    pub over: Duration,
    /// and there were at least so many calls.
    pub min: u32,
    /// While it is open, one record goes through this often.
    pub probe_every: Duration,
}

/// Over how many partitions the limits are spread: a worker's part is its tasks divided by these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    /// Of the pipeline's source: for the flood.
    pub pipeline: u32,
    /// Of the sources of all pipelines of its group, or its own: for the rate.
    pub group: u32,
}
