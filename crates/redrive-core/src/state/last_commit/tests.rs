use super::*;
use crate::record::Record;
use crate::record::position::TierIndex;
use crate::state::finished::FinishedField;
use crate::state::write_log::{Destination, LastWrite};

const TIER: Lane = Lane::Tier(TierIndex(0));
const EARLIER: Timestamp = Timestamp::from_millis(4_000);
const AT: Timestamp = Timestamp::from_millis(5_000);
const NOW: Timestamp = Timestamp::from_millis(9_000);
const PREVIOUS: &str = "2 seq=16 by=00000000000000ab of=6 held=2 tiers=1:3 topology=1.2.3";

fn scope() -> CommitScope {
    let mut summary = CommitSummary::empty(AT);
    for source in [Some(Offset(12)), None, Some(Offset(10))] {
        summary.add_record(source);
    }
    CommitScope::new(TransactionId(7), &summary)
}

fn log_word() -> String {
    let mut log = WriteLog::EMPTY;
    log.add(CommitSummary::empty(AT), &[]);
    log.to_word().unwrap()
}

fn history() -> CommitHistory {
    let mut history = CommitHistory {
        log: WriteLog::EMPTY,
        lanes: LaneCommits::new(),
    };
    history.set_committed(
        Lane::Source,
        Offset(10),
        &format!("{PREVIOUS} {}", log_word()),
    );
    history.set_committed(TIER, Offset(4), "1 topology=1.2.3");
    history
}

/// The metadata of a lane after the commit of [`scope`].
fn committed(lane: Lane, offset: i64, text: &str) -> (Lane, (Offset, String)) {
    let words = history().words(lane, &scope());
    (
        lane,
        (Offset(offset), format!("{text} {}{words}", log_word())),
    )
}

