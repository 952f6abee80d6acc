//! The flaky handler's responses. Each record contains its planned failures.

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;

use crate::http::{HandlerResponse, text_response};
use crate::load::Plan;

/// Responds with 200 and the order, 500 for a planned failure, or 422 for an invalid order.
///
/// A 503 would report an outage of the whole handler, and the circuit breaker would wait for it to
/// end.
pub(crate) fn answer(attempt: u32, order: Bytes) -> HandlerResponse {
    match Plan::of_value(&order) {
        None => text_response(StatusCode::BAD_REQUEST, "not an order"),
        Some(Plan::Fails { times }) if attempt <= times => {
            text_response(StatusCode::INTERNAL_SERVER_ERROR, "try later")
        }
        Some(Plan::FailsForEver) => {
            text_response(StatusCode::INTERNAL_SERVER_ERROR, "still failing")
        }
        Some(Plan::Broken) => text_response(
            StatusCode::UNPROCESSABLE_ENTITY,
            "an order that nobody can fill",
        ),
        Some(Plan::Succeeds | Plan::Fails { .. }) => {
            (StatusCode::OK, [(CONTENT_TYPE, "application/json")], order)
        }
    }
}
