//! Parses `order.forget-after`, and checks that no retry or replay can arrive after its key has
//! expired.

use std::time::Duration;

use super::FORGET_AFTER;
use crate::code::Code;
use crate::model::{Cleanup, Pipeline};
use crate::parser::{ByteRange, Parser};
use crate::section::Section;
use redrive_core::time::format_duration;

/// The configured expiry time and its position in the file.
pub(crate) struct ForgetAfter {
    pub(super) time: Duration,
    path: String,
    at: ByteRange,
}

impl ForgetAfter {
    /// Returns `None` if keys never expire. `"never"` overrides a value from `defaults`.
    pub(super) fn read(order: &Section<'_>) -> Option<Self> {
        let time = FORGET_AFTER.read(order)?;
        let field = FORGET_AFTER.field(order)?;
        Some(Self {
            time,
            path: field.path,
            at: field.at,
        })
    }

    /// Reports an expiry time within which a retry or a dead letter replay can still arrive.
    pub(crate) fn check(&self, parser: &Parser<'_>, pipeline: &Pipeline) {
        let Cleanup::Delete(retention) = pipeline.dead_letter.cleanup else {
            return;
        };
        let deadline = pipeline.policy.deadline;
        let sum = deadline.saturating_add(retention);
        if self.time <= sum {
            let [time, deadline, retention, sum] =
                [self.time, deadline, retention, sum].map(format_duration);
            let message = format!(
                "`{}`: `{time}` does not exceed `retry.deadline`, `{deadline}`, plus `dead-letter.retention`, `{retention}`",
                self.path
            );
            let hint = format!(
                "a late retry or replay would overwrite newer state: write more than `{sum}`, or shorten those two"
            );
            parser.report_with_hint(Code::ForgetsTooSoon, &self.at, message, hint);
        }
    }
}

/// The expiry time with `version = "offset"`, where only retries and dead letters need state.
pub(crate) fn after_dead_letters(pipeline: &Pipeline) -> Option<Duration> {
    /// Retention deletes whole segments, which Kafka rolls weekly by default.
    const MARGIN: Duration = Duration::from_secs(7 * 24 * 60 * 60);
    let Cleanup::Delete(retention) = pipeline.dead_letter.cleanup else {
        return None;
    };
    retention.checked_add(pipeline.policy.deadline + MARGIN)
}
