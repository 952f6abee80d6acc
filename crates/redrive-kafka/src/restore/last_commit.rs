//! Checks whether Kafka has torn the last commit of a task. Its worker would have repaired that, but may
//! have been killed first. See [`redrive_core::state::last_commit`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::client::background::CancelFlag;
use crate::client::error::OpsError;
use crate::client::offsets::Place;
use crate::reader::range_reader::Stop;
use crate::transaction::markers::{Finding, MarkerReader, unreadable};
use redrive_core::record::Record;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName, WriterId};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::last_commit::{CommitEntry, CommitScope, NamedRecord, NamedRecords};
use redrive_core::text::count::counted;
use redrive_core::worker::event::TransactionId;
use redrive_topology::model::{Kafka, Pipeline};

/// How many offsets of a partition are searched, from the time of the commit on. A transaction has at
/// most a tenth of that, and the rest is for other workers' records.
const SEARCHED_OFFSETS: i64 = 100_000;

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
type Searched = BTreeMap<(Place, NamedRecord), Offset>;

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
        for (topic, mut records) in by_topic(&named, &self.pipeline, partition) {
            records.retain(|at, _| !committed.contains(&(topic.clone(), *at)));
            let findings = match find(reader, topic, &records, &mut self.searched) {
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

/// The records that the commit of a task names in each topic of its pipeline.
fn by_topic<'a>(
    named: &'a NamedRecords,
    pipeline: &'a Pipeline,
    task: Partition,
) -> impl Iterator<Item = (&'a TopicName, BTreeMap<Partition, NamedRecord>)> {
    let outputs = pipeline.policy.output_topics();
    let outputs = outputs.map(|topic| (topic, named.in_output(topic)));
    let tiers = pipeline.tiers.iter().map(|tier| &tier.topic);
    let own = tiers.chain([&pipeline.replay, &pipeline.dead_letter]);
    let own = own.map(|topic| (&topic.name, named.in_own_topic(&topic.name)));
    let state = &pipeline.state.name;
    outputs
        .chain(own)
        .chain([(state, named.in_state(state, task))])
}

fn find(
    reader: &MarkerReader,
    topic: &TopicName,
    named: &BTreeMap<Partition, NamedRecord>,
    searched: &mut Searched,
) -> Result<BTreeMap<Partition, Finding>, OpsError> {
    let Some(earliest) = named.values().map(NamedRecord::earliest).min() else {
        return Ok(BTreeMap::new());
    };
    let logs = reader.committed();
    // The topic may have been deleted, or recreated with fewer partitions.
    let count = logs.partitions(topic)?.unwrap_or(0);
    let all = (0..).take(count).map(Partition);
    let partitions: Vec<_> = all.filter(|at| named.contains_key(at)).collect();
    let stable = logs.ranges_of(topic, &partitions)?;
    let since = logs.since(stable.clone(), |_| earliest)?;
    let first_offsets = |range: &OffsetRange| {
        let end = Offset(range.from.0.saturating_add(SEARCHED_OFFSETS));
        (range.partition, range.from..end)
    };
    let candidates = since.iter().map(first_offsets).collect();
    let matches = |at, record: &Record| named.get(&at).is_some_and(|one| one.matches(record));
    let mut findings = reader.find(&stable, &candidates, matches)?;
    // The previous owner may have repaired the tear any number of offsets later.
    for mut range in since {
        let at = range.partition;
        let (Some(finding @ Finding::Aborted), Some(aborted)) =
            (findings.get_mut(&at), named.get(&at))
        else {
            continue;
        };
        let from = searched.entry(((topic.clone(), at), *aborted));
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
