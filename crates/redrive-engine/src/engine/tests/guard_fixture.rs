//! A task whose keys are stored in a simulated state topic, across any number of owners. Also runs
//! the test vectors.

use std::collections::BTreeMap;

use super::*;
use redrive_core::config::policy::{
    Contiguous, Equal, First, Latest, OrderMode, Source, TombstoneVersion, VersionSource,
    WhileRetrying,
};
use redrive_core::record::HeaderName;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::Decoded;
use redrive_core::state::deferred::DeferredRecords;
use redrive_core::state::finished::{FinishedOffsets, RestoredFinished};
use redrive_core::state::guard::{KeyHasher, VersionTable};
use redrive_core::state::job_slots::StoredJobSlots;
use redrive_core::state::{Held, Keys, StateEntry};
use redrive_core::worker::event::Dropped;
use redrive_core::worker::fate::Fate;
use redrive_core::worker::read::{EndLookup, FoundEnd, HeldLoad, LoadedHeld, RestoredTask};

const CASES: &str = include_str!("../../../../../tests/vectors/guard.json");
pub(super) const KEY: &str = "k";
/// The only value that [`as_decoded`] reads as a partial row.
pub(super) const PARTIAL: &str = r#"{"after":{"note":"__debezium_unavailable_value"}}"#;

/// Stands in for the codec of a pipeline with partial rows.
pub(super) fn as_decoded(mut record: Record) -> Record {
    let value = record.value.clone();
    set_completeness(&mut record, value.as_deref());
    record
}

fn set_completeness(record: &mut Record, value: Option<&[u8]>) {
    let completeness = if value == Some(PARTIAL.as_bytes()) {
        Completeness::Partial
    } else {
        Completeness::Complete
    };
    record.decoded = Some(Box::new(Ok(Decoded {
        completeness,
        ..record.fields().cloned().unwrap_or_default()
    })));
}

/// The test vectors.
pub(super) fn cases() -> Vec<serde_json::Value> {
    let cases: serde_json::Value = serde_json::from_str(CASES).unwrap();
    cases["cases"].as_array().unwrap().clone()
}

fn header_rev() -> Vec<Source> {
    vec![Source::Header(HeaderName::from_static("rev"))]
}

pub(super) fn latest() -> Latest {
    Latest {
        version: VersionSource::Fields(header_rev()),
        equal: Equal::Conflict,
        tombstone: TombstoneVersion::DeadLetter,
        retrying: WhileRetrying::Overtake,
        stale_output: None,
    }
}

/// Like [`latest`], and records wait behind a retry.
pub(super) fn latest_parked() -> Latest {
    Latest {
        retrying: WhileRetrying::Park,
        ..latest()
    }
}

pub(super) fn guarded(rules: Latest) -> Policy {
    let mut policy = once(policy(&[5]));
    policy.order.mode = OrderMode::Latest(rules);
    policy
}

pub(super) fn contiguous(gap_seconds: u64) -> Policy {
    let mut policy = once(policy(&[5]));
    policy.order.mode = OrderMode::Contiguous(Contiguous {
        version: header_rev(),
        gap_timeout: Duration::from_secs(gap_seconds),
        first: First::Any,
        stale_output: None,
    });
    policy
}

/// Records of a key are held while one of them is retried.
pub(super) fn parking() -> Policy {
    let mut policy = once(policy(&[5]));
    policy.order.mode = OrderMode::Key;
    policy
}

pub(super) fn versioned(offset: i64, version: impl ToString, value: Option<&str>) -> Record {
    let value = value.map(|value| Bytes::copy_from_slice(value.as_bytes()));
    let rev = Bytes::from(version.to_string());
    let headers = vec![Header {
        name: HeaderName::from_static("rev"),
        value: Some(rev),
    }];
    Record {
        value,
        headers,
        ..record(offset, KEY)
    }
}

