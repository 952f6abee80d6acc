//! Resolves an earlier name of a pending record to its current copy.
//!
//! A name is a position, so it changes with every retry and poll. The earlier copy stays in its topic,
//! and identifies the record. That excludes stored deferred records, whose entries are deleted.

use std::collections::{BTreeMap, BTreeSet};

use super::PendingRetry;
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::error::DlqError;
use crate::record::origin_of;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::state::deferred::SOURCE_LANE;
use redrive_topology::model::Tier;

/// The records that no longer wait under the names that an operator gave.
#[derive(Default)]
pub(super) struct MovedRecords(BTreeMap<Identity, Copies>);

#[derive(Default)]
struct Copies {
    earlier: Vec<Origin>,
    waiting: Vec<PendingRetry>,
}

/// The same in all copies of a record. A replay is a later decision of an operator, so it differs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    task: Partition,
    record: String,
    replay: Option<String>,
}

impl MovedRecords {
    /// Reads the copies at `names`. A name without a copy is left out.
    pub(super) fn read(
        client: &PipelineClient,
        tiers: &[Tier],
        names: &BTreeSet<Origin>,
    ) -> Result<Self, DlqError> {
        let mut moved = Self::default();
        let tiers = tiers
            .iter()
            .map(|tier| (tier.label.as_str(), &tier.topic.name));
        for (lane, topic) in tiers.chain([(SOURCE_LANE, &client.pipeline.source)]) {
            let label = TopicName::new(lane);
            let in_lane = || names.iter().filter(|name| name.topic == label);
            if in_lane().next().is_none() {
                continue;
            }
            let mut ranges = client.logs.ranges(topic)?;
            for range in &mut ranges {
                let task = range.partition;
                let in_task = in_lane().filter(|name| name.partition == task);
                super::narrow(range, in_task.map(|name| name.offset));
            }
            client.logs.read_all(&ranges, |task, record| {
                let name = origin_of(&label, task, &record);
                if names.contains(&name) {
                    let letter = match lane {
                        SOURCE_LANE => DeadLetter::of_source(&client.pipeline.policy, task, record),
                        _ => DeadLetter::new(topic, task, record),
                    };
                    moved.add(name, &letter);
                }
            })?;
        }
        Ok(moved)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Keeps a waiting record if it is a copy of one of these. No record moves to the source.
    pub(super) fn offer(&mut self, pending: PendingRetry) {
        if pending.name.topic.as_str() != SOURCE_LANE
            && let Some(copies) = self.0.get_mut(&Identity::of(&pending.letter))
        {
            copies.waiting.push(pending);
        }
    }

    /// Returns the current copies, and removes their earlier names from `unmatched`. Refuses a
    /// record that has several.
    pub(super) fn resolve(
        self,
        unmatched: &mut BTreeSet<Origin>,
    ) -> Result<Vec<PendingRetry>, DlqError> {
        let mut current = Vec::new();
        for Copies { earlier, waiting } in self.0.into_values() {
            for name in &earlier {
                if waiting.len() > 1 {
                    let list = Vec::from_iter(waiting.iter().map(ToString::to_string)).join("`, `");
                    return Err(DlqError::Refused(format!(
                        "the record that waited at `{name}` has several copies: `{list}`\nhint: name one of them"
                    )));
                }
                if !waiting.is_empty() {
                    unmatched.remove(name);
                }
            }
            current.extend(waiting);
        }
        Ok(current)
    }

    fn add(&mut self, name: Origin, letter: &DeadLetter) {
        let copies = self.0.entry(Identity::of(letter)).or_default();
        copies.earlier.push(name);
    }
}

impl Identity {
    fn of(letter: &DeadLetter) -> Self {
        Self {
            task: letter.task,
            record: letter.record_id(),
            replay: letter.text(&name::REPLAY_ID).map(str::to_owned),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pending::PendingKind;
    use crate::record::{header, record};
    use redrive_core::record::Header;
    use redrive_core::time::Timestamp;

    /// A copy of one record, unless `changed` replaces a header.
    fn copy(at: &str, changed: Option<Header>) -> PendingRetry {
        let at = Origin::read(at).unwrap();
        let due = Timestamp::from_millis(0);
        let mut headers = vec![
            header(name::ORIGIN_TOPIC, "orders"),
            header(name::ORIGIN_PARTITION, 0),
            header(name::ORIGIN_OFFSET, 17),
            header(name::ORIGIN_TIMESTAMP, 1_000),
        ];
        headers.extend(changed);
        PendingRetry {
            letter: DeadLetter::new(&at.topic, at.partition, record(due, None, None, headers)),
            name: at,
            kind: PendingKind::InTier,
            due,
        }
    }

    /// Resolves two earlier names of the record.
    fn resolve(waiting: Vec<PendingRetry>) -> Result<Vec<String>, DlqError> {
        let mut moved = MovedRecords::default();
        let mut unmatched = BTreeSet::new();
        for earlier in [copy("retry.5s/0/1", None), copy("retry.5s/0/3", None)] {
            unmatched.insert(earlier.name.clone());
            moved.add(earlier.name, &earlier.letter);
        }
        waiting.into_iter().for_each(|pending| moved.offer(pending));
        let current = moved.resolve(&mut unmatched)?;
        assert_eq!(unmatched.len(), if current.is_empty() { 2 } else { 0 });
        Ok(current.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn earlier_names_resolve_to_the_current_copy_once() {
        for name in ["retry.5s/0/9", "retry.1m/0/0", "deferred/0/4"] {
            assert_eq!(resolve(vec![copy(name, None)]).unwrap(), [name]);
        }
    }

    #[test]
    fn another_record_a_replay_and_a_rewound_record_are_no_copies() {
        let others = vec![
            copy("retry.5s/0/5", Some(header(name::ORIGIN_OFFSET, 18))),
            copy("retry.5s/0/6", Some(header(name::ORIGIN_TIMESTAMP, 2_000))),
            copy("retry.5s/0/7", Some(header(name::REPLAY_ID, "r1"))),
            copy("source/0/17", None),
        ];
        assert!(resolve(others).unwrap().is_empty());
    }

    #[test]
    fn several_copies_are_refused_by_name() {
        let copies = vec![copy("retry.5s/0/9", None), copy("retry.1m/0/0", None)];
        let error = resolve(copies).unwrap_err().to_string();
        assert!(error.contains("`retry.5s/0/9`, `retry.1m/0/0`"), "{error}");
    }
}
