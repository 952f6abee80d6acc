use super::*;
use crate::config::policy::{Contiguous, First, Latest, OrderKey, OrderMode, OrderPolicy};
use crate::record::HeaderName;
use crate::state::guard::Version;
use crate::state::{
    Applied, Blocker, Blockers, GuardKey, Held, Stop, TaskClock, applied_key, blockers_key,
    clock_key, held_key, late_value, stop_key,
};

/// Its CRC-32 is `0xcbf43926`: partition 0 of two, 2 of three.
const KEY: &[u8] = b"123456789";
const THREE: NonZeroU32 = NonZeroU32::new(3).unwrap();
const LAYOUT: Layout = Layout {
    partitioner: Partitioner::Librdkafka,
    partitions: THREE,
};

fn put(on: i32, key: Bytes, value: Option<Bytes>) -> Put {
    Put {
        partition: Partition(on),
        key,
        value,
        headers: Vec::new(),
    }
}

fn applied(version: i64) -> Applied<'static> {
    let at = Timestamp::from_millis(3);
    let partition = Partition(4);
    let offset = Offset(5);
    Applied {
        version: Version(version),
        first: None,
        skipped_from: None,
        fingerprint: 2,
        at,
        topic: "t",
        partition,
        offset,
        record_key: None,
    }
}

fn version(on: i32, version: Option<i64>) -> Put {
    put(
        on,
        applied_key(KEY),
        version.map(|version| applied(version).to_bytes()),
    )
}

fn held(on: i32, position: i64, due: u64) -> Put {
    let held = Held {
        due: Duration::from_secs(due),
        record_key: Some(KEY),
        value: None,
    };
    let headers = vec![Header {
        name: HeaderName::new("h"),
        value: None,
    }];
    Put {
        headers,
        ..put(on, held_key(KEY, position), Some(held.to_bytes()))
    }
}

fn clock(on: i32, time: u64) -> Put {
    put(
        on,
        clock_key(),
        Some(TaskClock(Duration::from_secs(time)).to_bytes()),
    )
}

/// The writes for the single key, or `None` on a conflict.
fn moved(key: OrderKey, entries: &[Put]) -> Option<Vec<Put>> {
    moved_under(
        &OrderPolicy {
            key,
            ..OrderMode::None.into()
        },
        entries,
    )
}

fn moved_under(order: &OrderPolicy, entries: &[Put]) -> Option<Vec<Put>> {
    let mut snapshot = StateSnapshot::default();
    for put in entries {
        snapshot.take(put.partition, &put.key, put.value.as_deref(), || {
            put.headers.clone()
        });
    }
    let homes = Homes::new(LAYOUT);
    let case_home = |_: &_| Some(Partition(1));
    let plan = snapshot
        .plan_moves(order, &homes, None, &case_home)
        .next()
        .unwrap();
    (!plan.is_in_conflict).then_some(plan.puts)
}

#[test]
fn the_higher_version_wins_on_either_partition() {
    let merged = |old, new| {
        moved(
            OrderKey::Record,
            &[version(0, Some(old)), version(2, Some(new))],
        )
        .unwrap()
    };
    assert_eq!(merged(9, 7), [version(2, Some(9)), version(0, None)]);
    assert_eq!(merged(7, 9), [version(0, None)]);
}

#[test]
fn a_stop_moves_with_its_key_unless_another_task_holds_records_of_it() {
    let stop = Stop {
        case: "t/0/5#1".parse().unwrap(),
        since: Timestamp::from_millis(3),
    };
    let stop_on = |on| put(on, stop_key(KEY), Some(stop.to_bytes()));
    let ended = put(0, stop_key(KEY), None);
    assert_eq!(
        moved(OrderKey::Record, &[stop_on(0)]),
        Some(vec![stop_on(2), ended.clone()])
    );
    let in_value = OrderKey::Value("/id".parse().unwrap());
    assert_eq!(
        moved(in_value, &[stop_on(0)]),
        Some(vec![stop_on(1), ended])
    );
    assert_eq!(moved(OrderKey::Record, &[stop_on(2), held(0, 0, 0)]), None);
    assert_eq!(
        moved(OrderKey::Record, &[stop_on(2), held(2, 0, 0)]),
        Some(vec![])
    );
}