/// The record as `redrive resend` copies it from this offset of the source.
pub(super) fn as_resend(mut record: Record, origin: &str) -> Record {
    let own = [
        ("origin-topic", "orders"),
        ("origin-partition", "0"),
        ("origin-offset", origin),
        ("origin-timestamp", "1"),
        ("replay-id", "resend-1"),
        ("replays", "1"),
    ];
    record.headers.extend(own.map(|(name, value)| Header {
        name: HeaderName::new(&format!("redrive-{name}")),
        value: Some(value.to_owned().into()),
    }));
    record
}

/// A worker with task 0, and its state topic.
pub(super) struct GuardFixture {
    pub(super) policy: Policy,
    /// Whether the next owner finds offsets that a tool has set.
    pub(super) is_reset: bool,
    pub(super) case_floor: Option<redrive_core::operator::case::CaseFloor>,
    /// The mark that the next owner finds, and the last one that was committed.
    pub(super) found_mark: Option<CommitMark>,
    pub(super) last_mark: Option<CommitMark>,
    /// The number of servers in the next owner's routes.
    pub(super) servers: usize,
    pub(super) worker: Worker,
    /// The committed writes to the state topic.
    pub(super) state: Vec<Write>,
    /// How many entries each reload has read.
    pub(super) reloads: Vec<usize>,
    pub(super) offsets: BTreeMap<Lane, Offset>,
    /// The end offset of the source that the next owner finds.
    pub(super) source_end: Offset,
    /// The deferred records that the next owner finds.
    pub(super) deferred: DeferredRecords,
    /// The finished offsets of the source that the next owner finds.
    pub(super) finished: FinishedOffsets,
    pub(super) fates: Vec<Fate>,
    /// All other reports.
    pub(super) reports: Vec<Report>,
    /// The lane of each fate.
    lanes: Vec<Lane>,
    /// The committed writes to the output and to the dead letter topic.
    pub(super) outputs: Vec<Write>,
    pub(super) letters: Vec<Write>,
    /// The committed writes to the cases topic.
    pub(super) case_writes: Vec<Write>,
    /// The retries in the tier, by source offset.
    pub(super) copies: BTreeMap<String, Record>,
}

impl GuardFixture {
    pub(super) fn new(policy: Policy) -> Self {
        let offsets = policy.topic_lanes().map(|lane| (lane, Offset(0))).collect();
        let worker = Worker::new(policy.clone());
        let mut fixture = Self {
            policy,
            is_reset: false,
            case_floor: None,
            found_mark: None,
            last_mark: None,
            servers: 1,
            worker,
            state: Vec::new(),
            reloads: Vec::new(),
            offsets,
            source_end: Offset(0),
            deferred: DeferredRecords::default(),
            finished: FinishedOffsets::default(),
            fates: Vec::new(),
            reports: Vec::new(),
            lanes: Vec::new(),
            copies: BTreeMap::new(),
            outputs: Vec::new(),
            letters: Vec::new(),
            case_writes: Vec::new(),
        };
        fixture.reassign();
        fixture
    }

    /// Replaces the worker with a new one that restores from Kafka.
    pub(super) fn reassign(&mut self) {
        let millis = self.worker.millis;
        self.worker = Worker::with_servers(self.policy.clone(), self.servers);
        self.worker.millis = millis;
        self.worker.checkpoint_only = EndedBy::Fixture;
        self.worker.handle(Input::Assigned(vec![P]));
        let found = self.restored();
        let epoch = self.worker.epoch();
        self.worker.handle(Input::Restored(RestoredTask {
            partition: P,
            epoch,
            found: Box::new(found),
        }));
    }

