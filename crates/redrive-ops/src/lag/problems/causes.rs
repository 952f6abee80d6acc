//! Links the effects among the problems of a pipeline to their causes, and explains a backlog that
//! has none.

use std::collections::BTreeMap;
use std::iter;
use std::time::Duration;

use super::{Problem, ProblemKind, Severity, of_notice, of_tasks};
use crate::lag::estimate::{self, latency_text};
use crate::lag::report::PipelineLag;
use crate::lag::sources::{SourceTrouble, SourcesLag};
use crate::lag::wait_reasons::{REMAINDER, deferred_for};
use redrive_core::worker::waiting::WaitReason;
use redrive_telemetry::blocked::BlockedBy;

/// `all` is in the order of rank, and the first problem that explains another one is its cause. The
/// effect of an effect belongs to the first cause.
pub(super) fn link(lag: &PipelineLag, all: &mut [Problem]) {
    let cause_of = |effect: &Problem| {
        let mut causes = all.iter().filter(|cause| cause.kind != effect.kind);
        causes.find(|cause| explains(lag, cause, effect))
    };
    let root = |effect| {
        iter::successors(cause_of(effect), |cause| cause_of(cause))
            .take(all.len())
            .last()
    };
    let links = Vec::from_iter(
        all.iter()
            .map(|effect| (root(effect).map(|root| root.id.clone()), effect.severity)),
    );
    for (problem, (cause, _)) in all.iter_mut().zip(&links) {
        problem.caused_by.clone_from(cause);
        for (cause, severity) in &links {
            if cause.as_ref() == Some(&problem.id) {
                problem.severity = problem.severity.max(*severity);
            }
        }
        if cause.is_none()
            && is_backlog(problem.kind)
            && problem.kind != ProblemKind::Stalled
            && !lag.waits_for_max_open()
            && let Some(explanation) = &mut problem.explanation
        {
            *explanation = format!("{explanation}; {}", why_late(lag));
        }
    }
}

const fn is_backlog(kind: ProblemKind) -> bool {
    matches!(
        kind,
        ProblemKind::Behind | ProblemKind::Stalled | ProblemKind::RetentionRisk
    )
}

fn explains(lag: &PipelineLag, cause: &Problem, effect: &Problem) -> bool {
    use ProblemKind as P;
    let is_rejection = |problem: &Problem| {
        let example = problem.example.as_ref();
        is_failure(problem.kind) && example.is_some_and(|example| !example.is_retried())
    };
    let is_critical = cause.severity == Severity::Critical;
    let waits_for_stops = || {
        let mut blocked = lag.blocked.iter();
        blocked.all(|tasks| tasks.by == BlockedBy::Held.as_str())
    };
    match (cause.kind, effect.kind) {
        (P::Unknown, kind) => lag.evidence.is_unreachable && kind != P::RecordsLost,
        (P::Stopped, P::WorkerLost)
        | (P::KeyStopped, P::DeferralFull)
        | (P::Failing, P::CallsHung)
        | (P::Stalled, P::RetentionRisk | P::Behind)
        | (P::RetentionRisk, P::Behind) => true,
        (P::RecordsLost, P::SourceTrouble) => {
            let mut troubles = lag.sources.iter().flat_map(SourcesLag::in_trouble);
            troubles.any(|(topic, trouble)| {
                trouble == SourceTrouble::RecordsDeleted
                    && effect.party.name.as_deref() == Some(topic)
            })
        }
        (P::WorkerLost, P::Blocked) => is_critical && of_tasks::lacks_owners(lag),
        (P::KeyStopped, P::Blocked) => waits_for_stops(),
        // The stops outlast the rejections, so they are the one problem from beginning to end.
        (P::KeyStopped, kind) if is_failure(kind) => is_rejection(effect),
        (P::KeyStopped, P::DeadLetters) => lag
            .stopped_keys
            .as_ref()
            .is_some_and(|keys| keys.count >= lag.open_dead_letters()),
        (kind, P::DeadLetters) => {
            is_rejection(cause) && (kind == P::Failing || cause.has_party_of(effect))
        }
        (kind, P::CallsHung) => kind.is_failing_party() && parties_hang(lag),
        (kind, P::BreakerOpen) => is_failure(kind) || kind == P::CallsHung,
        (kind, P::KeyBlocked) => stops_calls(cause) || is_failure(kind) && !is_rejection(cause),
        (_, kind) => (is_backlog(kind) || kind == P::DeferralFull) && explains_backlog(lag, cause),
    }
}

