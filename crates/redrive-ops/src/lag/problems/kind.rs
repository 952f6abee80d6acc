//! The kinds of problems, parties and actions.

use serde::Serialize;
use strum::{EnumMessage, IntoStaticStr};
use utoipa::ToSchema;

use crate::lag::state::PipelineState;

/// In the order of their rank: lost data, then causes, then their symptoms.
// A message follows the name of the pipeline in a title.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    ToSchema,
    IntoStaticStr,
    EnumMessage,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ProblemKind {
    #[strum(message = "has lost records")]
    RecordsLost,
    Unknown,
    Stopped,
    WorkerLost,
    #[strum(message = "has blocked tasks")]
    Blocked,
    WorkerError,
    #[strum(message = "cannot read past an open transaction")]
    LsoStuck,
    ServerFailing,
    TopicFailing,
    TenantFailing,
    #[strum(message = "has failing calls")]
    Failing,
    #[strum(message = "has hung calls")]
    CallsHung,
    #[strum(message = "has an open circuit breaker")]
    BreakerOpen,
    #[strum(message = "has a slow handler")]
    HandlerSlow,
    #[strum(message = "has due records but is not committing")]
    Stalled,
    #[strum(message = "may lose records to retention")]
    RetentionRisk,
    #[strum(message = "has no source topic")]
    SourceTrouble,
    #[strum(message = "returns records that nobody reads")]
    ReturnsUnread,
    #[strum(message = "misses failures of its returned records")]
    FailuresUnread,
    #[strum(message = "has a source that its consumer reads")]
    LiveSource,
    #[strum(message = "cannot hold more records")]
    DeferralFull,
    KeyStopped,
    KeyBlocked,
    #[strum(message = "is paused")]
    Paused,
    TenantPaused,
    DeadLetters,
    #[strum(message = "may leave wrong data behind")]
    DataAtRisk,
    AclMissing,
    #[strum(message = "is behind")]
    Behind,
    #[strum(message = "skips the failures of other groups")]
    FailuresSkipped,
}

impl ProblemKind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The usual severity, and the state that the pipeline then has. A critical kind has a state.
    pub(super) const fn usual(self) -> (Severity, Option<PipelineState>) {
        use PipelineState as S;
        let state = match self {
            Self::RecordsLost => S::Lost,
            Self::Unknown => S::Unknown,
            Self::Stopped => S::Stopped,
            Self::Blocked | Self::WorkerError | Self::SourceTrouble | Self::DeferralFull => {
                S::Blocked
            }
            Self::LsoStuck => S::LsoStuck,
            Self::BreakerOpen => S::BreakerOpen,
            Self::ServerFailing | Self::Failing | Self::CallsHung => S::Failing,
            Self::Stalled => S::Stalled,
            Self::RetentionRisk => S::RetentionRisk,
            Self::KeyStopped => S::KeysStopped,
            Self::Paused => return (Severity::Warning, Some(S::Paused)),
            Self::Behind => return (Severity::Warning, Some(S::Behind)),
            Self::WorkerLost
            | Self::TopicFailing
            | Self::TenantFailing
            | Self::HandlerSlow
            | Self::ReturnsUnread
            | Self::FailuresUnread
            | Self::LiveSource
            | Self::KeyBlocked
            | Self::TenantPaused
            | Self::DeadLetters
            | Self::DataAtRisk
            | Self::AclMissing
            | Self::FailuresSkipped => return (Severity::Warning, None),
        };
        (Severity::Critical, Some(state))
    }

    pub(super) const fn is_failing_party(self) -> bool {
        matches!(
            self,
            Self::ServerFailing | Self::TopicFailing | Self::TenantFailing
        )
    }
}

/// A critical problem needs an operator now. A warning can wait.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema, IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[schema(as = ProblemSeverity)]
pub enum Severity {
    Warning,
    Critical,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema, IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum PartyKind {
    Pipeline,
    Topic,
    Tenant,
    Server,
    Key,
    Worker,
}

impl PartyKind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ProblemActionKind)]
pub enum ActionKind {
    Pause,
    Resume,
    DeadLetters,
    Waiting,
    Due,
    HeldKeys,
    Workers,
    AcknowledgeLoss,
    Runbook,
}