    pub(super) fn restored(&self) -> Restored {
        let keys = self
            .policy
            .order
            .keeps_state()
            .then(|| Box::new(self.keys()));
        let lanes = self
            .policy
            .topic_lanes()
            .map(|lane| LaneStart::Committed(self.offsets[&lane]))
            .collect();
        let mut finished = RestoredFinished::default();
        finished.deferrals.records = self.deferred.clone();
        finished.lanes.insert(Lane::Source, self.finished.clone());
        Restored {
            finished,
            mark: self.found_mark,
            initial_partitions: InitialPartitionCount(1),
            lanes,
            topics: Vec::new(),
            keys,
            ends: vec![self.source_end],
            is_mark_missing: self.is_reset,
            case_floor: self.case_floor,
            job_slots: job_slots_in(&self.state),
            ..Restored::default()
        }
    }

    /// The key state that a new owner reads.
    pub(super) fn keys(&self) -> Keys {
        let mut keys = Keys::for_order(KeyHasher::new(1), &self.policy.order);
        for (
            offset,
            Write {
                key,
                value,
                headers,
                ..
            },
        ) in (0..).zip(&self.state)
        {
            let other = keys.take_record(Offset(offset), key.as_deref(), value.as_deref(), || {
                headers.to_vec()
            });
            assert!(matches!(
                other.unwrap(),
                None | Some(
                    StateEntry::Deferred(_)
                        | StateEntry::JobSlot(_)
                        | StateEntry::Withdrawn(..)
                        | StateEntry::PausedTenants
                )
            ));
            assert_eq!(keys.unreadable(), None);
        }
        keys
    }

    pub(super) fn versions(&self) -> VersionTable {
        self.keys().versions
    }

    pub(super) fn applied(&self) -> Option<i64> {
        let versions = self.versions();
        versions
            .get(versions.hash(KEY.as_bytes()))
            .map(|entry| entry.version.0)
    }

    /// The versions in the output, if the handler echoes them.
    pub(super) fn effects(&self) -> Vec<i64> {
        let version =
            |write: &Write| String::from_utf8(write.value.clone().unwrap().to_vec()).unwrap();
        self.outputs
            .iter()
            .map(|write| version(write).parse().unwrap())
            .collect()
    }

    /// The positions of the key's held records.
    pub(super) fn held(&self) -> Vec<i64> {
        self.keys().held.keys().map(|(_, index)| index).collect()
    }

    pub(super) fn apply(&mut self, version: i64) {
        let offset = self.offsets[&Lane::Source].0;
        self.fetch(
            Lane::Source,
            versioned(offset, version, Some(&format!("value-{version}"))),
        );
        self.commit_floor();
        self.worker.answer(done());
        self.commit();
        self.fates.clear();
        self.lanes.clear();
        self.outputs.clear();
    }

    pub(super) fn fetch(&mut self, lane: Lane, mut record: Record) {
        if self.policy.partial_rows {
            record = as_decoded(record);
        }
        self.worker.fetch(lane, vec![record]);
    }

    /// Fetches the next record of the source.
    pub(super) fn arrives(&mut self, version: i64, value: Option<&str>) {
        let offset = self.offsets[&Lane::Source].0;
        self.fetch(Lane::Source, versioned(offset, version, value));
    }

    /// Fetches the retry of the record at this source offset.
    pub(super) fn retry_arrives(&mut self, origin: i64) {
        self.worker.wait(10_000);
        let copy = self.copies.remove(&origin.to_string()).unwrap();
        self.is_due(copy);
    }

    /// The reasons of the dead letters, with their source offsets.
    pub(super) fn dead(&self) -> Vec<(String, i64)> {
        let of = |write: &Write| {
            let origin = header(&write.headers, "redrive-origin-offset")
                .unwrap()
                .parse()
                .unwrap();
            (header(&write.headers, "redrive-reason").unwrap(), origin)
        };
        self.letters.iter().map(of).collect()
    }

    /// Fetches the next record of the tier.
    pub(super) fn is_due(&mut self, copy: Record) {
        let tier = Lane::Tier(TierIndex(0));
        let offset = self.offsets[&tier];
        self.fetch(tier, Record { offset, ..copy });
    }

