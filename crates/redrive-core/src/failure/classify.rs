//! Classifies a failure by the first matching rule, or else by the built-in table.

use std::time::Duration;

use crate::failure::outcome::{Cause, Failure};
use crate::failure::rule::{Rule, Stage};
use crate::record::class::{
    Class, OLD_ORIGIN, OTHER_GROUP, OVERTAKEN, RETRY_LOST, Reason, ReasonName, Verdict,
};

/// The named reasons that change how a dead letter is replayed. Only redrive may give them.
pub const REPLAY_REASONS: [Reason; 4] = [
    OVERTAKEN,
    OLD_ORIGIN,
    OTHER_GROUP,
    Reason::Named(RETRY_LOST),
];
const RESERVED: Reason = Reason::Named(ReasonName::from_static("reserved-reason"));

/// A classified failure: the input to retry routing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Classified {
    /// Class and reason.
    pub verdict: Verdict,
    /// The index of the matching rule, or `None` if the built-in table was used.
    pub rule: Option<usize>,
    /// The back-off that the downstream service asked for.
    pub retry_after: Option<Duration>,
}

/// Classifies a failed handler call.
pub fn classify(rules: &[Rule], failure: &Failure) -> Classified {
    by_rules(
        rules,
        Stage::of(&failure.cause),
        Some(failure),
        built_in(failure),
    )
}

/// Classifies a failed verify call. The class is `Unknown` unless a rule for that stage matches.
pub fn classify_unverified(rules: &[Rule], failure: &Failure) -> Classified {
    by_rules(
        rules,
        Stage::Verify,
        Some(failure),
        Verdict {
            class: Class::Unknown,
            ..built_in(failure)
        },
    )
}

/// Classifies a value that cannot be decoded. The record is dead-lettered regardless of the class.
pub fn classify_undecodable(rules: &[Rule], reason: Reason) -> Classified {
    by_rules(
        rules,
        Stage::Decode,
        None,
        Verdict {
            class: Class::Poison,
            reason,
        },
    )
}

/// The reason to store for one that a Rust handler or another system has given.
pub fn unreserved(reason: Reason) -> Reason {
    if REPLAY_REASONS.contains(&reason) {
        RESERVED
    } else {
        reason
    }
}

fn by_rules(
    rules: &[Rule],
    stage: Stage,
    failure: Option<&Failure>,
    built_in: Verdict,
) -> Classified {
    let cause = failure.map(|failure| &failure.cause);
    let retry_after = failure.and_then(|failure| failure.retry_after);
    match rules
        .iter()
        .enumerate()
        .find(|(_, rule)| rule.when.matches(stage, cause))
    {
        Some((index, rule)) => {
            let reason = rule.reason.clone().map_or(built_in.reason, Reason::Named);
            Classified {
                verdict: Verdict {
                    class: rule.class,
                    reason,
                },
                rule: Some(index),
                retry_after,
            }
        }
        None => Classified {
            verdict: built_in,
            rule: None,
            retry_after,
        },
    }
}

fn built_in(failure: &Failure) -> Verdict {
    match &failure.cause {
        Cause::Named { class, reason } => Verdict {
            class: *class,
            reason: unreserved(Reason::Named(reason.clone())),
        },
        Cause::NotSent | Cause::NoToken | Cause::NoSchema | Cause::Unsettled => Verdict {
            class: Class::Transient,
            reason: Reason::Connect,
        },
        Cause::Undecodable(reason) => Verdict {
            class: Class::Poison,
            reason: reason.clone(),
        },
        Cause::TimedOut => Verdict {
            class: Class::Unknown,
            reason: Reason::Timeout,
        },
        Cause::UnsettledResponse => Verdict {
            class: Class::Unknown,
            reason: Reason::Pending,
        },
        Cause::Cut => Verdict {
            class: Class::Unknown,
            reason: Reason::Cut,
        },
        Cause::Status { status, reason, .. } => {
            let class = class_of_status(*status, failure.retry_after);
            Verdict {
                class,
                reason: reason_of_status(*status, reason.as_ref()),
            }
        }
    }
}

fn class_of_status(status: u16, retry_after: Option<Duration>) -> Class {
    match (status, retry_after) {
        // The request may have reached the service behind the gateway.
        (408 | 502 | 504, _) => Class::Unknown,
        (425 | 429, _) | (503, Some(_)) => Class::Throttled,
        (500..=599, _) => Class::Transient,
        _ => Class::Permanent,
    }
}

fn reason_of_status(status: u16, named: Option<&ReasonName>) -> Reason {
    // An endpoint must not be able to claim a built-in reason such as `exhausted` or `lethal`.
    match named.and_then(|name| name.as_str().parse().ok()) {
        Some(reason @ Reason::Named(_)) if !REPLAY_REASONS.contains(&reason) => reason,
        Some(_) | None => Reason::Http(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(status: u16, retry_after: Option<Duration>) -> Class {
        let cause = Cause::status(status);
        built_in(&Failure::new(cause, "").with_retry_after(retry_after)).class
    }

    #[test]
    fn every_status_has_the_class_of_the_built_in_table() {
        let wait = Some(Duration::from_secs(1));
        for status in 100..=599 {
            let expected = match status {
                408 | 502 | 504 => [Class::Unknown, Class::Unknown],
                425 | 429 => [Class::Throttled, Class::Throttled],
                503 => [Class::Transient, Class::Throttled],
                500..=599 => [Class::Transient, Class::Transient],
                _ => [Class::Permanent, Class::Permanent],
            };
            assert_eq!(
                [class(status, None), class(status, wait)],
                expected,
                "status {status}"
            );
        }
    }

    #[test]
    fn a_handler_cannot_give_a_reason_that_changes_the_replay_of_its_dead_letter() {
        let reasons = |name: &str| {
            let reason: ReasonName = name.parse().unwrap();
            let mut http = Cause::status(422);
            if let Cause::Status { reason: given, .. } = &mut http {
                *given = Some(reason.clone());
            }
            let class = Class::Permanent;
            [http, Cause::Named { class, reason }]
                .map(|cause| built_in(&Failure::new(cause, "")).reason.to_string())
        };
        for name in ["overtaken", "failover", "other-group", "retry-lost"] {
            assert_eq!(reasons(name), ["http-422", "reserved-reason"]);
        }
        assert_eq!(reasons("declined"), ["declined", "declined"]);
    }

    #[test]
    fn an_unsent_request_is_transient_and_an_unanswered_one_is_unknown() {
        let verdict = |cause| built_in(&Failure::new(cause, ""));
        assert_eq!(
            verdict(Cause::NotSent),
            Verdict {
                class: Class::Transient,
                reason: Reason::Connect
            }
        );
        assert_eq!(
            verdict(Cause::TimedOut),
            Verdict {
                class: Class::Unknown,
                reason: Reason::Timeout
            }
        );
        assert_eq!(
            verdict(Cause::Cut),
            Verdict {
                class: Class::Unknown,
                reason: Reason::Cut
            }
        );
    }
}