fn record(offset: i64, at: Timestamp, key: &'static str, value: Option<&'static str>) -> Record {
    Record {
        offset: Offset(offset),
        timestamp: at,
        key: Some(key.into()),
        value: value.map(Bytes::from),
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

#[test]
fn the_stored_forms_are_these() {
    assert_eq!(
        history().words(Lane::Source, &scope()),
        " before=5000:10:2|seq=16|by=00000000000000ab|of=6|held=2|tiers=1:3|topology=1.2.3 took=7:5000:3:10:13"
    );
    let entry = CommitEntry {
        follows: history().mark().unwrap().id(),
        scope: scope(),
    };
    let (key, value) = entry.encode();
    assert_eq!(key, b"\0\0\0\x01t\0\0\0\x06commit"[..]);
    assert_eq!(value, b"\x01ab:16:7:5000:3:10:13"[..]);
    assert_eq!(CommitEntry::from_value(&value), Some(entry));
}

#[test]
fn the_previous_metadata_does_not_leak_into_the_mark() {
    let text = "1 seq=17 by=00000000000000ab of=6";
    let (_, (_, metadata)) = committed(Lane::Source, 13, text);
    assert_eq!(metadata.parse::<CommitMark>(), text.parse());
    assert_eq!(FinishedField::read(&metadata), Ok(FinishedField::default()));
    assert_eq!(NamedRecords::read(&metadata).unwrap().scope, scope());
    let mut next = history();
    next.set_committed(Lane::Source, Offset(13), &metadata);
    assert_eq!(next.lanes[&Lane::Source], (Offset(13), text.to_owned()));
}

#[test]
fn an_earlier_copy_does_not_pass_for_the_named_one_after_the_clock_has_stepped_back() {
    let tier = TopicName::new("tier");
    let copy = |at| record(0, at, "key", Some("value"));
    let to = Destination::new(&tier, Partition(0));
    let write = LastWrite::Own(to, Digest::of_record(&copy(AT)));
    let mut log = WriteLog::EMPTY;
    for at in [EARLIER, NOW, AT] {
        log.add(CommitSummary::empty(at), &[write]);
    }
    let metadata = format!("1 {} {TOOK}{}", log.to_word().unwrap(), scope());

    let named = NamedRecords::read(&metadata).unwrap().in_own_topic(&tier);

    let matches = [EARLIER, NOW, AT].map(|at| named[&Partition(0)].matches(&copy(at)));
    assert_eq!(matches, [false, false, true]);
}

#[test]
fn the_state_is_ahead_only_of_the_mark_that_its_commit_should_have_replaced() {
    let previous = history().mark().unwrap();
    let entry = CommitEntry {
        follows: previous.id(),
        scope: scope(),
    };
    assert!(entry.is_ahead_of(&previous));
    // After a reset of the offsets, the numbers begin again.
    for text in [
        "1 seq=17 by=ab of=6",
        "1 seq=1 by=cd of=6",
        "1 seq=16 by=cd of=6",
    ] {
        assert!(!entry.is_ahead_of(&text.parse().unwrap()), "{text}");
    }
}

#[test]
fn an_undo_restores_the_lanes_of_the_torn_commit_under_a_new_mark() {
    let earlier = (Offset(2), "1 writes=1 before=4000:1:1".to_owned());
    let offsets = LaneCommits::from([
        committed(Lane::Source, 13, "1 seq=17 by=00000000000000ab of=6"),
        committed(TIER, 6, "1"),
        (Lane::Replay, earlier),
    ]);
    let undo = Undo::new(scope(), UndoneEntries::new(&scope()), NOW);
    let log = log_word();
    let source = format!("2 seq=17 by=0000000000000000 of=6 held=2 topology=1.2.3 {log}");
    assert_eq!(
        undo.offsets(&offsets),
        LaneCommits::from([
            (Lane::Source, (Offset(10), source)),
            (TIER, (Offset(4), format!("1 topology=1.2.3 {log}"))),
        ])
    );
}

#[test]
fn an_undo_deletes_the_keys_of_the_last_commit_and_writes_their_previous_values_in_order() {
    let mut entries = UndoneEntries::new(&scope());
    let earlier = CommitEntry {
        follows: (WriterId(0xab), Sequence(15)),
        scope: CommitScope {
            transaction: TransactionId(0),
            ..scope()
        },
    };
    let (key, value) = earlier.encode();
    for record in [
        record(0, AT, "same time, earlier commit", Some("kept")),
        Record {
            key: Some(key),
            value: Some(value),
            ..record(0, AT, "", None)
        },
        record(1, EARLIER, "version", Some("1")),
        record(2, EARLIER, "held", Some("body")),
        record(3, EARLIER, "deleted", Some("old")),
        record(4, EARLIER, "deleted", None),
        record(5, AT, "held", None),
        record(6, AT, "version", Some("2")),
        record(7, AT, "deleted", Some("new")),
        record(8, NOW, "of an operator", Some("kept")),
    ] {
        entries.add(record);
    }
    let mut writes = Undo::new(scope(), entries, NOW).state;
    assert_eq!(writes.pop().unwrap().key.unwrap(), Setting::Commit.key());
    assert_eq!(
        writes,
        [
            record(0, NOW, "deleted", None),
            record(0, NOW, "held", None),
            record(0, NOW, "version", None),
            record(1, NOW, "version", Some("1")),
            record(2, NOW, "held", Some("body")),
        ]
    );
}

#[test]
fn an_undo_gives_a_changed_case_its_previous_state_and_keeps_a_new_one() {
    let mut entries = UndoneEntries::new(&scope());
    for record in [
        record(0, EARLIER, "a1", Some("open")),
        record(1, EARLIER, "a2", Some("replaying")),
        record(2, AT, "a3", Some("recovered")),
        record(3, AT, "b1", Some("open")),
    ] {
        entries.add(record);
    }
    assert_eq!(
        entries.into_case_writes(|record| record.key.as_ref()?.first().copied(), NOW),
        [
            record(0, NOW, "a3", None),
            record(1, NOW, "a2", Some("replaying"))
        ]
    );
}

#[test]
fn a_topic_that_replaces_timestamps_is_recognised_by_the_commit_entry() {
    let follows = history().mark().unwrap().id();
    let (key, value) = CommitEntry {
        follows,
        scope: scope(),
    }
    .encode();
    for (at, has_others) in [(AT, false), (NOW, true)] {
        let mut entries = UndoneEntries::new(&scope());
        entries.add(Record {
            key: Some(key.clone()),
            value: Some(value.clone()),
            ..record(0, at, "", None)
        });
        assert_eq!(entries.has_other_timestamps(), has_others);
    }
}
