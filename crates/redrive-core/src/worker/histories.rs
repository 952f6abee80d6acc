//! Keeps the [`CommitHistory`] of each task, and builds from it the offset metadata of a transaction.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::headers::Packed;
use crate::record::position::{Epoch, Lane, Offset, Partition, TopicName};
use crate::state::Setting;
use crate::state::commit_mark::CommitMark;
use crate::state::last_commit::{CommitEntry, CommitHistory, CommitScope, HAS_ENTRY};
use crate::state::write_log::WriteLog;
use crate::worker::event::{Target, TaskCommit, Transaction, Write};
use crate::worker::last_writes::{is_checkpoint, last_writes};

#[derive(Debug, Default)]
pub struct Histories(BTreeMap<Partition, (Epoch, CommitHistory)>);

/// What a transaction commits for one task.
#[derive(Clone, Debug)]
pub struct TaskOffsets {
    pub partition: Partition,
    epoch: Epoch,
    mark: CommitMark,
    /// The mark that the group has before the commit.
    follows: Option<CommitMark>,
    pub lanes: Vec<LaneOffset>,
    log: Option<WriteLog>,
}

#[derive(Clone, Debug)]
pub struct LaneOffset {
    pub lane: Lane,
    pub offset: Offset,
    /// What the next owner needs to resume.
    pub metadata: String,
    /// The words that follow, for a failover and for the check of the last commit.
    pub history: String,
}

impl TaskOffsets {
    /// Whether the group has the mark of this commit.
    pub fn is_committed(&self, marks: &[(Partition, Option<CommitMark>)]) -> bool {
        self.has_mark(marks, Some(self.mark))
    }

    /// Whether the group has the mark that this commit should have replaced.
    pub fn is_unchanged(&self, marks: &[(Partition, Option<CommitMark>)]) -> bool {
        self.has_mark(marks, self.follows)
    }

    fn has_mark(
        &self,
        marks: &[(Partition, Option<CommitMark>)],
        wanted: Option<CommitMark>,
    ) -> bool {
        let id = |mark: Option<CommitMark>| mark.map(|mark| mark.id());
        marks
            .iter()
            .any(|(partition, mark)| *partition == self.partition && id(*mark) == id(wanted))
    }
}

impl Histories {
    pub fn restore(&mut self, task: Partition, epoch: Epoch, history: CommitHistory) {
        // The answer to an earlier restore can arrive late.
        if self.0.get(&task).is_none_or(|(known, _)| *known < epoch) {
            self.0.insert(task, (epoch, history));
        }
    }

    /// Ends the state writes of each task with a [`CommitEntry`], unless the task only checkpoints.
    pub fn add_entries(&self, transaction: &mut Transaction) {
        let mut with_state = BTreeSet::new();
        let mut with_results = BTreeSet::new();
        for write in &transaction.writes {
            if write.target == Target::State {
                with_state.insert(write.partition);
            }
            if !with_results.contains(&write.partition) && !is_checkpoint(write) {
                with_results.insert(write.partition);
            }
        }
        for task in &transaction.tasks {
            if with_state.contains(&task.partition)
                && let Some(summary) = &task.summary
                && (summary.records > 0 || with_results.contains(&task.partition))
                && let Some(mark) = self.of(task).and_then(CommitHistory::mark)
            {
                let entry = CommitEntry {
                    follows: mark.id(),
                    scope: CommitScope::new(transaction.id, summary),
                };
                let (key, value) = entry.encode();
                transaction.writes.push(Write {
                    target: Target::State,
                    partition: task.partition,
                    timestamp: Some(summary.at),
                    key: Some(key),
                    value: Some(value),
                    headers: Packed::default(),
                });
            }
        }
    }

    /// The offsets of a transaction. `placed` has the partition of each write, as far as it is known.
    /// `complete` adds the runtime's own words to the metadata of a lane.
    pub fn offsets<'a>(
        &self,
        transaction: &Transaction,
        placed: &[Option<Partition>],
        topic_of: impl Fn(Target) -> Option<&'a TopicName>,
        complete: impl Fn(&str) -> String,
    ) -> Vec<TaskOffsets> {
        let mut last = last_writes(&transaction.writes, placed, topic_of);
        let is_entry = |write: &&Write| {
            write.target == Target::State && write.key.as_deref() == Some(Setting::Commit.key())
        };
        let entries = transaction.writes.iter().rev().take_while(is_entry);
        let with_entry: BTreeSet<Partition> = entries.map(|write| write.partition).collect();
        let of_task = |task: &TaskCommit| {
            let writes = last.remove(&task.partition).unwrap_or_default();
            let has_entry = with_entry.contains(&task.partition);
            let history = self.of(task);
            let known = history.zip(task.summary);
            let log = known.map(|(history, summary)| {
                let mut log = history.log.clone();
                log.add(summary, &writes);
                log
            });
            // The commit has the source and, apart from rare refreshes, only lanes that move. Each
            // needs the log, because a mirror copies the metadata only when its offset moves.
            let word = log.as_ref().and_then(WriteLog::to_word);
            let lanes = task.offsets.iter().map(|&(lane, offset)| {
                let mut words = String::new();
                if let Some((word, (history, summary))) = word.as_ref().zip(known) {
                    words = format!(" {word}");
                    if has_entry || !writes.is_empty() {
                        words += &history.words(lane, &CommitScope::new(transaction.id, &summary));
                    }
                    if has_entry && lane == Lane::Source {
                        words = format!("{words} {HAS_ENTRY}");
                    }
                }
                LaneOffset {
                    lane,
                    offset,
                    metadata: complete(&task.metadata(lane)),
                    history: words,
                }
            });
            TaskOffsets {
                partition: task.partition,
                epoch: task.epoch,
                mark: task.mark,
                follows: history.and_then(CommitHistory::mark),
                lanes: lanes.collect(),
                log,
            }
        };
        transaction.tasks.iter().map(of_task).collect()
    }

    pub fn on_committed(&mut self, committed: Vec<TaskOffsets>) {
        for task in committed {
            let Some((epoch, history)) = self.0.get_mut(&task.partition) else {
                continue;
            };
            if *epoch != task.epoch {
                continue;
            }
            if let Some(log) = task.log {
                history.log = log;
            }
            for lane in task.lanes {
                history
                    .lanes
                    .insert(lane.lane, (lane.offset, lane.metadata));
            }
        }
    }

    fn of(&self, task: &TaskCommit) -> Option<&CommitHistory> {
        let (epoch, history) = self.0.get(&task.partition)?;
        (*epoch == task.epoch).then_some(history)
    }
}
