//! The state that 0.4.0 introduced. The expected values follow from `open_work::leave_state`.

use bytes::Bytes;
use redrive_core::ingest;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::report::{FailureReport, HistoryId, Returned};
use redrive_core::record::headers::{input, job, read_held};
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::record::source_key;
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::state::deferred::{DeferredSummary, SourceId, read_body};
use redrive_core::state::job_slots::{JobSlotId, StoredJobSlots};
use redrive_core::state::returns::{StoredReturns, content_hash, history};
use redrive_core::state::write_log::{Destination, Digest, WriteLog};
use redrive_core::state::{Held, StateEntry};
use redrive_core::time::Timestamp;
use redrive_core::worker::copier::{self, CopyMark, StartProgress};
use redrive_testkit::compat::release::Release;

use super::Baseline;
use crate::decode;
use crate::records::{COPIER_OFFSETS, OFFSETS, Stored};

const RELEASED: Baseline = Baseline(Release::V0_4);

fn text(bytes: Option<&[u8]>) -> &str {
    bytes.map_or("null", |bytes| str::from_utf8(bytes).unwrap())
}

fn with_value(topic: &str, value: &str) -> Stored {
    let mut records = RELEASED.topic(topic).into_iter();
    records
        .find(|record| text(record.value.as_deref()) == value)
        .unwrap()
}

fn event_id(record: &Stored) -> Bytes {
    let header = record
        .headers
        .iter()
        .find(|(name, _)| name == "redrive-event-id");
    header.unwrap().1.clone().unwrap()
}

fn state_entry(record: &Stored) -> StateEntry<'_> {
    StateEntry::read(record.key.as_deref(), record.value.as_deref()).unwrap()
}

/// Reads the record with this value from the pipeline's source or input topic, as its task does.
fn consumed(pipeline: &str, value: &str) -> Envelope {
    let pipeline = RELEASED.pipeline(pipeline);
    let record = with_value(pipeline.source.as_str(), value);
    let position = Origin {
        topic: pipeline.source,
        partition: Partition(record.partition),
        offset: Offset(record.offset),
    };
    let (envelope, result) =
        ingest::envelope(decode::record(&record), None, position, &pipeline.policy);
    assert!(result.is_ok());
    envelope
}

#[test]
fn released_copies_keep_their_origins_and_their_input_partitions() {
    let sources = RELEASED.pipeline("tables").policy.sources.unwrap();
    for (value, origin) in [
        ("fail first", "shop-legacy/0/0"),
        ("accept held", "shop-legacy/0/1"),
        ("accept copied", "shop-legacy/0/2"),
        ("accept other", "shop-db-items/0/0"),
    ] {
        let copy = consumed("tables", value);
        assert_eq!(copy.origin.to_string(), origin);
        let placed = copier::place(
            sources.placement,
            &copy.origin,
            Some(b"row"),
            sources.partitions,
        );
        assert_eq!(placed, input::position(&copy).partition);
    }
}

#[test]
fn released_copier_marks_are_read_and_match_the_same_list() {
    for (topic, copied) in [
        ("shop-legacy", 3),
        ("shop-db-items", 1),
        ("shop-billing-dlt", 3),
    ] {
        let (offset, metadata) = RELEASED.commit(COPIER_OFFSETS, topic);
        let mark = CopyMark::read(&metadata).unwrap();
        assert_eq!(
            (offset, mark.first_count.get(), mark.merged_from),
            (copied, 2, None)
        );
        assert!(mark.topic.is_some());
    }
    for name in ["tables", "billing"] {
        let pipeline = RELEASED.pipeline(name);
        let (_, mark) = RELEASED.commit(COPIER_OFFSETS, pipeline.source.as_str());
        let sources = pipeline.policy.sources.unwrap();
        assert_eq!(
            StartProgress::of(Some(&mark), &sources.list),
            StartProgress::Stored
        );
    }
}

#[test]
fn a_released_held_copy_is_restored_behind_its_blocker() {
    let copy = with_value("shop.tables.input", "accept held");
    let tasks = RELEASED.tasks("tables");
    let task = &tasks[usize::try_from(copy.partition).unwrap()];
    assert_eq!((task.held.len(), task.misfits()), (1, 0));
    let ((key, _), entry) = task.held.iter().next().unwrap();
    assert_eq!(key, source_key::join("shop-legacy", b"row").to_vec());
    assert_eq!(task.blockers.get(&key).unwrap().waiting.len(), 1);

    let mut state = RELEASED.topic("shop.tables.state").into_iter();
    let stored =
        state.find(|record| (record.partition, record.offset) == (copy.partition, entry.offset.0));
    let record = decode::record(&stored.unwrap());
    let held = Held::in_entry(&record)
        .unwrap()
        .envelope(record.headers.clone())
        .unwrap();
    assert_eq!(text(held.value.as_deref()), "accept held");
    assert_eq!(held.origin.to_string(), "shop-legacy/0/1");
    assert_eq!(input::offset(&held), Offset(copy.offset));
}

#[test]
fn a_released_failure_report_is_read_from_the_input_topic() {
    let copy = decode::record(&with_value("shop.billing.input", "waiting"));
    let report = FailureReport::read(&copy.headers).unwrap();
    assert_eq!(report.class.as_str(), "transient");
    assert_eq!(report.reason.as_str(), "declined");
    assert_eq!(report.detail, "declined: not charged");
    assert!(!report.is_repeat());
}

