//! What the answers of a pipeline's tasks come to: a state, its reason, an exit code and a next step.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::backlog::Outlook;
use super::{BEHIND_SECONDS, Heard, Sample};
use crate::cli::file_flag::FileFlag;
use crate::cli::pause::TOO_FEW_PARTITIONS;
use crate::cli::task_list::grouped;
use crate::cli::{code, in_words};
use crate::core::breaker::{BreakerState, Trip};
use crate::core::control::{TaskStatus, WorkerStatus};
use crate::core::limits::Share;
use crate::core::position::Partition;
use crate::core::state::Pause;
use crate::core::time::Timestamp;
use crate::kafka::desk::Tasks;

/// The first that holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub(super) enum State {
    #[default]
    Unknown,
    Stopped,
    Blocked,
    Paused,
    Behind,
    Ok,
}

impl State {
    /// Whether every task takes on records.
    pub(super) const fn works(self) -> bool {
        matches!(self, Self::Behind | Self::Ok)
    }
}

impl From<State> for &str {
    fn from(state: State) -> Self {
        match state {
            State::Unknown => "UNKNOWN",
            State::Stopped => "STOPPED",
            State::Blocked => "BLOCKED",
            State::Paused => "PAUSED",
            State::Behind => "BEHIND",
            State::Ok => "OK",
        }
    }
}

/// How a pipeline is. Times are milliseconds since 1970.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub(super) pipeline: String,
    pub(super) state: State,
    pub(super) reason: String,
    exit_code: u8,
    tasks: Option<usize>,
    pub(super) paused: Vec<Paused>,
    pub(super) blocked: Vec<Hindered>,
    pub(super) unanswered: Vec<Hindered>,
    pub(super) on_trial: Vec<i32>,
    pub(super) workers: Vec<Worker>,
    pub(super) together: Option<Calls>,
    pub(super) backlog: Option<Outlook>,
    pub(super) backlog_error: Option<String>,
    /// What to type behind `redrive`.
    #[serde(skip)]
    next: String,
}

/// Tasks that one request has paused.
#[derive(Debug, Serialize)]
pub(super) struct Paused {
    pub(super) tasks: Vec<i32>,
    pub(super) by: Option<String>,
    pub(super) at: Option<i64>,
    pub(super) ticket: Option<String>,
}

/// Tasks with one trouble.
#[derive(Debug, Serialize)]
pub(super) struct Hindered {
    pub(super) tasks: Vec<i32>,
    pub(super) why: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Worker {
    pub(super) writer: String,
    pub(super) tasks: Vec<i32>,
    pub(super) breaker: &'static str,
    pub(super) open: bool,
    pub(super) since: Option<i64>,
    #[serde(flatten)]
    pub(super) calls: Calls,
}

/// The calls of one worker, or of all.
#[derive(Debug, Serialize)]
pub(super) struct Calls {
    /// Per second; `None` where a worker has no limit.
    pub(super) rate: Option<f64>,
    pub(super) tokens: Option<f64>,
    pub(super) shares: BTreeMap<&'static str, Used>,
}

#[derive(Debug, Serialize)]
pub(super) struct Used {
    calls: u64,
    pub(super) per_second: f64,
}

/// The exit code and the next command: those of the pipeline that needs a person most.
pub(super) fn verdict(summaries: &[Summary], file: FileFlag<'_>) -> (u8, String) {
    let worst = summaries.iter().min_by_key(|summary| (Reverse(summary.exit_code), summary.state));
    let (code, next) = worst.map_or((0, "status"), |worst| (worst.exit_code, &worst.next));
    (code, format!("redrive {next}{file}"))
}

impl Summary {
    /// Of a pipeline that could not be asked.
    pub(super) fn unknown(name: &str, error: &anyhow::Error) -> Self {
        let (pipeline, next) = (name.to_owned(), "topics plan".to_owned());
        Self { pipeline, reason: in_words(error), exit_code: code(error), next, ..Self::default() }
    }

    /// Of one whose group has no member.
    pub(super) fn stopped(name: &str, tasks: Tasks, paused: impl Iterator<Item = Partition>) -> Self {
        Self {
            pipeline: name.to_owned(),
            state: State::Stopped,
            reason: "no worker is running; pauses are shown as last committed, without queued requests"
                .to_owned(),
            exit_code: 1,
            tasks: Some(tasks.all),
            paused: pauses(paused.map(|task| (task.0, Pause::default()))),
            next: "run".to_owned(),
            ..Self::default()
        }
    }

