//! Plans the transaction that takes a task back to the commit before a torn one.
//!
//! Repeating the records alone would not do. A guard would drop them as stale if its versions were
//! committed, and held records whose outputs were aborted would be deleted already.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;

use super::{CommitEntry, CommitScope, LaneCommits, before};
use crate::record::position::{Lane, Offset, Sequence, WriterId};
use crate::record::{Record, headers};
use crate::state::commit_mark::CommitMark;
use crate::state::deferred::{ChunkId, DeferredEntry};
use crate::state::write_log::WriteLog;
use crate::state::{Setting, StateEntry, withdrawn_key, withdrawn_value};
use crate::time::Timestamp;

/// The writes that undo the committed part of a task's last transaction.
#[derive(Debug)]
pub struct Undo {
    scope: CommitScope,
    /// For the task's state partition, in order.
    pub state: Vec<Record>,
    has_withdrawals: bool,
}

/// Finds the values that a commit has replaced in one partition of a compacted topic.
#[derive(Debug)]
pub struct UndoneEntries {
    scope: CommitScope,
    /// The last record of each key before the commit, unless it is a tombstone.
    earlier: BTreeMap<Bytes, Record>,
    /// The records with the commit's timestamp.
    of_commit: Vec<Record>,
}

impl UndoneEntries {
    pub fn new(scope: &CommitScope) -> Self {
        Self {
            scope: scope.clone(),
            earlier: BTreeMap::new(),
            of_commit: Vec::new(),
        }
    }

    /// Takes the committed records of the partition, in order.
    pub fn add(&mut self, record: Record) {
        if record.timestamp != self.scope.at {
            self.keep(record);
            return;
        }
        let ends_other_commit = scope_of(&record).is_some_and(|scope| scope != self.scope);
        self.of_commit.push(record);
        if ends_other_commit {
            for record in mem::take(&mut self.of_commit) {
                self.keep(record);
            }
        }
    }

    fn keep(&mut self, record: Record) {
        let Some(key) = record.key.clone() else {
            return;
        };
        match record.value {
            Some(_) => self.earlier.insert(key, record),
            None => self.earlier.remove(&key),
        };
    }

    /// Whether the broker has replaced the timestamps by which the commit's records are recognised.
    pub fn has_other_timestamps(&self) -> bool {
        let entry = self.earlier.get(Setting::Commit.key());
        entry.and_then(scope_of).as_ref() == Some(&self.scope)
    }

    /// For the state topic: deletes the keys of the commit, and writes their previous values again, in
    /// their order. So it does with the entries that a reader combines with them.
    fn into_state_writes(self, now: Timestamp) -> Vec<Record> {
        let keys = self.of_commit.into_iter().filter_map(|record| record.key);
        let keys: BTreeSet<Bytes> = keys.collect();
        let families: BTreeSet<Family<'_>> = keys.iter().map(|key| Family::of(key)).collect();
        let mut previous: Vec<Record> = self
            .earlier
            .into_iter()
            .filter(|(key, _)| families.contains(&Family::of(key)))
            .map(|(_, record)| record)
            .collect();
        previous.sort_by_key(|record| record.offset);
        let tombstones = keys.iter().map(|key| entry(key.clone(), None, now));
        let previous = previous.into_iter().map(|record| rewritten(record, now));
        tombstones.chain(previous).collect()
    }

    /// For the cases topic, in which each change has a key of its own: gives the cases that the commit
    /// has changed their previous state. Otherwise the repeat of a replay would find its case recovered,
    /// and be skipped. A case that the commit has opened stays, like its dead letter.
    pub fn into_case_writes<C: Ord>(
        self,
        case_of: impl Fn(&Record) -> Option<C>,
        now: Timestamp,
    ) -> Vec<Record> {
        let mut earlier: Vec<Record> = self.earlier.into_values().collect();
        earlier.sort_by_key(|record| record.offset);
        let last_steps: BTreeMap<_, _> = earlier
            .into_iter()
            .filter_map(|record| Some((case_of(&record)?, record)))
            .collect();
        let mut writes = Vec::new();
        for record in self.of_commit {
            if let Some(previous) = case_of(&record).and_then(|id| last_steps.get(&id)) {
                writes.extend(record.key.map(|key| entry(key, None, now)));
                writes.push(rewritten(previous.clone(), now));
            }
        }
        writes
    }
}

