//! An HTTP handler for [planned](crate::planned) records that responds at once, and fails the calls
//! that a benchmark chooses.

use anyhow::Result;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;

use crate::planned;
use crate::server::Server;
use crate::stage::Bench;

/// Starts a handler that echoes, unless `failure` returns a status for the record's number.
pub(crate) fn start(
    stage: &Bench,
    failure: impl Fn(u32, &HeaderMap) -> Option<StatusCode> + Clone + Send + Sync + 'static,
) -> Result<Server> {
    let handle = post(move |headers: HeaderMap, value: Bytes| {
        let status = match planned::parse(&value) {
            Ok((number, _)) => failure(number, &headers).unwrap_or(StatusCode::OK),
            Err(_) => StatusCode::BAD_REQUEST,
        };
        std::future::ready((status, value))
    });
    Server::start(stage, handle)
}
