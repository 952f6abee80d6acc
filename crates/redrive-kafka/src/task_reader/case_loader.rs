//! Loads the cases of newly assigned tasks, the records that operators expedite or cancel, the source
//! ranges that decide on their replays, and the retries that a new order must know.
//! It also finds out which dead letters are deleted.
//!
//! A dedicated thread does this, so that it delays neither restores nor records. The thread and
//! its clients exist only while there is work.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};

use crate::client::background::{CancelFlag, OnDemandThread};
use crate::client::config::Isolation;
use crate::client::convert;
use crate::client::error::{ClientError, OpsError};
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::epochs::Epochs;
use crate::reader::range_reader::{RangeReader, Stop, stays_open};
use crate::restore::restorer::{BackgroundResult, LONG, TRY};
use redrive_core::operator::case::CaseIndex;
use redrive_core::record::Record;
use redrive_core::record::envelope::DeliveryId;
use redrive_core::record::headers::renewed;
use redrive_core::record::position::{Epoch, Lane, Offset, Partition, TopicName};
use redrive_core::state::source_scan::SourceScan;
use redrive_core::time::Timestamp;
use redrive_core::worker::read::{CaseLoad, FoundRecord, LoadedCases, RetryScan};
use redrive_topology::model::{Kafka, Pipeline};

/// An idle thread exits after this time. Assignments and requests come in bursts.
const IDLE: Duration = Duration::from_secs(1);
/// The timeout of one request, unless distant brokers need longer. It can delay a shutdown.
const LEAST_TIMEOUT: Duration = Duration::from_secs(2);
/// A lookup reads this many offsets, because the next requests of a bulk request name them.
const LOOKUP_OFFSETS: i64 = 1_024;
/// The size at which a lookup ends early, and that of all lookups that are read together.
const LOOKUP_BYTES: usize = 512 << 10;
const ALL_LOOKUP_BYTES: usize = 4 << 20;
/// The size of the waiting records that are read together. Each read costs a seek and a commit. Small
/// retries take seven times their size in memory, because of their headers.
const RETRY_SCAN_BYTES: usize = 2 << 20;

/// The handle of the loader thread.
#[derive(Debug)]
pub struct CaseLoader(OnDemandThread<LoadRequest>);

/// A load request. It is dropped when its epoch is no longer current.
#[derive(Clone, Debug)]
pub enum LoadRequest {
    /// Answered by [`BackgroundResult::Cases`].
    Cases(CaseLoad),
    /// Answered by [`BackgroundResult::Record`], after one for each record that was read ahead.
    Record(DeliveryId),
    /// Answered by [`BackgroundResult::SourceScan`].
    SourceScan(Box<SourceScan>),
    /// Answered by [`BackgroundResult::RetryScan`].
    RetryScan(Box<RetryScan>),
    /// Answered by [`BackgroundResult::FirstLetters`], unless the read fails.
    FirstLetters {
        tasks: Vec<Partition>,
        now: Timestamp,
    },
}

struct CaseLoaderLoop {
    kafka: Kafka,
    pipeline: Arc<Pipeline>,
    epochs: Arc<Epochs>,
    ending: CancelFlag,
    logs: Option<RangeReader>,
    cases: BTreeMap<Partition, Epoch>,
    records: Vec<DeliveryId>,
    scans: VecDeque<SourceScan>,
    retry_scans: Vec<RetryScan>,
    letters: Option<(Vec<Partition>, Timestamp)>,
    oldest_letters: Arc<Mutex<OldestLetters>>,
}

/// By task: the offset and timestamp of the first dead letter, and when the oldest one was first written.
/// That changes only with the first one, and finding it takes a scan.
type OldestLetters = BTreeMap<Partition, ((Offset, Timestamp), Timestamp)>;

