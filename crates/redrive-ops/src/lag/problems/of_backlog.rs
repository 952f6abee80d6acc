//! The problems of records that are due: they are late, not committed, or near their retention.

use super::{ActionKind, Problem, ProblemKind};
use crate::lag::place::{Place, lane_partitions, source_topics, worst, worst_of};
use crate::lag::report::{LagNumbers, PipelineLag};
use crate::lag::sources::SourceTopicLag;
use crate::lag::state::span;
use crate::lag::task_list::named;
use redrive_core::worker::forecast::approximate;

/// A due lag above this many seconds is `BEHIND`.
const BEHIND: f64 = 30.0;
/// Records that are due for this many seconds without a commit are `STALLED`.
const STALLED: f64 = 60.0;
/// A backlog must drain this many seconds before retention may delete it.
const SAFETY: f64 = 300.0;

pub(super) fn find(lag: &PipelineLag) -> impl Iterator<Item = Problem> + use<> {
    let all = [
        stalled(lag).or_else(|| copier_stalled(lag)),
        at_risk(lag),
        behind(lag),
        deferral_full(lag),
    ];
    all.into_iter().flatten()
}

/// The due lag above which a pipeline is behind.
pub(in crate::lag) fn behind_seconds(lag: &PipelineLag) -> f64 {
    BEHIND + lag.evidence.long_call
}

pub(in crate::lag) fn mark_topics_at_risk(lag: &mut PipelineLag) {
    let drain = lag.forecast.and_then(|forecast| forecast.drain_seconds);
    let stands = stands(lag);
    if let Some(sources) = &mut lag.sources {
        for topic in &mut sources.topics {
            topic.retention_risk = topic.uncopied.due_lag_seconds > Some(BEHIND)
                && overdue(&Place::of_topic(topic), drain, stands).is_some();
        }
        sources.topics.sort_by(SourceTopicLag::worst_first);
    }
}

fn stalled(lag: &PipelineLag) -> Option<Problem> {
    let (seconds, place) = worst_of(lane_partitions(lag), |place| {
        stood(place, STALLED + lag.evidence.long_call)
    })?;
    let cause = if !lag.evidence.awaiting_round.is_empty() {
        format!(
            "waiting for the growth of the source: {}; see the log of the worker that owns task 0",
            named(&lag.evidence.awaiting_round)
        )
    } else if lag.restoring.is_empty() {
        "a call hangs, or transactions fail".to_owned()
    } else {
        format!("still restoring: {}", named(&lag.restoring))
    };
    let why = format!(
        "records are due in {place}, and none was committed for {}; {cause}",
        span(seconds)
    );
    Some(Problem::of(lag, ProblemKind::Stalled, why, ActionKind::Due))
}

fn copier_stalled(lag: &PipelineLag) -> Option<Problem> {
    let (seconds, place) = worst_of(source_topics(lag), |place| stood(place, STALLED))?;
    let why = format!(
        "nothing was copied from {place} for {}, although the input topic has room; an ACL may be missing, or the copier's transactions fail: see the log of the worker that owns task 0",
        span(seconds)
    );
    let problem = Problem::of(lag, ProblemKind::Stalled, why, ActionKind::Due);
    Some(problem.with_command("doctor"))
}

fn stood(place: &Place<'_>, threshold: f64) -> Option<f64> {
    Some(place.numbers.stalled_seconds).filter(|stood| *stood >= threshold)
}

/// Whether some task is known to wait for an operator or a job.
fn stands(lag: &PipelineLag) -> bool {
    lag.evidence.is_halted || lag.waits_for_max_open()
}

