//! Decides where a lane resumes, from the group's offset and the lane's checkpoint.
//!
//! A tool that sets an offset also replaces its metadata, so only the checkpoint shows what has changed:
//!
//! | the tool's offset is | exact checkpoint | lower bound |
//! |---|---|---|
//! | before it, in the source | A rewind: every record from there on is repeated. | The same. |
//! | before it, in another lane | It is ignored. A finished retry would overwrite what followed it. | The same, and an operator must accept the repeats. |
//! | at or after it | The finished offsets stay, and the others in between are skipped. | The offsets in between may be skipped. An operator must accept repeats other than those of a rewind. |

use std::ops::Range;

use crate::record::position::{Lane, Offset};
use crate::state::commit_mark::{CommitMark, ResumeState};
use crate::state::finished::{BadFinishedOffsets, FinishedEntries, FinishedOffsets};
use crate::state::restored::LaneStart;
use crate::state::{LanePosition, PositionAccuracy};

/// What Kafka stores about one lane of a task.
#[derive(Clone, Debug)]
pub struct StoredLane<'a> {
    pub lane: Lane,
    /// The lane's name in the state topic.
    pub name: &'a str,
    pub committed: Option<GroupOffset<'a>>,
    /// Its checkpoint, unless that is of another topic.
    pub checkpoint: Option<&'a LanePosition>,
    /// Whether the log was [truncated](crate::state::past_end) after the checkpoint. It may have grown again.
    pub is_cut: bool,
    pub entries: &'a FinishedEntries,
    /// From the log start to the last stable offset.
    pub log: Range<Offset>,
}

/// The offset that the group has for a lane.
#[derive(Clone, Copy, Debug)]
pub struct GroupOffset<'a> {
    pub offset: Offset,
    pub metadata: &'a str,
    pub writer: OffsetWriter,
}

/// Who has committed an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetWriter {
    Task,
    /// Possibly a task that waited for an operator to accept repeats.
    StaleTask,
    /// Any other client.
    Tool,
}

/// Where a lane continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resume {
    /// It may be outside the log.
    pub offset: Offset,
    basis: Basis,
    /// The offsets that need no fate, also those that a tool has passed.
    pub finished: FinishedOffsets,
    /// The offsets between the checkpoint and a tool's offset after it.
    passed: Option<Range<Offset>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basis {
    /// The group has the offset, with all that belongs to it.
    Committed,
    /// The offset has to be committed first.
    Derived(PositionAccuracy),
}

impl OffsetWriter {
    /// The writer of a committed offset that redrive has written. `mark` is that of its task.
    pub fn own(lane: Lane, mark: Option<CommitMark>) -> Self {
        let is_stale = mark.is_some_and(|mark| mark.resume == ResumeState::Stale);
        // Such a task still responds to requests.
        if is_stale && lane != Lane::Control {
            Self::StaleTask
        } else {
            Self::Task
        }
    }
}

