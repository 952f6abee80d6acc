//! Prepares the request that unblocks a key whose missing versions will never arrive.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::collect::StateCollector;
use crate::error::DlqError;
use redrive_core::operator::control::Command;
use redrive_core::record::position::Partition;
use redrive_core::redact::Redacted;
use redrive_core::state::guard::Version;

/// A version skip, and what it would do.
#[derive(Debug)]
pub struct Skip {
    pub partition: Partition,
    pub key: Vec<u8>,
    pub to: Version,
    pub applied: Option<Version>,
    /// The held records up to `to`, which are discarded.
    pub held_and_skipped: usize,
    pub held_behind: usize,
}

impl Skip {
    pub fn of(gathered: &StateCollector, key: Vec<u8>, partition: Partition, to: Version) -> Self {
        let known = gathered.keys.get(&(key.clone(), partition));
        let held_and_skipped = known.map_or(0, |state| state.held.range(..=to.0).count());
        Self {
            applied: known.and_then(|state| Some(state.applied.as_ref()?.version)),
            held_behind: known.map_or(0, |state| state.held.len() - held_and_skipped),
            held_and_skipped,
            partition,
            key,
            to,
        }
    }

    pub fn command(&self) -> Command {
        Command::SkipVersions {
            key: Bytes::from(self.key.clone()),
            to: self.to,
        }
    }

    /// Whether the task would refuse it, because a later version is applied.
    pub fn is_too_low(&self) -> bool {
        self.applied > Some(self.to)
    }
}

/// Fails unless the key has state in exactly one source topic.
pub(super) fn check_one_topic(gathered: &StateCollector, key: &Redacted) -> Result<(), DlqError> {
    let topics = gathered
        .keys
        .keys()
        .filter_map(|(key, _)| gathered.topic(key));
    let topics = Vec::from_iter(topics.collect::<BTreeSet<_>>());
    match topics.as_slice() {
        [_] => Ok(()),
        [] => Err(invalid(
            &format!("no state found for key `{key}`"),
            "check the spelling; pass --source-topic TOPIC and --partition P to skip versions before the key's first record arrives",
        )),
        several => Err(invalid(
            &format!(
                "`{key}` is a key of several source topics: `{}`",
                several.join("`, `")
            ),
            "choose one with --source-topic TOPIC",
        )),
    }
}

/// The only stored key that decodes to `typed`.
pub(super) fn only_key(gathered: &StateCollector, typed: &Redacted) -> Result<Vec<u8>, DlqError> {
    let keys: BTreeSet<&Vec<u8>> = gathered.keys.keys().map(|(key, _)| key).collect();
    if keys.len() == 1
        && let Some(&key) = keys.first()
    {
        return Ok(key.clone());
    }
    Err(invalid(
        &format!("{} stored keys decode to `{typed}`", keys.len()),
        "check the spelling, or pass the key's bytes with --base64; `redrive versions KEY --output json` prints them",
    ))
}

/// Finds the task that owns a key.
pub(super) fn task_of(
    gathered: &StateCollector,
    key: &Redacted,
    named: Option<Partition>,
) -> Result<Partition, DlqError> {
    let tasks: Vec<Partition> = gathered
        .keys
        .keys()
        .map(|(_, partition)| *partition)
        .collect();
    match (tasks.as_slice(), named) {
        ([only], None) => Ok(*only),
        ([], Some(named)) => Ok(named),
        (several, Some(named)) if several.contains(&named) => Ok(named),
        ([], None) => Err(invalid(
            &format!("no state found for key `{key}`"),
            "check the spelling; pass --partition P to skip versions before the key's first record arrives",
        )),
        (several, Some(Partition(named))) => Err(invalid(
            &format!(
                "`{key}` is a key of task {}, not of task {named}",
                join_partitions(several)
            ),
            "leave --partition out",
        )),
        (several, None) => Err(invalid(
            &format!(
                "`{key}` is a key of several tasks: {}",
                join_partitions(several)
            ),
            "choose one with --partition P; `redrive versions verify` explains the problem",
        )),
    }
}

fn join_partitions(partitions: &[Partition]) -> String {
    partitions
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

fn invalid(what: &str, hint: &str) -> DlqError {
    DlqError::Input(format!("{what}\nhint: {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::fixture::{Log, without_mask};
    use crate::keys::key_format::KeyTopics;
    use redrive_core::config::sources::TopicPattern;

    fn task(log: &Log, named: Option<i32>) -> Result<Partition, String> {
        let mut gathered = StateCollector::new(BTreeSet::from([b"k".to_vec()]));
        log.read(|logged| gathered.take(logged));
        task_of(&gathered, &without_mask().name("k"), named.map(Partition))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_key_of_two_source_topics_is_ambiguous() {
        let check = |pattern| {
            let wanted = BTreeSet::from([b"a/k".to_vec(), b"b/k".to_vec()]);
            let mut gathered = StateCollector::new(wanted);
            gathered.topics = KeyTopics(Some(TopicPattern::new(pattern)));
            let log = Log::default()
                .applied(0, "a/k", 4, 1)
                .applied(0, "b/k", 4, 1);
            log.read(|logged| gathered.take(logged));
            check_one_topic(&gathered, &without_mask().name("k")).map_err(|error| error.to_string())
        };
        assert!(check("*").unwrap_err().contains("topics: `a`, `b`"));
        assert_eq!(check("a*"), Ok(()));
        assert!(check("c*").unwrap_err().contains("no state found"));
    }

    #[test]
    fn the_task_comes_from_the_state_or_else_from_the_partition_flag() {
        let known = || {
            Log::default()
                .applied(3, "k", 4, 1)
                .applied(5, "other", 4, 1)
        };
        assert_eq!(task(&known(), None), Ok(Partition(3)));
        assert_eq!(task(&known(), Some(3)), Ok(Partition(3)));
        let wrong = task(&known(), Some(5)).unwrap_err();
        assert!(wrong.contains("a key of task 3, not of task 5"), "{wrong}");
        assert_eq!(task(&Log::default(), Some(5)), Ok(Partition(5)));
        let unknown = task(&Log::default(), None).unwrap_err();
        assert!(
            unknown.contains("no state found") && unknown.contains("--partition P"),
            "{unknown}"
        );
        let twice = || known().held(4, "k", 9, 1);
        assert!(
            task(&twice(), None)
                .unwrap_err()
                .contains("several tasks: 3, 4")
        );
        assert_eq!(task(&twice(), Some(4)), Ok(Partition(4)));
    }
}
