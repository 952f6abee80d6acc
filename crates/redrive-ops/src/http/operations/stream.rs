//! Responds to a scan, with its progress if the caller asks for it, and cancels the scan when the
//! caller disconnects.

use std::convert::Infallible;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::operations::response::{ApiError, ApiResponse};
use redrive_kafka::reader::scan::{Scan, ScanProgress};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// How far a scan has come in its current topic, in offsets.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Progress {
    topic: String,
    read: u64,
    total: u64,
}

/// The server drops a response whose connection has closed.
struct CancelOnDrop(Scan);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// `result` is the operation that `scan` controls.
pub(super) async fn respond(
    request: &HeaderMap,
    scan: Scan,
    result: impl Future<Output = Result<ApiResponse, ApiError>> + Send + 'static,
) -> Response {
    let scan = CancelOnDrop(scan);
    if request
        .get(header::ACCEPT)
        .is_none_or(|accept| accept != "text/event-stream")
    {
        return result.await.into_response();
    }
    let events = futures_util::stream::unfold(Some((scan, Box::pin(result))), |running| async {
        let (scan, mut result) = running?;
        let (name, body, running) = match tokio::time::timeout(PROGRESS_INTERVAL, &mut result).await
        {
            Ok(result) => ("result", result.unwrap_or_else(ApiResponse::from), None),
            Err(_) => {
                let ScanProgress { topic, read, total } = scan.0.progress();
                let progress = ApiResponse::ok(&Progress { topic, read, total });
                ("progress", progress, Some((scan, result)))
            }
        };
        let event = Event::default().event(name).data(body.text());
        Some((Ok::<_, Infallible>(event), running))
    });
    // Stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], Sse::new(events)).into_response()
}
