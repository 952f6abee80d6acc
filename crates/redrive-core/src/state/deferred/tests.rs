use bytes::Bytes;

use super::*;
use crate::config::tenant::LONGEST_TENANT;
use crate::record::headers::salvage_envelope;
use crate::record::position::{Origin, TopicId, TopicName};
use crate::state::{StateEntry, held_key, is_held_key};
use crate::time::Timestamp;

fn source(id: u8) -> SourceId {
    SourceId::new(&TopicName::new("orders"), Some(TopicId([id; 16])))
}

fn chunk(records: &[(i64, &str, Option<&str>)]) -> Chunk {
    let mut chunk = Chunk::default();
    for (offset, tenant, key) in records {
        chunk.insert(Deferred {
            offset: Offset(*offset),
            tenant: &Tenant::from(*tenant),
            key: key.map(|key| KeyDigest::of(key.as_bytes())),
        });
    }
    chunk
}

fn entry(records: &[(i64, &str, Option<&str>)]) -> (Bytes, Option<Bytes>) {
    chunk_entry(
        ChunkId::of(Offset(records[0].0)),
        &chunk(records),
        source(1),
    )
}

fn record((key, value): (Bytes, Option<Bytes>)) -> Record {
    Record {
        offset: Offset(0),
        timestamp: Timestamp::from_millis(0),
        key: Some(key),
        value,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

/// A tombstone of the key `k`.
fn body(position: Offset) -> (Bytes, Option<Bytes>) {
    body_due(position, 9)
}

fn body_due(position: Offset, due: i64) -> (Bytes, Option<Bytes>) {
    let origin = Origin::read("orders/0/1").unwrap();
    let listed = Deferred {
        offset: position,
        tenant: &"a".into(),
        key: None,
    };
    body_entry(
        listed,
        &salvage_envelope(record(("k".into(), None)), origin),
        Timestamp::from_millis(due),
    )
}

fn stored(entries: &[(Bytes, Option<Bytes>)]) -> StoredDeferrals {
    let mut stored = StoredDeferrals::default();
    for (offset, (key, value)) in (0..).zip(entries) {
        stored.take(Offset(offset), Some(key), value.as_deref());
    }
    stored
}

#[test]
fn the_stored_format_does_not_change() {
    let (key, value) = entry(&[(515, "acme", Some("")), (513, "", None)]);
    assert_eq!(
        key,
        b"\0\0\0\x01h\0\0\0\x1a\0redrive: deferred records\0\0\0\x08\0\0\0\0\0\0\0\x01"[..]
    );
    let name = fingerprint(Some(b"orders")).to_be_bytes();
    let chunk = b"\0\x02\0\0\0\x04acme\0\0\0\0\
        \0\x01\0\x01\0\0\0\0\0\0\
        \0\x03\0\0\x2d\x06\x80\x05\x38\xd3";
    let expected = [&[2][..], &name, &[0, 0, 0, 16], &[1; 16], chunk].concat();
    assert_eq!(value.unwrap(), expected);
    assert!(is_held_key(&key));
    assert!(matches!(
        StateEntry::read(Some(&key), Some(&expected)),
        Ok(StateEntry::Deferred(_))
    ));
}

#[test]
fn the_last_entry_of_each_chunk_counts() {
    let first = entry(&[(1, "a", None)]);
    let second = entry(&[(600, "a", None)]);
    let later = entry(&[(601, "b", None), (700, "a", None)]);
    let paused = paused_entry(&["a".into(), "".into()].into());
    let found = stored(&[first.clone(), second, later, (first.0, None), paused]);
    let found = found.restore(source(1), None);
    assert_eq!(
        *found.records.counts(),
        [("a".into(), 1), ("b".into(), 1)].into()
    );
    assert_eq!(
        found.records.next_of(&"a".into(), Offset(0)),
        Some(Offset(700))
    );
    assert_eq!((found.paused.len(), found.lost), (2, 0));
    let summary = found
        .records
        .summary_after(&BTreeMap::new(), &BTreeMap::new(), Offset(0))
        .unwrap();
    assert_eq!(summary.to_string(), "deferred=2@601");
    assert_eq!(
        DeferredSummary::read(&format!("2 seq=1 {summary}")),
        Some(summary)
    );
}

#[test]
fn records_of_a_recreated_source_or_of_missing_entries_are_lost() {
    let found = stored(&[entry(&[(1, "a", None), (2, "a", None)])]);
    let recreated = found.clone().restore(source(2), None);
    assert_eq!((recreated.lost, recreated.obsolete.len()), (2, 1));
    assert!(recreated.records.is_empty());
    let counted = DeferredSummary::read("2 deferred=7@1");
    assert_eq!(found.restore(source(1), counted).lost, 5);
}

#[test]
fn a_cut_or_newer_entry_is_unreadable_until_it_is_replaced() {
    let (key, value) = entry(&[(1, "a", Some("k"))]);
    let value = value.unwrap();
    let newer = [&[3], &value[1..]].concat().into();
    for bad in [value.slice(..value.len() - 1), value.slice(..3), newer] {
        let bad = (key.clone(), Some(bad));
        assert!(!stored(std::slice::from_ref(&bad)).is_readable());
        assert!(stored(&[bad, (key.clone(), None)]).is_readable());
    }
}

#[test]
fn the_largest_entry_fits_into_every_state_topic() {
    let names: Vec<_> = (0..512).map(|n| format!("{n:0LONGEST_TENANT$}")).collect();
    let records: Vec<_> = (0..)
        .zip(&names)
        .map(|(at, name)| (at, &**name, None))
        .collect();
    assert!(entry(&records).1.unwrap().len() < 60_000);
}

#[test]
fn a_journal_changes_its_chunk_until_the_chunk_is_written_again() {
    let old = [(1, "a", None), (2, "a", None)];
    let new = [(2, "a", None), (3, "b", None)];
    let journal = journal_entry(ChunkId::of(Offset(0)), 0, &chunk(&old), &chunk(&new));
    assert_eq!(journal.0, b"\0\0\0\x01j\0\0\0\x0a\0\0\0\0\0\0\0\0\0\0"[..]);
    let value = b"\x03\0\x01\0\x01\0\x01\0\0\0\x01b\0\x03\0\0\0\0\0\0\0\0";
    assert_eq!(journal.1.as_deref(), Some(&value[..]));
    let restore = |entries: &[_]| {
        let found = stored(entries).restore(source(1), None);
        let offsets: Vec<_> = found.records.iter().map(|record| record.offset.0).collect();
        (offsets, found.journals.len())
    };
    assert_eq!(restore(&[entry(&old), journal.clone()]), (vec![2, 3], 1));
    let compacted = [journal.clone(), entry(&old), (journal.0, None)];
    assert_eq!(restore(&compacted), (vec![1, 2], 0));
}

#[test]
fn a_body_lists_its_record_and_is_read_back() {
    let position = Section::Front.position(Offset(7));
    let (key, value) = body(position);
    assert!(is_held_key(&key) && key.ends_with(b"\xff\xff\xc0\0\0\0\0\x07"));
    let expected = b"\x03\0\0\0\x01a\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x09\x01\0\0\0\x01k\0\0\0\0\0";
    assert_eq!(value.as_deref(), Some(&expected[..]));
    let read = read_body(record(body(position))).unwrap();
    assert_eq!(
        (read.offset, read.key, read.value),
        (position, Some("k".into()), None)
    );

    let found = stored(&[old_marker(), body(position), body(Offset(5))]);
    let found = found.restore(source(1), DeferredSummary::read("2 deferred=2@9"));
    let at = Offset(1);
    let due = Timestamp::from_millis(9);
    assert_eq!(
        *found.records.bodies(),
        [(position, Body { at, due })].into()
    );
    assert_eq!((found.lost, found.obsolete_bodies), (1, vec![Offset(5)]));
    let summary = found
        .records
        .summary_after(&BTreeMap::new(), &BTreeMap::new(), Offset(9));
    assert_eq!(summary.unwrap().to_string(), "deferred=1@9 stored-due=9");
    assert!(!stored(&[body(position), (key, None)]).has_records());
}

#[test]
fn the_summary_has_the_earliest_due_time_of_the_bodies_that_remain() {
    let [first, oldest, far] = [1, 2, 600].map(|number| Section::Front.position(Offset(number)));
    let bodies = [(first, 50), (oldest, 30), (far, 40)].map(|(at, due)| body_due(at, due));
    let records = stored(&bodies).restore(source(1), None).records;
    let due_after = |left: &[Offset], written: &[(Offset, Timestamp)]| {
        let left: Vec<_> = left.iter().map(|at| (at.0, "a", None)).collect();
        let changed = [(ChunkId::of(first), chunk(&left))].into();
        let summary =
            records.summary_after(&changed, &written.iter().copied().collect(), Offset(0));
        assert_eq!(DeferredSummary::read(&format!("2 {}", summary?)), summary);
        summary?.stored_due.map(Timestamp::as_millis)
    };
    assert_eq!(due_after(&[first, oldest], &[]), Some(30));
    assert_eq!(due_after(&[first], &[]), Some(40));
    let rewritten = [(oldest, Timestamp::from_millis(35))];
    assert_eq!(due_after(&[first, oldest], &rewritten), Some(35));
}

#[test]
fn a_stored_tombstone_is_due_since_its_timestamp_if_it_has_one() {
    let listed = entry(&[(1, "a", None), (2, "a", None)]);
    let found = stored(&[listed, body_due(Offset(1), -1), body_due(Offset(2), 70)]);
    let records = found.restore(source(1), None).records;
    let summary = records.summary_after(&BTreeMap::new(), &BTreeMap::new(), Offset(9));
    assert_eq!(summary.unwrap().to_string(), "deferred=2@1 stored-due=70");
}

/// As versions 0.4.0 and 0.5.0 write it.
fn old_marker() -> (Bytes, Option<Bytes>) {
    let key = held_key(b"\0redrive: deferred records", -2);
    (key, Some(Bytes::from_static(&[3])))
}

#[test]
fn a_marker_that_outlasts_the_records_is_ignored() {
    let (key, value) = old_marker();
    assert!(matches!(
        StateEntry::read(Some(&key), value.as_deref()),
        Ok(StateEntry::Deferred(DeferredEntry::Marker))
    ));
    let found = stored(&[old_marker()]);
    assert!(found.is_empty());
    assert_eq!(found.restore(source(1), None), RestoredDeferrals::default());
}
