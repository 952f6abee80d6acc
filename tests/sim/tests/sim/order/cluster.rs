//! An in-memory cluster with one worker. The test drives the engine and the clock directly.
//!
//! The model knows nothing about ordering. It applies transactions atomically, restores the last
//! value of each key from the state topic, and records the fate of every record. The tests check
//! that history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::config::policy::Policy;
use redrive_core::failure::class::Class;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::headers::name;
use redrive_core::record::position::{
    CommitMark, Epoch, InitialPartitionCount, Lane, Offset, Partition, WriterId,
};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::released::policy::{Options, split};
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::{Keys, LanePosition, PositionAccuracy, StateEntry, position_key};
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{
    AbortCause, HandlerCall, Report, Restored, Target, Transaction, TransactionResult, Write,
};
use redrive_core::worker::read::{
    CaseLoad, EndLookup, FoundEnd, HeldLoad, LoadedCases, LoadedHeld, RestoredTask, TaskRestore,
};
use redrive_engine::released::Processor;
use redrive_engine::{Input, Output};

use crate::engine::interface::{event_of, output_of};
use crate::positions::{self, StoredLane};
use crate::stored_offsets::{self, Offsets};

/// The header with the version.
pub(crate) const VERSION: &str = "rev";
/// A time in 2023.
const START_TIME: i64 = 1_700_000_000_000;
/// An upper bound on the iterations that a run needs to finish.
const MAX_ITERATIONS: usize = 20_000;

/// The identifying data of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordInfo {
    /// The event id: the same on a record, its copies, its output and its replays.
    pub(crate) event: String,
    pub(crate) key: Vec<u8>,
    pub(crate) version: i64,
    pub(crate) value: Vec<u8>,
}

/// The fates of the records, in commit order.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Source records, replays and accepted repeats.
    pub(crate) arrived: Vec<RecordInfo>,
    pub(crate) outputs: Vec<RecordInfo>,
    /// Dead letters with their reasons.
    pub(crate) dead: Vec<(RecordInfo, String)>,
    /// Records diverted as stale.
    pub(crate) aside: Vec<RecordInfo>,
    /// Records consumed without any write, each with the number of outputs at the end of its
    /// transaction.
    pub(crate) silent: Vec<(RecordInfo, usize)>,
}

/// The handler's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandlerResponse {
    Done,
    Transient,
    Permanent,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TxnEnd {
    Committed,
    Aborted,
    /// The commit succeeds, but its response is lost.
    Unheard,
    /// The commit does not happen, and no response arrives.
    Unsent,
}

/// The worker, the topics and the history.
pub(crate) struct Cluster {
    policy: Arc<Policy>,
    partitions: i32,
    /// The options of the processes, which they take in turn.
    options: Vec<Options>,
    processor: Processor,
    lives: u64,
    now: Duration,
    logs: BTreeMap<(Partition, Lane), Vec<Record>>,
    /// The group's offsets with their metadata.
    offsets: BTreeMap<(Partition, Lane), (i64, String)>,
    /// The offsets whose records have a committed fate.
    committed: BTreeMap<(Partition, Lane), Offsets>,
    /// The last entry of each key of the state topic.
    state: BTreeMap<(Partition, Bytes), Record>,
    /// The offset of the last state entry.
    state_offset: Offset,
    /// The records held in the state topic.
    held: BTreeMap<(Partition, Bytes), RecordInfo>,
    /// The read position of each lane, and the number of records requested.
    readers: BTreeMap<(Partition, Lane), (Epoch, Offset, Option<usize>)>,
    running: Vec<HandlerCall>,
    open: Option<Box<Transaction>>,
    history: History,
}