/// State entries that a reader combines, so that a tombstone does not undo the effect of one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Family<'a> {
    /// A chunk of deferred records, and its journal.
    Chunk(ChunkId),
    /// The applied and attempted versions of an order key.
    Versions(&'a [u8]),
    Single(&'a [u8]),
}

impl<'a> Family<'a> {
    fn of(key: &'a [u8]) -> Self {
        match StateEntry::read(Some(key), None) {
            Ok(StateEntry::Deferred(DeferredEntry::Chunk(id) | DeferredEntry::Journal(id, _))) => {
                Self::Chunk(id)
            }
            Ok(
                StateEntry::Applied { key, .. } | StateEntry::Attempts(key) | StateEntry::Late(key),
            ) => Self::Versions(key),
            Ok(_) | Err(_) => Self::Single(key),
        }
    }
}

impl Undo {
    pub fn new(scope: CommitScope, state: UndoneEntries, now: Timestamp) -> Self {
        let mut state = state.into_state_writes(now);
        // It would name a commit that is not the last one any more.
        let key = Bytes::from_static(Setting::Commit.key());
        state.push(entry(key, None, now));
        Self {
            scope,
            state,
            has_withdrawals: false,
        }
    }

    /// Takes a committed record of the tier with this name. If the torn commit wrote it, the tier will
    /// skip it. Otherwise this second copy could be handled after later records of its key.
    pub fn withdraw(&mut self, tier: &str, copy: &Record, now: Timestamp) {
        if copy.timestamp != self.scope.at {
            return;
        }
        if let Ok(waiting) = headers::read_held(copy) {
            let key = withdrawn_key(tier, copy.offset);
            let value = withdrawn_value(&waiting.origin);
            self.state.push(entry(key, Some(value), now));
            self.has_withdrawals = true;
        }
    }

    /// The offsets to commit, given those that the group has, with their whole metadata.
    pub fn offsets(&self, committed: &LaneCommits) -> LaneCommits {
        let mut offsets = LaneCommits::new();
        for (lane, (offset, metadata)) in committed {
            let current = WriteLog::removed_from(metadata);
            let (offset, mut text) = match before(metadata, &self.scope) {
                Some(previous) => previous,
                None if *lane == Lane::Source => (*offset, current.to_owned()),
                None => continue,
            };
            if *lane == Lane::Source {
                text = self.renewed_mark(&text);
            }
            // A log with too many writes only makes a failover repeat more.
            if let Some(log) = WriteLog::read(metadata).and_then(|log| log.to_word()) {
                text = format!("{text} {log}");
            }
            offsets.insert(*lane, (offset, text));
        }
        offsets
    }

    /// Gives the previous mark a new sequence number and no worker as its writer. A worker that is still
    /// in doubt about the torn commit then neither completes it nor takes it for committed.
    fn renewed_mark(&self, metadata: &str) -> String {
        let Ok(previous) = metadata.parse::<CommitMark>() else {
            return metadata.to_owned();
        };
        let mark = CommitMark {
            writer: WriterId(0),
            sequence: Sequence(previous.sequence.0.saturating_add(1)),
            has_withdrawals: previous.has_withdrawals || self.has_withdrawals,
            // The torn commit may have announced calls that overtake dead letters.
            order_epoch: None,
            ..previous
        };
        let previous = previous.to_string();
        let own_words: Vec<&str> = previous.split(' ').collect();
        // The tiers are counted again, because they can have copies that the counts lack.
        let other_words = metadata
            .split(' ')
            .filter(|word| !own_words.contains(word) && !word.starts_with("tiers="));
        other_words.fold(mark.to_string(), |text, word| format!("{text} {word}"))
    }
}

/// The commit that a record ends, if it is a [`CommitEntry`].
fn scope_of(record: &Record) -> Option<CommitScope> {
    if record.key.as_deref() != Some(Setting::Commit.key()) {
        return None;
    }
    Some(CommitEntry::from_value(record.value.as_deref()?)?.scope)
}

fn rewritten(record: Record, timestamp: Timestamp) -> Record {
    Record {
        timestamp,
        ..record
    }
}

fn entry(key: Bytes, value: Option<Bytes>, timestamp: Timestamp) -> Record {
    Record {
        offset: Offset(0),
        timestamp,
        key: Some(key),
        value,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}
