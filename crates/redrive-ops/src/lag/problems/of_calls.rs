//! The problems of the handler: its calls fail, hang or are slow, or a circuit breaker is open.
//!
//! The workers judge their handler. Call counts supply the wording, and show what those estimates leave
//! out: the polls of jobs, and dead letters without a call.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Action, ActionKind, Example, Problem, ProblemKind, Severity, before};
use crate::lag::calls::{WINDOW, seconds};
use crate::lag::estimate::latency_text;
use crate::lag::report::{PipelineLag, RecentCalls, WorkerReport};
use crate::lag::state::span;
use redrive_core::worker::breaker::{BreakerState, Trip};
use redrive_core::worker::estimate::HandlerHealth;
use redrive_core::worker::forecast::approximate;
use redrive_core::worker::party::HUNG_AFTER;

/// This many failures in a row mean that nothing succeeds, however many calls succeeded before.
const MANY_FAILURES: u64 = 10;

/// Failed calls that have left no work behind stop being a problem after this many seconds
/// without a call.
const IDLE_SECONDS: f64 = 60.0;

/// The latest failure is shown for this many seconds, and for longer if it explains a problem.
const FAILURE_SHOWN_SECONDS: f64 = 300.0;

pub(super) fn find(lag: &PipelineLag) -> impl Iterator<Item = Problem> + use<> {
    let all = [failing, breaker_open, calls_hung, handler_slow];
    all.map(|detect| detect(lag)).into_iter().flatten()
}

/// Sets the severity of failing calls. It comes before the search for the parties that fail.
pub(in crate::lag) fn judge_calls(lag: &mut PipelineLag) {
    // A consumer reports only its failures, so they show nothing about the share of calls that fail.
    lag.recent_calls.take_if(|_| lag.return_to.is_some());
    let calls = lag.recent_calls.unwrap_or_default();
    let all = calls.failed.saturating_add(calls.succeeded);
    lag.error_share = (all > 0).then(|| approximate(calls.failed) / approximate(all));
    let of_calls = match health(lag) {
        HandlerHealth::Up => None,
        HandlerHealth::Doubtful => Some(Severity::Warning),
        HandlerHealth::Rejecting | HandlerHealth::Failing => Some(Severity::Critical),
    };
    let of_calls_and_polls = of_calls.max(failing_polls(lag, calls));
    let none_is_called = lag.error_share.is_none() && all_end_without_a_call(lag);
    lag.nothing_succeeds = of_calls_and_polls.is_some() && all_fail(calls) || none_is_called;
    lag.evidence.most_fail = of_calls_and_polls.max(none_is_called.then_some(Severity::Critical));
    if lag.evidence.most_fail.is_none() && lag.open_dead_letters() == 0 {
        lag.failure
            .take_if(|failure| failure.age_seconds > FAILURE_SHOWN_SECONDS);
    }
}

fn has_work(lag: &PipelineLag) -> bool {
    lag.total
        .is_none_or(|total| total.due > 0 || total.waiting > 0)
        || lag.jobs_in_progress() > 0
}

/// The worst health among the workers that have tasks. An estimate does not expire, so that of an idle
/// worker counts only while the pipeline has work.
fn health(lag: &PipelineLag) -> HandlerHealth {
    let counts = |worker: &&WorkerReport| {
        let is_active = worker
            .call_age
            .is_some_and(|age| seconds(age) < IDLE_SECONDS);
        // The records that a failing worker holds up wait for its own probes, whatever the others find.
        let is_outdated = worker.health != HandlerHealth::Failing
            && lag
                .evidence
                .success_age
                .is_some_and(|success| worker.call_age.is_none_or(|age| success < age));
        !worker.tasks.is_empty() && (is_active || has_work(lag) && !is_outdated)
    };
    let workers = lag.workers.iter().filter(counts);
    let worst = workers.map(|worker| worker.health).max();
    match lag.return_to {
        Some(_) => HandlerHealth::default(),
        None => worst.unwrap_or_default(),
    }
}

fn failing_polls(lag: &PipelineLag, calls: RecentCalls) -> Option<Severity> {
    let is_current = calls.age_seconds < Some(IDLE_SECONDS) || has_work(lag);
    let severity = if calls.consecutive_failures >= MANY_FAILURES {
        Severity::Critical
    } else {
        Severity::Warning
    };
    (is_of_polls(lag) && all_fail(calls) && is_current).then_some(severity)
}

/// Whether the most frequent failure is that of a poll.
fn is_of_polls(lag: &PipelineLag) -> bool {
    let failure = lag.failure.as_ref();
    let detail = failure.and_then(|failure| failure.detail.as_ref());
    detail.is_some_and(|detail| detail.starts_with("poll: "))
}

const fn all_fail(calls: RecentCalls) -> bool {
    calls.consecutive_failures >= MANY_FAILURES || calls.failed > 0 && calls.succeeded == 0
}

/// Whether records are becoming dead letters for a recent cause, in a pipeline without recent calls.
fn all_end_without_a_call(lag: &PipelineLag) -> bool {
    let failure_age = lag.failure.as_ref().map(|failure| failure.age_seconds);
    lag.recent_calls.is_some()
        && lag.evidence.uncalled >= MANY_FAILURES
        && failure_age.is_some_and(|age| age < WINDOW.as_secs_f64())
        && lag.forecast.is_some_and(|forecast| {
            forecast.dead_letters_per_second > 0.0 && forecast.completions_per_second == 0.0
        })
}

