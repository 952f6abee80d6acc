//! The state that 0.5.0 introduced. The expected values follow from `tests/compat/stops_and_moves.rs` of 0.6.0.

use std::time::Duration;

use redrive_core::ingest::read_replay_record;
use redrive_core::operator::control::{self, Command};
use redrive_core::record::headers::expiry::has_expired;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::headers::read_held;
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::commit_mark::{CommitMark, ResumeState};
use redrive_core::state::repartition::{KEYS_MOVED_KEY, Partitioner, Placed, Reads, StateSnapshot};
use redrive_core::state::tier_counts::{TierCounts, TierPosition};
use redrive_core::state::{Held, Setting, StateEntry, loss};
use redrive_core::time::Timestamp;
use redrive_testkit::compat::release::Release;

use super::Baseline;
use crate::decode;
use crate::records::{OFFSETS, Stored};

const RELEASED: Baseline = Baseline(Release::V0_5);

/// The mark of the source's partition 0.
fn mark(source: &str) -> CommitMark {
    RELEASED.commit(OFFSETS, source).1.parse().unwrap()
}

fn entries(topic: &str, key: &[u8]) -> Vec<Stored> {
    let mut all = RELEASED.topic(topic);
    all.retain(|entry| entry.key.as_deref() == Some(key));
    all
}

#[test]
fn a_released_stopped_key_is_restored_with_its_case() {
    let [task, other] = RELEASED.tasks("ledger");
    let stop = task.stops.get(&b"stopped"[..]).unwrap();
    assert_eq!(stop.case.to_string(), "shop-ledger/0/0#1");
    assert_eq!(stop.since.as_millis(), 1_799_148_230_508);
    assert_eq!((task.stops.len(), other.stops.len()), (1, 0));
    assert_eq!((task.held.len(), task.misfits()), (3, 0));
    assert_eq!(mark("shop-ledger").resume, ResumeState::Holding(3));
}

#[test]
fn released_records_behind_a_stopped_key_keep_their_order_and_fates() {
    let state = RELEASED.topic("shop.ledger.state");
    let [task, _] = RELEASED.tasks("ledger");
    let held = task.held.values().map(|entry| {
        let stored = state
            .iter()
            .find(|stored| (stored.partition, stored.offset) == (0, entry.offset.0));
        let record = decode::record(stored.unwrap());
        let held = Held::in_entry(&record).unwrap();
        let envelope = held.envelope(record.headers.clone()).unwrap();
        let fate = match HeldFate::of(&envelope) {
            None => "no fate".to_owned(),
            Some(HeldFate::Due(due)) => format!("due at {}", due.as_millis()),
            Some(HeldFate::Unreadable { verdict, .. }) => {
                format!("{} {}", verdict.class, verdict.reason)
            }
            Some(other) => panic!("{other}"),
        };
        let value = str::from_utf8(held.value.unwrap()).unwrap();
        format!("{} {value}: {fate}", envelope.origin)
    });
    assert_eq!(
        Vec::from_iter(held),
        [
            "shop-ledger/0/1 accept plain: no fate",
            "shop-ledger/0/2 accept delayed: due at 1799234630508",
            "shop-ledger/0/3 accept invalid: poison bad-control-header"
        ]
    );
}

#[test]
fn a_released_placement_names_the_partitioner_and_the_offset_of_the_growth() {
    let source = mark("shop-accounts").topic;
    assert!(source.is_some());
    let placements = entries("shop.accounts.state", KEYS_MOVED_KEY).into_iter();
    let placements = placements.map(|entry| {
        let placed = Placed::read(&entry.value.unwrap()).unwrap();
        assert_eq!(placed.partitioner, Partitioner::Java);
        assert_eq!((placed.partitions.get(), placed.source), (3, source));
        (entry.partition, placed.reads)
    });
    assert_eq!(
        Vec::from_iter(placements),
        [(0, 4), (1, 4), (2, 0)].map(|(task, from)| (task, Reads::PlacedFrom(Offset(from))))
    );
}

#[test]
fn released_stages_of_a_growth_close_the_old_tasks_and_open_all() {
    let mut snapshot = StateSnapshot::default();
    let mut closed = Vec::new();
    for entry in RELEASED.topic("shop.accounts.state") {
        let task = Partition(entry.partition);
        snapshot.take(task, &entry.key.unwrap(), entry.value.as_deref(), Vec::new);
        closed.extend(snapshot.has_closed_itself(task).then_some(task.0));
    }
    closed.dedup();
    assert_eq!(closed, [0, 1]);
    assert!(snapshot.stages.is_empty() && snapshot.unreadable.is_empty());
    assert_eq!(snapshot.placed.len(), 3);
}

