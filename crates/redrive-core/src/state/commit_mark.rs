//! The metadata of committed offsets.

use std::fmt;
use std::str::FromStr;

use crate::config::policy::OrderPolicy;
use crate::record::position::{InitialPartitionCount, Sequence, TopicId, WriterId};
use crate::state::deferred::DeferredSummary;
use crate::state::job_slots::JobSummary;
use crate::state::loss::Lost;
use crate::state::recovery::RecoveryInfo;
use crate::state::repartition::Growth;
use crate::state::tail::OrderEpoch;

/// The metadata of a task's committed source offset. Text form:
/// `1 seq=17 by=00000000000000ab of=6`, where the first word is the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitMark {
    /// The number of the transaction that wrote it.
    pub sequence: Sequence,
    /// The worker that wrote it.
    pub writer: WriterId,
    /// The source's partition count at first start.
    pub initial_partitions: InitialPartitionCount,
    /// The source's topic id, if the broker reported one.
    pub topic: Option<TopicId>,
    /// Whether the task may resume from this offset.
    pub resume: ResumeState,
    /// Whether the task is paused. The details are in the state topic.
    pub paused: bool,
    /// Whether the tiers may have records to skip. The state topic lists them.
    pub has_withdrawals: bool,
    /// Whether the order state may lack retries from before the current order settings.
    pub has_unordered_retries: bool,
    /// Present if the owner tracks which dead letters are overtaken.
    pub order_epoch: Option<OrderEpoch>,
    /// The calls that the owner may have made, for crash recovery.
    pub recovery: RecoveryInfo,
    /// Unacknowledged data loss.
    pub lost: Option<Lost>,
    /// Whether the state topic has finished offsets, deferred records, paused tenants, job slots or a
    /// case floor. The mark then has format 2.
    pub has_entries: bool,
    /// The deferred records, if there are any. Only in format 2.
    pub deferred: Option<DeferredSummary>,
    /// The slots of jobs, if there are any. Only in format 2.
    pub jobs: Option<JobSummary>,
    /// Present if the blockers in the state topic are complete for this kind of order.
    pub parking: Option<Parking>,
    /// Whether the task needs a round of repartitioning.
    pub growth: Growth,
}

/// Which records in the tiers block their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parking {
    /// The retries.
    Retries,
    /// The retries and the delayed records.
    Strict,
}

impl Parking {
    pub const fn of(order: &OrderPolicy) -> Option<Self> {
        if order.is_strict() {
            Some(Self::Strict)
        } else if order.parks() {
            Some(Self::Retries)
        } else {
            None
        }
    }
}

/// Whether a task may resume from its committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResumeState {
    /// It may resume.
    #[default]
    On,
    /// The task holds records, currently this many. It must restore its state first, even if the
    /// ordering settings have changed.
    Holding(usize),
    /// The offsets may be out of date. An operator must first accept that records may be repeated.
    Stale,
}

impl CommitMark {
    /// Tells this commit from all others of its task.
    pub const fn id(&self) -> (WriterId, Sequence) {
        (self.writer, self.sequence)
    }

    /// Whether retries may have finished without the removal of their blockers.
    pub fn has_stale_blockers(&self) -> bool {
        self.resume == ResumeState::On || self.has_unordered_retries
    }
}

impl fmt::Display for CommitMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = if self.has_entries { 2 } else { 1 };
        write!(
            f,
            "{format} seq={} by={:016x} of={}",
            self.sequence.0, self.writer.0, self.initial_partitions.0
        )?;
        if let Some(id) = self.topic {
            write!(f, " id={id}")?;
        }
        write!(f, "{}", self.recovery)?;
        if self.paused {
            f.write_str(" paused")?;
        }
        if self.has_withdrawals {
            f.write_str(" withdraws")?;
        }
        if self.has_unordered_retries {
            f.write_str(" unordered")?;
        }
        match self.parking {
            Some(Parking::Retries) => f.write_str(" parks")?,
            Some(Parking::Strict) => f.write_str(" strict")?,
            None => {}
        }
        match self.growth {
            Growth::Settled => {}
            Growth::Moving => f.write_str(" growing")?,
            Growth::Unplaced => f.write_str(" unplaced")?,
        }
        if let Some(OrderEpoch(epoch)) = self.order_epoch {
            write!(f, " order={epoch}")?;
        }
        if let Some(lost) = self.lost {
            write!(f, " lost={lost}")?;
        }
        match self.resume {
            ResumeState::On => {}
            ResumeState::Holding(count) => write!(f, " held={count}")?,
            ResumeState::Stale => f.write_str(" stale")?,
        }
        if let Some(jobs) = self.jobs {
            write!(f, " {jobs}")?;
        }
        self.deferred
            .map_or(Ok(()), |deferred| write!(f, " {deferred}"))
    }
}

