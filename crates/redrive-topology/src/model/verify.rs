//! Settings of the endpoint that reports whether a record's operation was applied.

use std::time::Duration;

use crate::model::Text;
use redrive_core::failure::outcome::Cause;
use redrive_core::failure::rule::{Condition, Rule, Stage};

/// The `handler.http.verify` table. Its status lists are disjoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verify {
    /// The URL, with [`Verify::PLACEHOLDER`] in its path or query.
    pub url: Text,
    /// The request method.
    pub method: VerifyMethod,
    /// The timeout of one request.
    pub timeout: Duration,
    /// Statuses that mean that the operation was applied.
    pub applied: Vec<u16>,
    /// Statuses that mean that the operation was not applied.
    pub not_applied: Vec<u16>,
    /// Statuses that mean that the operation is still pending.
    pub pending: Vec<u16>,
}

/// The method of a verify request. Neither sends a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyMethod {
    /// `GET`.
    Get,
    /// `POST`.
    Post,
}

impl VerifyMethod {
    /// Returns the HTTP method name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
        }
    }
}

/// The state of an operation according to a verify response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyStatus {
    /// The operation was applied.
    Applied,
    /// The operation was not applied.
    NotApplied,
    /// The operation is still pending.
    Pending,
}

impl Verify {
    /// The placeholder for the operation id in the URL.
    pub const PLACEHOLDER: &str = "{operation-id}";

    /// Interprets a verify response. Returns `None` if it is inconclusive.
    ///
    /// A rule for this stage that matches by code or header overrides the status, because a
    /// gateway's 404 is not the service's 404.
    pub fn said(&self, rules: &[Rule], cause: &Cause) -> Option<VerifyStatus> {
        let Cause::Status { status, .. } = cause else {
            return None;
        };
        let is_specific = |when: &Condition| !(when.code.is_empty() && when.headers.is_empty());
        if rules
            .iter()
            .any(|Rule { when, .. }| is_specific(when) && when.matches(Stage::Verify, Some(cause)))
        {
            return None;
        }
        [
            (&self.applied, VerifyStatus::Applied),
            (&self.not_applied, VerifyStatus::NotApplied),
            (&self.pending, VerifyStatus::Pending),
        ]
        .into_iter()
        .find_map(|(statuses, meaning)| statuses.contains(status).then_some(meaning))
    }

    /// Whether the operation id is part of the path, where servers and proxies give `/` and `..` a
    /// meaning.
    pub fn has_id_in_path(&self) -> bool {
        self.url
            .plain
            .split('?')
            .next()
            .is_some_and(|path| path.contains(Self::PLACEHOLDER))
    }
}
