//! States how many records of a job were applied, and why the others were not.

use crate::dlq::no_call::NoCall;
use crate::dlq::replay::job::{Job, JobState};
use crate::dlq::replay::left_out::OVERTAKEN;
use redrive_core::operator::wording::Wording;
use redrive_core::record::replay::ReplayResult;
use redrive_core::text::count::counted;

impl Job {
    /// The number of records for which the handler has succeeded, or that were returned to their
    /// consumer.
    pub fn applied(&self) -> u64 {
        let recovered = self.count(ReplayResult::Recovered);
        recovered.saturating_sub(self.filtered)
    }

    /// The number of overtaken records, whether the plan has left them out or a worker.
    pub fn overtaken(&self) -> u64 {
        let left_out = self.left_out.get(OVERTAKEN).copied().unwrap_or(0);
        left_out + self.count(ReplayResult::Overtaken)
    }

    /// A line for the applied records, and one for each cause of the other results.
    pub fn summary(&self) -> Vec<String> {
        let returned = Wording::Returned.shown(ReplayResult::Recovered.as_str());
        let applied = self.applied();
        let planned = self.planned;
        let first = if applied == 0 && self.state.has_ended() && self.in_flight() == 0 {
            format!("nothing was applied: 0 of {planned}")
        } else if self.results.contains_key(returned) {
            format!("{applied} of {planned} returned to the consumer")
        } else {
            format!("{applied} of {planned} applied")
        };
        let of = |result: ReplayResult, why| (self.count(result), result.as_str(), why);
        let others = [
            of(ReplayResult::Stale, NoCall::Stale.explanation()),
            of(ReplayResult::Duplicate, NoCall::Duplicate.explanation()),
            (
                self.filtered + self.count(ReplayResult::Filtered),
                "filtered",
                NoCall::Filtered.explanation(),
            ),
            of(
                ReplayResult::Dropped,
                "another replay or an operator took their cases first, or they still wait for a retry",
            ),
            (
                self.overtaken(),
                OVERTAKEN,
                "they were not handled, because a later record of their key may have taken effect",
            ),
            of(ReplayResult::Failed, "they are dead letters with new cases"),
        ];
        let others = others.into_iter().filter(|(count, ..)| *count > 0);
        let others = others.map(|(count, cause, why)| format!("{count} {cause}: {why}"));
        let lines = [first].into_iter().chain(others);
        lines.chain(self.older_data()).collect()
    }

    /// The warning for a job that has stopped sending between two records of a key.
    pub(super) fn older_data(&self) -> Option<String> {
        (self.older_keys > 0 && self.state != JobState::Running).then(|| {
            format!(
                "the handler may now have older data for up to {}: an earlier record was sent, but the last one has not recovered in this job; replay or resend it",
                counted(self.older_keys, "key")
            )
        })
    }

    fn count(&self, result: ReplayResult) -> u64 {
        let results = self.results.iter();
        let same = results.filter(|(shown, _)| Wording::stored(shown) == result.as_str());
        same.map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The summary of a job of three records, without the explanations.
    fn summary(state: &str, results: &Value, filtered: u64) -> Vec<String> {
        let job = json!({"state": state, "planned": 3, "sent": 3, "results": results, "filtered": filtered});
        let lines = serde_json::from_value::<Job>(job).unwrap().summary();
        let head = |line: &String| line.split(':').next().unwrap().to_owned();
        lines.iter().map(head).collect()
    }

    #[test]
    fn nothing_was_applied_only_if_no_record_can_still_succeed() {
        let stale = json!({"stale": 2});
        assert_eq!(
            summary("cancelled", &stale, 0),
            ["0 of 3 applied", "2 stale"]
        );
        assert_eq!(
            summary("done", &json!({"stale": 2, "recovered": 1}), 1),
            ["nothing was applied", "2 stale", "1 filtered"]
        );
    }

    #[test]
    fn an_overtaken_record_fails_the_job_whoever_has_found_it() {
        for (left_out, results) in [
            (json!({"overtaken": 2}), json!({"recovered": 1})),
            (json!({}), json!({"recovered": 1, "overtaken": 2})),
        ] {
            let job = json!({"state": "done", "left_out": left_out, "results": results});
            let job: Job = serde_json::from_value(job).unwrap();
            assert!(!job.is_success());
            assert!(job.summary()[1].starts_with("2 overtaken: "));
        }
    }

    #[test]
    fn a_key_that_is_left_at_an_older_record_fails_the_job_and_is_reported_once_it_stops() {
        let job = |state| {
            let results = json!({"recovered": 1, "dropped": 1});
            let job = json!({"state": state, "results": results, "older_keys": 1});
            serde_json::from_value::<Job>(job).unwrap()
        };
        let is_reported = |state| job(state).summary().concat().contains("up to 1 key:");
        let states = ["running", "interrupted", "cancelled", "done"];
        assert_eq!(states.map(is_reported), [false, true, true, true]);
        assert!(!job("done").is_success());
    }

    #[test]
    fn a_returned_record_is_not_called_applied() {
        assert_eq!(
            summary("done", &json!({"returned": 2, "dropped": 1}), 0),
            ["2 of 3 returned to the consumer", "1 dropped"]
        );
    }
}
