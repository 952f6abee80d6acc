use super::Proof::{Corrected, Failed, Filtered, Finished, Missing};
use super::*;
use crate::config::policy::{
    Contiguous, Equal, Latest, OrderMode, Source, TombstoneVersion, VersionSource, WhileRetrying,
};
use crate::record::HeaderName;
use crate::record::position::{Partition, TopicName};
use crate::state::{Attempts, Floor};

const WRITTEN: Timestamp = Timestamp::from_millis(1_000_000);
const LONG_AGO: Timestamp = Timestamp::from_millis(0);

fn latest() -> OrderPolicy {
    latest_with(WhileRetrying::Overtake)
}

fn latest_with(retrying: WhileRetrying) -> OrderPolicy {
    let version = vec![Source::Header(HeaderName::from_static("rev"))];
    OrderPolicy {
        mode: OrderMode::Latest(Latest {
            version: VersionSource::Fields(version),
            equal: Equal::default(),
            tombstone: TombstoneVersion::Next,
            retrying,
            stale_output: None,
        }),
        ..OrderPolicy::default()
    }
}

fn contiguous() -> OrderPolicy {
    OrderPolicy {
        mode: OrderMode::Contiguous(Contiguous {
            version: latest().versions().to_vec(),
            gap_timeout: Duration::MAX,
            first: First::At(Version(1)),
            stale_output: None,
        }),
        ..OrderPolicy::default()
    }
}

