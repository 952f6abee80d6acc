//! Read-only routes: the web UI, and the lag report as JSON or server-sent events.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;

use crate::http::run_blocking;
use crate::lag::Feed;
use crate::lag::report::Lag;

/// The content security policy. It forbids loading from other origins.
pub(super) const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'";

/// The web UI without the dead letter section.
pub(super) const PAGE: &str = include_str!("../../assets/page.html");

/// The line of `page.html` that is given the address of the dead letter page.
const ADMIN_ADDRESS: &str = "const ADMIN_ADDRESS = null;";

/// `admin` is the address at which this process serves the dead letter page, if it does.
pub(super) fn routes<S: Clone + Send + Sync + 'static>(
    feed: Feed,
    admin: Option<SocketAddr>,
) -> Router<S> {
    let line = ADMIN_ADDRESS.replace("null", &serde_json::json!(admin).to_string());
    let html = Bytes::from(PAGE.replacen(ADMIN_ADDRESS, &line, 1));
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    numbers(feed).route("/", get(move || std::future::ready((headers, Html(html)))))
}

pub(super) fn numbers<S>(feed: Feed) -> Router<S> {
    Router::new()
        .route("/lag", get(lag))
        .route("/events", get(events))
        .with_state(feed)
}

async fn lag(State(feed): State<Feed>) -> Response {
    let Some(lag) = feed.latest() else {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "the first lag report is not ready yet: retry in a few seconds\n",
        )
            .into_response();
    };
    match json(lag).await {
        Ok(text) => (
            [
                (header::CONTENT_TYPE, "application/json"),
                (header::CACHE_CONTROL, "no-store"),
            ],
            text,
        )
            .into_response(),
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