    /// Of one whose tasks were asked.
    pub(super) fn running(
        name: &str,
        tasks: Tasks,
        sample: &Sample,
        outlook: Result<Outlook, String>,
    ) -> Self {
        let said = || sample.heard().map(|(task, heard)| (task.0, &heard.status));
        let blocked = said().filter_map(|(task, status)| Some((task, status.blocked.clone()?)));
        let unreachable = tasks.unreachable().map(|task| (task.0, TOO_FEW_PARTITIONS.to_owned()));
        let unanswered = sample.tasks.iter().filter_map(|(task, heard)| Some((task.0, heard.clone().err()?)));
        let (workers, together) = workers(sample);
        let mut summary = Self {
            pipeline: name.to_owned(),
            tasks: Some(tasks.all),
            paused: pauses(said().filter_map(|(task, status)| Some((task, status.pause.clone()?)))),
            blocked: hindered(blocked.chain(unreachable)),
            unanswered: hindered(unanswered),
            on_trial: said().filter(|(_, status)| status.on_trial).map(|(task, _)| task).collect(),
            backlog_error: outlook.as_ref().err().cloned(),
            backlog: outlook.ok().filter(|_| !workers.is_empty()),
            workers,
            together,
            ..Self::default()
        };
        (summary.state, summary.exit_code, summary.reason, summary.next) = summary.judge(tasks.all);
        summary
    }

    fn judge(&self, all: usize) -> (State, u8, String, String) {
        let name = &self.pipeline;
        let (again, resume) = (format!("status {name}"), format!("resume {name}"));
        let count = |groups: &[Hindered]| groups.iter().map(|group| group.tasks.len()).sum::<usize>();
        let open = || self.workers.iter().filter(|worker| worker.open).map(|worker| worker.breaker);
        let trips = Vec::from_iter(open().collect::<BTreeSet<_>>());
        let paused: usize = self.paused.iter().map(|paused| paused.tasks.len()).sum();
        if let Some(first) = self.blocked.first() {
            let next = match first.why.as_str() {
                TaskStatus::STALE => format!("{resume} --accept-repeats RANGES-FROM-THE-LOG"),
                TaskStatus::FULL => format!("versions ls --held --pipeline {name}"),
                _ => "topics plan".to_owned(),
            };
            (State::Blocked, 1, format!("{} of {all} tasks cannot go on", count(&self.blocked)), next)
        } else if !self.unanswered.is_empty() {
            (State::Blocked, 1, format!("no status of {} of {all} tasks", count(&self.unanswered)), again)
        } else if !trips.is_empty() {
            // A paused task sends no probe.
            let waits = paused == all || trips.contains(&BreakerState::Open(Trip::Flood).as_str());
            let (advice, next) = if waits {
                ("put the cause right, then resume", resume)
            } else {
                ("a probe that succeeds closes it", again)
            };
            let (open, workers, trips) = (open().count(), self.workers.len(), trips.join(", "));
            (
                State::Paused,
                1,
                format!("the breaker of {open} of {workers} workers is open: {trips}; {advice}"),
                next,
            )
        } else if paused == all {
            (State::Paused, 0, "by an operator".to_owned(), resume)
        } else if paused > 0 {
            let reason = format!(
                "only partly, {paused} of {all} tasks: the others call the handler; pause again, or resume"
            );
            (State::Paused, 1, reason, format!("pause {name}"))
        } else if self.backlog.as_ref().is_some_and(|backlog| backlog.late > 0) {
            (State::Behind, 0, format!("source records have waited for more than {BEHIND_SECONDS}s"), again)
        } else {
            (State::Ok, 0, "every task runs".to_owned(), again)
        }
    }
}

impl Calls {
    fn of(workers: &[&WorkerStatus]) -> Self {
        let used = |share| Used {
            calls: workers.iter().map(|worker| *worker.calls.of(share)).fold(0, u64::saturating_add),
            per_second: workers.iter().map(|worker| worker.recent.of(share)).sum(),
        };
        Self {
            rate: workers.iter().map(|worker| worker.rate).sum(),
            tokens: workers.iter().map(|worker| worker.rate.and(Some(worker.tokens))).sum(),
            shares: Share::ALL.map(|share| (share.as_str(), used(share))).into(),
        }
    }
}

/// Each worker once, as its newest answer has it; and all together.
fn workers(sample: &Sample) -> (Vec<Worker>, Option<Calls>) {
    let (mut workers, mut all) = (Vec::new(), Vec::new());
    for (writer, tasks) in grouped(sample.heard().map(|(task, heard)| (task.0, heard.worker.0))) {
        let answers = sample.heard().map(|(_, heard)| heard).filter(|heard| heard.worker.0 == writer);
        let Some(Heard { status: TaskStatus { worker, .. }, .. }) = answers.max_by_key(|heard| heard.at)
        else {
            continue;
        };
        all.push(worker);
        workers.push(Worker {
            writer: format!("{writer:016x}"),
            tasks,
            breaker: worker.breaker.as_str(),
            open: worker.breaker.is_open(),
            since: worker.since.map(Timestamp::as_millis),
            calls: Calls::of(&[worker]),
        });
    }
    (workers, (!all.is_empty()).then(|| Calls::of(&all)))
}

fn pauses(tasks: impl Iterator<Item = (i32, Pause)>) -> Vec<Paused> {
    let said =
        tasks.map(|(task, Pause { by, at, ticket })| (task, (at.map(Timestamp::as_millis), by, ticket)));
    grouped(said).into_iter().map(|((at, by, ticket), tasks)| Paused { tasks, by, at, ticket }).collect()
}

fn hindered(tasks: impl Iterator<Item = (i32, String)>) -> Vec<Hindered> {
    grouped(tasks).into_iter().map(|(why, tasks)| Hindered { tasks, why }).collect()
}
