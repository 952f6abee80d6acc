//! Settings of a handler that answers with 202, and finishes the job later.

use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::failure::rule::{Condition, Stage};
use redrive_core::record::pointer::Pointer;
use redrive_core::retry::job::JOB_FAILED;

/// The `handler.http.accepted` table. Its `max-open` is in the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// The path and query to poll, with placeholders. `None` if the `Location` header has them.
    pub poll: Option<String>,
    /// The location of the job's state in the body of a poll's response.
    pub code: Option<Pointer>,
    pub running: Vec<Condition>,
    pub failed: Vec<Condition>,
}

/// What the response to a poll says about its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollMeaning {
    Running,
    Succeeded,
    Failed,
    Vanished,
    /// The result is at the response's `Location`.
    SeeOther,
    /// Nothing: the poll has failed.
    Inconclusive,
}

impl Accepted {
    /// Interprets the response to a poll. `code` is the value at [`Self::code`].
    pub fn meaning(&self, status: u16, code: Option<String>) -> PollMeaning {
        let cause = Cause::Status {
            status,
            reason: None,
            code,
            headers: Vec::new(),
        };
        // The body of an error is not about the job, unless the rule names its status.
        let matches = |when: &Condition| {
            (status < 300 || !when.status.is_empty()) && when.matches(Stage::Response, Some(&cause))
        };
        if self.failed.iter().any(matches) {
            PollMeaning::Failed
        } else if self.running.iter().any(matches) {
            PollMeaning::Running
        } else {
            PollMeaning::of_status(status)
        }
    }

    /// Whether a rule looks into the body.
    pub fn reads_code(&self) -> bool {
        let mut rules = self.running.iter().chain(&self.failed);
        rules.any(|when| !when.code.is_empty())
    }

    /// Names the failure of a job that a 2xx response reports, whose status would say nothing.
    pub fn name_failure(failure: &mut Failure) {
        if let Cause::Status {
            status: ..300,
            reason,
            ..
        } = &mut failure.cause
        {
            reason.get_or_insert(JOB_FAILED);
        }
    }
}

impl PollMeaning {
    /// The meaning without rules.
    pub const fn of_status(status: u16) -> Self {
        match status {
            202 => Self::Running,
            200..300 => Self::Succeeded,
            303 => Self::SeeOther,
            400 | 422 => Self::Failed,
            404 | 410 => Self::Vanished,
            _ => Self::Inconclusive,
        }
    }
}