    /// Completes and commits deliveries until nothing is left to do.
    pub(super) fn run(&mut self, mut answer: impl FnMut(&Delivery) -> Outcome) {
        self.run_filtering(|delivery| Some(answer(delivery)));
    }

    /// Like [`Self::run`]. The filter excludes a record for which `answer` returns `None`.
    pub(super) fn run_filtering(&mut self, mut answer: impl FnMut(&Delivery) -> Option<Outcome>) {
        loop {
            self.answer_ends();
            self.answer_reloads();
            if let Some(delivery) = self.worker.deliveries.first() {
                if let Some(outcome) = answer(delivery) {
                    self.worker.answer(outcome);
                } else {
                    let id = self.worker.deliveries.remove(0).id;
                    self.worker.handle(Input::ExecutionExcluded(id));
                }
            } else if !self.worker.transactions.is_empty() {
                self.commit();
            } else {
                let before = self.worker.others.len();
                self.worker.wait(100);
                self.drain_reports();
                if self.worker.deliveries.is_empty()
                    && self.worker.transactions.is_empty()
                    && self.worker.others.len() == before
                {
                    return;
                }
            }
        }
    }

    /// Responds that the source ends at the current read position.
    pub(super) fn answer_ends(&mut self) {
        let asked = |action: &mut Output| {
            matches!(
                action,
                Output::FindEnd(EndLookup {
                    lane: Lane::Source,
                    ..
                })
            )
        };
        if self.worker.others.extract_if(.., asked).count() > 0 {
            let epoch = self.worker.epoch();
            let end = self.offsets[&Lane::Source];
            self.worker.handle(Input::EndOffset(FoundEnd {
                partition: P,
                epoch,
                lane: Lane::Source,
                end,
            }));
        }
    }

    /// Returns the requested entries of the state topic.
    pub(super) fn answer_reloads(&mut self) {
        let asked = |action: &Output| matches!(action, Output::LoadHeld(_));
        while let Some(index) = self.worker.others.iter().position(asked)
            && let Output::LoadHeld(HeldLoad {
                partition,
                epoch,
                offsets,
            }) = self.worker.others.remove(index)
        {
            self.reloads.push(offsets.len());
            let there = (0..)
                .zip(&self.state)
                .filter(|(offset, _)| offsets.contains(&Offset(*offset)));
            let mut entries: Vec<_> = there
                .map(|(offset, write)| as_record(write, offset))
                .collect();
            for entry in entries.iter_mut().filter(|_| self.policy.partial_rows) {
                let stored = entry.clone();
                set_completeness(entry, Held::in_entry(&stored).unwrap().value);
            }
            self.worker.handle(Input::HeldLoaded(LoadedHeld {
                partition,
                epoch,
                entries,
            }));
        }
    }

    /// Commits the open transaction.
    pub(super) fn commit(&mut self) -> Transaction {
        let Transaction { id, writes, .. } = &self.worker.transactions[0];
        let indexes = (0..writes.len()).filter(|index| writes[*index].target == Target::State);
        let offsets = indexes
            .zip((0..).map(Offset).skip(self.state.len()))
            .collect();
        self.worker.handle(Input::Stored {
            transaction: *id,
            offsets,
        });
        let transaction = self.worker.end(TransactionResult::Committed);
        self.note(&transaction);
        transaction
    }

    /// Commits the transaction that a call waits for, if there is one.
    pub(super) fn commit_floor(&mut self) {
        if self
            .worker
            .transactions
            .first()
            .is_some_and(|transaction| transaction.records == 0)
        {
            self.commit();
        }
    }

    /// Commits until nothing is left.
    pub(super) fn commit_all(&mut self) {
        self.worker.wait(100);
        while !self.worker.transactions.is_empty() {
            self.commit();
            self.worker.wait(100);
        }
    }

    /// The broker refuses the first output of the open transaction.
    pub(super) fn refuse_the_output(&mut self) {
        self.refuse(Target::Output);
    }

