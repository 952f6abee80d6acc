//! The problems that keep tasks from reading: losses, missing workers, blocks and pauses.

use super::of_party::paused_by;
use super::{Action, ActionKind, Problem, ProblemKind, Severity};
use crate::lag::place::worst;
use crate::lag::report::PipelineLag;
use crate::lag::state::span;
use crate::lag::task_list::named;
use crate::lag::workers::NO_WORKER;
use redrive_core::worker::forecast::approximate;
use redrive_telemetry::blocked::BlockedBy;

/// Kafka's default `transaction.timeout.ms`: no ordinary transaction stays open for longer.
const PINNED_SECONDS: f64 = 60.0;

/// Tasks may have no worker for this many milliseconds in a restart: Kafka's default
/// `session.timeout.ms`.
const RESTART_MILLIS: i64 = 45_000;

pub(super) fn find(lag: &PipelineLag) -> impl Iterator<Item = Problem> + use<> {
    let all = [lost, unknown, stopped, blocked, pinned, paused];
    all.map(|detect| detect(lag)).into_iter().flatten()
}

/// Whether the pipeline is on a mirror, where no other command helps before the failover. Workers
/// know better than the offsets, because they also read the checkpoints.
pub(super) fn needs_failover(lag: &PipelineLag) -> bool {
    let is_unusable = is_blocked_by(lag, BlockedBy::StateUnusable.as_str());
    let mut blocked = lag.blocked.iter();
    blocked.any(|task| task.why.contains("`redrive failover`"))
        || lag.evidence.has_foreign_offsets && (lag.workers.is_empty() || is_unusable)
}

/// Whether tasks are blocked, and only because they have no owner.
pub(super) fn lacks_owners(lag: &PipelineLag) -> bool {
    !lag.blocked.is_empty() && lag.blocked.iter().all(|tasks| tasks.by == NO_WORKER)
}

pub(super) fn is_blocked_by(lag: &PipelineLag, cause: &str) -> bool {
    lag.blocked.iter().any(|tasks| tasks.by == cause)
}

fn lost(lag: &PipelineLag) -> Option<Problem> {
    let offsets = lag.lost();
    let (why, action) = if lag.losses.is_empty() {
        let (_, place) = worst(lag, |numbers| {
            (numbers.lost > 0).then(|| approximate(numbers.lost))
        })?;
        let why = if lag.lanes.iter().all(|lane| lane.numbers.lost == 0) {
            format!(
                "{offsets} offsets were deleted before they were copied, in {place}; the copier continues at the log start"
            )
        } else {
            format!(
                "{offsets} offsets were deleted before their outcome was committed, in {place}; records that had not been fetched are lost; acknowledge the loss after a worker has passed these offsets"
            )
        };
        (why, ActionKind::Workers)
    } else {
        let tasks = Vec::from_iter(lag.losses.iter().map(|loss| loss.partition));
        let what = match offsets {
            0 => "a topic was recreated or a tool has set the copier's offsets, so unread records may be lost".to_owned(),
            _ => format!("{offsets} offsets were deleted or skipped before they were read"),
        };
        let why = format!(
            "{}: {what}; see the workers' logs for details",
            named(&tasks)
        );
        (why, ActionKind::AcknowledgeLoss)
    };
    let mut problem = Problem::of(lag, ProblemKind::RecordsLost, why, action);
    problem.records = Some(offsets);
    let first = lag.losses.iter().map(|loss| loss.at).min();
    problem.since = first.or(problem.since);
    if !lag.losses.is_empty() {
        problem.hint =
            Some("restore the records if possible, then acknowledge the loss".to_owned());
    } else if lag.workers.is_empty() {
        return Some(problem.with_command("run"));
    }
    Some(problem)
}

fn unknown(lag: &PipelineLag) -> Option<Problem> {
    let why = lag.evidence.unknown.clone()?;
    let is_told = lag.blocked.iter().any(|blocked| blocked.by != NO_WORKER);
    let heard: usize = lag.workers.iter().map(|worker| worker.tasks.len()).sum();
    // A process hears its own workers without a broker, but it must report what the others do.
    if !lag.evidence.is_unreachable && (is_told || lag.tasks > 0 && heard >= lag.tasks) {
        return None;
    }
    let lacks_source = lag.total.is_none() && !lag.evidence.is_unreachable;
    let problem = Problem {
        title: "The lag cannot be measured".to_owned(),
        shared: (!lacks_source).then(String::new),
        ..Problem::of(lag, ProblemKind::Unknown, why, ActionKind::Workers)
    };
    Some(problem.with_command("topics plan"))
}