impl CaseLoader {
    /// `answer` is called from the loader thread.
    pub fn new(
        kafka: &Kafka,
        pipeline: &Arc<Pipeline>,
        epochs: Arc<Epochs>,
        answer: impl Fn(BackgroundResult) + Clone + Send + 'static,
    ) -> Self {
        let kafka = kafka.clone();
        let pipeline = Arc::clone(pipeline);
        let name = format!("{}-cases", pipeline.name);
        let oldest_letters = Arc::new(Mutex::new(OldestLetters::new()));
        Self(OnDemandThread::new(name, move |inbox, ending| {
            let work = CaseLoaderLoop {
                kafka: kafka.clone(),
                pipeline: Arc::clone(&pipeline),
                epochs: Arc::clone(&epochs),
                ending,
                logs: None,
                cases: BTreeMap::new(),
                records: Vec::new(),
                scans: VecDeque::new(),
                retry_scans: Vec::new(),
                letters: None,
                oldest_letters: Arc::clone(&oldest_letters),
            };
            work.run(inbox, &answer);
        }))
    }

    /// Queues a load request.
    pub fn read(&mut self, wanted: LoadRequest) -> Result<(), ClientError> {
        self.0.order(wanted).map_err(|source| ClientError::Thread {
            client: "cases",
            source,
        })
    }
}

impl CaseLoaderLoop {
    fn run(mut self, inbox: &Receiver<LoadRequest>, answer: &impl Fn(BackgroundResult)) {
        let mut failing: Option<MonotonicTimer> = None;
        loop {
            let wait = match failing {
                Some(_) => TRY,
                None if self.scans.is_empty() => IDLE,
                None => Duration::ZERO,
            };
            let first = match inbox.recv_timeout(wait) {
                Err(RecvTimeoutError::Disconnected) => return,
                heard => heard.ok(),
            };
            for wanted in first.into_iter().chain(inbox.try_iter()) {
                match wanted {
                    LoadRequest::Cases(CaseLoad { partition, epoch }) => {
                        self.cases.insert(partition, epoch);
                    }
                    LoadRequest::Record(at) => self.records.push(at),
                    LoadRequest::SourceScan(scan) => self.scans.push_back(*scan),
                    LoadRequest::RetryScan(scan) => self.retry_scans.push(*scan),
                    LoadRequest::FirstLetters { tasks, now } => self.letters = Some((tasks, now)),
                }
            }
            self.cases
                .retain(|partition, epoch| self.epochs.is_current(*partition, *epoch));
            self.records
                .retain(|at| self.epochs.is_current(at.partition, at.epoch));
            self.scans
                .retain(|scan| self.epochs.is_current(scan.partition, scan.epoch));
            self.retry_scans
                .retain(|scan| self.epochs.is_current(scan.partition, scan.epoch));
            if self.cases.is_empty()
                && self.records.is_empty()
                && self.scans.is_empty()
                && self.retry_scans.is_empty()
            {
                // It comes last and is not repeated, because no record waits for it.
                if let Err(error) = self.find_first_letters(answer) {
                    tracing::debug!(%error, "cannot read the first dead letters");
                }
                return;
            }
            let Err(error) = self.attempt(answer) else {
                failing = None;
                continue;
            };
            tracing::debug!(%error, "read failed, retrying");
            if let Some(logs) = &mut self.logs {
                logs.adapt_timeout(LEAST_TIMEOUT);
            }
            if failing.get_or_insert_with(MonotonicTimer::start).elapsed() >= LONG {
                failing = Some(MonotonicTimer::start());
                self.report_wait(&error, answer);
            }
        }
    }

    fn report_wait(&self, error: &OpsError, answer: &impl Fn(BackgroundResult)) {
        let mut others = self
            .cases
            .keys()
            .copied()
            .chain(self.records.iter().map(|at| at.partition))
            .chain(self.scans.iter().map(|scan| scan.partition));
        let (partition, delay) = if let Some(scan) = self.retry_scans.first() {
            (
                scan.partition,
                "cannot read the waiting retries, so the task cannot start",
            )
        } else if let Some(partition) = others.next() {
            (
                partition,
                "cannot load cases; dead letters, replays and their requests are delayed",
            )
        } else {
            return;
        };
        let detail = format!("{delay}: {error}");
        answer(BackgroundResult::Waits { partition, detail });
    }

    fn open(&mut self) -> Result<(), OpsError> {
        if self.logs.is_none() {
            let logs = RangeReader::open(&self.kafka, &self.pipeline, Isolation::Committed)?;
            self.logs = Some(logs.until(self.ending.clone(), LEAST_TIMEOUT));
        }
        Ok(())
    }

