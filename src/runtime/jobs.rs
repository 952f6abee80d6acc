//! The parts of running jobs that lie between the engine and the handler.

use crate::runtime::error::{Ended, RunError};
use redrive_codec::OutputEncoder;
use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::{self, Failure};
use redrive_core::record::envelope::Envelope;
use redrive_core::retry::job::JobStatus;

/// Refuses a `max-open` that leaves a partition without a slot.
pub(super) fn check_limit(policy: &Policy, partitions: usize) -> Result<(), RunError> {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    let Some(limits) = policy.jobs.filter(|limits| limits.max_open < partitions) else {
        return Ok(());
    };
    let detail = format!(
        "pipeline `{}` has {partitions} partitions, and `accepted.max-open` is {}\n\
         hint: each partition needs room for one open job: set it to at least {partitions}",
        policy.name, limits.max_open
    );
    Err(RunError::new(Ended::BadConfiguration, detail))
}

/// Encodes the outputs of a job, passes the trace context on to them, and masks error details.
pub(crate) fn finish(status: &mut JobStatus, encoder: Option<&OutputEncoder>, record: &Envelope) {
    let scrub = |failure: &mut Failure| encoder.iter().for_each(|encoder| encoder.scrub(failure));
    match status {
        JobStatus::Running { .. } => {}
        JobStatus::Ended(outcome) => {
            encoder.iter().for_each(|encoder| encoder.handled(outcome));
            outcome::pass_on_trace(&record.foreign, outcome);
        }
        JobStatus::NotFound(failure) | JobStatus::NoAnswer(failure) => scrub(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::config::jobs::JobLimits;

    #[test]
    fn max_open_must_have_a_slot_for_each_partition() {
        let policy = Policy {
            jobs: Some(JobLimits { max_open: 6 }),
            ..Policy::default()
        };
        check_limit(&policy, 6).unwrap();
        let error = check_limit(&policy, 7).unwrap_err();
        assert_eq!(error.ended, Ended::BadConfiguration);
        assert!(error.to_string().ends_with("at least 7"), "{error}");
    }
}
