//! Failure rules and how they match.

use std::ops::RangeInclusive;

use crate::failure::outcome::Cause;
use crate::record::class::{Class, Reason, ReasonName, Verdict};
use crate::record::position::TierIndex;

/// One `[[pipeline.X.failure]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The failures that the rule matches.
    pub when: Condition,
    /// The class to assign.
    pub class: Class,
    /// The reason to assign. `None` keeps the built-in reason.
    pub reason: Option<ReasonName>,
    /// The tiers to use, ascending. `None` uses all tiers of the pipeline.
    pub tiers: Option<Vec<TierIndex>>,
    /// The line of the file on which it begins. `None` for the rule of `retry.transient-statuses`.
    pub line: Option<usize>,
}

/// What a rule matches. Every part that is given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The status is within one of these.
    pub status: Vec<RangeInclusive<u16>>,
    /// The business code is one of these. If the handler classified the failure, its reason is the
    /// code.
    pub code: Vec<String>,
    /// Where it failed.
    pub stage: Option<Stage>,
    /// Whether a side effect is possible.
    pub sent: Option<bool>,
    /// The response has each of these headers with exactly this value. Names are case-insensitive.
    pub headers: Vec<(String, String)>,
}

/// Where a delivery failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The value could not be decoded.
    Decode,
    /// No connection could be made.
    Connect,
    /// The request was sent, but no complete response arrived.
    Send,
    /// A complete response arrived.
    Response,
    /// A verify call was inconclusive.
    Verify,
}

impl Rule {
    /// Whether an earlier failure with this verdict may have matched. A verdict keeps neither the
    /// code nor the headers.
    pub(crate) fn may_have_given(&self, verdict: &Verdict) -> bool {
        let has_reason = match (&self.reason, &verdict.reason) {
            (Some(name), reason) => reason.to_string() == name.as_str(),
            (None, Reason::Http(status)) => self.when.allows_status(Some(status)),
            (None, Reason::Connect | Reason::Timeout | Reason::Cut) => {
                self.when.allows_status(None)
            }
            (None, _) => true,
        };
        verdict.class == self.class && has_reason
    }
}

impl Stage {
    /// Every stage.
    pub const ALL: [Self; 5] = [
        Self::Decode,
        Self::Connect,
        Self::Send,
        Self::Response,
        Self::Verify,
    ];

    /// Returns the name used in the topology.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Decode => "decode",
            Self::Connect => "connect",
            Self::Send => "send",
            Self::Response => "response",
            Self::Verify => "verify",
        }
    }

    /// Where an execution failed.
    pub const fn of(cause: &Cause) -> Self {
        match cause {
            Cause::NotSent | Cause::NoToken | Cause::NoSchema | Cause::Unsettled => Self::Connect,
            Cause::Undecodable(_) => Self::Decode,
            Cause::TimedOut | Cause::Cut => Self::Send,
            Cause::Status { .. } | Cause::Named { .. } | Cause::UnsettledResponse => Self::Response,
        }
    }

    /// Whether a side effect is possible.
    pub const fn is_sent(self) -> bool {
        !matches!(self, Self::Decode | Self::Connect)
    }
}

impl Condition {
    /// Returns whether the condition can turn a 2xx response into a failure. That requires a
    /// status, code or header; `stage` or `sent` alone is not enough.
    pub fn may_match_success(&self) -> bool {
        if self.status.is_empty() {
            return !(self.code.is_empty() && self.headers.is_empty());
        }
        self.status
            .iter()
            .any(|range| *range.start() < 300 && *range.end() >= 200)
    }

    /// Returns whether the condition matches a failure. A decoding failure has no `cause`.
    pub fn matches(&self, stage: Stage, cause: Option<&Cause>) -> bool {
        let (status, code, headers) = match cause {
            Some(Cause::Status {
                status: 200..300, ..
            }) if stage != Stage::Verify && !self.may_match_success() => {
                return false;
            }
            Some(Cause::Status {
                status,
                code,
                headers,
                ..
            }) => (Some(status), code.as_deref(), headers.as_slice()),
            // A class chosen by the handler is only overridden by a rule that names its reason.
            Some(Cause::Named { .. }) if self.code.is_empty() => return false,
            Some(Cause::Named { reason, .. }) => (None, Some(reason.as_str()), [].as_slice()),
            Some(
                Cause::NotSent
                | Cause::NoToken
                | Cause::NoSchema
                | Cause::Unsettled
                | Cause::UnsettledResponse
                | Cause::Undecodable(_)
                | Cause::TimedOut
                | Cause::Cut,
            )
            | None => (None, None, [].as_slice()),
        };
        let has = |(name, value): &(String, String)| {
            headers
                .iter()
                .any(|(found, with)| found.eq_ignore_ascii_case(name) && with == value)
        };
        // Some JSON writers give every number a fraction.
        let whole = code.and_then(|code| code.strip_suffix(".0"));
        let is_code = |wanted: &String| [code, whole].contains(&Some(wanted.as_str()));
        // A rule without a stage applies only to handler calls. A 500 means something else for a
        // verify call.
        self.stage
            .map_or(!matches!(stage, Stage::Decode | Stage::Verify), |wanted| {
                wanted == stage
            })
            && self.sent.is_none_or(|sent| sent == stage.is_sent())
            && self.allows_status(status)
            && (self.code.is_empty() || self.code.iter().any(is_code))
            && self.headers.iter().all(has)
    }

    fn allows_status(&self, status: Option<&u16>) -> bool {
        self.status.is_empty()
            || status.is_some_and(|status| self.status.iter().any(|range| range.contains(status)))
    }
}
