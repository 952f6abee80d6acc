//! Finds out how the partitions of a topic ended a transaction, by reading one of its records in each.
//!
//! A client sees no markers. But a record that only `read_uncommitted` returns, below the last stable
//! offset, was aborted.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use crate::client::background::CancelFlag;
use crate::client::config::Isolation;
use crate::client::error::OpsError;
use crate::reader::range_reader::{RangeReader, Stop};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_topology::model::{Kafka, Pipeline};

/// Timeout of one request. The first one also has to connect, to brokers that may be distant.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What a partition shows of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Committed,
    Aborted,
    /// Its transaction, or an earlier one in the partition, has no marker yet.
    Open,
    /// Retention or compaction has deleted it.
    Missing,
}

/// The offsets among which each partition has the record.
pub(crate) type Candidates = BTreeMap<Partition, Range<Offset>>;

/// A reader for each isolation level.
pub(crate) struct MarkerReader {
    committed: RangeReader,
    /// Needed only if a record is not committed.
    uncommitted: OnceCell<RangeReader>,
}

impl MarkerReader {
    pub(crate) fn open(
        kafka: &Kafka,
        pipeline: &Pipeline,
        ending: CancelFlag,
    ) -> Result<Self, OpsError> {
        let committed = RangeReader::open(kafka, pipeline, Isolation::Committed)?;
        Ok(Self {
            committed: committed.until(ending, TIMEOUT),
            uncommitted: OnceCell::new(),
        })
    }

    pub(crate) const fn committed(&self) -> &RangeReader {
        &self.committed
    }

    pub(crate) fn uncommitted(&self) -> Result<&RangeReader, OpsError> {
        if let Some(reader) = self.uncommitted.get() {
            return Ok(reader);
        }
        let reader = self.committed.sibling(Isolation::Uncommitted)?;
        Ok(self.uncommitted.get_or_init(|| reader))
    }

    /// Looks for a record among the candidates of each partition. `stable` has the readable ranges of
    /// these partitions under `read_committed`. Of several matches, a committed one counts.
    pub(crate) fn find(
        &self,
        stable: &[OffsetRange],
        candidates: &Candidates,
        matches: impl Fn(Partition, &Record) -> bool,
    ) -> Result<BTreeMap<Partition, Finding>, OpsError> {
        let mut findings = BTreeMap::new();
        let mut find_committed = |ranges: &[OffsetRange]| {
            self.committed
                .read_until(&within(ranges, candidates), |partition, record| {
                    if !matches(partition, &record) {
                        return ControlFlow::Continue(());
                    }
                    findings.insert(partition, Finding::Committed);
                    ControlFlow::Break(Stop::Partition)
                })?;
            let mut rest = ranges.to_vec();
            rest.retain(|range| !findings.contains_key(&range.partition));
            Ok::<_, OpsError>(rest)
        };
        let rest = find_committed(stable)?;
        let Some(OffsetRange { topic, .. }) = rest.first() else {
            return Ok(findings);
        };
        let written = self.last_matches(topic, &rest, candidates, &matches)?;
        // A new leader can report the end of its partition early, until its followers have fetched.
        for range in find_committed(&rest)? {
            let finding = match written.get(&range.partition) {
                Some(offset) if *offset < range.to => Finding::Aborted,
                Some(_) => Finding::Open,
                None => Finding::Missing,
            };
            findings.insert(range.partition, finding);
        }
        Ok(findings)
    }

    fn last_matches(
        &self,
        topic: &TopicName,
        of: &[OffsetRange],
        candidates: &Candidates,
        matches: impl Fn(Partition, &Record) -> bool,
    ) -> Result<BTreeMap<Partition, Offset>, OpsError> {
        let reader = self.uncommitted()?;
        let partitions: Vec<_> = of.iter().map(|range| range.partition).collect();
        let ranges = within(&reader.ranges_of(topic, &partitions)?, candidates);
        let mut last = BTreeMap::new();
        reader.read(&ranges, |partition, record| {
            if matches(partition, &record) {
                last.insert(partition, record.offset);
            }
            ControlFlow::Continue(())
        })?;
        Ok(last)
    }
}

/// Why a topic cannot be checked, if waiting would not help.
pub(crate) fn unreadable(error: &OpsError) -> Option<String> {
    let OpsError::Topic { topic, detail } = error else {
        return None;
    };
    Some(format!(
        "cannot read `{topic}`: {detail}; if access is denied, `redrive acls` lists the required ACLs"
    ))
}

fn within(ranges: &[OffsetRange], candidates: &Candidates) -> Vec<OffsetRange> {
    let narrowed = |range: &OffsetRange| {
        let candidates = candidates.get(&range.partition)?;
        Some(OffsetRange {
            from: range.from.max(candidates.start),
            to: range.to.min(candidates.end),
            ..range.clone()
        })
    };
    ranges.iter().filter_map(narrowed).collect()
}
