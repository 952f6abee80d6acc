//! The routes that both listeners have: the lag report as JSON or server-sent events, and its
//! history. Only the problems in the admin listener's feed hold names and error texts.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::http::operations::response::ApiError;
use crate::http::operations::routes::PREFIX;
use crate::http::run_blocking;
use crate::lag::Feed;
use crate::lag::report::Lag;

pub(super) fn routes<S>(feed: Feed) -> Router<S> {
    Router::new()
        .route("/api/v1/lag", get(lag))
        .route(&format!("{PREFIX}history"), get(history))
        .route("/lag", get(lag_with_text_error))
        .route("/events", get(events))
        .with_state(feed)
}

async fn lag(State(feed): State<Feed>) -> Result<Response, ApiError> {
    let lag = feed.latest().ok_or_else(ApiError::not_ready)?;
    Ok(respond(json(lag).await))
}

async fn lag_with_text_error(feed: State<Feed>) -> Response {
    let not_ready = "the first lag report is not ready yet: retry in a few seconds\n";
    lag(feed)
        .await
        .unwrap_or_else(|_| (StatusCode::SERVICE_UNAVAILABLE, not_ready).into_response())
}

async fn history(
    State(feed): State<Feed>,
    pipeline: Result<Path<String>, PathRejection>,
) -> Result<Response, ApiError> {
    let Path(name) = pipeline?;
    let lag = feed.latest().ok_or_else(ApiError::not_ready)?;
    let history = lag
        .pipeline(&name)
        .and_then(|pipeline| feed.history(pipeline))
        .ok_or_else(|| ApiError::no_pipeline(&name, &lag.names()))?;
    Ok(respond(
        run_blocking(move || serde_json::to_vec(&history)).await,
    ))
}

pub(super) fn respond(json: serde_json::Result<Vec<u8>>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    match json {
        Ok(text) => (headers, text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Sends the latest report, then each new one. A slow reader skips reports instead of queueing
/// them.
async fn events(State(feed): State<Feed>) -> impl IntoResponse {
    let mut reports = feed.subscribe();
    reports.mark_changed();
    let events = futures_util::stream::unfold(reports, |mut reports| async {
        reports.changed().await.ok()?;
        let lag = reports.wait_for(Option::is_some).await.ok()?.clone()?;
        Some((
            json(lag)
                .await
                .map(|text| Event::default().data(String::from_utf8_lossy(&text))),
            reports,
        ))
    });
    // Stops nginx from buffering the events.
    (
        [("x-accel-buffering", "no")],
        Sse::new(events).keep_alive(KeepAlive::default()),
    )
}

async fn json(lag: Arc<Lag>) -> serde_json::Result<Vec<u8>> {
    run_blocking(move || {
        let mut text = lag.buffer();
        serde_json::to_writer(&mut text, &*lag).map(|()| text)
    })
    .await
}
