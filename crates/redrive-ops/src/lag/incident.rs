//! Decides whether a pipeline has an incident: most of its calls fail, or it has open dead letters.
//!
//! A pipeline that dead-letters every record has no lag, so its [`PipelineState`] is `OK`. An incident is
//! reported beside the state, and changes neither the state nor the exit code.

use serde::Serialize;
use utoipa::ToSchema;

use crate::lag::calls::{WINDOW, sum};
use crate::lag::report::{Incident, PipelineLag, RecentCalls};
use crate::lag::state::{PipelineState, span};
use redrive_core::operator::case;
use redrive_core::record::class::Class;
use redrive_core::text::count::counted;
use redrive_core::worker::forecast::approximate;

/// This many failures in a row mean that nothing succeeds, however many calls succeeded before. The
/// alert `RedriveNothingSucceeds` has the same threshold.
const MANY_FAILURES: u64 = 10;

/// Failed calls that have left no work behind stop being an incident after this many seconds
/// without a call.
const IDLE_SECONDS: f64 = 60.0;

/// The latest failure is shown for this many seconds, and for longer during an incident.
const FAILURE_SHOWN_SECONDS: f64 = 300.0;

/// The first that applies is the incident of a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum IncidentKind {
    Failing,
    DeadLetters,
}

impl IncidentKind {
    pub(super) const ALL: [Self; 2] = [Self::Failing, Self::DeadLetters];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Failing => "FAILING",
            Self::DeadLetters => "DEAD_LETTERS",
        }
    }
}

/// Sets the incident of a report that has its state, and the fields that depend on it.
pub(super) fn assess(lag: &mut PipelineLag) {
    // A consumer reports only its failures, so they show nothing about the share of calls that fail.
    let reported = lag.recent_calls.take_if(|_| lag.return_to.is_some());
    lag.error_share = lag.recent_calls.and_then(|calls| {
        let all = calls.failed.saturating_add(calls.succeeded);
        (all > 0).then(|| approximate(calls.failed) / approximate(all))
    });
    let dead_letters = open_dead_letters(lag);
    let failing = lag
        .recent_calls
        .filter(|calls| is_failing(lag, calls, dead_letters));
    lag.nothing_succeeds = match lag.recent_calls {
        Some(calls) if calls.succeeded == 0 && calls.failed == 0 => all_end_without_a_call(lag),
        Some(_) => failing.is_some_and(|calls| all_fail(&calls)),
        None => false,
    };
    if let Some(calls) =
        reported.filter(|calls| calls.failed > 0 && calls.age_seconds < Some(IDLE_SECONDS))
        && lag.state >= PipelineState::Behind
    {
        let failures = counted(calls.failed, "recent failure");
        lag.reason = format!("{}; the consumer has reported {failures}", lag.reason);
        if let Some(finding) = lag.findings.first_mut() {
            finding.reason.clone_from(&lag.reason);
        }
    }
    lag.incident = find(lag, failing, dead_letters);
    lag.needs_attention =
        lag.exit_code != 0 || lag.incident.is_some() || lag.stopped_keys.is_some();
    let Some(incident) = &lag.incident else {
        lag.failure
            .take_if(|failure| failure.age_seconds > FAILURE_SHOWN_SECONDS);
        return;
    };
    if incident.primary {
        lag.next.clone_from(&incident.next);
    }
    // For clients that show only `state` and `reason`.
    if lag.state > PipelineState::Behind {
        lag.reason = format!("{}; {}", lag.reason, incident.reason);
        if let Some(finding) = lag.findings.first_mut() {
            finding.reason = lag.reason.clone();
            finding.next = lag.next.clone();
        }
    }
}