impl Cluster {
    pub(crate) fn new(policy: Policy, partitions: i32, options: Vec<Options>) -> Self {
        let policy = Arc::new(policy);
        let mut cluster = Self {
            processor: Processor::with_options(
                Arc::new(split(Policy::clone(&policy)).0),
                options[0].clone(),
                WriterId(1),
                1,
            ),
            options,
            policy,
            partitions,
            lives: 1,
            now: Duration::ZERO,
            logs: BTreeMap::new(),
            committed: BTreeMap::new(),
            offsets: BTreeMap::new(),
            state: BTreeMap::new(),
            state_offset: Offset(0),
            held: BTreeMap::new(),
            readers: BTreeMap::new(),
            running: Vec::new(),
            open: None,
            history: History::default(),
        };
        cluster.begin();
        cluster
    }

    /// A source record arrives.
    pub(crate) fn arrive(&mut self, key: u8, version: i64, value: u8) {
        let partition = Partition(i32::from(key) % self.partitions);
        let rev = Header {
            name: HeaderName::from_static(VERSION),
            value: Some(Bytes::from(version.to_string())),
        };
        let (key, value) = (
            Bytes::from(format!("key-{key}")),
            Bytes::from(format!("{version}-{value}")),
        );
        self.append(partition, Lane::Source, Some(key), Some(value), vec![rev]);
        let place = self.logs[&(partition, Lane::Source)].len() - 1;
        let told = self.info_at((partition, Lane::Source), place);
        self.history.arrived.push(told);
        self.pump();
    }

    /// Resends an earlier record. Its identity, origin and version stay, and its attempt count
    /// restarts.
    pub(crate) fn replay(&mut self, which: usize) {
        let sources: Vec<(Partition, usize)> = (0..self.partitions)
            .map(Partition)
            .flat_map(|partition| {
                let log = self
                    .logs
                    .get(&(partition, Lane::Source))
                    .map_or(0, Vec::len);
                (0..log).map(move |place| (partition, place))
            })
            .collect();
        if sources.is_empty() {
            return;
        }
        let (partition, place) = sources[which % sources.len()];
        let original = self.logs[&(partition, Lane::Source)][place].clone();
        let told = self.info_at((partition, Lane::Source), place);
        let mut headers = original.headers;
        let own = [
            (name::EVENT_ID, told.event.clone()),
            (name::OPERATION_ID, told.event.clone()),
            (name::ORIGIN_TOPIC, self.policy.source.as_str().to_owned()),
            (name::ORIGIN_PARTITION, partition.0.to_string()),
            (name::ORIGIN_OFFSET, place.to_string()),
            (
                name::ORIGIN_TIMESTAMP,
                original.timestamp.as_millis().to_string(),
            ),
            (name::VERSION, told.version.to_string()),
            (name::REPLAY_ID, "again".to_owned()),
            (name::REPLAYS, "1".to_owned()),
        ];
        headers.extend(own.map(|(name, value)| Header {
            name,
            value: Some(Bytes::from(value)),
        }));
        self.append(
            partition,
            Lane::Replay,
            original.key,
            original.value,
            headers,
        );
        self.history.arrived.push(told);
        self.pump();
    }

    /// Completes a running handler call, if there is one.
    pub(crate) fn answer(&mut self, which: usize, answer: HandlerResponse) {
        if self.running.is_empty() {
            return;
        }
        let HandlerCall { id, envelope, .. } = self.running.remove(which % self.running.len());
        let outcome = match answer {
            HandlerResponse::Done => Outcome::output(&envelope, envelope.value.clone()),
            HandlerResponse::Transient => {
                Outcome::failed(Class::Transient, "not-now".parse().unwrap(), "")
            }
            HandlerResponse::Permanent => {
                Outcome::failed(Class::Permanent, "never".parse().unwrap(), "")
            }
        };
        self.handle(Input::Handled(vec![(id, outcome)]));
    }

    /// Ends the open transaction, if there is one.
    pub(crate) fn end(&mut self, ending: TxnEnd) {
        let Some(open) = self.open.take() else {
            return;
        };
        if matches!(ending, TxnEnd::Committed | TxnEnd::Unheard) {
            self.commit(&open);
        }
        let result = match ending {
            TxnEnd::Committed => TransactionResult::Committed,
            TxnEnd::Aborted => TransactionResult::Aborted(AbortCause::Transient {
                detail: String::new(),
            }),
            TxnEnd::Unheard | TxnEnd::Unsent => TransactionResult::Unknown,
        };
        self.handle(Input::Transacted {
            transaction: open.id,
            result,
        });
    }

