//! The kinds of problems, parties and actions.

use serde::Serialize;
use utoipa::ToSchema;

/// Declares an enum whose variants have one name in JSON, in metrics and in text.
macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:tt,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($variant,)* }

        impl $name {
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}

named! {
    /// In the order of their rank: lost data, then causes, then their symptoms.
    ProblemKind {
        RecordsLost = "records-lost",
        Unknown = "unknown",
        Stopped = "stopped",
        WorkerLost = "worker-lost",
        Blocked = "blocked",
        LsoStuck = "lso-stuck",
        ServerFailing = "server-failing",
        TopicFailing = "topic-failing",
        TenantFailing = "tenant-failing",
        Failing = "failing",
        CallsHung = "calls-hung",
        BreakerOpen = "breaker-open",
        HandlerSlow = "handler-slow",
        Stalled = "stalled",
        RetentionRisk = "retention-risk",
        SourceTrouble = "source-trouble",
        ReturnsUnread = "returns-unread",
        FailuresUnread = "failures-unread",
        LiveSource = "live-source",
        DeferralFull = "deferral-full",
        KeyStopped = "key-stopped",
        KeyBlocked = "key-blocked",
        Paused = "paused",
        TenantPaused = "tenant-paused",
        DeadLetters = "dead-letters",
        DataAtRisk = "data-at-risk",
        Behind = "behind",
        FailuresSkipped = "failures-skipped",
    }
}

named! {
    PartyKind {
        Pipeline = "pipeline",
        Topic = "topic",
        Tenant = "tenant",
        Server = "server",
        Key = "key",
        Worker = "worker",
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
