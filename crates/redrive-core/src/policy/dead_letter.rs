//! What `[pipeline.X.dead-letter]` says.

use std::time::Duration;

use crate::mask::Mask;

/// How much longer than a dead letter itself it is known what happened to it.
const CASES_OUTLIVE: u32 = 3;

/// Whose dead letters they are, and what may be done with them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterPolicy {
    /// How long they are kept.
    pub retention: Duration,
    /// Who sees to them.
    pub owner: Option<String>,
    /// Where it says how.
    pub runbook: Option<String>,
    /// What is not shown of them.
    pub mask: Mask,
    /// Whether one may be replayed with another value.
    pub allow_edit: bool,
    /// How often one record may be replayed.
    pub max_replays: u32,
}

impl DeadLetterPolicy {
    /// How long a case is kept after its last change.
    pub const fn cases_retention(&self) -> Duration {
        self.retention.saturating_mul(CASES_OUTLIVE)
    }
}

impl Default for DeadLetterPolicy {
    fn default() -> Self {
        let retention = Duration::from_secs(14 * 86_400);
        Self {
            retention,
            owner: None,
            runbook: None,
            mask: Mask::default(),
            allow_edit: false,
            max_replays: 3,
        }
    }
}