fn failing(lag: &PipelineLag) -> Option<Problem> {
    let since = lag.evidence.memory.failing_since?;
    let example = most_frequent(lag);
    let is_retried = example.as_ref().is_none_or(Example::is_retried);
    let mut why = failed_calls(lag);
    let failure = lag.failure.as_ref();
    why.extend(failure.map(|failure| format!(": {}", failure.summary)));
    if health(lag) == HandlerHealth::Failing && !lag.workers.iter().any(|worker| worker.open) {
        why.push_str("; records keep their attempts until calls succeed");
    }
    let mut hints = Vec::from_iter(failure.and_then(|failure| failure.hint).map(str::to_owned));
    let action = if is_retried {
        let url = failure.and_then(|failure| failure.url.as_ref());
        hints.extend(url.map(|url| format!("check the handler at {url}")));
        ActionKind::Waiting
    } else {
        ActionKind::DeadLetters
    };
    let mut problem = Problem {
        since: Some(since),
        records: None,
        hint: (!hints.is_empty()).then(|| hints.join("; ")),
        example,
        ..Problem::of(lag, ProblemKind::Failing, why, action)
    };
    problem.actions.push(Action::new(lag, ActionKind::Pause));
    if lag.evidence.most_fail == Some(Severity::Critical) {
        return Some(problem);
    }
    Some(problem.into_warning())
}

fn failed_calls(lag: &PipelineLag) -> String {
    let calls = lag.recent_calls.unwrap_or_default();
    let noun = if is_of_polls(lag) { "poll" } else { "call" };
    let mut text = match calls.consecutive_failures {
        _ if calls.failed == 0 && lag.nothing_succeeds => format!("no {noun}s are succeeding"),
        _ if calls.failed == 0 => "the last calls to a server failed".to_owned(),
        _ if !all_fail(calls) => {
            let all = calls.failed.saturating_add(calls.succeeded);
            let percent = lag.error_share.unwrap_or_default() * 100.0;
            format!("{percent:.0}% of the last {all} {noun}s failed")
        }
        0 | 1 => format!("the last {noun} failed"),
        failed => format!("the last {failed} {noun}s failed"),
    };
    let age = calls.age_seconds.filter(|age| *age >= IDLE_SECONDS);
    text.extend(age.map(|age| format!(", {} ago", span(age))));
    text
}

fn breaker_open(lag: &PipelineLag) -> Option<Problem> {
    let open = Vec::from_iter(lag.open_breakers());
    if open.is_empty() {
        return None;
    }
    let trips = BTreeSet::from_iter(open.iter().map(|worker| worker.breaker.as_str()));
    // No probe closes it after a flood of dead letters, or while every task is paused.
    let needs_resume =
        lag.paused_tasks() == lag.tasks || trips.contains(BreakerState::Open(Trip::Flood).as_str());
    let (advice, action) = if needs_resume {
        ("fix the cause, then resume", ActionKind::Resume)
    } else {
        ("a probe that succeeds closes it", ActionKind::Waiting)
    };
    let why = format!(
        "the circuit breaker of {} of {} workers is open: {}; {advice}",
        open.len(),
        lag.workers.len(),
        Vec::from_iter(trips).join(", ")
    );
    let problem = Problem::of(lag, ProblemKind::BreakerOpen, why, action);
    let since = open.iter().filter_map(|worker| worker.since).min();
    Some(Problem {
        since: since.or(problem.since),
        example: most_frequent(lag),
        ..problem
    })
}

/// Hung calls are a problem if they reach the ceiling of a worker's concurrency, or if no other call
/// succeeds.
fn calls_hung(lag: &PipelineLag) -> Option<Problem> {
    let workers = lag.workers.iter();
    let hung = Vec::from_iter(workers.filter_map(|worker| Some((&worker.name, worker.hung?))));
    let ages = hung.iter().map(|(_, hung)| hung.oldest_seconds);
    let oldest = ages.reduce(f64::max)?;
    let full = Vec::from_iter(hung.iter().filter(|(_, hung)| hung.all_slots));
    let success_age = lag.evidence.success_age.map(Duration::from_millis);
    let is_silent = lag.recent_calls.is_some() && success_age.is_none_or(|age| age >= HUNG_AFTER);
    let taken = |workers: String| {
        format!(
            "hung calls fill the concurrency limit of {workers}, the oldest for {}; other records wait until the handler responds or a call times out",
            span(oldest)
        )
    };
    let why = match full.as_slice() {
        [] if is_silent && lag.hung_calls() > 1 => {
            "the handler does not respond, and no call succeeds".to_owned()
        }
        [] => return None,
        [(name, _)] => taken(format!("worker {name}")),
        several => taken(format!("{} workers", several.len())),
    };
    Some(Problem {
        since: Some(before(lag, oldest)),
        ..Problem::of(lag, ProblemKind::CallsHung, why, ActionKind::Workers)
    })
}

fn handler_slow(lag: &PipelineLag) -> Option<Problem> {
    let slow = lag.evidence.slow?;
    let now = latency_text(slow.recent());
    let usual = latency_text(Duration::from_micros(slow.usual_micros?));
    let why =
        format!("a call takes {now}, and usually {usual}; check the handler and its dependencies");
    Some(Problem {
        since: Some(lag.at.saturating_sub_unsigned(slow.slow_for?)),
        ..Problem::of(lag, ProblemKind::HandlerSlow, why, ActionKind::Workers)
    })
}

fn most_frequent(lag: &PipelineLag) -> Option<Example> {
    lag.failure.as_ref().map(|failure| Example {
        class: failure.class.clone(),
        reason: failure.reason.clone(),
        status: failure.status,
        detail: failure.detail.clone(),
        at: before(lag, failure.age_seconds),
    })
}
