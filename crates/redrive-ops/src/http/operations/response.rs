//! JSON responses and errors of the admin API.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};

use crate::dlq::DlqError;
use crate::dlq::warning::{Warning, attach};
use redrive_core::invisible;

/// A status and a JSON body.
#[derive(Debug)]
pub(super) struct ApiResponse(StatusCode, Value);

/// An error response.
#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    /// The message. A next step follows on its own line as `hint: …`.
    pub(super) words: String,
}

impl ApiResponse {
    pub(super) fn new(status: StatusCode, body: &impl Serialize) -> Self {
        // All keys are strings, so this cannot fail.
        Self(status, serde_json::to_value(body).unwrap_or_default())
    }

    pub(super) fn with(mut self, warnings: &[Warning]) -> Self {
        attach(warnings, &mut self.1);
        self
    }

    pub(super) fn ok(body: &impl Serialize) -> Self {
        Self::new(StatusCode::OK, body)
    }
}

impl ApiError {
    pub(super) fn new(status: StatusCode, words: impl Into<String>) -> Self {
        Self {
            status,
            words: words.into(),
        }
    }

    /// Adds the warnings to the message: they may explain why nothing was found.
    pub(super) fn with(self, warnings: &[Warning]) -> Self {
        let lines: Vec<String> = [self.words]
            .into_iter()
            .chain(warnings.iter().map(Warning::to_string))
            .collect();
        Self {
            words: lines.join("\n"),
            ..self
        }
    }

    /// A 400 response.
    pub(super) fn input(words: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, words)
    }
}

impl From<DlqError> for ApiError {
    fn from(error: DlqError) -> Self {
        let status = match error {
            DlqError::Input(_) => StatusCode::BAD_REQUEST,
            DlqError::Refused(_) => StatusCode::CONFLICT,
            DlqError::NotFound(_) => StatusCode::NOT_FOUND,
            DlqError::Kafka(_) => StatusCode::BAD_GATEWAY,
        };
        Self::new(status, error.to_string())
    }
}

impl IntoResponse for ApiResponse {
    fn into_response(self) -> Response {
        let body = format!("{}\n", invisible::escape(&self.1.to_string()));
        (self.0, [(header::CONTENT_TYPE, "application/json")], body).into_response()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (hints, error): (Vec<&str>, Vec<&str>) = self
            .words
            .lines()
            .partition(|line| line.starts_with("hint: "));
        let hint = hints.first().and_then(|line| line.strip_prefix("hint: "));
        let mut response = ApiResponse::new(
            self.status,
            &json!({ "error": error.join("; "), "hint": hint }),
        )
        .into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