    /// Kills the process and starts a new one from the committed state.
    pub(crate) fn restart(&mut self) {
        let options = self.options[self.lives as usize % self.options.len()].clone();
        self.lives += 1;
        self.processor = Processor::with_options(
            Arc::new(split(Policy::clone(&self.policy)).0),
            options,
            WriterId(self.lives),
            self.lives,
        );
        self.readers.clear();
        self.running.clear();
        self.open = None;
        self.begin();
    }

    /// Kills the process, and starts a new one after the group's offsets have expired. A record that
    /// the state topic does not cover arrives again, which an exact checkpoint must not allow.
    pub(crate) fn expire_offsets(&mut self) {
        self.offsets.clear();
        for (lane, before) in std::mem::take(&mut self.committed) {
            let checkpoint = self
                .checkpoint(lane)
                .expect("a checkpoint with the first commit");
            let is_exact = checkpoint.standing == PositionAccuracy::Exact;
            let entry = self.entry(lane).filter(|_| is_exact).into_iter().flatten();
            let after: Offsets = (0..checkpoint.offset.0).chain(entry).collect();
            assert!(after.is_subset(&before), "{lane:?} skips records");
            for offset in before.difference(&after) {
                assert!(!is_exact, "{lane:?} repeats {offset}");
                let repeated = self.info_at(lane, *offset as usize);
                self.history.arrived.push(repeated);
            }
            self.committed.insert(lane, after);
        }
        self.restart();
    }

    /// The group takes a task away without a revocation and assigns it again.
    pub(crate) fn lose(&mut self, partition: i32) {
        let partition = Partition(partition % self.partitions);
        self.readers.retain(|(of, _), _| *of != partition);
        self.running
            .retain(|delivery| delivery.id.partition != partition);
        self.handle(Input::Lost(vec![partition]));
        // The group fences its transaction.
        if self
            .open
            .as_ref()
            .is_some_and(|open| open.tasks.iter().any(|task| task.partition == partition))
        {
            self.end(TxnEnd::Aborted);
        }
        self.handle(Input::Assigned(vec![partition]));
    }

    pub(crate) fn wait(&mut self, wait: Duration) {
        self.now += wait;
        self.handle(Input::Tick);
    }

    /// Lets all remaining work succeed and returns the fates of all records.
    pub(crate) fn finish(mut self) -> History {
        for iteration in 0..MAX_ITERATIONS {
            if !self.running.is_empty() {
                self.answer(0, HandlerResponse::Done);
            } else if self.open.is_some() {
                self.end(TxnEnd::Committed);
            } else if self.is_done() {
                assert_eq!(self.processor.memory_use().admitted, 0);
                return self.history;
            } else {
                let wait = self
                    .processor
                    .poll_timeout(self.time())
                    .expect("work remains");
                // Records that are set aside hop every 100 ms for gap timeouts of up to a minute
                // each. Later ticks keep that within the limit, which an endless run still reaches.
                let late = iteration.saturating_sub(MAX_ITERATIONS / 2) as u64;
                self.wait(wait.max(Duration::from_millis(1 + late)));
            }
        }
        panic!("the run does not finish: {:?}", self.committed);
    }

    fn is_done(&self) -> bool {
        let read = self
            .logs
            .iter()
            .all(|(lane, log)| self.committed.get(lane).map_or(0, Offsets::len) == log.len());
        read && self.held.is_empty()
    }

    fn mark(&self, partition: Partition) -> Option<CommitMark> {
        self.offsets.get(&(partition, Lane::Source))?.1.parse().ok()
    }

    fn checkpoint(&self, (partition, lane): (Partition, Lane)) -> Option<LanePosition> {
        let key = position_key(&self.policy.name_of(lane));
        let record = self.state.get(&(partition, key))?;
        match StateEntry::read(record.key.as_deref(), record.value.as_deref()) {
            Ok(StateEntry::Position { position, .. }) => position,
            other => panic!("{other:?}"),
        }
    }

