//! Checks whether Kafka has torn the last commit of a task. Its worker would have repaired that, but may
//! have been killed first. See [`redrive_core::state::last_commit`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use crate::client::background::CancelFlag;
use crate::client::error::OpsError;
use crate::client::offsets::Place;
use crate::reader::range_reader::Stop;
use crate::transaction::markers::{Finding, MarkerReader, unreadable};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName, WriterId};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::last_commit::{CommitEntry, CommitScope, NamedRecords};
use redrive_core::state::write_log::Digest;
use redrive_core::text::count::counted;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::TransactionId;
use redrive_topology::model::{Kafka, Pipeline};

/// How many offsets of a partition are searched, from the time of the commit on. A transaction has at
/// most a tenth of that, and the rest is for other workers' records.
const SEARCHED_OFFSETS: i64 = 100_000;
/// An output topic can stamp its records with the broker's clock, which may be this far behind.
const OUTPUT_CLOCK_SKEW: Duration = Duration::from_millis(100);

/// A torn commit of one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tear {
    pub partition: Partition,
    pub scope: CommitScope,
    /// The partition that has aborted its records. With `None`, the offsets were aborted.
    pub aborted: Option<(TopicName, Partition)>,
}

/// What the check has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LastCommit {
    /// No partition is known to differ. Has the reason for each topic that could not be checked.
    Whole(Vec<String>),
    Torn(Tear),
    /// An open transaction hides the result in this partition.
    Open(TopicName, Partition),
}

/// Checks the tasks of one pipeline. It has no client until a commit names a record.
pub struct LastCommitCheck {
    kafka: Kafka,
    pipeline: Pipeline,
    ending: CancelFlag,
    reader: Option<MarkerReader>,
    /// The latest transaction of each worker that a mark has shown, and the partitions that are known
    /// to have committed it. A worker begins a transaction only when its last one is whole.
    latest: BTreeMap<u64, (TransactionId, BTreeSet<Place>)>,
    searched: Searched,
}

/// How far each aborted record is known to have no committed copy. A blocked task checks repeatedly.
type Searched = BTreeMap<(Place, Digest), Offset>;

impl Tear {
    /// The tear of a task whose state partition ends with `entry`, if its offsets were aborted.
    pub fn of_state(
        partition: Partition,
        mark: Option<&CommitMark>,
        entry: Option<&CommitEntry>,
    ) -> Option<Self> {
        let entry = entry?;
        entry.is_ahead_of(mark?).then(|| Self {
            partition,
            scope: entry.scope.clone(),
            aborted: None,
        })
    }

    /// The source range that has the records of the commit.
    pub fn range(&self, pipeline: &Pipeline) -> OffsetRange {
        OffsetRange {
            topic: pipeline.source.clone(),
            partition: self.partition,
            from: self.scope.source.start,
            to: self.scope.source.end,
        }
    }

    /// What Kafka did, and which records it concerns.
    pub fn describe(&self, pipeline: &Pipeline) -> String {
        let cause = match &self.aborted {
            Some((topic, partition)) => {
                format!("committed its offsets but aborted its records in `{topic}/{partition}`")
            }
            None => "committed its state but aborted its offsets".to_owned(),
        };
        let records = counted(self.scope.records, "record");
        let range = self.range(pipeline);
        if range.from == range.to {
            return format!("Kafka {cause}");
        }
        format!("Kafka {cause}, so the results of {records} in `{range}` may be missing")
    }
}

impl LastCommitCheck {
    pub fn new(kafka: &Kafka, pipeline: &Pipeline) -> Self {
        Self {
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            ending: CancelFlag::default(),
            reader: None,
            latest: BTreeMap::new(),
            searched: Searched::new(),
        }
    }

    pub(super) fn cancel_with(&mut self, ending: CancelFlag) {
        self.ending = ending;
    }

    /// Closes the clients.
    pub(super) fn rest(&mut self) {
        self.reader = None;
        self.latest.clear();
    }

