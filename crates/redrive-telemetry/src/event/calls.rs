//! Failed calls and batches.

use std::cmp::Reverse;

use tracing::{info, warn};

use crate::Telemetry;
use crate::cause;
use crate::failure_log::FailureLogEntry;
use redrive_core::operator::wording::Wording;
use redrive_core::time::lasting;
use redrive_core::worker::calls::CallCounts;

/// Logs an entry of the failure log. `origin` names the record that has the handler's text.
pub fn failures(t: &Telemetry, entry: FailureLogEntry) {
    let returns = t.wording == Wording::Returned;
    match entry {
        FailureLogEntry::First(kind, failures) => {
            let from_handler = cause::is_from_handler(&kind.reason);
            warn!(
                pipeline = t.pipeline,
                worker = t.worker,
                class = kind.class.as_str(),
                reason = kind.reason.to_string(),
                status = kind.status,
                count = failures.count,
                url = cause::called_url(t.handler_url(), &kind.reason, failures.server.as_deref()),
                origin = failures.origin.as_ref().map(ToString::to_string),
                detail = cause::shown_detail(t.handler_url(), &kind, &failures.detail),
                hint = cause::hint(&kind.reason, kind.status, failures.server.as_deref()),
                "{}",
                if from_handler && returns {
                    "the consumer has reported a failure"
                } else if from_handler {
                    "handler call failed"
                } else {
                    "record could not be processed"
                }
            );
        }
        FailureLogEntry::Summary { tally, period } => {
            let mut kinds: Vec<_> = tally.kinds.iter().collect();
            kinds.sort_by_key(|(_, failures)| Reverse(failures.count));
            let causes = kinds.iter().map(|(kind, failures)| {
                let cause =
                    cause::describe(kind.class.as_str(), &kind.reason.to_string(), kind.status);
                format!("{cause}: {}", failures.count)
            });
            let Some((kind, most_frequent)) = kinds.first() else {
                return;
            };
            warn!(
                pipeline = t.pipeline,
                worker = t.worker,
                failed = tally.failed,
                succeeded = (!returns).then_some(tally.succeeded),
                returned = returns.then_some(tally.succeeded),
                period = lasting(period),
                causes = causes.collect::<Vec<_>>().join(", "),
                url = cause::called_url(
                    t.handler_url(),
                    &kind.reason,
                    most_frequent.server.as_deref()
                ),
                origin = most_frequent.origin.as_ref().map(ToString::to_string),
                detail = cause::shown_detail(t.handler_url(), kind, &most_frequent.detail),
                "failure summary"
            );
        }
        FailureLogEntry::Recovered { failed, lasted } => info!(
            pipeline = t.pipeline,
            worker = t.worker,
            failed,
            lasted = lasting(lasted),
            "{}",
            if returns {
                "the consumer has reported no further failures"
            } else {
                "recovered: calls succeed again"
            }
        ),
    }
}

/// Counts the calls since the previous sample.
pub fn sampled(t: &Telemetry, counts: &CallCounts) {
    t.series.batch_splits.inc_by(counts.splits);
    t.series.equal_ids.inc_by(counts.equal_ids.count);
}

/// A call with this many records has started.
pub fn batch_sent(t: &Telemetry, records: usize) {
    let records = u32::try_from(records).unwrap_or(u32::MAX);
    t.series.batch_records.observe(records.into());
}