/// Plans records of a key, a version (0 for none) and a proof. `stored` is the version of key `a`.
fn plan(
    order: &OrderPolicy,
    records: &[(&'static str, i64, Proof)],
    stored: Option<(i64, Timestamp)>,
) -> TaskPlan {
    task(records, stored).plan(order, WRITTEN)
}

fn task<'a>(
    records: &[(&'static str, i64, Proof)],
    stored: Option<(i64, Timestamp)>,
) -> MirroredTask<'a> {
    let record =
        |(offset, &(key, version, proof)): (i64, &(&'static str, i64, Proof))| MirroredRecord {
            offset: Offset(offset),
            timestamp: WRITTEN,
            key: Some(key.into()),
            record_key: None,
            version: (version > 0).then_some(Version(version)),
            fingerprint: version.cast_unsigned(),
            proof,
        };
    let applied = |(version, at): (i64, Timestamp)| Applied {
        version: Version(version),
        first: None,
        skipped_from: None,
        fingerprint: version.cast_unsigned(),
        at,
        topic: "in",
        partition: Partition(0),
        offset: Offset(9_000),
        record_key: None,
    };
    MirroredTask {
        log: OffsetRange {
            topic: TopicName::new("in"),
            partition: Partition(0),
            from: Offset(0),
            to: Offset(records.len().try_into().unwrap()),
        },
        records: (0..).zip(records).map(record).collect(),
        applied: stored
            .map(|stored| (&b"a"[..], applied(stored)))
            .into_iter()
            .collect(),
        attempts: BTreeMap::new(),
        skips: BTreeMap::new(),
        checkpointed_at: None,
        since: None,
    }
}

fn repeats(plan: &TaskPlan) -> Vec<i64> {
    plan.repeats.iter().map(|offset| offset.0).collect()
}

/// The version and the offset that are written for key `a`.
fn applied(plan: &TaskPlan) -> Option<(i64, i64)> {
    let entry = Applied::read(plan.applied[&b"a"[..]].as_deref()?).unwrap();
    Some((entry.version.0, entry.offset.0))
}

#[test]
fn a_record_without_a_result_is_repeated_with_the_later_successes_of_its_key() {
    let records = [
        ("a", 0, Finished),
        ("a", 0, Missing),
        ("b", 0, Finished),
        ("a", 0, Failed),
        ("a", 0, Finished),
        ("c", 0, Filtered),
    ];
    let plan = plan(&OrderMode::None.into(), &records, None);
    assert_eq!((repeats(&plan), plan.resume), (vec![1, 4], Some(Offset(1))));
    assert_eq!(
        plan.finished.ranges(),
        [Offset(2)..Offset(4), Offset(5)..Offset(6)]
    );
}

#[test]
fn ten_times_the_history_causes_no_more_repeats() {
    for history in [100, 1_000] {
        let mut records = vec![("old", 0, Missing)];
        records.extend(vec![("a", 0, Finished); history]);
        records.extend([("a", 0, Missing); 3]);
        assert_eq!(
            plan(&OrderMode::None.into(), &records, None).repeats.len(),
            4
        );
    }
}

#[test]
fn a_mirrored_version_is_lowered_below_a_record_whose_output_is_missing() {
    let records = [("a", 1, Finished), ("a", 2, Missing), ("a", 3, Missing)];
    for order in [latest(), contiguous()] {
        let plan = plan(&order, &records, Some((3, WRITTEN)));
        assert_eq!((repeats(&plan), applied(&plan)), (vec![1, 2], Some((1, 0))));
        assert_eq!(plan.lowered, 1);
    }
}

#[test]
fn a_version_follows_the_finished_records_if_the_state_lags_and_the_source_if_that_lags() {
    let records = [("a", 1, Finished), ("a", 2, Finished)];
    for order in [latest(), contiguous()] {
        for stored in [None, Some((1, WRITTEN)), Some((5, WRITTEN))] {
            let plan = plan(&order, &records, stored);
            assert_eq!((plan.resume, applied(&plan)), (None, Some((2, 1))));
        }
    }
}

#[test]
fn a_version_from_before_the_mirrored_records_is_kept_and_explains_stale_ones() {
    let plan = plan(&latest(), &[("a", 3, Missing)], Some((7, LONG_AGO)));
    assert_eq!((plan.resume, applied(&plan)), (None, Some((7, 0))));
}

#[test]
fn a_record_from_a_fast_clock_is_no_duplicate_of_its_own_version() {
    let applied_at = WRITTEN.minus(Duration::from_secs(2));
    for order in [latest(), contiguous()] {
        let plan = plan(&order, &[("a", 1, Missing)], Some((1, applied_at)));
        assert_eq!(repeats(&plan), [0]);
        assert!(applied(&plan).is_none_or(|(version, _)| version < 1));
    }
}

#[test]
fn only_a_finished_record_under_latest_shows_that_a_retry_was_overtaken() {
    let parking = latest_with(WhileRetrying::Park);
    let of = |order, proof| repeats(&plan(&order, &[("a", 1, Missing), ("a", 2, proof)], None));
    assert_eq!(of(latest(), Finished), [0; 0]);
    assert_eq!(of(latest(), Missing), [0, 1]);
    assert_eq!(of(parking, Finished), [0, 1]);
    assert_eq!(of(contiguous(), Finished), [0, 1]);
}

#[test]
fn a_tombstone_without_a_result_is_not_suppressed_by_its_own_version() {
    let records = [("a", 4, Finished), ("a", 0, Missing), ("a", 6, Missing)];
    let plan = plan(&latest(), &records, Some((6, WRITTEN)));
    assert_eq!((repeats(&plan), applied(&plan)), (vec![1, 2], Some((4, 0))));
}

#[test]
fn a_version_before_the_sequence_is_read_again_alone_if_its_dead_letter_is_missing() {
    let records = [("a", 2, Finished), ("a", 1, Missing), ("a", 3, Finished)];
    let mut order = contiguous();
    if let OrderMode::Contiguous(rules) = &mut order.mode {
        rules.first = First::Any;
    }
    for (skipped_from, expected) in [(None, vec![1]), (Some(Version(1)), vec![])] {
        let mut task = task(&records, Some((3, WRITTEN)));
        for stored in task.applied.values_mut() {
            stored.first = Some(Version(2));
            stored.skipped_from = skipped_from;
        }
        let plan = task.plan(&order, WRITTEN);
        assert_eq!((repeats(&plan), applied(&plan)), (expected, Some((3, 2))));
    }
}

#[test]
fn a_filtered_version_behind_a_gap_is_read_again() {
    let records = [("a", 1, Finished), ("a", 3, Filtered)];
    let plan = plan(&contiguous(), &records, Some((1, WRITTEN)));
    assert_eq!((repeats(&plan), applied(&plan)), (vec![1], Some((1, 0))));
}

#[test]
fn records_beyond_the_longest_list_of_finished_offsets_are_repeated() {
    let records = [("a", 0, Missing), ("b", 0, Finished)].repeat(MOST_RANGES + 2);
    let plan = plan(&OrderMode::None.into(), &records, None);
    assert_eq!(plan.finished.ranges().len(), MOST_RANGES);
    assert_eq!(plan.repeats.len(), MOST_RANGES + 4);
}

#[test]
fn a_floor_gets_an_offset_of_the_mirror_unless_its_key_is_repeated() {
    let entry = |topic, offset, is_tombstone| {
        let mut attempts = Attempts::default();
        attempts.add_outstanding(Version(5));
        attempts.raise(Floor {
            version: Version(5),
            position: SourcePosition::new((topic, Partition(0), Offset(offset)), is_tombstone),
        });
        let stored = StoredAttempts {
            attempts,
            at: LONG_AGO,
            record_key: Some(b"r"),
        };
        stored.to_bytes()
    };
    for (record, is_tombstone, offset) in [
        (("a", 5, Failed), false, Some(1)),
        (("a", 0, Failed), true, Some(1)),
        (("a", 0, Failed), false, Some(0)),
        (("b", 5, Failed), false, Some(0)),
        (("a", 5, Missing), false, None),
    ] {
        let old = entry("old", 9_000, is_tombstone);
        let mut task = task(&[("b", 1, Finished), record], None);
        task.attempts.insert(b"a", &old);
        let new = task.plan(&latest(), WRITTEN).attempts.remove(&b"a"[..]);
        assert_eq!(
            new,
            offset.map(|offset| entry("in", offset, is_tombstone)),
            "{record:?}"
        );
    }
}

#[test]
fn a_corrected_record_is_displaced_instead_of_repeated() {
    let records = [
        ("a", 1, Missing),
        ("a", 2, Corrected),
        ("a", 3, Finished),
        ("b", 1, Corrected),
    ];
    for order in [
        OrderMode::None.into(),
        OrderMode::Key.into(),
        OrderMode::Strict.into(),
        latest_with(WhileRetrying::Park),
        contiguous(),
    ] {
        let plan = plan(&order, &records, Some((3, WRITTEN)));
        assert_eq!(repeats(&plan), [0, 2], "{order:?}");
        assert_eq!(plan.displaced, BTreeSet::from([Offset(1)]), "{order:?}");
    }
}

#[test]
fn a_corrected_version_is_applied_unless_it_is_displaced() {
    let of = |order, first| {
        let records = [("a", 1, Finished), ("a", 2, first), ("a", 3, Corrected)];
        let plan = plan(&order, &records, Some((3, WRITTEN)));
        (plan.displaced.len(), applied(&plan))
    };
    assert_eq!(of(contiguous(), Finished), (0, Some((3, 2))));
    assert_eq!(of(contiguous(), Missing), (1, Some((1, 0))));
    assert_eq!(of(latest(), Missing), (0, Some((3, 2))));
}

#[test]
fn records_with_dead_letters_stay_finished_beyond_the_longest_list() {
    let mut records = [("a", 0, Missing), ("b", 0, Finished)].repeat(MOST_RANGES + 2);
    records.extend([("c", 0, Corrected), ("d", 0, Missing), ("e", 0, Failed)]);
    let plan = plan(&OrderMode::None.into(), &records, None);
    let end = i64::try_from(records.len()).unwrap();
    let is_repeated = |back: i64| plan.repeats.contains(&Offset(end - back));
    assert_eq!([3, 2, 1].map(is_repeated), [false, true, false]);
    assert_eq!(plan.finished.ranges().len(), MOST_RANGES);
}

/// Plans a key that was at version 1 when an operator skipped to 3.
fn plan_skipped(
    records: &[(&'static str, i64, Proof)],
    complete_until: Option<Timestamp>,
) -> TaskPlan {
    let mut skips = Skips::default();
    let mut task = task(records, Some((3, WRITTEN)));
    let stored = task.applied.values_mut().next().unwrap();
    let previous = Applied {
        version: Version(1),
        first: Some(Version(1)),
        ..*stored
    };
    stored.first = Some(Version(4));
    stored.skipped_from = Some(Version(1));
    skips.add(Some(previous), *stored, complete_until);
    task.skips.insert(b"a", &skips);
    task.plan(&contiguous(), WRITTEN)
}

#[test]
fn a_skip_stays_in_effect_whether_or_not_the_source_has_its_versions() {
    let with = [("a", 1, Finished), ("a", 2, Missing), ("a", 4, Missing)];
    let without = [("a", 1, Finished)];
    for (records, repeated) in [(&with[..], vec![2]), (&without[..], vec![])] {
        let plan = plan_skipped(records, None);
        assert_eq!((repeats(&plan), applied(&plan)), (repeated, Some((3, 0))));
        assert_eq!(plan.skips_undone, 0);
    }
}

#[test]
fn a_version_from_before_a_skip_repeats_without_the_skipped_ones_if_its_result_may_be_missing() {
    let records = [("a", 1, Missing), ("a", 2, Missing), ("a", 3, Finished)];
    let plan = plan_skipped(&records, None);
    assert_eq!((repeats(&plan), plan.skips_undone), (vec![0], 1));

    let plan = plan_skipped(&records, Some(WRITTEN.plus(CLOCK_SKEW)));
    assert_eq!((repeats(&plan), applied(&plan)), (vec![], Some((3, 2))));
}
