//! All records have one key. They are named by their offsets in the dead letter topic.

use super::*;
use redrive_core::time::Timestamp;

const TASK: Partition = Partition(0);

/// A source record has a second of its own.
fn written(offset: i64) -> LastRecord {
    LastRecord {
        offset: Offset(offset),
        timestamp: Timestamp::from_millis(offset * 1_000),
    }
}

/// `letters` are the source offsets of the dead letters, and `source` the key's source records by
/// partition.
fn searched(letters: &[(i64, Basis)], source: &[&[LastRecord]], places: &Places) -> Overtaking {
    let mut plan = Overtaking::new(Tails::empty());
    let key = plan.hasher.hash(b"k");
    for (at, (offset, basis)) in (0..).zip(letters) {
        plan.records.push(Keyed {
            at: (TASK, Offset(at)),
            obstacle: None,
            name: None,
            key,
            task: TASK,
            own: written(*offset),
            basis: *basis,
            in_source: InSource::Unknown,
        });
    }
    plan.begin_search(places);
    let mut last = LastRecords::new();
    for (partition, records) in (0..).zip(source) {
        for found in *records {
            plan.take(&mut last, (key, Partition(partition)), *found);
        }
    }
    plan.forget_moved(&last);
    plan
}

fn untracked(letters: &[i64], source: &[i64]) -> Overtaking {
    let letters = Vec::from_iter(letters.iter().map(|offset| (*offset, Basis::Searched)));
    let source = Vec::from_iter(source.iter().copied().map(written));
    searched(&letters, &[&source], &Places::new())
}

/// The overtaken records, and `sent_through` of the others, if the job leaves out `unsent`.
fn judged(plan: &Overtaking, unsent: &[i64]) -> (Vec<i64>, Vec<(i64, i64)>) {
    let schedule = plan.schedule(|record| !unsent.contains(&record.at.1.0));
    let through = schedule.sent_through.iter();
    (
        schedule.overtaken.iter().map(|at| at.1.0).collect(),
        through.map(|(at, last)| (at.1.0, last.0)).collect(),
    )
}

#[test]
fn an_untracked_record_is_clear_only_if_all_later_ones_are_sent_after_it() {
    let to_end = untracked(&[2, 4, 6], &[1, 2, 4, 6]);
    assert_eq!(judged(&to_end, &[]), (vec![], vec![(0, 6), (1, 6)]));
    assert_eq!(judged(&to_end, &[2]), (vec![0, 1], vec![]));
    assert_eq!(judged(&to_end, &[1]), (vec![0], vec![]));
    let with_gap = untracked(&[2, 4, 6], &[2, 3, 4, 6]);
    assert_eq!(judged(&with_gap, &[]), (vec![0], vec![(1, 6)]));
    assert_eq!(judged(&untracked(&[2, 4], &[2, 4, 6]), &[]).0, [0, 1]);
}

#[test]
fn a_record_that_the_source_does_not_show_is_overtaken() {
    assert_eq!(judged(&untracked(&[2], &[]), &[]).0, [0]);
    assert_eq!(judged(&untracked(&[2, 6], &[6]), &[]).0, [0]);
    let of_recreated_topic = LastRecord {
        offset: Offset(2),
        ..written(90)
    };
    let letters = [(2, Basis::Searched)];
    let plan = searched(&letters, &[&[of_recreated_topic]], &Places::new());
    assert_eq!(judged(&plan, &[]).0, [0]);
    let plan = searched(&[(2, Basis::Unknown)], &[&[written(2)]], &Places::new());
    assert_eq!(judged(&plan, &[]).0, [0]);
}

#[test]
fn the_records_for_which_the_search_cannot_tell_are_counted_apart() {
    let letters = [
        (1, Basis::Unknown),
        (2, Basis::Searched),
        (4, Basis::Searched),
        (5, Basis::Tracked(Tracked::Overtaken)),
    ];
    let plan = searched(&letters, &[&[4, 5, 6].map(written)], &Places::new());
    let schedule = plan.schedule(|_| true);
    let unknown = Vec::from_iter(schedule.unknown.iter().map(|at| at.1.0));
    assert_eq!((schedule.overtaken.len(), unknown), (4, vec![0, 1]));
}

#[test]
fn only_a_later_record_in_another_partition_overtakes() {
    let overtaken = |other| {
        let source: [&[_]; 2] = [&[written(5)], &[written(other)]];
        let plan = searched(&[(5, Basis::Searched)], &source, &Places::new());
        judged(&plan, &[]).0.len()
    };
    assert_eq!([4, 6].map(overtaken), [0, 1]);
}

#[test]
fn a_tracked_record_needs_only_the_floor_of_its_key() {
    let letters = [
        (1, Tracked::Overtaken),
        (3, Tracked::ClearWith(Offset(5))),
        (4, Tracked::ClearWith(Offset(5))),
        (5, Tracked::Clear),
        (9, Tracked::Clear),
    ];
    let letters = letters.map(|(offset, tracked)| (offset, Basis::Tracked(tracked)));
    let plan = searched(&letters, &[], &Places::new());
    assert_eq!(judged(&plan, &[2, 4]), (vec![0], vec![(1, 5)]));
    assert_eq!(judged(&plan, &[3]), (vec![0, 1, 2], vec![]));
}

#[test]
fn a_record_from_before_the_upgrade_is_sent_with_the_tracked_ones_after_it() {
    let clear = Basis::Tracked(Tracked::Clear);
    let letters = [(2, Basis::Searched), (4, clear), (6, clear)];
    let plan = searched(&letters, &[&[2, 4, 6].map(written)], &Places::new());
    assert_eq!(judged(&plan, &[]), (vec![], vec![(0, 6), (1, 6)]));
}

#[test]
fn on_a_mirror_only_the_last_record_of_a_key_is_clear() {
    let moved = |from: i64| LastRecord {
        offset: Offset(from - 10),
        ..written(from)
    };
    let places = Places::from([
        ((TASK, Offset(0)), SourcePlace::Unknown),
        ((TASK, Offset(1)), SourcePlace::At(Offset(2))),
        ((TASK, Offset(2)), SourcePlace::At(Offset(4))),
    ]);
    let letters = [11, 12, 14].map(|offset| (offset, Basis::Sought));
    let plan = searched(&letters, &[&[moved(12), moved(14)]], &places);
    assert_eq!(judged(&plan, &[]), (vec![0, 1], vec![]));
}

#[test]
fn a_record_that_follows_a_later_one_in_the_dead_letter_topic_is_sent_a_pass_ahead() {
    let plan = untracked(&[8, 4, 6, 2], &[2, 4, 6, 8]);
    let ahead = plan.schedule(|_| true).passes_ahead;
    let ahead = Vec::from_iter(ahead.iter().map(|(at, passes)| (at.1.0, *passes)));
    assert_eq!(ahead, [(1, 1), (2, 1), (3, 2)]);
}