fn find(lag: &PipelineLag, failing: Option<RecentCalls>, dead_letters: u64) -> Option<Incident> {
    let command = |words: &str| format!("redrive {words} --pipeline {}", lag.pipeline);
    let open = (dead_letters > 0).then(|| counted(dead_letters, "open dead letter"));
    // A worker that has just inherited an outage has no calls to report.
    let has_outage = lag
        .workers
        .iter()
        .any(|worker| worker.outage && !worker.tasks.is_empty())
        && lag
            .total
            .is_none_or(|total| total.due > 0 || total.waiting > 0);
    if failing.is_none() && !lag.nothing_succeeds && !has_outage {
        return Some(Incident {
            kind: IncidentKind::DeadLetters,
            reason: open?,
            next: match &lag.stopped_keys {
                Some(stopped) => stopped.next(&lag.pipeline),
                None => command("dlq groups"),
            },
            primary: lag.state > PipelineState::Behind,
            check_url: None,
        });
    }
    let detail = lag
        .failure
        .as_ref()
        .and_then(|failure| failure.detail.as_deref());
    let is_poll = detail.is_some_and(|detail| detail.starts_with("poll: "));
    let noun = if is_poll { "poll" } else { "call" };
    let mut reason = match failing {
        Some(calls) => failed_calls(calls, noun),
        None if lag.nothing_succeeds => format!("no {noun}s are succeeding"),
        None => "the last calls to a server failed".to_owned(),
    };
    reason.extend(
        lag.failure
            .as_ref()
            .map(|failure| format!(": {}", failure.summary)),
    );
    // An open circuit breaker has its own finding.
    if has_outage && !lag.workers.iter().any(|worker| worker.open) {
        reason.push_str("; no record is exhausted until a call succeeds");
    }
    reason.extend(open.map(|open| format!("; {open}")));
    let is_final = |class: &str| matches!(class.parse(), Ok(Class::Permanent | Class::Poison));
    let retried = lag
        .failure
        .as_ref()
        .filter(|failure| !is_final(&failure.class));
    let check_url = retried.and_then(|failure| failure.url.clone());
    let is_waiting = lag.total.is_some_and(|total| total.waiting > 0);
    let next = match (&check_url, retried.is_some() || lag.failure.is_none()) {
        // The web UI does not show the URL; this command does.
        (Some(_), _) => format!("redrive status {}", lag.pipeline),
        (None, true) if is_waiting => command("pending ls"),
        (None, _) => command("dlq groups"),
    };
    Some(Incident {
        kind: IncidentKind::Failing,
        reason,
        next,
        primary: lag.state >= PipelineState::Behind,
        check_url,
    })
}

fn is_failing(lag: &PipelineLag, calls: &RecentCalls, dead_letters: u64) -> bool {
    let is_current = calls.age_seconds.is_some_and(|age| age < IDLE_SECONDS)
        || lag
            .total
            .is_none_or(|total| total.due > 0 || total.waiting > 0)
        || lag.jobs_in_progress() > 0
        || dead_letters > 0 && calls.consecutive_failures >= MANY_FAILURES;
    (calls.failed > calls.succeeded || all_fail(calls)) && is_current
}

const fn all_fail(calls: &RecentCalls) -> bool {
    calls.consecutive_failures >= MANY_FAILURES || calls.failed > 0 && calls.succeeded == 0
}

/// Whether records are becoming dead letters for a recent cause, in a pipeline without recent calls.
fn all_end_without_a_call(lag: &PipelineLag) -> bool {
    let failure_age = lag.failure.as_ref().map(|failure| failure.age_seconds);
    failure_age.is_some_and(|age| age < WINDOW.as_secs_f64())
        && lag.forecast.is_some_and(|forecast| {
            forecast.dead_letters_per_second > 0.0 && forecast.completions_per_second == 0.0
        })
}

/// Cases that an operator has neither closed nor replayed.
pub(super) fn open_dead_letters(lag: &PipelineLag) -> u64 {
    let states = [
        case::State::Open,
        case::State::Claimed,
        case::State::EvidenceLost,
    ];
    let count = |state: case::State| lag.cases.as_ref()?.states.get(state.as_str()).copied();
    sum(states.into_iter().filter_map(count))
}

fn failed_calls(calls: RecentCalls, noun: &str) -> String {
    let RecentCalls {
        succeeded,
        failed,
        consecutive_failures,
        ..
    } = calls;
    let text = match consecutive_failures {
        _ if !all_fail(&calls) => {
            format!(
                "{failed} of the last {} {noun}s failed",
                failed.saturating_add(succeeded)
            )
        }
        0 | 1 => format!("the last {noun} failed"),
        failed => format!("the last {failed} {noun}s failed"),
    };
    match calls.age_seconds.filter(|age| *age >= IDLE_SECONDS) {
        Some(age) => format!("{text}, {} ago", span(age)),
        None => text,
    }
}
