//! An HTTP handler for [planned](crate::planned) records that responds at once, and fails the calls
//! that a benchmark chooses.

use anyhow::{Context, Result};
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::serve::ListenerExt;
use tokio::net::TcpListener;

use crate::planned;
use crate::stage::Bench;

/// Starts a handler that echoes, unless `failure` returns a status for the record's number. Returns
/// its URL. It stops with the stage's runtime.
pub(crate) fn start(
    stage: &Bench,
    failure: impl Fn(u32, &HeaderMap) -> Option<StatusCode> + Clone + Send + Sync + 'static,
) -> Result<String> {
    let listener = stage
        .runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .context("listening")?;
    let url = format!("http://{}/", listener.local_addr()?);
    let handle = post(move |headers: HeaderMap, value: Bytes| {
        let status = match planned::parse(&value) {
            Ok((number, _)) => failure(number, &headers).unwrap_or(StatusCode::OK),
            Err(_) => StatusCode::BAD_REQUEST,
        };
        std::future::ready((status, value))
    });
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    stage
        .runtime
        .spawn(axum::serve(listener, handle).into_future());
    Ok(url)
}