    /// The finished offsets of a lane in the state topic.
    fn entry(&self, (partition, lane): (Partition, Lane)) -> Option<Offsets> {
        let key = position_key(&format!("finished:{}", self.policy.name_of(lane)));
        let value = self.state.get(&(partition, key))?.value.as_ref()?;
        Some(stored_offsets::in_entry(value))
    }

    fn begin(&mut self) {
        self.handle(Input::Assigned(
            (0..self.partitions).map(Partition).collect(),
        ));
    }

    fn time(&self) -> Now {
        let wall = Timestamp::from_millis(START_TIME).plus(self.now);
        Now {
            wall,
            mono: Monotonic::from_start(self.now),
        }
    }

    fn append(
        &mut self,
        partition: Partition,
        lane: Lane,
        key: Option<Bytes>,
        value: Option<Bytes>,
        headers: Vec<Header>,
    ) {
        let timestamp = self.time().wall;
        let log = self.logs.entry((partition, lane)).or_default();
        let offset = Offset(log.len() as i64);
        log.push(Record {
            offset,
            timestamp,
            key,
            value,
            headers,
            unnamed_headers: 0,
            decoded: None,
        });
    }

    fn send(&mut self, input: Input) {
        let event = event_of(input, &mut self.processor);
        self.processor.handle(event, self.time());
    }

    fn handle(&mut self, event: Input) {
        self.send(event);
        while let Some(action) = self.processor.poll_action() {
            self.act(output_of(action, &self.processor));
        }
        self.pump();
    }

    fn act(&mut self, action: Output) {
        match action {
            Output::Restore(TaskRestore { partition, epoch }) => {
                let found = self.restored(partition);
                self.send(Input::Restored(RestoredTask {
                    partition,
                    epoch,
                    found: Box::new(found),
                }));
            }
            Output::Open {
                partition,
                epoch,
                lanes,
            } => {
                for (lane, next) in lanes {
                    self.readers.insert((partition, lane), (epoch, next, None));
                }
            }
            Output::Fetch {
                partition,
                epoch,
                lane,
                most,
            } => {
                if let Some(reader) = self.readers.get_mut(&(partition, lane)) {
                    assert_eq!(reader.0, epoch);
                    reader.2 = Some(most);
                }
            }
            Output::FindEnd(EndLookup {
                partition,
                epoch,
                lane,
            }) => {
                let end = Offset(self.logs.get(&(partition, lane)).map_or(0, Vec::len) as i64);
                self.send(Input::EndOffset(FoundEnd {
                    partition,
                    epoch,
                    lane,
                    end,
                }));
            }
            Output::LoadCases(CaseLoad { partition, epoch }) => {
                self.send(Input::CasesLoaded(LoadedCases {
                    partition,
                    epoch,
                    cases: Box::default(),
                }));
            }
            Output::ScanExpiry(_) | Output::Verify(_) | Output::ReadRecord(_) => {
                unreachable!("no pipeline here needs it")
            }
            Output::LoadHeld(HeldLoad {
                partition,
                epoch,
                offsets,
            }) => {
                let entries = self
                    .entries(partition)
                    .filter(|entry| offsets.contains(&entry.offset))
                    .cloned()
                    .collect();
                self.send(Input::HeldLoaded(LoadedHeld {
                    partition,
                    epoch,
                    entries,
                }));
            }
            Output::Handle(delivery) => self.running.push(delivery),
            Output::Transact(transaction) => {
                assert!(self.open.is_none(), "two transactions at a time");
                self.open = Some(transaction);
            }
            Output::ReadBack {
                transaction,
                partitions,
            } => {
                let marks = partitions
                    .into_iter()
                    .map(|partition| (partition, self.mark(partition)));
                let marks = marks.collect();
                self.send(Input::ReadBack { transaction, marks });
            }
            Output::Report(Report::InvariantViolated(breach)) => panic!("{breach}"),
            Output::Report(Report::Stale { partition, ranges }) => {
                let now = self.time();
                self.processor
                    .accept_repeats(partition, &ranges, now)
                    .unwrap();
            }
            Output::Report(_) | Output::Committed(_) => {}
            _ => {
                panic!("unexpected action {action:?}")
            }
        }
    }

