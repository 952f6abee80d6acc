//! What a handler reports about a job, and when the job is polled next.

use std::time::Duration;

use crate::config::policy::Policy;
use crate::failure::outcome::{Cause, Failure, Outcome};
use crate::record::class::{Class, ReasonName};
use crate::record::headers::job::JobLocation;
use crate::record::position::TierIndex;
use crate::retry;
use crate::time::Timestamp;

/// A `failed` rule matches a 2xx response to a poll.
pub const JOB_FAILED: ReasonName = ReasonName::from_static("job-failed");
/// The handler no longer knows the job.
pub const JOB_VANISHED: ReasonName = ReasonName::from_static("job-vanished");
/// The handler has named no location that may be polled.
pub const JOB_LOCATION: ReasonName = ReasonName::from_static("job-location");
/// No rule lists the response to a poll.
pub const JOB_STATE: ReasonName = ReasonName::from_static("job-state");
/// The job was still open when the pipeline stopped accepting jobs.
pub const JOB_ABANDONED: ReasonName = ReasonName::from_static("job-abandoned");

/// How long every poll must say that a job is unknown. An ingress says so during a deploy, and a
/// replica before it has learned of the job.
pub const VANISHES_AFTER: Duration = Duration::from_secs(60);

/// Starts the detail of an open job whose last poll has failed.
pub const POLL_FAILED: &str = "the last poll failed";

/// The result of a request that may open a job, or of a poll.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum JobStatus {
    /// The job is open.
    Running {
        location: JobLocation,
        retry_after: Option<Duration>,
    },
    /// The job has ended like this, or the request has opened none.
    Ended(Outcome),
    /// The server does not know the job.
    NotFound(Failure),
    /// The poll itself has failed, which says nothing about the job. For a request, this is its failure.
    NoAnswer(Failure),
}

/// The failure of a poll that cannot be made, or whose response has no meaning.
pub fn unknown_state(reason: ReasonName, detail: String) -> Failure {
    let class = Class::Unknown;
    Failure::new(Cause::Named { class, reason }, detail)
}

impl From<Outcome> for JobStatus {
    fn from(outcome: Outcome) -> Self {
        Self::Ended(outcome)
    }
}

/// The tier in which an open job waits, and when it is due. The last poll is at the deadline, so
/// that a job which ends in time is not missed. `None` if there is no tier.
pub fn next_poll(
    policy: &Policy,
    retry_after: Option<Duration>,
    now: Timestamp,
    deadline_at: Option<Timestamp>,
) -> Option<(TierIndex, Timestamp)> {
    let left = deadline_at.map_or(policy.deadline, |at| at.since(now));
    let interval = policy.schedule.delay(TierIndex(0))?;
    let asked = retry::plausible_wait(policy, retry_after);
    let wait = asked.unwrap_or_default().min(left).max(interval);
    Some((retry::hop(&policy.schedule, wait)?, now.plus(wait)))
}