#[test]
fn released_requests_of_a_growth_are_read() {
    let command = |request: &Stored| control::read(&decode::record(request)).1.unwrap();
    for request in RELEASED.topic("shop.accounts.control") {
        assert_eq!(command(&request), Command::CloseTask);
    }
    let Command::CopyUntil(limit) = command(&RELEASED.topic("shop.tables.control")[0]) else {
        panic!("the request is not `copy-until`");
    };
    assert_eq!(
        (limit.topic.as_str(), limit.partitions, limit.until),
        ("shop-items", 3, None)
    );
}

#[test]
fn a_released_change_of_the_source_keeps_old_retries_and_raises_the_versions() {
    let mut sources = Vec::new();
    for entry in RELEASED.topic("shop.profiles.state") {
        if let Ok(StateEntry::Position { lane, position }) =
            StateEntry::read(entry.key.as_deref(), entry.value.as_deref())
            && (entry.partition, lane.as_str()) == (0, "source")
        {
            sources.push(position.unwrap().topic.to_string());
        }
    }
    sources.dedup();
    assert_eq!(sources, ["shop-profiles", "shop-profiles-v2"]);

    let [task, _] = RELEASED.tasks("profiles");
    let base = task.offsets.unwrap().stored.unwrap();
    assert_eq!(base.version(Offset(42)).0, 1_799_148_229_328_042);
    let retries = RELEASED.topic("shop.profiles.retry.1h");
    let origin = |retry| {
        read_held(&decode::record(retry))
            .unwrap()
            .origin
            .to_string()
    };
    assert_eq!(
        Vec::from_iter(retries.iter().map(origin)),
        ["shop-profiles/0/0", "shop-profiles-v2/0/0"]
    );
}

#[test]
fn released_tier_counts_are_found_at_the_position_of_their_tier() {
    for (source, expected) in [
        ("shop-orders", (3, 0, None)),
        ("shop-videos", (0, 2, None)),
        ("shop-ledger", (0, 0, None)),
        // The count began again with the new source, behind the retry of the old one.
        ("shop-profiles-v2", (1, 0, Some(Offset(2)))),
    ] {
        let counts = TierCounts::read(&RELEASED.commit(OFFSETS, source).1);
        let at = |offset| counts.at(TierPosition::new(b"retry.1h", Offset(offset), 0));
        let count = at(0).unwrap();
        assert_eq!((count.retries, count.polls, count.counted_from), expected);
        assert_eq!(at(1), None);
    }
}

#[test]
fn a_released_loss_is_read_from_the_mark_and_the_state_topic() {
    let entry = entries("shop.orders.state", Setting::Loss.key()).remove(0);
    let copy = loss::from_value(&entry.value.unwrap()).unwrap();
    assert_eq!((copy.records, copy.at.as_millis()), (2, 1_799_148_228_587));
    assert_eq!(mark("shop-orders").lost, Some(copy));
}

#[test]
fn a_released_mark_shows_retries_from_before_an_order_setting() {
    assert!(mark("shop-invoices").has_unordered_retries);
    assert!(!mark("shop-orders").has_unordered_retries);
}

#[test]
fn a_released_replay_that_ignores_the_expiry_does_not_expire() {
    let policy = RELEASED.pipeline("offers").policy;
    let is_expired = |stored: &Stored| {
        let replay = read_replay_record(&decode::record(stored), &policy).unwrap();
        let now = Timestamp::from_millis(stored.timestamp);
        has_expired(&replay.envelope, Duration::from_secs(60 * 60), now)
    };
    let mut stored = RELEASED.topic("shop.offers.replay").remove(0);
    assert!(!is_expired(&stored));
    stored
        .headers
        .retain(|(name, _)| name != "redrive-ignore-expiry");
    assert!(is_expired(&stored));
}

#[test]
fn released_topology_settings_and_hashes_match_the_same_topology() {
    for pipeline in ["ledger", "accounts", "profiles", "invoices", "tables"] {
        RELEASED.assert_same_topology(pipeline);
    }
}
