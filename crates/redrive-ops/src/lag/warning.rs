//! Finds records that wait although nothing has failed yet and lag may be zero: behind hung calls,
//! or behind a blocked key. Also lists the data warnings of the workers.
//!
//! A warning changes neither the state nor any exit code.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use strum::IntoStaticStr;
use utoipa::ToSchema;

use crate::lag::blocked_key;
use crate::lag::heartbeat::Heartbeat;
use crate::lag::report::{HungCalls, PipelineLag, Warning};
use crate::lag::state::{PipelineState, StateInputs, span};
use crate::lag::task_list::named;
use redrive_core::worker::party::HUNG_AFTER;

/// The largest default timeout. A longer one declares that calls are slow.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Each process has its own limit, and there can be many processes.
const MAX_DATA_WARNINGS: usize = 200;

/// The table of source topics has the others.
const MAX_NAMED_TOPICS: usize = 3;

/// What a warning is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema, IntoStaticStr)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum WarningKind {
    CallsHung,
    KeyBlocked,
    /// A worker has no memory for more deferred records.
    DeferralFull,
    /// A worker has seen records or responses that can leave wrong data behind.
    DataAtRisk,
    /// A source topic cannot be copied or has lost records, or no topic matches `sources`.
    SourceTrouble,
    /// A team's own consumer does not read `return-to`.
    ReturnsUnread,
    /// It writes the failures of returns to a topic that is not in `sources`.
    FailuresUnread,
    /// It reads a topic that `sources` matches.
    LiveSource,
    /// Failures of other groups are skipped, which is normal in a shared topic.
    FailuresSkipped,
}

impl WarningKind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// How long a call may take without any alert. Zero unless the handler's timeout was raised.
pub(super) fn long_call(timeout: Duration) -> Duration {
    if timeout > DEFAULT_TIMEOUT {
        timeout
    } else {
        Duration::ZERO
    }
}

/// Summarises the ages of a worker's running calls. `slots` is the configured concurrency, because
/// the adaptive limit grows past hung calls.
pub fn hung_calls(
    ages: impl Iterator<Item = Duration>,
    slots: Option<usize>,
    timeout: Duration,
) -> Option<HungCalls> {
    let hung_after = HUNG_AFTER.max(long_call(timeout));
    let hung: Vec<_> = ages.filter(|age| *age >= hung_after).collect();
    Some(HungCalls {
        calls: hung.len(),
        oldest_seconds: hung.iter().max()?.as_secs_f64(),
        all_slots: slots.is_some_and(|slots| hung.len() >= slots),
    })
}

/// The distinct data warnings of all workers. [`assess`] sets their next step.
pub(super) fn about_data<'a>(workers: impl Iterator<Item = &'a Heartbeat>) -> Vec<Warning> {
    let texts: BTreeSet<_> = workers.flat_map(|worker| &worker.data_warnings).collect();
    let warning = |text: &String| Warning {
        kind: WarningKind::DataAtRisk,
        reason: text.clone(),
        next: String::new(),
    };
    let texts = texts.into_iter().take(MAX_DATA_WARNINGS);
    texts.map(warning).collect()
}

/// Completes the warnings of a report that has its state and incident.
pub(super) fn assess(lag: &mut PipelineLag, inputs: &StateInputs) {
    let warnings = [
        calls_hung(lag),
        key_blocked(lag),
        deferral_full(lag),
        source_trouble(lag),
    ];
    let of_consumer = inputs.consumer_concerns.iter().cloned();
    let warnings = of_consumer.chain(warnings.into_iter().flatten());
    let mut about_data = std::mem::replace(&mut lag.warnings, warnings.collect());
    if let Some(first) = lag
        .warnings
        .iter()
        .find(|warning| warning.kind != WarningKind::FailuresSkipped)
        && lag.state > PipelineState::Behind
        && lag.incident.is_none()
    {
        lag.next.clone_from(&first.next);
    }
    about_data.retain(|warning| warning.kind == WarningKind::DataAtRisk);
    // The text names the fix, which is not a command.
    for warning in &mut about_data {
        warning.next.clone_from(&lag.next);
    }
    lag.warnings.append(&mut about_data);
}