/// The seconds since the first record has expired, if it expires too soon. Negative before that.
fn overdue(place: &Place<'_>, drain: Option<u64>, stands: bool) -> Option<f64> {
    let numbers = place.numbers;
    let needed = match drain {
        Some(drain) => approximate(drain) + SAFETY,
        // The resume time is unknown, so warn while half of the retention is left.
        None if stands || numbers.deferred > 0 => {
            // The due lag may be that of a stored record, which retention cannot delete.
            let age = match (place.retention_seconds, numbers.expires_in_seconds) {
                (Some(kept), Some(left)) if numbers.deferred > 0 => Some(kept - left),
                _ => numbers.due_lag_seconds,
            };
            age.unwrap_or_default().max(SAFETY)
        }
        None => SAFETY,
    };
    numbers
        .expires_in_seconds
        .filter(|left| numbers.due > 0 && *left < needed)
        .map(|left| -left)
}

fn at_risk(lag: &PipelineLag) -> Option<Problem> {
    let evidence = &lag.evidence;
    let (late, _) = latest(lag, BEHIND)?;
    let drain = lag.forecast.and_then(|forecast| forecast.drain_seconds);
    let places = lane_partitions(lag).chain(source_topics(lag));
    // A backlog also grows while the first long calls run.
    let grows = late > behind_seconds(lag) && drain.is_none() && evidence.has_grown;
    let risk = match worst_of(places, |place| overdue(place, drain, stands(lag))) {
        Some((overdue, place)) if overdue < 0.0 => {
            format!(
                "retention may delete unread records of {place} in {}",
                span(-overdue)
            )
        }
        Some((_, place)) => format!("retention may delete unread records of {place} at any moment"),
        None if grows && evidence.can_expire => {
            "the backlog has been growing for 5m or more".to_owned()
        }
        None => return None,
    };
    let why = risk + &outlook(lag);
    Some(Problem::of(
        lag,
        ProblemKind::RetentionRisk,
        why,
        ActionKind::Due,
    ))
}

/// The longest due lag above `threshold`, and its place.
fn latest(lag: &PipelineLag, threshold: f64) -> Option<(f64, String)> {
    worst(lag, |numbers| {
        numbers.due_lag_seconds.filter(|late| *late > threshold)
    })
}

fn behind(lag: &PipelineLag) -> Option<Problem> {
    let (seconds, place) = latest(lag, behind_seconds(lag))?;
    let LagNumbers { due, deferred, .. } = lag.total?;
    let mut why = format!("{due} due");
    if deferred > 0 {
        why.push_str(&format!(", {deferred} of them deferred"));
    }
    why.push_str(&format!(", the oldest for {} in {place}", span(seconds)));
    why.push_str(&outlook(lag));
    if lag.evidence.lacks_retention {
        why.push_str("; the brokers do not report its retention");
    }
    Some(Problem::of(lag, ProblemKind::Behind, why, ActionKind::Due))
}

fn outlook(lag: &PipelineLag) -> String {
    if lag.waits_for_max_open() {
        let jobs = lag.jobs_in_progress();
        return format!("; {jobs} in progress, so the pipeline waits for `max-open`");
    }
    let forecast = lag.forecast.filter(|forecast| !forecast.keeps_up);
    match forecast.map(|forecast| forecast.drain_seconds) {
        None => String::new(),
        Some(None) => "; it does not drain at this pace".to_owned(),
        Some(Some(seconds)) => format!("; drained in about {}", span(approximate(seconds))),
    }
}

fn deferral_full(lag: &PipelineLag) -> Option<Problem> {
    let (why, action) = if lag.evidence.is_strict {
        (
            "a worker has no memory for more held or deferred records, so its tasks that hold records pause their source; release the keys with the most records, or raise `memory-budget`",
            ActionKind::HeldKeys,
        )
    } else {
        (
            "a worker has no memory for more deferred records, so one tenant, topic, route or key can hold up the others; drain the largest backlog, or raise `memory-budget`",
            ActionKind::Waiting,
        )
    };
    let is_full = lag.tenants.as_ref()?.is_full;
    is_full.then(|| Problem::of(lag, ProblemKind::DeferralFull, why.to_owned(), action))
}
