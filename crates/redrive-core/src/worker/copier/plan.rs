//! Decides at which offsets the copying of one topic starts or continues.

use std::num::NonZeroU32;
use std::ops::Range;

use super::{Beginning, CopyMark, TopicGrowth};
use crate::record::position::{Offset, Origin, Partition, TopicId, TopicName};
use crate::state::commit_mark::{CommitMark, ResumeState};
use crate::state::finished::FinishedField;
use crate::state::past_end;

/// A committed offset of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredOffset {
    pub next: Offset,
    pub metadata: String,
}

/// What Kafka says about one source partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionFacts {
    /// The offset of the copier's group.
    pub stored: Option<StoredOffset>,
    /// From the log start to the high watermark. `None` if the partition is offline.
    pub log: Option<Range<Offset>>,
    /// What `start` resolves to; `None` is the log start. It is needed only for
    /// [`Beginning::Start`], if no partition has an offset.
    pub start: Option<Offset>,
}

impl PartitionFacts {
    /// The stored offset with a [note](past_end), if it is past the log end and has none yet.
    pub(super) fn past_end_note(&self) -> Option<StoredOffset> {
        let StoredOffset { next, metadata } = self.stored.as_ref()?;
        let end = self.log.as_ref()?.end;
        (*next > end && !self.was_past_end()).then(|| StoredOffset {
            next: *next,
            metadata: past_end::with_note(metadata, end),
        })
    }

    /// The stored offset, if a tool has set it and records precede it.
    pub(super) fn reset_to(&self) -> Option<Offset> {
        let StoredOffset { next, metadata } = self.stored.as_ref()?;
        let start = self.log.as_ref().map_or(Offset(0), |log| log.start);
        (CopyMark::read(metadata).is_none() && *next > start).then_some(*next)
    }

    fn was_past_end(&self) -> bool {
        let stored = self.stored.as_ref();
        stored.is_some_and(|stored| past_end::noted_end(&stored.metadata).is_some())
    }
}

/// Why a source topic is not copied, or not all of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    #[error("the topic does not exist, or the ACL Describe is missing")]
    Missing,
    #[error("the ACL Read is missing\nhint: `redrive acls` prints the ACLs")]
    Forbidden,
    #[error("a partition has no leader that responds")]
    Offline,
    #[error(
        "the topic has no offsets in the copier's group, but may have been copied before\nhint: \
         stop the pipeline and set them with `kafka-consumer-groups --reset-offsets`; the \
         `redrive-origin-*` headers in the input topic show the last copies"
    )]
    OffsetsGone,
    #[error(
        "the next offset `{0}` is past the end of its log, or has been\nhint: stop the pipeline and set the \
         offset of the copier's group with `kafka-consumer-groups --reset-offsets`"
    )]
    PastEnd(Origin),
    #[error("the start group `{0}` has members\nhint: stop them")]
    GroupActive(String),
    #[error("the start group `{0}` {1}")]
    GroupUnfinished(String, Unfinished),
    #[error(
        "the start group `{0}` has retries or replays left in `{1}`\n\
         hint: run its pipeline until `redrive lag` shows due records only in the row `source`, and nothing waiting"
    )]
    GroupRetries(String, TopicName),
    #[error("the start groups `{0}` and `{1}` have different offsets\nhint: list only one of them")]
    GroupsDiffer(String, String),
    #[error(
        "a record is too large for the input topic, whose `max.message.bytes` is {input}; this topic \
         allows {topic}\nhint: run `redrive topics apply` to raise the limit; copying then resumes"
    )]
    SizeLimit { topic: usize, input: usize },
    #[error(
        "the topic has grown from {} to {} partitions, and its records do not show the partitioner, \
         which is needed to keep each key in its task\nhint: run `redrive topics grow` with the \
         `--partitioner` of its producers, or with `--partitioner custom`",
        .0.from,
        .0.to
    )]
    Grown(TopicGrowth),
    #[error(
        "the consumer's group reads this topic, so its records are no failures\nhint: add it to \
         `exclude-sources`; if it does have failures, list it by name in `sources`"
    )]
    ReadByConsumer,
    #[error("{0}")]
    Unreadable(String),
}