impl FromStr for CommitMark {
    type Err = BadCommitMark;

    /// Parses the text form, ignoring unknown fields that later versions may add.
    fn from_str(text: &str) -> Result<Self, BadCommitMark> {
        let bad = || BadCommitMark {
            text: text.to_owned(),
        };
        let mut words = text.split(' ');
        let has_entries = match words.next() {
            Some("1") => false,
            Some("2") => true,
            _ => return Err(bad()),
        };
        let mut sequence = None;
        let mut writer = None;
        let mut initial_partitions = None;
        let mut mark = Self {
            has_entries,
            deferred: DeferredSummary::read(text),
            jobs: JobSummary::read(text),
            ..Self::default()
        };
        for word in words {
            if let Some(number) = word.strip_prefix("seq=") {
                sequence = number.parse().ok().map(Sequence);
            } else if let Some(id) = word.strip_prefix("by=") {
                writer = u64::from_str_radix(id, 16).ok().map(WriterId);
            } else if let Some(partitions) = word.strip_prefix("of=") {
                initial_partitions = partitions.parse().ok().map(InitialPartitionCount);
            } else if let Some(id) = word.strip_prefix("id=") {
                mark.topic = id.parse().ok();
            } else if let Some(count) = word.strip_prefix("held=") {
                mark.resume = ResumeState::Holding(count.parse().map_err(|_| bad())?);
            } else if let Some(epoch) = word.strip_prefix("order=") {
                mark.order_epoch = epoch.parse().ok().map(OrderEpoch);
            } else if let Some(text) = word.strip_prefix("lost=") {
                mark.lost = Lost::read(text);
            } else if word == "stale" {
                mark.resume = ResumeState::Stale;
            } else if word == "paused" {
                mark.paused = true;
            } else if word == "withdraws" {
                mark.has_withdrawals = true;
            } else if word == "unordered" {
                mark.has_unordered_retries = true;
            } else if word == "growing" {
                mark.growth = Growth::Moving;
            } else if word == "unplaced" {
                mark.growth = Growth::Unplaced;
            } else if word == "parks" {
                mark.parking = Some(Parking::Retries);
            } else if word == "strict" {
                mark.parking = Some(Parking::Strict);
            } else {
                mark.recovery.read(word);
            }
        }
        Ok(Self {
            sequence: sequence.ok_or_else(bad)?,
            writer: writer.ok_or_else(bad)?,
            initial_partitions: initial_partitions.ok_or_else(bad)?,
            ..mark
        })
    }
}

/// The offset metadata of a lane other than the source: its topic id. Text form: `1 id=…`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneMark(pub TopicId);

impl fmt::Display for LaneMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1 id={}", self.0)
    }
}

impl FromStr for LaneMark {
    type Err = BadCommitMark;

    /// Parses the text form, ignoring unknown fields.
    fn from_str(text: &str) -> Result<Self, BadCommitMark> {
        let mut words = text.split(' ');
        let id = if words.next() == Some("1") {
            words.find_map(|word| word.strip_prefix("id=")?.parse().ok())
        } else {
            None
        };
        id.map(Self).ok_or_else(|| BadCommitMark {
            text: text.to_owned(),
        })
    }
}

/// Commit metadata that is not redrive's, or of a format that this version does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("commit metadata `{text}` is not in redrive's format")]
pub struct BadCommitMark {
    /// The rejected metadata.
    pub text: String,
}