fn calls_hung(lag: &PipelineLag) -> Option<Warning> {
    let (workers, ages): (Vec<_>, Vec<_>) = lag
        .workers
        .iter()
        .filter_map(|worker| Some((worker, worker.hung.filter(|hung| hung.all_slots)?)))
        .map(|(worker, hung)| (worker.name.as_str(), hung.oldest_seconds))
        .unzip();
    let oldest = span(ages.into_iter().reduce(f64::max)?);
    let workers = match workers.as_slice() {
        [name] => format!("worker {name}"),
        several => format!("{} workers", several.len()),
    };
    Some(Warning {
        kind: WarningKind::CallsHung,
        reason: format!(
            "hung calls take all concurrency slots of {workers}, the oldest for {oldest}; other records wait until the handler responds or a call times out"
        ),
        next: format!("redrive status {}", lag.pipeline),
    })
}

fn key_blocked(lag: &PipelineLag) -> Option<Warning> {
    if let Some(stopped) = &lag.stopped_keys {
        return Some(Warning {
            kind: WarningKind::KeyBlocked,
            reason: format!("{}: {}", stopped.title(), stopped.explanation()),
            next: stopped.next(&lag.pipeline),
        });
    }
    // A delay can hold a key for months. Only a failure shows that it is something else.
    if lag.evidence.delays_hold_keys && lag.evidence.key.is_none() {
        return None;
    }
    if lag.evidence.first_retry.is_some() && blocked_key::is_chance(lag) {
        return None;
    }
    let routine = blocked_key::routine_seconds(lag);
    let (tasks, durations): (Vec<_>, Vec<_>) = lag
        .held
        .iter()
        .filter_map(|held| Some((held.partition, held.blocked_seconds?)))
        .filter(|(_, seconds)| *seconds >= routine)
        .filter(|(task, seconds)| {
            !lag.jobs
                .iter()
                .any(|jobs| jobs.explain_hold(*task, *seconds))
        })
        .unzip();
    // A new owner does not know for how long the records have been held.
    let failing = blocked_key::failing_seconds(lag).filter(|seconds| *seconds >= routine);
    let longest = span(durations.into_iter().chain(failing).reduce(f64::max)?);
    let place = if tasks.is_empty() {
        String::new()
    } else {
        format!("{}: ", named(&tasks))
    };
    Some(Warning {
        kind: WarningKind::KeyBlocked,
        reason: format!(
            "{place}a key has been blocked for {longest}; its records are held behind a retry or a missing version"
        ),
        next: format!("redrive versions ls --held --pipeline {}", lag.pipeline),
    })
}

fn source_trouble(lag: &PipelineLag) -> Option<Warning> {
    let sources = lag.sources.as_ref()?;
    let none = (sources.matched == 0).then(|| "no topic matches `sources`".to_owned());
    let named = sources
        .in_trouble()
        .take(MAX_NAMED_TOPICS)
        .map(|(topic, trouble)| format!("`{topic}` {}", trouble.text()));
    let more = sources.in_trouble().skip(MAX_NAMED_TOPICS).count();
    let more = (more > 0).then(|| format!("and {more} more"));
    let parts: Vec<_> = none.into_iter().chain(named).chain(more).collect();
    (!parts.is_empty()).then(|| Warning {
        kind: WarningKind::SourceTrouble,
        reason: parts.join("; "),
        next: "redrive topics plan".to_owned(),
    })
}

fn deferral_full(lag: &PipelineLag) -> Option<Warning> {
    let reason = if lag.evidence.is_strict {
        "a worker has no memory for more held or deferred records, so its tasks that hold records pause their source; release the keys with the most records, or raise `memory-budget`"
    } else {
        "a worker has no memory for more deferred records, so one tenant, topic, route or key can hold up the others; drain the largest backlog, or raise `memory-budget`"
    };
    lag.tenants.as_ref()?.is_full.then(|| Warning {
        kind: WarningKind::DeferralFull,
        reason: reason.to_owned(),
        next: format!("redrive status {}", lag.pipeline),
    })
}