impl Trouble {
    /// Whether only this message shows what an operator has to do. The offsets show the other causes.
    pub fn needs_operator(&self) -> bool {
        ["grown", "start"].contains(&self.kind())
    }

    /// The label in metrics.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Forbidden => "forbidden",
            Self::Offline => "offline",
            Self::OffsetsGone | Self::PastEnd(_) => "offsets",
            Self::Grown(_) => "grown",
            Self::GroupActive(_)
            | Self::GroupUnfinished(..)
            | Self::GroupRetries(..)
            | Self::GroupsDiffer(..)
            | Self::ReadByConsumer => "start",
            Self::SizeLimit { .. } => "size-limit",
            Self::Unreadable(_) => "unreadable",
        }
    }
}

/// Why a pipeline's offset does not separate the records that it has handled from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfinished {
    #[error(
        "has finished records above its offset, which would be handled again\nhint: run its \
         pipeline, and stop it with SIGTERM until `redrive lag` shows nothing finished"
    )]
    Finished,
    #[error(
        "has held records, which would be skipped\nhint: run its pipeline until `redrive lag` \
         shows nothing held"
    )]
    Held,
    #[error(
        "has deferred records, which would be skipped\nhint: run its pipeline until `redrive lag` \
         shows nothing deferred"
    )]
    Deferred,
    #[error(
        "has offsets that may be out of date\nhint: run its pipeline, and follow the hint in its log"
    )]
    Stale,
    #[error(
        "was not shut down gracefully, so its last calls may repeat\nhint: run its pipeline, and \
         stop it with SIGTERM"
    )]
    Crashed,
    #[error(
        "has calls in doubt, which would repeat unverified\nhint: run its pipeline until it has \
         verified them, and stop it with SIGTERM"
    )]
    InDoubt,
}

impl Unfinished {
    fn of(metadata: &str) -> Option<Self> {
        if !FinishedField::read(metadata).is_ok_and(|finished| finished.count == 0) {
            return Some(Self::Finished);
        }
        let mark = metadata.parse::<CommitMark>().ok()?;
        match mark.resume {
            ResumeState::Stale => Some(Self::Stale),
            ResumeState::Holding(1..) => Some(Self::Held),
            // A pipeline that can hold records always writes their count.
            ResumeState::Holding(0) | ResumeState::On => mark
                .deferred
                .map(|_| Self::Deferred)
                .or_else(|| (mark.recovery.starts > 0).then_some(Self::Crashed))
                .or_else(|| (mark.recovery.in_doubt_count > 0).then_some(Self::InDoubt)),
        }
    }
}

/// The start of a partition, from the offsets that the start groups have for it.
///
/// # Errors
///
/// No single offset separates the records that the groups have handled from the others.
pub fn group_start<'a>(
    offsets: impl Iterator<Item = (&'a str, &'a StoredOffset)>,
) -> Result<Option<Offset>, Trouble> {
    let mut found: Option<(&str, Offset)> = None;
    for (group, StoredOffset { next, metadata }) in offsets {
        if let Some(cause) = Unfinished::of(metadata) {
            return Err(Trouble::GroupUnfinished(group.to_owned(), cause));
        }
        if let Some((other, _)) = found
            .replace((group, *next))
            .filter(|(_, earlier)| earlier != next)
        {
            return Err(Trouble::GroupsDiffer(other.to_owned(), group.to_owned()));
        }
    }
    Ok(found.map(|(_, next)| next))
}

/// How far one source partition is copied.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    pub(super) next: Offset,
    pub(super) is_uncommitted: bool,
    pub(super) is_open: bool,
    /// A fetched record may have been discarded, so none is accepted until the fetch starts again.
    pub(super) is_interrupted: bool,
}