    /// Looks for the records that the commit with this metadata of its source offset has written.
    pub fn check(&mut self, partition: Partition, metadata: &str) -> Result<LastCommit, OpsError> {
        let mut unchecked = Vec::new();
        let (Ok(mark), Some(named)) =
            (metadata.parse::<CommitMark>(), NamedRecords::read(metadata))
        else {
            return Ok(LastCommit::Whole(unchecked));
        };
        let scope = named.scope.clone();
        let WriterId(writer) = mark.writer;
        let (latest, committed) = self.latest.entry(writer).or_default();
        if scope.transaction < *latest {
            return Ok(LastCommit::Whole(unchecked));
        }
        if std::mem::replace(latest, scope.transaction) < scope.transaction {
            committed.clear();
        }
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => none.insert(MarkerReader::open(
                &self.kafka,
                &self.pipeline,
                self.ending.clone(),
            )?),
        };
        for (topic, skew) in written_topics(&self.pipeline) {
            let mut digests = if *topic == self.pipeline.state.name {
                named.in_state(topic, partition)
            } else {
                named.in_topic(topic)
            };
            digests.retain(|at, _| !committed.contains(&(topic.clone(), *at)));
            let findings = match find(
                reader,
                topic,
                &digests,
                scope.at.minus(skew),
                &mut self.searched,
            ) {
                Ok(findings) => findings,
                Err(error) => {
                    unchecked.push(unreadable(&error).ok_or(error)?);
                    continue;
                }
            };
            for (at, finding) in findings {
                match finding {
                    Finding::Committed => drop(committed.insert((topic.clone(), at))),
                    Finding::Open => return Ok(LastCommit::Open(topic.clone(), at)),
                    Finding::Aborted => {
                        return Ok(LastCommit::Torn(Tear {
                            partition,
                            scope,
                            aborted: Some((topic.clone(), at)),
                        }));
                    }
                    Finding::Missing => {
                        unchecked.push(format!("its records in `{topic}/{at}` cannot be found"));
                    }
                }
            }
        }
        Ok(LastCommit::Whole(unchecked))
    }
}

/// The topics that a write log names, each with how much earlier than the commit its records may seem.
fn written_topics(pipeline: &Pipeline) -> impl Iterator<Item = (&TopicName, Duration)> {
    let outputs = pipeline.policy.output_topics();
    let tiers = pipeline.tiers.iter().map(|tier| &tier.topic);
    let own = tiers.chain([&pipeline.replay, &pipeline.dead_letter, &pipeline.state]);
    let own = own.map(|topic| (&topic.name, Duration::ZERO));
    outputs.map(|topic| (topic, OUTPUT_CLOCK_SKEW)).chain(own)
}

fn find(
    reader: &MarkerReader,
    topic: &TopicName,
    digests: &BTreeMap<Partition, Digest>,
    earliest: Timestamp,
    searched: &mut Searched,
) -> Result<BTreeMap<Partition, Finding>, OpsError> {
    if digests.is_empty() {
        return Ok(BTreeMap::new());
    }
    let logs = reader.committed();
    // The topic may have been deleted, or recreated with fewer partitions.
    let count = logs.partitions(topic)?.unwrap_or(0);
    let all = (0..).take(count).map(Partition);
    let partitions: Vec<_> = all.filter(|at| digests.contains_key(at)).collect();
    let stable = logs.ranges_of(topic, &partitions)?;
    let since = logs.since(stable.clone(), |_| earliest)?;
    let first_offsets = |range: &OffsetRange| {
        let end = Offset(range.from.0.saturating_add(SEARCHED_OFFSETS));
        (range.partition, range.from..end)
    };
    let candidates = since.iter().map(first_offsets).collect();
    let matches = |at, record: &Record| digests.get(&at) == Some(&Digest::of_record(record));
    let mut findings = reader.find(&stable, &candidates, matches)?;
    // The previous owner may have repaired the tear any number of offsets later.
    for mut range in since {
        let at = range.partition;
        let (Some(finding @ Finding::Aborted), Some(digest)) =
            (findings.get_mut(&at), digests.get(&at))
        else {
            continue;
        };
        let from = searched.entry(((topic.clone(), at), *digest));
        let from = from.or_insert(range.from);
        range.from = range.from.max(*from);
        logs.read_until(&[range.clone()], |_, record| {
            if !matches(at, &record) {
                return ControlFlow::Continue(());
            }
            *finding = Finding::Committed;
            ControlFlow::Break(Stop::All)
        })?;
        if *finding == Finding::Aborted {
            *from = range.to;
        }
    }
    Ok(findings)
}
