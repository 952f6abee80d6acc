//! `/scale/<pipeline>`: the autoscaling signal, summed over all workers.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;

use crate::http::report::respond;
use crate::lag::Feed;
use crate::lag::report::{LagNumbers, PipelineLag};
use crate::lag::tenants::Tenants;
use crate::lag::wait_reasons::deferred_for;
use redrive_core::worker::waiting::WaitReason;

pub(super) fn routes<S>(feed: Feed) -> Router<S> {
    Router::new()
        .route("/scale/{pipeline}", get(scale))
        .with_state(feed)
}

/// Never reports an unknown value as 0, which would make the autoscaler remove pods.
async fn scale(State(feed): State<Feed>, Path(name): Path<String>) -> Response {
    let unknown = |why: &str| (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response();
    let Some(lag) = feed.latest() else {
        return unknown("the first lag report is not ready yet");
    };
    let Some(pipeline) = lag.pipeline(&name) else {
        let text = format!(
            "there is no such pipeline\nhint: available pipelines: `{}`\n",
            lag.names().join("`, `")
        );
        return (StatusCode::NOT_FOUND, text).into_response();
    };
    let Some(total) = pipeline.total else {
        return unknown(&pipeline.reason);
    };
    let numbers = json!({
        "pipeline": name,
        "at": pipeline.at,
        "state": pipeline.state,
        "tasks": pipeline.tasks,
        "due": callable(pipeline, &total),
        "due_lag_seconds": total.due_lag_seconds,
        "waiting": total.waiting,
    });
    respond(Ok(format!("{numbers}\n").into_bytes()))
}

/// The due records without those that more workers would not help: of a tenant that is paused or
/// failing, behind a failed record of their key, or waiting for `max-open`.
fn callable(lag: &PipelineLag, total: &LagNumbers) -> u64 {
    let deferred = |reason| deferred_for(&lag.wait_reasons, reason);
    let stopped = lag
        .tenants
        .as_ref()
        .map_or(0, Tenants::deferred_while_stopped);
    // A stopped tenant's records can wait for a predecessor too. Its others have these reasons.
    let only_stopped = deferred(WaitReason::Pause)
        .saturating_add(deferred(WaitReason::Outage))
        .min(stopped);
    let unable = deferred(WaitReason::Predecessor).saturating_add(only_stopped);
    let awaiting_slot = lag.jobs.as_ref().map_or(0, |jobs| jobs.awaiting_slot);
    (total.due - unable.min(total.deferred)).saturating_sub(awaiting_slot)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// Of 1,000 due records, 900 are deferred, and `paused` of those belong to a paused tenant.
    fn signal(paused: u64, reasons: Value) -> u64 {
        let summary = json!({ "top": [["acme", "paused", paused, 0]] });
        let summary = serde_json::from_value(summary).unwrap();
        let lag = PipelineLag {
            tenants: Tenants::of(std::iter::once(&summary)),
            wait_reasons: serde_json::from_value(reasons).unwrap(),
            ..PipelineLag::default()
        };
        let total = LagNumbers {
            due: 1_000,
            deferred: 900,
            ..LagNumbers::default()
        };
        callable(&lag, &total)
    }

    #[test]
    fn records_that_are_deferred_behind_a_failed_one_do_not_count() {
        let reasons = json!({
            "held": { "predecessor": 50 },
            "deferred": { "predecessor": 600, "capacity": 200, "outage": 100 },
        });
        assert_eq!(signal(0, reasons), 400);
        // A heartbeat can be older than the offsets.
        assert_eq!(
            signal(0, json!({ "deferred": { "predecessor": 950 } })),
            100
        );
    }

    #[test]
    fn a_record_of_a_paused_tenant_is_left_out_once() {
        let reasons = json!({ "deferred": { "predecessor": 300, "pause": 200, "capacity": 400 } });
        for paused in [200, 350, 500] {
            assert_eq!(signal(paused, reasons.clone()), 500);
        }
    }
}