#[test]
fn released_returns_match_their_state_entries() {
    let mut entries = StoredReturns::default();
    for record in RELEASED.topic("shop.billing.state") {
        if let StateEntry::Return(id) = state_entry(&record) {
            entries.set(id, record.value.as_deref());
        }
    }
    let topic = TopicName::new("shop-billing-retry");
    for (value, origin) in [
        ("returned", "shop-billing-dlt/0/0"),
        ("replayed", "shop-billing-dlt/0/1"),
    ] {
        let record = decode::record(&with_value(topic.as_str(), value));
        let Returned::As(token) = Returned::of(&record.headers, None, &topic) else {
            panic!("no token in {record:?}");
        };
        let failure = consumed("billing", value);
        assert_eq!(token.history, HistoryId::of(&failure));
        let entry = &entries.0[&token.history];
        assert_eq!(
            (entry.returns, entry.confirmed, entry.is_open),
            (1, 0, true)
        );
        assert_eq!((token.number, token.check), (1, entry.check(1)));
        assert_eq!(entry.fingerprint, content_hash(&failure));

        let mut next_failure = consumed("billing", "waiting");
        history::apply(entry.history.as_ref().unwrap(), &mut next_failure).unwrap();
        assert_eq!(next_failure.origin.to_string(), origin);
    }
}

#[test]
fn released_open_jobs_keep_their_locations_and_slots() {
    let mut slots = StoredJobSlots::default();
    for record in RELEASED.topic("shop.videos.state") {
        if let StateEntry::JobSlot(id) = state_entry(&record) {
            slots.set(id, record.value.as_deref());
        }
    }
    assert_eq!(slots.0.len(), 2);
    for name in ["first", "second"] {
        let record = decode::record(&with_value("shop.videos.retry.1h", name));
        let envelope = read_held(&record).unwrap();
        let location = job::location(&envelope).unwrap();
        assert!(location.as_str().ends_with(&format!("/jobs/{name}")));
        assert!(slots.0[&JobSlotId::of(&envelope)] > record.timestamp);
    }
    let (_, metadata) = RELEASED.commit(OFFSETS, "shop-videos");
    let summary = metadata.parse::<CommitMark>().unwrap().jobs.unwrap();
    assert_eq!((summary.open, summary.is_full), (2, true));
}

#[test]
fn released_deferred_records_are_restored_from_journals_and_bodies() {
    let (_, metadata) = RELEASED.commit(OFFSETS, "shop-customers");
    let summary = DeferredSummary::read(&metadata).unwrap();
    assert_eq!((summary.count, summary.first), (8, Offset(1)));
    let source = SourceId::new(&TopicName::new("shop-customers"), None);
    let restored = RELEASED.deferrals(0).restore(source, Some(summary));
    assert_eq!((restored.lost, restored.journals.len()), (0, 1));
    let offsets = restored.records.iter().map(|record| record.offset.0);
    assert_eq!(Vec::from_iter(offsets), [1, 2, 3, 4, 5, 6, 7]);
    assert!(
        restored
            .records
            .iter_all()
            .all(|record| record.tenant.as_str() == "acme")
    );

    let state = RELEASED.topic("shop.customers.state");
    let bodies = restored.records.bodies().values();
    assert_eq!(
        summary.stored_due,
        bodies.clone().map(|body| body.due).min()
    );
    let stored = bodies.map(|body| {
        let entry = state
            .iter()
            .find(|entry| (entry.partition, entry.offset) == (0, body.at.0));
        let record = read_body(decode::record(entry.unwrap())).unwrap();
        let origin = read_held(&record).unwrap().origin;
        format!(
            "{origin} {}: {}",
            text(record.key.as_deref()),
            text(record.value.as_deref())
        )
    });
    assert_eq!(
        Vec::from_iter(stored),
        [
            "shop-customers/0/0 key: fail key acme",
            "shop-customers/0/7 deleted: null"
        ]
    );
}

#[test]
fn a_released_write_log_names_the_last_write_to_a_tier() {
    let (_, metadata) = RELEASED.commit(OFFSETS, "shop-videos");
    let log = WriteLog::read(&metadata).unwrap();
    let tier = TopicName::new("shop.videos.retry.1h");
    let own = [Destination::new(&tier, Partition(0))];
    assert!(
        log.cut((&own, &[]), |_| None).is_some(),
        "it covers all commits"
    );
    let last = with_value(tier.as_str(), "second");
    let is_named = |value: &[u8]| {
        let digest = || Digest::of(last.key.as_deref(), Some(value), Some(&event_id(&last)[..]));
        let written = Timestamp::from_millis(last.timestamp);
        log.reached_with(Destination::new(&tier, Partition(0)), written, digest)
            .is_some()
    };
    assert!(is_named(b"second") && !is_named(b"another"));
}

#[test]
fn released_content_ids_are_derived_from_the_same_records() {
    for (pipeline, value) in [("tables", "fail first"), ("customers", "fail key acme")] {
        let released = event_id(&with_value(&format!("shop.{pipeline}.retry.1h"), value));
        assert!(released.starts_with(b"c1-"));
        let policy = RELEASED.pipeline(pipeline).policy;
        assert_eq!(
            policy.default_id.of(&consumed(pipeline, value)),
            Some(released)
        );
    }
}

#[test]
fn released_topology_settings_and_hashes_match_the_same_topology() {
    for pipeline in ["tables", "billing", "customers"] {
        RELEASED.assert_same_topology(pipeline);
    }
}
