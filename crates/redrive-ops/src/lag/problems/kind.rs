//! The kinds of problems, parties and actions.

use serde::Serialize;
use strum::IntoStaticStr;
use utoipa::ToSchema;

/// In the order of their rank: lost data, then causes, then their symptoms.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema, IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ProblemKind {
    RecordsLost,
    Unknown,
    Stopped,
    WorkerLost,
    Blocked,
    LsoStuck,
    ServerFailing,
    TopicFailing,
    TenantFailing,
    Failing,
    CallsHung,
    BreakerOpen,
    HandlerSlow,
    Stalled,
    RetentionRisk,
    SourceTrouble,
    ReturnsUnread,
    FailuresUnread,
    LiveSource,
    DeferralFull,
    KeyStopped,
    KeyBlocked,
    Paused,
    TenantPaused,
    DeadLetters,
    DataAtRisk,
    Behind,
    FailuresSkipped,
}

impl ProblemKind {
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