    fn find_first_letters(&mut self, answer: &impl Fn(BackgroundResult)) -> Result<(), OpsError> {
        let Some((tasks, now)) = self.letters.take() else {
            return Ok(());
        };
        self.open()?;
        let Some(logs) = &self.logs else {
            return Ok(());
        };
        let topic = &self.pipeline.dead_letter.name;
        let mut times = BTreeMap::from_iter(tasks.iter().map(|task| (*task, now)));
        if logs.partitions(topic)?.is_some() {
            let ranges = logs.committed_ranges(topic, &tasks)?;
            // An open transaction may hide the first dead letter.
            times.retain(|task, _| !logs.is_hidden(topic, *task));
            let mut firsts = BTreeMap::new();
            logs.read_until(&ranges, |task, letter| {
                firsts.insert(task, (letter.offset, letter.timestamp));
                ControlFlow::Break(Stop::Partition)
            })?;
            let mut known = self
                .oldest_letters
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            for range in &ranges {
                let task = range.partition;
                let Some(&first) = firsts.get(&task) else {
                    continue;
                };
                let (_, mut oldest) = first;
                if let Some((_, time)) = known.get(&task).filter(|(then, _)| *then == first) {
                    oldest = *time;
                } else if range.from > Offset(0) {
                    // A renewed dead letter can be anywhere.
                    logs.read_all(std::slice::from_ref(range), |_, letter| {
                        oldest = oldest.min(renewed::written_at(&letter));
                    })?;
                    known.insert(task, (first, oldest));
                }
                times.insert(task, oldest);
            }
        }
        answer(BackgroundResult::FirstLetters(Vec::from_iter(times)));
        Ok(())
    }

    fn attempt(&mut self, answer: &impl Fn(BackgroundResult)) -> Result<(), OpsError> {
        self.open()?;
        let Some(logs) = &self.logs else {
            return Ok(());
        };
        while let Some(lane) = self.records.last().map(|at| at.lane) {
            let of_lane = self.records.iter().filter(|at| at.lane == lane);
            let lookups: BTreeMap<_, _> = of_lane.map(|at| (at.partition, *at)).collect();
            // The held lane has no topic. Its lookups are for stored retries and replays.
            let topic = if lane == Lane::Held {
                &self.pipeline.state.name
            } else {
                self.pipeline.topic_of(lane)
            };
            let mut found = BTreeMap::new();
            if logs.partitions(topic)?.is_some() {
                let range = |at: &DeliveryId| {
                    let end = Offset(at.offset.0.saturating_add(LOOKUP_OFFSETS));
                    (at.partition, at.offset..end)
                };
                let bytes = LOOKUP_BYTES.min(ALL_LOOKUP_BYTES / lookups.len());
                found = logs.records(topic, &lookups.values().map(range).collect(), bytes)?;
            }
            for at in lookups.values() {
                let records = found.remove(&at.partition).unwrap_or_default();
                lookup_results(*at, records).for_each(&answer);
            }
            self.records
                .retain(|at| lookups.get(&at.partition) != Some(at));
        }
        // Stable group offsets were fetched earlier, so all commits of previous owners are read.
        let tasks = Vec::from_iter(self.cases.keys().copied());
        let mut indexes = read_cases(logs, &self.pipeline.cases.name, &tasks)?;
        for (partition, epoch) in std::mem::take(&mut self.cases) {
            let cases = Box::new(indexes.remove(&partition).unwrap_or_default());
            answer(BackgroundResult::Cases(LoadedCases {
                partition,
                epoch,
                cases,
            }));
        }
        // One that waits for a transaction must not delay the others.
        let mut scanned = Ok(());
        for lane in BTreeSet::from_iter(self.retry_scans.iter().map(|scan| scan.lane)) {
            let scans = &mut self.retry_scans;
            scanned = scanned.and(scan_retries(logs, &self.pipeline, lane, scans, answer));
        }
        // One scan at a time, because a task's records can be waiting for its cases.
        if let Some(scan) = self.scans.front() {
            let scan = scan_source(logs, &self.pipeline, scan.clone())?;
            self.scans.pop_front();
            answer(BackgroundResult::SourceScan(Box::new(scan)));
        }
        scanned
    }
}

