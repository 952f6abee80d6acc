//! A worker's [estimate of its handler](redrive_core::worker::estimate), as heartbeats store it and
//! reports word it.
//!
//! Heartbeats have names instead of enums, so that a name of a later release does not make them
//! unreadable.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use crate::lag::calls::millis;
use crate::lag::report::PipelineLag;
use redrive_core::config::limits::Bound;
use redrive_core::worker::estimate::{HandlerHealth, Latency};

const HEALTHS: [HandlerHealth; 4] = [
    HandlerHealth::Up,
    HandlerHealth::Doubtful,
    HandlerHealth::Rejecting,
    HandlerHealth::Failing,
];

const BOUNDS: [Bound; 7] = [
    Bound::Demand,
    Bound::Capacity,
    Bound::Rejections,
    Bound::Concurrency,
    Bound::Window,
    Bound::Memory,
    Bound::OpenFiles,
];

/// See [`Latency`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LatencySummary {
    pub(crate) recent_micros: u64,
    pub(crate) usual_micros: Option<u64>,
    /// Milliseconds for which the handler has been slow.
    pub(crate) slow_for: Option<u64>,
}

impl From<Latency> for LatencySummary {
    fn from(latency: Latency) -> Self {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Self {
            recent_micros: micros(latency.recent),
            usual_micros: latency.usual.map(micros),
            slow_for: latency.slow_for.map(millis),
        }
    }
}

impl LatencySummary {
    pub(super) const fn recent(&self) -> Duration {
        Duration::from_micros(self.recent_micros)
    }
}

/// The concurrency limits of the workers that have tasks, as one text for each cause. The text of the
/// workers that need no more calls comes last.
pub fn limits(lag: &PipelineLag) -> Vec<String> {
    let mut sums: BTreeMap<_, (usize, usize)> = BTreeMap::new();
    for worker in lag.workers.iter().filter(|worker| !worker.tasks.is_empty()) {
        if let Some(bound) = worker.concurrency_bound.as_deref()
            && let Some(limit) = worker.gauges.concurrency_limit
        {
            let is_enough = bound == Bound::Demand.as_str();
            let (workers, calls) = sums.entry((is_enough, bound)).or_default();
            *workers += 1;
            *calls = calls.saturating_add(limit);
        }
    }
    let text = |((_, bound), (workers, calls))| {
        let noun = if calls == 1 { "call" } else { "calls" };
        let whose = match lag.workers.len() {
            1 => String::new(),
            all => format!(" in {workers} of {all} workers"),
        };
        format!("{calls} {noun} at a time{whose}: {}", explain(bound))
    };
    sums.into_iter().map(text).collect()
}

/// Why a limit with this [bound](Bound::as_str) does not rise, and the remedy.
pub fn explain(bound: &str) -> &str {
    let known = BOUNDS.into_iter().find(|known| known.as_str() == bound);
    match known {
        Some(Bound::Demand) => "the limit rises when a backlog needs more",
        Some(Bound::Capacity) => {
            "more calls would only queue in the handler; to go faster, scale the handler"
        }
        Some(Bound::Rejections) => {
            "the handler responds to more calls with 429 or 503; to go faster, scale the handler or raise its quota"
        }
        Some(Bound::Concurrency) => {
            "`concurrency` allows no more; to go faster, raise it or add workers"
        }
        Some(Bound::Window) => "`workers.window` allows no more; to go faster, raise or remove it",
        Some(Bound::Memory) => {
            "the memory budget has no room for more; to go faster, raise `memory-budget` or add processes"
        }
        Some(Bound::OpenFiles) => {
            "the process may open no more files; to go faster, raise `ulimit -n` or add processes"
        }
        None => bound,
    }
}

pub(super) const fn health_name(health: HandlerHealth) -> &'static str {
    match health {
        HandlerHealth::Up => "up",
        HandlerHealth::Doubtful => "doubtful",
        HandlerHealth::Rejecting => "rejecting",
        HandlerHealth::Failing => "failing",
    }
}

pub(super) fn health_named(name: &str) -> Option<HandlerHealth> {
    HEALTHS
        .into_iter()
        .find(|health| health_name(*health) == name)
}

pub(super) fn serialize_health<S: Serializer>(
    health: &HandlerHealth,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.serialize_str(health_name(*health))
}

/// A latency as text, with the precision that tells two apart.
pub(super) fn latency_text(latency: Duration) -> String {
    if latency < Duration::from_secs(1) {
        format!("{} ms", latency.as_millis())
    } else {
        format!("{:.1} s", latency.as_secs_f64())
    }
}
