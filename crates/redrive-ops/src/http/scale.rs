//! `/scale/<pipeline>`: the autoscaling signal, summed over all workers.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;

use crate::lag::Feed;
use crate::lag::tenants::Tenants;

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
    let Some(it) = lag.pipelines.iter().find(|it| it.pipeline == name) else {
        let known: Vec<_> = lag
            .pipelines
            .iter()
            .map(|it| it.pipeline.as_str())
            .collect();
        let text = format!(
            "there is no such pipeline\nhint: available pipelines: `{}`\n",
            known.join("`, `")
        );
        return (StatusCode::NOT_FOUND, text).into_response();
    };
    let Some(total) = it.total else {
        return unknown(&it.reason);
    };
    // More workers would not help a tenant that is paused or failing.
    let stopped = it
        .tenants
        .as_ref()
        .map_or(0, Tenants::deferred_while_stopped);
    // Nor would they raise `max-open`.
    let awaiting_slot = it.jobs.as_ref().map_or(0, |jobs| jobs.awaiting_slot);
    let numbers = json!({
        "pipeline": name,
        "at": it.at,
        "state": it.state,
        "tasks": it.tasks,
        "due": (total.due - stopped.min(total.deferred)).saturating_sub(awaiting_slot),
        "due_lag_seconds": total.due_lag_seconds,
        "waiting": total.waiting,
    });
    (
        [
            (header::CONTENT_TYPE, "application/json"),
            (header::CACHE_CONTROL, "no-store"),
        ],
        format!("{numbers}\n"),
    )
        .into_response()
}