fn stopped(lag: &PipelineLag) -> Option<Problem> {
    if lag.evidence.unknown.is_some() || !lag.workers.is_empty() {
        return None;
    }
    let mut why = "no worker is running".to_owned();
    if lag.evidence.has_foreign_offsets {
        why.push_str(
            "; the group's offsets are from another cluster, or all their topics were recreated",
        );
    }
    let mut lanes = lag.lanes.iter();
    if lanes.any(|lane| lane.lane == "control" && lane.numbers.due > 0) {
        why.push_str("; the next one first applies the requests in `control`, such as a pause");
    }
    let problem = Problem {
        title: "No worker is running".to_owned(),
        shared: Some(String::new()),
        ..Problem::of(lag, ProblemKind::Stopped, why, ActionKind::Workers)
    };
    Some(problem.with_command("run"))
}

fn blocked(lag: &PipelineLag) -> Option<Problem> {
    let mut certain = lag
        .blocked
        .iter()
        .filter(|blocked| blocked.by != NO_WORKER || lag.evidence.unknown.is_none());
    let first = certain.next()?;
    let mut why = first.why.clone();
    if !first.tasks.is_empty() {
        why = format!("{}: {why}", named(&first.tasks));
    }
    let more: usize = certain.map(|blocked| blocked.tasks.len()).sum();
    if more > 0 {
        why.push_str(&format!(" (and {more} more blocked)"));
    }
    let is_held = first.by == BlockedBy::Held.as_str();
    let action = if is_held {
        ActionKind::HeldKeys
    } else {
        ActionKind::Workers
    };
    let mut problem = Problem::of(lag, ProblemKind::Blocked, why, action);
    let is_restart = lacks_owners(lag)
        && lag.workers.iter().any(|worker| !worker.tasks.is_empty())
        && lag
            .departed_workers
            .iter()
            .all(|worker| worker.graceful || !worker.precedes(problem.since))
        && problem
            .since
            .is_some_and(|since| lag.at.saturating_sub(since) < RESTART_MILLIS);
    if is_restart {
        problem.severity = Severity::Warning;
    }
    // The text gets pasted into a shell, and comes from any client that may write heartbeats.
    let is_shell_safe = |text: &str| {
        text.chars()
            .all(|character| character.is_ascii_alphanumeric() || " -_./".contains(character))
    };
    let asked = first.why.split_once(": redrive ");
    let others = [
        NO_WORKER,
        BlockedBy::Registry.as_str(),
        BlockedBy::Topology.as_str(),
    ];
    Some(match asked {
        Some((_, asked)) if is_shell_safe(asked) && !asked.contains("--yes") => {
            problem.with_command(asked)
        }
        _ if is_held || others.contains(&first.by.as_str()) => problem,
        _ => problem.with_command("topics plan"),
    })
}

fn pinned(lag: &PipelineLag) -> Option<Problem> {
    let total = lag.total?;
    let (seconds, place) = worst(lag, |numbers| {
        Some(numbers.pinned_seconds).filter(|open| *open >= PINNED_SECONDS)
    })?;
    let why = format!(
        "a transaction has been open for {} in {place}: nothing behind its first record can be read",
        span(seconds)
    );
    let mut topics = lag.sources.iter().flat_map(|sources| &sources.topics);
    let topic = topics.find(|topic| topic.uncopied.pinned_seconds >= total.pinned_seconds);
    Some(Problem {
        records: Some(total.uncommitted),
        actions: vec![Action {
            source_topic: topic.map(|topic| topic.topic.clone()),
            ..Action::new(lag, ActionKind::Due)
        }],
        ..Problem::of(lag, ProblemKind::LsoStuck, why, ActionKind::Due)
    })
}

/// A pause of only some tasks is critical, because the operator believes that no call is made.
fn paused(lag: &PipelineLag) -> Option<Problem> {
    let pause = lag.paused.last()?;
    let by = paused_by(pause.by.as_deref(), pause.ticket.as_deref());
    let paused = lag.paused_tasks();
    let all = lag.tasks;
    let (severity, action, why) = if paused == all {
        (Severity::Warning, ActionKind::Resume, by)
    } else if is_blocked_by(lag, BlockedBy::StateUnusable.as_str()) {
        let why = format!(
            "at least {paused} of {all} tasks are {by}; a task with unusable state may be paused too"
        );
        (Severity::Warning, ActionKind::Pause, why)
    } else {
        let why = format!(
            "only partly, {paused} of {all} tasks: the others are not paused; pause again, or resume"
        );
        (Severity::Critical, ActionKind::Pause, why)
    };
    let problem = Problem::of(lag, ProblemKind::Paused, why, action);
    Some(Problem {
        severity,
        since: pause.at.or(problem.since),
        ..problem
    })
}