#[test]
fn a_held_record_keeps_its_headers_its_blockers_and_the_time_that_is_left() {
    let blockers = |on| put(on, blockers_key(KEY), Some(Blockers::default().to_bytes()));
    let puts = moved(
        OrderKey::Record,
        &[clock(0, 100), clock(2, 500), held(0, 1, 130), blockers(0)],
    );
    let gone = |key| put(0, key, None);
    assert_eq!(
        puts.unwrap(),
        [
            held(2, 1, 530),
            gone(held_key(KEY, 1)),
            blockers(2),
            gone(blockers_key(KEY))
        ]
    );
}

#[test]
fn records_that_two_tasks_have_parked_are_not_merged() {
    assert_eq!(
        moved(OrderKey::Record, &[held(0, 1, 0), held(2, 2, 0)]),
        None
    );
}

#[test]
fn nothing_moves_where_the_partition_is_the_key() {
    assert_eq!(
        moved(OrderKey::Partition, &[version(0, Some(1)), held(1, 1, 0)]),
        Some(Vec::new())
    );
}

#[test]
fn a_version_without_a_record_key_is_given_to_every_task() {
    let puts = moved(
        OrderKey::Value("/id".parse().unwrap()),
        &[version(0, Some(9)), version(1, Some(3))],
    );
    assert_eq!(puts.unwrap(), [version(1, Some(9)), version(2, Some(9))]);
}

#[test]
fn the_repartition_formats_stay_readable() {
    const KEYED: &[u8] = b"\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\
        \0\0\0\x01t\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\x02k\xff";
    let keyed = Applied {
        record_key: Some(b"k\xff"),
        ..applied(1)
    };
    assert_eq!(
        (Applied::read(KEYED), &*keyed.to_bytes()),
        (Some(keyed), KEYED)
    );
    for (stage, bytes) in [
        (Stage::Closed, [1, 0, 0, 0, 0, 0]),
        (Stage::Moving(Partitioner::Java, THREE), [1, 1, 0, 0, 0, 3]),
        (
            Stage::Moving(Partitioner::Librdkafka, THREE),
            [1, 2, 0, 0, 0, 3],
        ),
    ] {
        assert_eq!(
            (Stage::read(&bytes), stage.to_bytes()),
            (Some(stage), bytes.to_vec())
        );
    }
}

#[test]
fn a_parked_record_gets_no_gap_by_moving() {
    let puts = moved(OrderKey::Record, &[clock(2, 500), held(0, 1, 0)]).unwrap();
    assert_eq!(puts[0], held(2, 1, 0));
}

#[test]
fn versions_that_two_tasks_hold_are_merged_unless_one_would_be_lost() {
    let rules = Contiguous {
        version: Vec::new(),
        gap_timeout: Duration::MAX,
        first: First::Any,
        stale_output: None,
    };
    let order = OrderPolicy {
        mode: OrderMode::Contiguous(rules),
        ..OrderPolicy::default()
    };
    let merged = moved_under(&order, &[held(0, 3, 9), held(2, 4, 9)]);
    assert_eq!(
        merged.unwrap(),
        [held(2, 3, 9), put(0, held_key(KEY, 3), None)]
    );
    assert_eq!(moved_under(&order, &[held(0, 3, 9), held(2, 3, 9)]), None);
    assert_eq!(
        moved_under(&order, &[held(0, 3, 9), version(2, Some(4))]),
        None
    );
    let counted = put(
        0,
        applied_key(KEY),
        Some(
            Applied {
                first: Some(Version(1)),
                ..applied(4)
            }
            .to_bytes(),
        ),
    );
    assert!(
        moved_under(&order, &[counted, held(2, 3, 9)]).is_some(),
        "a duplicate is not a conflict"
    );
}

