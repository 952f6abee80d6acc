//! Parses and executes fail point rules.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, thread};

use signal_hook::low_level::raise;

use crate::fail_point::FailPoint;

/// The environment variable that holds the fail point rules.
pub const VARIABLE: &str = "REDRIVE_FAIL_POINT";

/// Cannot be handled by a program. The number is the same on every Linux.
const SIGKILL: i32 = 9;
/// See `SIGKILL`.
const SIGSTOP: i32 = 19;
/// How often a parked thread checks for its file.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An invalid fail point rule. It would never trigger, and a test would wait for it forever.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailPointRuleError {
    /// Not `POINT[:N]=ACTION`.
    #[error(
        "`{VARIABLE}`: `{order}` is not a valid rule\nhint: POINT[:N]=ACTION, such as after-begin:3=kill"
    )]
    Form {
        /// The invalid rule.
        order: String,
    },
    /// There is no such point.
    #[error(
        "`{VARIABLE}`: there is no fail point `{name}`\nhint: one of {}",
        names()
    )]
    Point {
        /// The unknown name.
        name: String,
    },
    /// There is no such action.
    #[error(
        "`{VARIABLE}`: `{action}` is not a valid action\nhint: kill, stop, panic or park(FILE)"
    )]
    Action {
        /// The unknown action.
        action: String,
    },
}

/// Lists all names for an error message.
fn names() -> String {
    FailPoint::ALL
        .iter()
        .map(|point| point.name())
        .collect::<Vec<_>>()
        .join(", ")
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum FailAction {
    Kill,
    Stop,
    Panic,
    Park(PathBuf),
}

#[derive(Debug)]
struct FailPointRule {
    point: FailPoint,
    /// The hit that triggers the action, counted from 1.
    at: u32,
    action: FailAction,
    /// Hits count only while this file exists.
    enabled_by: Option<PathBuf>,
    passed: AtomicU32,
}

static ORDERS: OnceLock<Vec<FailPointRule>> = OnceLock::new();

/// Loads the rules from the environment. Must be called before any worker starts.
pub fn arm() -> Result<(), FailPointRuleError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "a test-only variable, not part of the topology or the CLI"
    )]
    let text = std::env::var(VARIABLE).unwrap_or_default();
    let orders = parsed(&text)?;
    ORDERS.get_or_init(|| orders);
    Ok(())
}

/// Counts a hit of `point` and runs the actions that are due.
pub fn pass(point: FailPoint) {
    for order in ORDERS
        .get()
        .into_iter()
        .flatten()
        .filter(|order| order.point == point)
        .filter(|order| order.enabled_by.as_deref().is_none_or(Path::exists))
    {
        if order
            .passed
            .fetch_add(1, Ordering::SeqCst)
            .saturating_add(1)
            == order.at
        {
            order.action.execute(point);
        }
    }
}

impl FailAction {
    fn execute(&self, point: FailPoint) {
        match self {
            Self::Kill => signal(SIGKILL),
            Self::Stop => signal(SIGSTOP),
            #[expect(clippy::panic, reason = "the fail point rule requests a panic")]
            Self::Panic => panic!("triggered by the fail point `{point}`"),
            Self::Park(file) => {
                if let Err(error) = fs::write(file, point.name()) {
                    tracing::error!(%error, "cannot create the file of a parked thread");
                }
                while file.exists() {
                    thread::sleep(POLL_INTERVAL);
                }
            }
        }
    }
}

fn signal(number: i32) {
    if let Err(error) = raise(number) {
        tracing::error!(%error, number, "the signal of a fail point cannot be sent");
    }
}

fn parsed(text: &str) -> Result<Vec<FailPointRule>, FailPointRuleError> {
    text.split(',')
        .map(str::trim)
        .filter(|order| !order.is_empty())
        .map(order)
        .collect()
}

fn order(text: &str) -> Result<FailPointRule, FailPointRuleError> {
    let bad = || FailPointRuleError::Form {
        order: text.to_owned(),
    };
    let (place, action) = text.split_once('=').ok_or_else(bad)?;
    let (action, enabled_by) = match action.split_once(" if ") {
        Some((action, file)) => (action, Some(PathBuf::from(file))),
        None => (action, None),
    };
    let (name, at) = match place.split_once(':') {
        Some((name, at)) => (name, at.parse().ok().filter(|at| *at > 0).ok_or_else(bad)?),
        None => (place, 1),
    };
    let point = FailPoint::ALL
        .iter()
        .copied()
        .find(|point| point.name() == name);
    let point = point.ok_or_else(|| FailPointRuleError::Point {
        name: name.to_owned(),
    })?;
    Ok(FailPointRule {
        point,
        at,
        action: action_of(action)?,
        enabled_by,
        passed: AtomicU32::new(0),
    })
}

fn action_of(text: &str) -> Result<FailAction, FailPointRuleError> {
    let file = text
        .strip_prefix("park(")
        .and_then(|rest| rest.strip_suffix(')'));
    match (text, file) {
        ("kill", _) => Ok(FailAction::Kill),
        ("stop", _) => Ok(FailAction::Stop),
        ("panic", _) => Ok(FailAction::Panic),
        (_, Some(file)) if !file.is_empty() => Ok(FailAction::Park(PathBuf::from(file))),
        (_, Some(_) | None) => Err(FailPointRuleError::Action {
            action: text.to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn rules_have_a_point_a_hit_count_and_an_action() {
        let orders =
            parsed("after-begin:3=kill, lost=stop,formed=panic,drained:1=park(a b)").unwrap();
        let read: Vec<_> = orders
            .iter()
            .map(|order| (order.point, order.at, order.action.clone()))
            .collect();
        assert_eq!(
            read,
            [
                (FailPoint::AfterBegin, 3, FailAction::Kill),
                (FailPoint::Lost, 1, FailAction::Stop),
                (FailPoint::Formed, 1, FailAction::Panic),
                (
                    FailPoint::Drained,
                    1,
                    FailAction::Park(PathBuf::from("a b"))
                ),
            ]
        );
        assert!(parsed("").unwrap().is_empty());
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let form = |order: &str| FailPointRuleError::Form {
            order: order.to_owned(),
        };
        let action = |action: &str| FailPointRuleError::Action {
            action: action.to_owned(),
        };
        for (text, error) in [
            ("after-begin", form("after-begin")),
            ("after-begin:0=kill", form("after-begin:0=kill")),
            ("after-begin:x=kill", form("after-begin:x=kill")),
            (
                "after-beginn=kill",
                FailPointRuleError::Point {
                    name: "after-beginn".to_owned(),
                },
            ),
            (
                "lost=stop,=kill",
                FailPointRuleError::Point {
                    name: String::new(),
                },
            ),
            ("after-begin=die", action("die")),
            ("after-begin=park()", action("park()")),
            ("after-begin=kill if ", action("kill if")),
        ] {
            assert_eq!(parsed(text).unwrap_err(), error, "{text}");
        }
    }

    #[test]
    fn fail_point_names_are_unique() {
        let names: BTreeSet<&str> = FailPoint::ALL.iter().map(|point| point.name()).collect();
        assert_eq!(names.len(), FailPoint::ALL.len());
    }
}
