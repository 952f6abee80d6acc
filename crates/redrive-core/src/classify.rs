//! From the parts of a failure to its class and reason: by the first rule that matches, else by the built-in table.

use std::time::Duration;

use crate::class::{Class, Reason, ReasonName};
use crate::outcome::{Cause, Failure, Verdict};
use crate::rule::{Rule, Stage};

/// All that decides what follows a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Classified {
    /// Class and reason.
    pub verdict: Verdict,
    /// The place of the rule that matched, from 0; `None`: the built-in table.
    pub rule: Option<usize>,
    /// How long the dependency asked to be left alone.
    pub retry_after: Option<Duration>,
}

/// Of a failed execution. Total: every failure has a class.
pub fn classify(rules: &[Rule], failure: &Failure) -> Classified {
    by_rules(
        rules,
        Stage::of(&failure.cause),
        Some(failure),
        built_in(failure),
    )
}

/// Of a verification that told nothing: unknown again, unless a rule of that stage says otherwise.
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

/// Of a value that is not of its format. It is a dead letter whatever its class.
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
        Some((place, rule)) => {
            let reason = rule.reason.clone().map_or(built_in.reason, Reason::Named);
            Classified {
                verdict: Verdict {
                    class: rule.class,
                    reason,
                },
                rule: Some(place),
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
            reason: Reason::Named(reason.clone()),
        },
        Cause::NotSent | Cause::NoToken | Cause::NoSchema => Verdict {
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
        Cause::Cut => Verdict {
            class: Class::Unknown,
            reason: Reason::Cut,
        },
        Cause::Status { status, reason, .. } => {
            let class = class_of_status(*status, Asked::of(failure));
            Verdict {
                class,
                reason: reason_of_status(*status, reason.as_ref()),
            }
        }
    }
}

/// What an answer asks of whoever calls again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Nothing,
    ToWait,
}

impl Asked {
    fn of(failure: &Failure) -> Self {
        if failure.retry_after.is_some() {
            Self::ToWait
        } else {
            Self::Nothing
        }
    }
}

fn class_of_status(status: u16, asked: Asked) -> Class {
    match (status, asked) {
        // The request may have reached the work behind the gateway.
        (408 | 502 | 504, _) => Class::Unknown,
        (425 | 429, _) | (503, Asked::ToWait) => Class::Throttled,
        (500..=599, _) => Class::Transient,
        _ => Class::Permanent,
    }
}

fn reason_of_status(status: u16, named: Option<&ReasonName>) -> Reason {
    // An endpoint cannot pass a record off as `exhausted` or `lethal`.
    let named = named.filter(|name| matches!(name.as_str().parse(), Ok(Reason::Named(_))));
    named.map_or(Reason::Http(status), |name| Reason::Named(name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(status: u16, retry_after: Option<Duration>) -> Class {
        let cause = Cause::status(status);
        built_in(&Failure {
            cause,
            detail: String::new(),
            retry_after,
        })
        .class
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
    fn a_request_that_was_never_sent_is_transient_and_one_without_a_verdict_unknown() {
        let verdict = |cause| {
            built_in(&Failure {
                cause,
                detail: String::new(),
                retry_after: None,
            })
        };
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