    /// Delivers the requested records that are available.
    fn pump(&mut self) {
        while let Some((lane, epoch, records)) = self.ready() {
            let reader = self.readers.get_mut(&lane).unwrap();
            (reader.1, reader.2) = (records.last().unwrap().offset.next(), None);
            let (partition, lane) = lane;
            let event = Input::Fetched {
                partition,
                epoch,
                lane,
                records,
                filtered: Vec::new(),
            };
            self.send(event);
            while let Some(action) = self.processor.poll_action() {
                self.act(output_of(action, &self.processor));
            }
        }
    }

    fn ready(&self) -> Option<((Partition, Lane), Epoch, Vec<Record>)> {
        self.readers
            .iter()
            .find_map(|(lane, (epoch, next, asked))| {
                let log = self.logs.get(lane)?.get(next.0 as usize..)?;
                let records: Vec<Record> = log.iter().take((*asked)?).cloned().collect();
                (!records.is_empty()).then_some((*lane, *epoch, records))
            })
    }

    fn entries(&self, partition: Partition) -> impl Iterator<Item = &Record> {
        self.state
            .iter()
            .filter(move |((of, _), _)| *of == partition)
            .map(|(_, entry)| entry)
    }

    /// The state of a task as restored from Kafka.
    fn restored(&self, partition: Partition) -> Restored {
        let mut keys = Keys::for_order(KeyHasher::new(self.lives), &self.policy.order);
        for Record {
            offset,
            key,
            value,
            headers,
            ..
        } in self.entries(partition)
        {
            keys.take(*offset, key.as_deref(), value.as_deref(), || {
                headers.clone()
            })
            .unwrap();
        }
        assert_eq!(keys.unreadable(), None);
        let mut found = Restored {
            mark: self.mark(partition),
            initial_partitions: InitialPartitionCount(1),
            keys: self.policy.order.keeps_state().then(|| Box::new(keys)),
            ..Restored::default()
        };
        let lanes = self.policy.topic_lanes().map(|lane| StoredLane {
            lane,
            committed: self
                .offsets
                .get(&(partition, lane))
                .map(|(at, text)| (*at, text.as_str())),
            log: 0..self.logs.get(&(partition, lane)).map_or(0, Vec::len) as i64,
        });
        positions::restore(&self.policy, lanes, self.entries(partition), &mut found);
        found
    }