impl StoredLane<'_> {
    /// Returns `None` if the lane has no position at all.
    pub fn resume(&self) -> Result<Option<Resume>, BadFinishedOffsets> {
        let Some(committed) = self.committed else {
            let resume = |checkpoint| self.at_checkpoint(checkpoint);
            return self.checkpoint.map(resume).transpose();
        };
        let GroupOffset {
            offset,
            metadata,
            writer,
        } = committed;
        let basis = match (writer, self.checkpoint) {
            (OffsetWriter::Tool, Some(checkpoint)) => {
                return Ok(Some(self.after_tool(offset, checkpoint)));
            }
            (OffsetWriter::Task, _) | (OffsetWriter::Tool, None) => Basis::Committed,
            (OffsetWriter::StaleTask, Some(checkpoint)) => Basis::Derived(checkpoint.standing),
            (OffsetWriter::StaleTask, None) => Basis::Derived(PositionAccuracy::Exact),
        };
        Ok(Some(Resume {
            offset,
            basis,
            finished: self.entries.at_commit(self.name, offset, metadata)?,
            passed: None,
        }))
    }

    /// The offset that an operator is to set for a lane that was found past the log end `end`.
    ///
    /// The log may have grown again by then. If it had lost finished offsets, new records have those.
    /// A rewind makes the task forget them even if the tool resets every lane, and so clears `is_cut`.
    pub fn correction(&self, end: Offset) -> Offset {
        let Some(checkpoint) = self.checkpoint.filter(|noted| noted.offset <= end) else {
            return end;
        };
        if self.is_past(end) && self.lane == Lane::Source && checkpoint.offset > self.log.start {
            Offset(checkpoint.offset.0 - 1)
        } else {
            checkpoint.offset
        }
    }

    /// Whether the checkpoint, or an offset that it has as finished, is past this log end.
    pub fn is_past(&self, end: Offset) -> bool {
        self.checkpoint.is_some_and(|checkpoint| {
            let last = self.at_checkpoint(checkpoint);
            last.map_or(checkpoint.offset, |last| last.end()) > end
        })
    }

    fn at_checkpoint(&self, checkpoint: &LanePosition) -> Result<Resume, BadFinishedOffsets> {
        let LanePosition {
            offset, standing, ..
        } = *checkpoint;
        Ok(Resume {
            offset,
            basis: Basis::Derived(standing),
            finished: self.entries.at_position(self.name, offset, standing)?,
            passed: None,
        })
    }

    fn after_tool(&self, offset: Offset, checkpoint: &LanePosition) -> Resume {
        let without_finished = |offset, accuracy| Resume {
            offset,
            basis: Basis::Derived(accuracy),
            finished: FinishedOffsets::default(),
            passed: None,
        };
        // Without its finished offsets, the checkpoint is only a lower bound.
        let last = self
            .at_checkpoint(checkpoint)
            .unwrap_or_else(|_| without_finished(checkpoint.offset, PositionAccuracy::AtLeast));
        // The tool's offset is then an operator's repair, and new records get the lost offsets.
        let is_truncated = self.is_cut || last.end() > self.log.end;
        if offset < last.offset {
            return if self.lane == Lane::Source || is_truncated {
                without_finished(offset, PositionAccuracy::Exact)
            } else {
                last
            };
        }
        let passed = (last.offset < offset).then_some(last.offset..offset);
        let moved = if is_truncated {
            without_finished(offset, PositionAccuracy::Exact)
        } else if last.basis == Basis::Derived(PositionAccuracy::Exact) {
            Resume {
                offset: last.finished.next_unfinished(offset),
                ..last
            }
        } else if self.may_repeat_unasked(offset, last.offset) {
            without_finished(offset, PositionAccuracy::AtLeast)
        } else {
            without_finished(offset, PositionAccuracy::Exact)
        };
        Resume { passed, ..moved }
    }

    /// Whether records from a tool's offset on can have their fates although nobody has rewound the
    /// source. A lane has an entry while it has finished offsets, and a stale task commits its
    /// checkpoint as its offset.
    fn may_repeat_unasked(&self, offset: Offset, checkpoint: Offset) -> bool {
        self.lane != Lane::Source
            || self.entries.has_entry(self.name)
            || offset <= checkpoint.max(self.log.start)
    }
}

impl Resume {
    /// The offset that the log must reach. Otherwise new records would be skipped.
    pub fn end(&self) -> Offset {
        let finished = self.finished.end();
        finished.map_or(self.offset, |end| end.max(self.offset))
    }

    pub fn start(&self, log: &Range<Offset>) -> LaneStart {
        let from = self.offset.max(log.start);
        match self.basis {
            Basis::Committed if from == self.offset => LaneStart::Committed(from),
            // Unless it is committed at once, the next owner finds the same loss again.
            Basis::Committed | Basis::Derived(PositionAccuracy::Exact) => LaneStart::Fresh(from),
            Basis::Derived(PositionAccuracy::AtLeast) => LaneStart::Stale { from, to: log.end },
        }
    }

    /// The offsets that a tool has skipped, or may have. `None` if it has passed no record: a lane
    /// passes transaction markers without a checkpoint.
    ///
    /// `first_record` returns the first record within a range of the log that the set does not have.
    pub fn skipped<E>(
        &self,
        log_start: Offset,
        first_record: impl FnOnce(Range<Offset>, &FinishedOffsets) -> Result<Option<Offset>, E>,
    ) -> Result<Option<Range<Offset>>, E> {
        let Some(Range { start, end }) = self.passed else {
            return Ok(None);
        };
        let start = self.finished.next_unfinished(start);
        let first = if start >= end {
            None
        } else if start < log_start {
            Some(start)
        } else {
            first_record(start..end, &self.finished)?
        };
        Ok(first.map(|first| first..end))
    }

    /// The number of these offsets that are not finished.
    pub fn unfinished_in(&self, offsets: Range<Offset>) -> u64 {
        let all = offsets.end.since(offsets.start);
        all.saturating_sub(self.finished.count_in(offsets))
    }
}

#[cfg(test)]
mod tests;