    /// The broker refuses the first write to a target in the open transaction.
    pub(super) fn refuse(&mut self, target: Target) {
        let index = self.worker.transactions[0]
            .writes
            .iter()
            .position(|write| write.target == target);
        self.worker
            .end(TransactionResult::Aborted(AbortCause::Refused {
                target,
                partition: P,
                defect: RecordDefect::TooLarge,
                suspects: Suspects::Each(vec![index.unwrap()]),
                detail: "too large".to_owned(),
            }));
    }

    fn note(&mut self, transaction: &Transaction) {
        for write in &transaction.writes {
            match write.target {
                Target::State => self.state.push(write.clone()),
                Target::Output => self.outputs.push(write.clone()),
                Target::DeadLetter => self.letters.push(write.clone()),
                Target::Cases => self.case_writes.push(write.clone()),
                Target::Tier(_) => {
                    let origin = header(&write.headers, "redrive-origin-offset").unwrap();
                    self.copies.insert(origin, as_record(write, 0));
                }
                _ => {}
            }
        }
        self.last_mark = Some(transaction.tasks[0].mark);
        self.offsets
            .extend(transaction.tasks[0].offsets.iter().copied());
        self.drain_reports();
    }

    fn drain_reports(&mut self) {
        let report =
            |action: &mut Output| matches!(action, Output::Report(_) | Output::Committed(_));
        for action in self.worker.others.extract_if(.., report) {
            match action {
                Output::Committed(committed) => {
                    for ((_, lane, fate), count) in committed.counts {
                        self.fates.extend((0..count).map(|_| fate.clone()));
                        self.lanes.extend((0..count).map(|_| lane));
                    }
                }
                Output::Report(Report::InvariantViolated(breach)) => panic!("{breach}"),
                Output::Report(report) => self.reports.push(report),
                _ => {}
            }
        }
    }
}

/// The slots that a new owner reads after these writes.
pub(super) fn job_slots_in<'a>(writes: impl IntoIterator<Item = &'a Write>) -> StoredJobSlots {
    let mut slots = StoredJobSlots::default();
    for write in writes
        .into_iter()
        .filter(|write| write.target == Target::State)
    {
        if let Ok(StateEntry::JobSlot(id)) = StateEntry::read(write.key.as_deref(), None) {
            slots.set(id, write.value.as_deref());
        }
    }
    slots
}

/// A handler that outputs the version of its record.
pub(super) fn echo(delivery: &Delivery) -> Outcome {
    let value = header(&delivery.envelope.foreign.clone().into(), "rev").map(Bytes::from);
    Outcome::Done(vec![OutputRecord::new(OutputName::Main, None, value)])
}

/// The retry that a transaction writes.
pub(super) fn copy_in(transaction: &Transaction, offset: i64) -> Record {
    let write = transaction
        .writes
        .iter()
        .find(|write| matches!(write.target, Target::Tier(_)))
        .unwrap();
    as_record(write, offset)
}

pub(super) fn as_record(write: &Write, offset: i64) -> Record {
    Record {
        offset: Offset(offset),
        timestamp: write.timestamp.unwrap(),
        key: write.key.clone(),
        value: write.value.clone(),
        headers: write.headers.to_vec(),
        unnamed_headers: 0,
        decoded: None,
    }
}

pub(super) fn word(fate: &Fate) -> &'static str {
    match fate {
        Fate::Emit => "APPLIED",
        Fate::Filtered => "FILTERED",
        Fate::Retry(_) => "RETRY",
        Fate::Hold => "DEFERRED",
        Fate::Drop(Dropped::Stale) => "STALE",
        Fate::Drop(Dropped::Duplicate) => "DUPLICATE",
        Fate::DeadLetter(verdict) if verdict.reason == Reason::VersionConflict => "QUARANTINED",
        Fate::DeadLetter(verdict) if verdict.reason == Reason::VersionBeforeFirst => "BEFORE_FIRST",
        other => panic!("{other:?}"),
    }
}