#[test]
fn a_pending_retry_on_the_target_partition_still_blocks_the_key() {
    let waiting = vec![Blocker {
        origin: applied(1).origin(),
        version: None,
    }];
    let retrying = put(
        2,
        blockers_key(KEY),
        Some(
            Blockers {
                waiting,
                ..Blockers::default()
            }
            .to_bytes(),
        ),
    );
    let old = put(0, blockers_key(KEY), Some(Blockers::default().to_bytes()));
    assert_eq!(
        moved(OrderKey::Record, &[old, retrying.clone()]).unwrap(),
        [put(0, blockers_key(KEY), None)]
    );
    assert_eq!(moved(OrderKey::Record, &[held(0, 1, 0), retrying]), None);
}

#[test]
fn new_partitions_of_a_paused_pipeline_are_paused() {
    let policy = crate::config::policy::fixture::policy(&[5]);
    let at = Timestamp::from_millis(0);
    let founding = crate::record::position::InitialPartitionCount(2);
    let topic = policy.source.clone();
    let position = LanePosition {
        offset: Offset(9),
        standing: PositionAccuracy::Exact,
        at,
        founding,
        topic,
        id: None,
    };
    let mut snapshot = StateSnapshot::default();
    let pause = Pause::default().to_bytes();
    snapshot.take(
        Partition(0),
        &position_key("source"),
        Some(&position.to_bytes()),
        Vec::new,
    );
    snapshot.take(Partition(0), PAUSE_KEY, Some(&pause), Vec::new);
    assert_eq!(
        snapshot.start_positions(&policy, LAYOUT)[0],
        put(2, PAUSE_KEY.into(), Some(pause))
    );
    snapshot.take(Partition(0), PAUSE_KEY, None, Vec::new);
    assert_eq!(snapshot.start_positions(&policy, LAYOUT).len(), 1);
}

#[test]
fn attempted_versions_are_merged_and_move_without_an_applied_version() {
    let attempts = |on, versions: &[i64]| {
        let mut attempts = crate::state::Attempts::default();
        for version in versions {
            attempts.add_outstanding(Version(*version));
        }
        let stored = StoredAttempts {
            attempts,
            at: Timestamp::from_millis(3),
            record_key: None,
        };
        let value = (!versions.is_empty()).then(|| stored.to_bytes());
        put(on, GuardKey::Attempts(KEY).to_bytes(), value)
    };
    let late = |on, value| put(on, GuardKey::Late(KEY).to_bytes(), value);
    let before = [
        attempts(0, &[4]),
        attempts(2, &[7]),
        late(0, Some(late_value(Offset(0)))),
    ];
    let puts = [
        attempts(2, &[4, 7]),
        late(2, Some(late_value(Offset(0)))),
        attempts(0, &[]),
        late(0, None),
    ];
    assert_eq!(moved(OrderKey::Record, &before).unwrap(), puts);
    assert_eq!(moved(OrderKey::Record, &puts).unwrap(), []);
}

#[test]
fn with_offsets_a_merge_keeps_every_pending_version_and_none_is_copied() {
    let order = OrderPolicy {
        mode: OrderMode::Latest(Latest {
            version: crate::config::policy::VersionSource::Offset,
            equal: Default::default(),
            tombstone: Default::default(),
            retrying: Default::default(),
            stale_output: None,
        }),
        ..OrderPolicy::default()
    };
    let pending = |on, versions: std::ops::Range<i64>| {
        let mut attempts = crate::state::Attempts::default();
        for version in versions {
            attempts.add_pending(Version(version));
        }
        let stored = StoredAttempts {
            attempts,
            at: Timestamp::from_millis(3),
            record_key: None,
        };
        put(
            on,
            GuardKey::Attempts(KEY).to_bytes(),
            Some(stored.to_bytes()),
        )
    };
    let puts = moved_under(&order, &[pending(0, 1..10), pending(2, 10..12)]).unwrap();
    assert_eq!(puts[0], pending(2, 1..12));

    let without_home = OrderPolicy {
        key: OrderKey::Value("/id".parse().unwrap()),
        ..order
    };
    let puts = moved_under(&without_home, &[pending(0, 1..10)]);
    assert_eq!(puts.unwrap(), []);
}
