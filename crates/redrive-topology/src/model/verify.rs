//! How an HTTP endpoint is asked whether the work of a record was done.

use std::time::Duration;

use redrive_core::outcome::Cause;
use redrive_core::rule::{Condition, Rule, Stage};

/// `handler.http.verify`. No status is in two of its lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verify {
    /// Where to ask, with [`Verify::PLACEHOLDER`] in its path or query.
    pub url: String,
    /// How to ask.
    pub method: VerifyMethod,
    /// The longest that one question may take.
    pub timeout: Duration,
    /// Statuses that say that the work was done.
    pub applied: Vec<u16>,
    /// Statuses that say that it was not.
    pub not_applied: Vec<u16>,
    /// Statuses that say that it is not decided yet.
    pub pending: Vec<u16>,
}

/// The method of a question. Neither sends a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyMethod {
    /// `GET`.
    Get,
    /// `POST`.
    Post,
}

impl VerifyMethod {
    /// As HTTP spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
        }
    }
}

/// What an answer says of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyStatus {
    /// It was done.
    Applied,
    /// It was not.
    NotApplied,
    /// It is not decided yet.
    Pending,
}

impl Verify {
    /// What stands for the operation id in the URL.
    pub const PLACEHOLDER: &str = "{operation-id}";

    /// What an answer says; `None` where it does not tell. A rule of this stage that matches by code or header knows
    /// more than the status does: the 404 of a gateway is not that of the service.
    pub fn said(&self, rules: &[Rule], cause: &Cause) -> Option<VerifyStatus> {
        let Cause::Status { status, .. } = cause else {
            return None;
        };
        let looks_closer = |when: &Condition| !(when.code.is_empty() && when.headers.is_empty());
        if rules
            .iter()
            .any(|Rule { when, .. }| looks_closer(when) && when.matches(Stage::Verify, Some(cause)))
        {
            return None;
        }
        [
            (&self.applied, VerifyStatus::Applied),
            (&self.not_applied, VerifyStatus::NotApplied),
            (&self.pending, VerifyStatus::Pending),
        ]
        .into_iter()
        .find_map(|(statuses, said)| statuses.contains(status).then_some(said))
    }

    /// Whether the operation id is part of the path, where servers and proxies give `/` and `..` a meaning.
    pub fn has_id_in_path(&self) -> bool {
        self.url
            .split('?')
            .next()
            .is_some_and(|path| path.contains(Self::PLACEHOLDER))
    }
}