/// Whether the worker is replaced after each record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owners {
    One,
    OneEach,
}

pub(super) fn play(case: &serde_json::Value, lives: Owners) {
    let name = case["name"].as_str().unwrap();
    let mut fixture = GuardFixture::new(match case["mode"].as_str().unwrap() {
        "latest" => guarded(latest()),
        "contiguous" => contiguous(case["gap_timeout"].as_u64().unwrap()),
        _ => once(policy(&[5])),
    });
    if let Some(start) = case["start"].as_i64() {
        fixture.apply(start);
    }
    let mut verdicts = Vec::new();
    let mut origins = BTreeMap::new();
    let begun = fixture.worker.millis;
    for arrival in case["arrivals"].as_array().unwrap() {
        let at = begun + arrival["at"].as_u64().unwrap() * 1_000;
        fixture
            .worker
            .wait(at.saturating_sub(fixture.worker.millis));
        if let Some(until) = arrival["stopped_until"].as_u64() {
            fixture.worker.millis = begun + until * 1_000;
            fixture.reassign();
            continue;
        }
        if lives == Owners::OneEach {
            fixture.reassign();
        }
        let expected = arrival["outcome"].as_str();
        let version = arrival["version"].as_i64().or(arrival["retry_of"].as_i64());
        if let Some(version) = version {
            let retried = arrival.get("retry_of").is_some();
            let lane = if retried {
                Lane::Tier(TierIndex(0))
            } else {
                Lane::Source
            };
            if retried {
                fixture.worker.wait(10_000);
                let copy = fixture.copies.remove(&origins[&version]).unwrap();
                fixture.is_due(copy);
            } else {
                origins.insert(version, fixture.offsets[&Lane::Source].to_string());
                let own = format!("value-{version}");
                let value = arrival
                    .get("value")
                    .map_or(Some(own.as_str()), |value| value.as_str());
                fixture.arrives(version, value);
            }
            if expected == Some("transient") {
                fixture.worker.answer(fails(Class::Transient));
            }
            let before = fixture.fates.len();
            fixture.run(echo);
            let index = fixture
                .lanes
                .iter()
                .skip(before)
                .position(|of| *of == lane)
                .unwrap();
            verdicts.push(match &fixture.fates[before + index] {
                // A duplicate of a held record.
                Fate::Drop(Dropped::Duplicate) if fixture.held().contains(&version) => "DEFERRED",
                fate => word(fate),
            });
        }
        fixture.run(echo);
    }
    if lives == Owners::OneEach && case.get("quarantined").is_some() {
        // Time on the gap clock that no transaction has saved is waited for again.
        fixture
            .worker
            .wait(case["gap_timeout"].as_u64().unwrap() * 1_000);
        fixture.run(echo);
    }
    let list = |name: &str| -> Vec<i64> {
        case[name]
            .as_array()
            .into_iter()
            .flatten()
            .map(|entry| entry.as_i64().unwrap())
            .collect()
    };
    let expected: Vec<&str> = case["verdicts"]
        .as_array()
        .unwrap()
        .iter()
        .map(|word| word.as_str().unwrap())
        .collect();
    assert_eq!(verdicts, expected, "{name} {lives:?}");
    assert_eq!(fixture.effects(), list("effects"), "{name} {lives:?}");
    if let Some(applied) = case["applied"].as_i64() {
        assert_eq!(fixture.applied(), Some(applied), "{name} {lives:?}");
        assert_eq!(fixture.held(), list("held"), "{name} {lives:?}");
    }
    let version = |write: &Write| header(&write.headers, "redrive-version")?.parse().ok();
    let gone: Vec<i64> = fixture
        .letters
        .iter()
        .filter(|write| header(&write.headers, "redrive-reason").as_deref() == Some("version-gap"))
        .filter_map(version)
        .collect();
    assert_eq!(gone, list("quarantined"), "{name} {lives:?}");
}
