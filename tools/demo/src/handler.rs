//! The flaky handler's responses. Each record contains its planned failures.

use axum::body::Bytes;
use axum::http::StatusCode;
use redrive_testkit::load::{Plan, Responses};

use crate::http::HandlerResponse;

const RESPONSES: Responses = Responses {
    content_type: "application/json",
    failure_status: StatusCode::INTERNAL_SERVER_ERROR,
    fails_for_ever: "still failing",
    broken: "an order that nobody can fill",
    no_plan: "not an order",
};

/// Responds with 200 and the order, 500 for a planned failure, or 422 for an invalid order.
pub(crate) fn answer(attempt: u32, order: Bytes) -> HandlerResponse {
    RESPONSES.respond(parse_plan(&order), attempt, order)
}

fn parse_plan(order: &[u8]) -> Option<Plan> {
    let order: serde_json::Value = serde_json::from_slice(order).ok()?;
    let word = order.get("plan")?.as_str()?;
    Plan::ALL.into_iter().find(|plan| plan.word() == word)
}