fn is_failure(kind: ProblemKind) -> bool {
    kind.is_failing_party() || kind == ProblemKind::Failing
}

fn stops_calls(problem: &Problem) -> bool {
    use ProblemKind as P;
    problem.kind == P::Failing && problem.severity == Severity::Critical
        || matches!(
            problem.kind,
            P::Stopped | P::Blocked | P::BreakerOpen | P::CallsHung | P::Paused
        )
}

fn explains_backlog(lag: &PipelineLag, cause: &Problem) -> bool {
    use ProblemKind as P;
    let waits_for = |reason| commonest_wait(lag) == Some(reason);
    let has_most = lag
        .total
        .is_some_and(|total| cause.records > Some(total.due / 2));
    let is_of_tenant = matches!(cause.kind, P::TenantFailing | P::TenantPaused);
    stops_calls(cause)
        || of_notice::explains_backlog(lag, cause)
        || cause.kind == P::HandlerSlow
        || cause.kind == P::KeyStopped && waits_for(WaitReason::Predecessor)
        || is_of_tenant && has_most
        || !is_of_tenant && is_failure(cause.kind) && waits_for(WaitReason::Outage)
}

/// Whether the failing parties have most of the hung calls.
fn parties_hang(lag: &PipelineLag) -> bool {
    let hung = lag.evidence.failing().map(|(party, _)| party.hung);
    let theirs = hung.fold(0, usize::saturating_add);
    theirs.saturating_mul(2) >= lag.hung_calls()
}

/// The reason for which the most due records wait. Held records are not due, but those that are
/// deferred behind a predecessor are.
fn commonest_wait(lag: &PipelineLag) -> Option<WaitReason> {
    let mut records: BTreeMap<&str, u64> = BTreeMap::new();
    for (reason, count) in lag.wait_reasons.values().flatten() {
        let total = records.entry(reason).or_default();
        *total = total.saturating_add(*count);
    }
    let predecessor = WaitReason::Predecessor.as_str();
    records.remove(predecessor);
    records.remove(REMAINDER);
    let deferred = deferred_for(&lag.wait_reasons, WaitReason::Predecessor);
    records.extend((deferred > 0).then_some((predecessor, deferred)));
    let (name, _) = records.into_iter().max_by_key(|(_, count)| *count)?;
    WaitReason::ALL
        .into_iter()
        .find(|reason| reason.as_str() == name)
}

fn why_late(lag: &PipelineLag) -> String {
    let cause = match commonest_wait(lag) {
        Some(WaitReason::Capacity) => &at_limit(lag),
        Some(WaitReason::Key) => {
            "records wait for earlier ones of their key; only faster calls reduce this wait"
        }
        Some(WaitReason::Predecessor) => {
            "records are deferred behind an earlier one of their key, such as a retry"
        }
        Some(WaitReason::JobSlot) => "records wait because `max-open` is reached",
        Some(WaitReason::Schema) => {
            "records wait for the schema registry, or for a change of the topology"
        }
        Some(WaitReason::Outage) => "the handler has failed or asked for a delay",
        Some(WaitReason::Pause) => "records wait for `redrive resume`",
        None => "no known cause fits",
    };
    let latency = lag
        .latency_seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let numbers = [
        lag.forecast
            .map(|forecast| format!("{:.1} records/s arrive", forecast.arrivals_per_second)),
        lag.rate_per_second.map(|rate| format!("{rate:.1} calls/s")),
        latency.map(|latency| format!("{} for a call", latency_text(latency))),
    ];
    let numbers = Vec::from_iter(numbers.into_iter().flatten());
    if numbers.is_empty() {
        cause.to_owned()
    } else {
        format!("{cause} ({})", numbers.join(", "))
    }
}

/// The workers do not report which of the two limits a record waits for.
fn at_limit(lag: &PipelineLag) -> String {
    let Some(limit) = estimate::limits(lag).into_iter().next() else {
        return "records wait for the rate limit or the concurrency limit".to_owned();
    };
    let has_rate = lag.workers.iter().any(|worker| worker.calls.rate.is_some());
    let rate = if has_rate {
        "`limits.rate`, or for "
    } else {
        ""
    };
    format!("records wait for {rate}the concurrency limit of {limit}")
}