/// Reads the cases of these tasks, once the transactions that are open now have ended.
pub(crate) fn read_cases(
    logs: &RangeReader,
    topic: &TopicName,
    tasks: &[Partition],
) -> Result<BTreeMap<Partition, CaseIndex>, OpsError> {
    let mut indexes = BTreeMap::<_, CaseIndex>::new();
    // A deleted topic has no cases once it is recreated.
    if !tasks.is_empty() && logs.partitions(topic)?.is_some() {
        logs.read_all(&logs.settled(topic, tasks)?, |partition, record| {
            let key = record.key.as_deref().unwrap_or_default();
            let index = indexes.entry(partition).or_default();
            index.take_entry(partition, key, record.value.as_ref());
        })?;
    }
    Ok(indexes)
}

/// Answers and removes the scans of one lane. One that reaches behind an open transaction stays, and is
/// the error.
fn scan_retries(
    logs: &RangeReader,
    pipeline: &Pipeline,
    lane: Lane,
    scans: &mut Vec<RetryScan>,
    answer: &impl Fn(BackgroundResult),
) -> Result<(), OpsError> {
    let topic = pipeline.topic_of(lane);
    let mut wanted: BTreeMap<_, _> = scans
        .iter()
        .filter(|scan| scan.lane == lane)
        .map(|scan| (scan.partition, scan.offsets.clone()))
        .collect();
    let max_bytes = RETRY_SCAN_BYTES / wanted.len();
    let mut found = BTreeMap::new();
    let mut hidden = Vec::new();
    if logs.partitions(topic)?.is_some() {
        hidden = logs.behind_transactions(topic, &Vec::from_iter(wanted.keys().copied()))?;
        hidden.retain(|range| {
            wanted
                .get(&range.partition)
                .is_some_and(|wanted| range.from < wanted.end)
        });
        wanted.retain(|partition, _| hidden.iter().all(|range| range.partition != *partition));
        if !wanted.is_empty() {
            found = logs.records(topic, &wanted, max_bytes)?;
        }
    }
    let is_read = |scan: &mut RetryScan| scan.lane == lane && wanted.contains_key(&scan.partition);
    for mut scan in scans.extract_if(.., is_read) {
        scan.records = found.remove(&scan.partition).unwrap_or_default();
        let is_full = scan.records.iter().map(convert::size).sum::<usize>() >= max_bytes;
        scan.offsets.start = match scan.records.last() {
            Some(last) if is_full => last.offset.next(),
            Some(_) | None => scan.offsets.end,
        };
        answer(BackgroundResult::RetryScan(Box::new(scan)));
    }
    hidden.first().map_or(Ok(()), |open| Err(stays_open(open)))
}

fn scan_source(
    logs: &RangeReader,
    pipeline: &Pipeline,
    mut scan: SourceScan,
) -> Result<SourceScan, OpsError> {
    let topic = &pipeline.source;
    let partition = [scan.partition];
    let mut ranges = logs.ranges_of(topic, &partition)?;
    for range in &mut ranges {
        range.from = range.from.max(scan.offsets.start);
        range.to = scan.offsets.end;
    }
    logs.read(&ranges, |_, record| {
        scan.take(&pipeline.policy, &record);
        ControlFlow::Continue(())
    })?;
    let kept = logs.ranges_of(topic, &partition)?;
    scan.is_truncated = kept.iter().any(|kept| kept.from > scan.offsets.start);
    Ok(scan)
}

/// The requested record comes last, because the engine resumes its requests with it.
fn lookup_results(at: DeliveryId, records: Vec<Record>) -> impl Iterator<Item = BackgroundResult> {
    let mut records = records.into_iter().peekable();
    let requested = records.next_if(|record| record.offset == at.offset);
    records
        .map(|record| (record.offset, Some(record)))
        .chain([(at.offset, requested)])
        .map(move |(offset, record)| {
            BackgroundResult::Record(FoundRecord {
                at: DeliveryId { offset, ..at },
                record: record.map(Box::new),
            })
        })
}
