use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::record::position::{Epoch, Lane, Partition, TierIndex};
use crate::state::commit_mark::CommitMark;
use crate::state::{PositionAccuracy, StateEntry};
use crate::worker::event::TaskCommit;

const TIER: Lane = Lane::Tier(TierIndex(0));
const MARK: &str = "1 seq=17 by=00000000000000ab of=6";

fn set(ranges: &[(i64, i64)]) -> FinishedOffsets {
    let ranges = ranges.iter();
    ranges
        .map(|(from, to)| Offset(*from)..Offset(*to))
        .collect()
}

fn entries(offsets: &FinishedOffsets) -> FinishedEntries {
    let (key, value) = finished_entry("source", offsets);
    let mut entries = FinishedEntries::default();
    entries.take(Some(&key), value.as_deref());
    entries
}

fn metadata(lanes: Option<TaskFinished>, lane: Lane) -> String {
    let task = TaskCommit {
        partition: Partition(0),
        epoch: Epoch(1),
        offsets: Vec::new(),
        mark: CommitMark {
            has_entries: lanes.is_some(),
            ..MARK.parse().unwrap()
        },
        topics: Vec::new(),
        finished: lanes.unwrap_or_default(),
        backlogged: Default::default(),
        tier_counts: Default::default(),
        summary: None,
    };
    task.metadata(lane)
}

/// These bytes are stored in Kafka. Every later version must read them.
#[test]
fn the_stored_forms_do_not_change() {
    let offsets = set(&[(1_001, 1_003), (1_004, 1_100)]);
    let field = FinishedField {
        count: offsets.count(),
        listed: offsets.clone(),
    };
    let both = BTreeMap::from([(Lane::Source, field.clone()), (TIER, field)]);
    assert_eq!(
        metadata(Some(both.clone()), Lane::Source),
        "2 seq=17 by=00000000000000ab of=6 finished=98:pfCBgD"
    );
    assert_eq!(metadata(Some(both), TIER), "1 finished=98:pfCBgD");
    let (key, value) = finished_entry("source", &offsets);
    assert_eq!(key, b"\0\0\0\x01p\0\0\0\x0ffinished:source"[..]);
    assert_eq!(value.unwrap(), b"\x02pfCBgD"[..]);
}

#[test]
fn the_mark_has_format_2_only_while_the_task_has_finished_offsets_or_their_entries() {
    assert_eq!(metadata(None, Lane::Source), MARK);
    assert_eq!(metadata(None, TIER), "");
    assert!(!MARK.parse::<CommitMark>().unwrap().has_entries);
    let mark = metadata(Some(BTreeMap::new()), Lane::Source);
    assert!(mark.parse::<CommitMark>().unwrap().has_entries);
}

#[test]
fn a_mark_counts_the_deferred_records_after_its_other_fields() {
    let text = "2 seq=17 by=00000000000000ab of=6 held=2 deferred=3@510";
    let mark: CommitMark = text.parse().unwrap();
    assert_eq!(
        mark.deferred
            .map(|deferred| (deferred.count, deferred.first)),
        Some((3, Offset(510)))
    );
    assert_eq!(mark.to_string(), text);
}

#[test]
fn an_entry_is_not_taken_for_a_position() {
    let (key, value) = finished_entry("source", &set(&[(1, 2)]));
    let read = StateEntry::read(Some(&key), value.as_deref());
    assert_eq!(read, Ok(StateEntry::Finished("source")));
}

#[test]
fn the_metadata_adds_to_the_entry_if_it_is_not_complete() {
    let stored = entries(&set(&[(2, 4), (6, 8), (10, 12)]));
    let listed = set(&[(10, 15)]);
    let found = stored.at_commit("source", Offset(5), &format!("2 finished=7:{listed}"));
    assert_eq!(found, Ok(set(&[(6, 8), (10, 15)])));
}

#[test]
fn a_lost_entry_is_an_error() {
    let found = FinishedEntries::default().at_commit("source", Offset(0), "2 finished=7:BC");
    assert_eq!(
        found,
        Err(BadFinishedOffsets::Incomplete {
            expected: 7,
            found: 2
        })
    );
}

#[test]
fn the_entry_does_not_apply_after_an_offset_reset() {
    let stored = entries(&set(&[(2, 4)]));
    for metadata in ["", MARK, "tool finished=2:CC"] {
        assert_eq!(
            stored.at_commit("source", Offset(0), metadata),
            Ok(set(&[]))
        );
    }
}

#[test]
fn the_entry_applies_only_to_an_exact_checkpoint() {
    let stored = entries(&set(&[(2, 4)]));
    let at = |standing| stored.at_position("source", Offset(0), standing);
    assert_eq!(at(PositionAccuracy::Exact), Ok(set(&[(2, 4)])));
    assert_eq!(at(PositionAccuracy::AtLeast), Ok(set(&[])));
}

#[test]
fn damaged_text_is_an_error() {
    for text in ["B", "Bg", "B!", "______________B", "gggggggggggggBB", "ééé"] {
        let found = text.parse::<FinishedOffsets>();
        assert_eq!(found, Err(BadFinishedOffsets::Unreadable), "{text}");
    }
    for field in ["2 finished=", "2 finished=x:BB", "2 finished=1:B"] {
        assert!(FinishedField::read(field).is_err(), "{field}");
    }
    let (key, _) = finished_entry("source", &set(&[]));
    let mut later_format = FinishedEntries::default();
    later_format.take(Some(&key), Some(b"\x03BB"));
    assert!(later_format.at_checkpoint("source", Offset(0)).is_err());
}

fn ranges() -> impl Strategy<Value = Vec<(i64, i64)>> {
    let range = (0..200_i64, 0..10_i64).prop_map(|(from, length)| (from, from + length));
    prop::collection::vec(range, 0..20)
}

proptest! {
    #[test]
    fn the_set_has_exactly_the_offsets_of_its_ranges(ranges in ranges()) {
        let model: BTreeSet<i64> = ranges.iter().flat_map(|(from, to)| *from..*to).collect();
        let offsets = set(&ranges);
        prop_assert_eq!(offsets.count(), u64::try_from(model.len()).unwrap());
        for offset in 0..210 {
            let next = (offset..).find(|next| !model.contains(next)).unwrap();
            prop_assert_eq!(offsets.next_unfinished(Offset(offset)), Offset(next));
        }
    }

    #[test]
    fn the_text_form_reads_back(ranges in ranges(), base in 0..i64::MAX - 210) {
        let moved: Vec<_> = ranges.iter().map(|(from, to)| (base + from, base + to)).collect();
        let offsets = set(&moved);
        prop_assert_eq!(offsets.to_string().len(), offsets.encoded_len());
        prop_assert_eq!(offsets.to_string().parse(), Ok(offsets));
    }

    #[test]
    fn an_entry_and_what_was_added_give_the_whole_set(old in ranges(), new in ranges()) {
        let stored = set(&old);
        let all = set(&[old, new].concat());
        let field = FinishedField { count: all.count(), listed: all.added_to(&stored) };
        let found = entries(&stored).at_commit("source", Offset(0), &format!("2 {field}"));
        prop_assert_eq!(found, Ok(all));
    }
}