impl Cursor {
    const fn at(next: Offset, is_uncommitted: bool) -> Self {
        Self {
            next,
            is_uncommitted,
            is_open: false,
            is_interrupted: false,
        }
    }
}

/// The offsets with which a topic is adopted.
#[derive(Clone, Debug)]
pub struct Plan {
    pub topic: TopicName,
    /// The offsets that were deleted before they were copied.
    pub lost: Vec<(Partition, Range<Offset>)>,
    /// The offsets that a tool has set after the topic may have been copied. Nothing shows whether they
    /// skip records.
    pub reset: Vec<(Partition, Offset)>,
    pub growth: Option<TopicGrowth>,
    pub(super) mark: CopyMark,
    pub(super) cursors: Vec<Cursor>,
}

impl Plan {
    pub(super) fn new(
        topic: &TopicName,
        id: Option<TopicId>,
        beginning: Beginning,
        facts: &[PartitionFacts],
    ) -> Result<Self, Trouble> {
        let mark = |facts: &PartitionFacts| CopyMark::read(&facts.stored.as_ref()?.metadata);
        let is_current = |mark: &CopyMark| mark.topic.zip(id).is_none_or(|(old, new)| old == new);
        let stored = |facts: &PartitionFacts| {
            let next = facts.stored.as_ref()?.next;
            let mark = mark(facts);
            mark.as_ref()
                .is_none_or(is_current)
                .then(|| Cursor::at(next, mark.is_none()))
        };
        let stored: Vec<_> = facts.iter().map(stored).collect();
        let known = stored
            .iter()
            .rposition(Option::is_some)
            .map(|last| last + 1);
        let is_untouched = facts.iter().all(|facts| facts.stored.is_none());
        let count_of = |count| u32::try_from(count).ok().and_then(NonZeroU32::new);
        let to = count_of(facts.len()).ok_or(Trouble::Missing)?;
        let from = known.and_then(count_of).unwrap_or(to);
        let growth = (from < to).then_some(TopicGrowth { from, to });
        let stored_mark = facts.iter().filter_map(mark).find(is_current);
        let stored_mark = stored_mark.unwrap_or(CopyMark::new(id, from));
        let mut cursors = Vec::new();
        let mut lost = Vec::new();
        let partitions = (0..).map(Partition).zip(facts.iter().zip(stored));
        for (partition, (facts, stored)) in partitions {
            let was_past_end = stored.is_some() && facts.was_past_end();
            let mut cursor = match (stored, &facts.log) {
                (Some(cursor), _) => cursor,
                (None, None) => return Err(Trouble::Offline),
                (None, Some(log)) => {
                    // Older offsets expire first, so those of other partitions prove nothing.
                    if beginning == Beginning::Unknown && facts.stored.is_none() && !log.is_empty()
                    {
                        return Err(Trouble::OffsetsGone);
                    }
                    let follows_start = is_untouched && beginning == Beginning::Start;
                    let start = if follows_start { facts.start } else { None };
                    Cursor::at(start.unwrap_or(log.start), true)
                }
            };
            if was_past_end || facts.log.as_ref().is_some_and(|log| cursor.next > log.end) {
                return Err(Trouble::PastEnd(Origin {
                    topic: topic.clone(),
                    partition,
                    offset: cursor.next,
                }));
            }
            if let Some(log) = &facts.log
                && cursor.next < log.start
            {
                lost.push((partition, cursor.next..log.start));
                cursor = Cursor::at(log.start, true);
            }
            cursor.is_uncommitted |= growth.is_some();
            cursors.push(cursor);
        }
        Ok(Self {
            topic: topic.clone(),
            lost,
            reset: Vec::new(),
            growth,
            mark: CopyMark {
                topic: id,
                merged_from: stored_mark.merged_from.or(growth.map(|growth| growth.from)),
                ..stored_mark
            },
            cursors,
        })
    }
}
