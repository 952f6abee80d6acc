//! The limits shared by new records, retries and replays. They can change at run time.

use std::fmt;
use std::time::Duration;

use crate::time::format_duration;

/// `[pipeline.X.limits]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The rate limit on handler and verify calls, across the whole deployment.
    pub rate: Option<Rate>,
    /// Pipelines in the same group share one rate limit.
    pub group: Option<String>,
    /// This site's fraction of the rate limit.
    pub site_share: Fraction,
    /// How calls are divided under contention.
    pub shares: Shares,
    /// The circuit breaker settings.
    pub breaker: Option<BreakerPolicy>,
    /// The deployment-wide dead-letter rate above which the circuit breaker opens.
    pub flood: Option<Rate>,
}

/// A count per period. Text form: `900/1s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// At least 1.
    pub count: u32,
    /// Never zero.
    pub per: Duration,
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.count, format_duration(self.per))
    }
}

/// A fraction in `(0, 1]`. The default is 1.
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
    /// Returns `None` unless `part` is above 0 and at most 1.
    pub fn new(part: f64) -> Option<Self> {
        (part > 0.0 && part <= 1.0).then_some(Self(part))
    }

    /// Returns the value, which is in `(0, 1]`.
    pub const fn as_f64(self) -> f64 {
        self.0
    }
}

/// The traffic class of a call, determined by the record's lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// Source records and released held records.
    New,
    /// The tiers.
    Retry,
    /// Dead letters that are replayed.
    Replay,
}

impl Share {
    /// Every share.
    pub const ALL: [Self; 3] = [Self::New, Self::Retry, Self::Replay];

    /// Returns the name used in the topology and in metrics.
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
    /// The value for [`Share::New`].
    pub new: T,
    /// The value for [`Share::Retry`].
    pub retry: T,
    /// The value for [`Share::Replay`].
    pub replay: T,
}

impl<T> ByShare<T> {
    /// Computes each value with a function.
    pub fn from_fn(mut of: impl FnMut(Share) -> T) -> Self {
        Self {
            new: of(Share::New),
            retry: of(Share::Retry),
            replay: of(Share::Replay),
        }
    }

    /// Returns the value for `share`.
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

/// The weight of each share, at least 1. Unused capacity goes to the other shares by weight.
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

/// The circuit breaker settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerPolicy {
    /// Whether the thresholds apply.
    pub rule: BreakerRule,
    /// The fraction of transient, throttled or unknown failures at which the breaker opens.
    pub failing: Fraction,
    /// The window over which that fraction is measured.
    pub over: Duration,
    /// The minimum number of calls in the window for the breaker to open.
    pub min: u32,
    /// The interval between probe calls while the breaker is open.
    pub probe_every: Duration,
}

impl Default for BreakerPolicy {
    fn default() -> Self {
        Self {
            rule: BreakerRule::default(),
            failing: Fraction(0.5),
            over: Duration::from_secs(30),
            min: 20,
            probe_every: Duration::from_secs(5),
        }
    }
}

/// When a circuit breaker that counts [outages](super::options::BreakerCounts::Outages) opens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerRule {
    /// At the thresholds `failing`, `over` and `min`. The topology sets at least one of them.
    Thresholds,
    /// While the worker's estimate says that the handler is failing.
    #[default]
    Automatic,
}

/// The partition counts over which limits are divided. A worker's fraction is its task count
/// divided by these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounts {
    /// The partitions of this pipeline's source. Divides the dead-letter flood limit.
    pub pipeline: u32,
    /// The source partitions of all pipelines in the group, or of this one without a group. Divides
    /// the rate limit.
    pub group: u32,
}

/// What keeps a concurrency limit from rising.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bound {
    /// No backlog has needed more calls yet.
    Demand,
    /// More calls would only queue in the handler.
    Capacity,
    /// The handler responds with 429 or 503 to more calls.
    Rejections,
    /// `concurrency` in the topology, or its default.
    #[default]
    Concurrency,
    /// `workers.window` in the topology.
    Window,
    /// The memory budget has no room for more connections and responses.
    Memory,
    /// The process may open no more connections.
    OpenFiles,
}

impl Bound {
    /// Returns the name in heartbeats and in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Demand => "demand",
            Self::Capacity => "capacity",
            Self::Rejections => "rejections",
            Self::Concurrency => "concurrency",
            Self::Window => "window",
            Self::Memory => "memory",
            Self::OpenFiles => "open-files",
        }
    }
}
