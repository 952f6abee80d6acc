//! The settings of `[pipeline.X.dead-letter]`.

use std::time::Duration;

use crate::record::mask::Mask;
use crate::time::Timestamp;

/// Cases are retained this many times as long as dead letters.
const CASES_RETENTION_FACTOR: u32 = 3;

/// The retention, ownership and replay settings of dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterPolicy {
    /// How long the dead letters of finished cases are kept.
    pub retention: Duration,
    /// Whether those of unfinished cases expire too, because the topology sets the retention.
    pub open_cases_expire: bool,
    /// Who is responsible for them.
    pub owner: Option<String>,
    /// The runbook for handling them.
    pub runbook: Option<String>,
    /// The fields to redact.
    pub mask: Mask,
    /// Whether a dead letter may be replayed with an edited value.
    pub allow_edit: bool,
    /// The maximum number of replays per record.
    pub max_replays: u32,
}

impl DeadLetterPolicy {
    /// The unfinished cases that were opened before this time have lost their dead letters.
    pub fn open_since(&self, now: Timestamp) -> Timestamp {
        if self.open_cases_expire {
            now.minus(self.retention)
        } else {
            Timestamp::from_millis(0)
        }
    }

    /// How long a finished case is kept after its last change.
    pub const fn cases_retention(&self) -> Duration {
        self.retention.saturating_mul(CASES_RETENTION_FACTOR)
    }
}

impl Default for DeadLetterPolicy {
    fn default() -> Self {
        let retention = Duration::from_secs(14 * 86_400);
        Self {
            retention,
            open_cases_expire: false,
            owner: None,
            runbook: None,
            mask: Mask::default(),
            allow_edit: false,
            max_replays: 3,
        }
    }
}