    fn commit(&mut self, transaction: &Transaction) {
        let state = || {
            transaction
                .writes
                .iter()
                .filter(|write| write.target == Target::State)
        };
        for write in state() {
            let key = (write.partition, write.key.clone().unwrap());
            self.state_offset = self.state_offset.next();
            match write.value {
                Some(_) => drop(self.state.insert(key, as_record(write, self.state_offset))),
                None => drop(self.state.remove(&key)),
            }
        }
        let mut consumed: Vec<RecordInfo> = Vec::new();
        for task in &transaction.tasks {
            for (lane, Offset(to)) in task.offsets.iter().copied() {
                let (metadata, lane) = (task.metadata(lane), (task.partition, lane));
                let finished = stored_offsets::at_commit(to, &metadata, self.entry(lane).as_ref());
                let after: Offsets = (0..to).chain(finished.expect("the right count")).collect();
                let before = self.committed.remove(&lane).unwrap_or_default();
                assert!(before.is_subset(&after), "{lane:?} goes back to {to}");
                consumed.extend(
                    after
                        .difference(&before)
                        .map(|at| self.info_at(lane, *at as usize)),
                );
                self.committed.insert(lane, after);
                self.offsets.insert(lane, (to, metadata));
            }
        }
        // Deleting a held record from the state topic consumes it.
        for write in state().filter(|write| write.value.is_none()) {
            consumed.extend(
                self.held
                    .remove(&(write.partition, write.key.clone().unwrap())),
            );
        }
        let mut silent = consumed;
        for write in transaction
            .writes
            .iter()
            .filter(|write| write.target != Target::Cases)
        {
            if write.target == Target::State {
                let key = (write.partition, write.key.clone().unwrap());
                if let Some(told) = held_by(write) {
                    let own = silent.iter().position(|record| *record == told);
                    silent.remove(
                        own.unwrap_or_else(|| panic!("{write:?} holds nothing that it consumes")),
                    );
                    assert_eq!(self.held.insert(key, told), None, "{write:?} takes a place");
                }
                continue;
            }
            let told = record_info(
                write.key.as_ref(),
                write.value.as_ref(),
                &write.headers.to_vec(),
                None,
            );
            let own = silent.iter().position(|record| *record == told);
            silent.remove(
                own.unwrap_or_else(|| panic!("{write:?} is of no record that it consumes")),
            );
            match write.target {
                Target::Output => self.history.outputs.push(told),
                Target::DeadLetter => {
                    self.history.dead.push((
                        told,
                        text(&write.headers.to_vec(), "redrive-reason").unwrap(),
                    ));
                }
                Target::StaleOutput => self.history.aside.push(told),
                Target::Tier(tier) => {
                    let Write {
                        partition,
                        key,
                        value,
                        headers,
                        ..
                    } = write.clone();
                    self.append(partition, Lane::Tier(tier), key, value, headers.to_vec());
                }
                Target::Named(_)
                | Target::State
                | Target::Cases
                | Target::Audit
                | Target::Replay => {
                    panic!("{write:?}")
                }
            }
        }
        let outputs = self.history.outputs.len();
        self.history
            .silent
            .extend(silent.into_iter().map(|record| (record, outputs)));
    }

    /// The identifying data of a record in a lane.
    fn info_at(&self, (partition, lane): (Partition, Lane), place: usize) -> RecordInfo {
        let Record {
            key,
            value,
            headers,
            ..
        } = &self.logs[&(partition, lane)][place];
        let event = match lane {
            Lane::Source => Some(format!(
                "{}/{partition}/{place}",
                self.policy.source.as_str()
            )),
            Lane::Control | Lane::Held | Lane::Replay | Lane::Tier(_) => None,
        };
        record_info(key.as_ref(), value.as_ref(), headers, event)
    }
}

/// The held record in a write to the state topic, if any.
fn held_by(write: &Write) -> Option<RecordInfo> {
    let read = StateEntry::read(write.key.as_deref(), write.value.as_deref()).unwrap();
    let StateEntry::Held {
        held: Some(held), ..
    } = read
    else {
        return None;
    };
    let envelope = held.envelope(write.headers.to_vec()).unwrap();
    Some(record_info(
        envelope.key.as_ref(),
        envelope.value.as_ref(),
        &write.headers.to_vec(),
        None,
    ))
}

fn record_info(
    key: Option<&Bytes>,
    value: Option<&Bytes>,
    headers: &[Header],
    event: Option<String>,
) -> RecordInfo {
    RecordInfo {
        event: event.or_else(|| text(headers, "redrive-event-id")).unwrap(),
        key: key.unwrap().to_vec(),
        version: text(headers, VERSION).unwrap().parse().unwrap(),
        value: value.unwrap().to_vec(),
    }
}

fn text(headers: &[Header], name: &str) -> Option<String> {
    let header = headers.iter().find(|header| header.name.as_str() == name)?;
    String::from_utf8(header.value.clone()?.to_vec()).ok()
}

fn as_record(write: &Write, offset: Offset) -> Record {
    let Write {
        timestamp,
        key,
        value,
        headers,
        ..
    } = write.clone();
    Record {
        offset,
        timestamp: timestamp.unwrap(),
        key,
        value,
        headers: headers.to_vec(),
        unnamed_headers: 0,
        decoded: None,
    }
}
