//! How a task and its worker are: the words of the answer to [`super::Command::Status`], which are JSON.

use serde_json::{Value, json};

use crate::core::breaker::BreakerState;
use crate::core::limits::{ByShare, Share};
use crate::core::position::Offset;
use crate::core::state::Pause;
use crate::core::time::Timestamp;

/// How a task is.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskStatus {
    /// Who has paused it.
    pub pause: Option<Pause>,
    /// What else keeps its records from going on, for people.
    pub blocked: Option<String>,
    /// Whether its records are handled one at a time, to find a lethal one.
    pub on_trial: bool,
    /// The committed offset of its source.
    pub source: Offset,
    /// Records whose success it has committed since it was taken over; failures, hops and drops are none.
    pub completed: u64,
    /// Its worker.
    pub worker: WorkerStatus,
}

/// How a worker is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkerStatus {
    /// Its breaker.
    pub breaker: BreakerState,
    /// When that came into its state; `None` where it has always been closed.
    pub since: Option<Timestamp>,
    /// Its part of the rate, in calls per second; `None` without a limit.
    pub rate: Option<f64>,
    /// The calls that it could begin at once within that rate.
    pub tokens: f64,
    /// Its calls since it started.
    pub calls: ByShare<u64>,
    /// Its calls per second over the last 5 to 10 seconds.
    pub recent: ByShare<f64>,
    /// How many of its tasks are paused.
    pub paused: usize,
}

impl TaskStatus {
    /// [`Self::blocked`] of a task that waits for a person to accept repeats.
    pub const STALE: &str = "positions-stale: repeats must be accepted";
    /// [`Self::blocked`] of a task whose source waits until held records are released.
    pub const FULL: &str = "as much is held as may be";

    /// As the words of an answer.
    pub fn to_words(&self) -> String {
        let worker = &self.worker;
        let share = |share: Share| {
            (share.as_str(), json!({ "calls": worker.calls.of(share), "recent": worker.recent.of(share) }))
        };
        let words = json!({
            "pause": self.pause.as_ref().map(Pause::to_json),
            "blocked": self.blocked,
            "on-trial": self.on_trial,
            "source": self.source.0,
            "completed": self.completed,
            "breaker": worker.breaker.as_str(),
            "since": worker.since.map(Timestamp::as_millis),
            "rate": worker.rate,
            "tokens": worker.tokens,
            "shares": Value::from_iter(Share::ALL.map(share)),
            "paused": worker.paused,
        });
        words.to_string()
    }

    /// Reads the words of an answer; `None` where they are no status that this version knows.
    pub fn from_words(words: &str) -> Option<Self> {
        let json: Value = serde_json::from_str(words).ok()?;
        let of = |share: Share, name| json.get("shares")?.get(share.as_str())?.get(name);
        let breaker = json.get("breaker")?;
        let worker = WorkerStatus {
            breaker: BreakerState::ALL.into_iter().find(|state| breaker == state.as_str())?,
            since: json.get("since")?.as_i64().map(Timestamp::from_millis),
            rate: json.get("rate")?.as_f64(),
            tokens: json.get("tokens")?.as_f64()?,
            calls: ByShare::from_fn(|share| of(share, "calls").and_then(Value::as_u64).unwrap_or_default()),
            recent: ByShare::from_fn(|share| of(share, "recent").and_then(Value::as_f64).unwrap_or_default()),
            paused: json.get("paused")?.as_u64()?.try_into().ok()?,
        };
        Some(Self {
            pause: json.get("pause").filter(|pause| !pause.is_null()).map(Pause::from_json),
            blocked: json.get("blocked")?.as_str().map(str::to_owned),
            on_trial: json.get("on-trial")?.as_bool()?,
            source: Offset(json.get("source")?.as_i64()?),
            completed: json.get("completed")?.as_u64()?,
            worker,
        })
    }
}
