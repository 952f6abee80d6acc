//! The state that 0.6.0 introduced. The expected values follow from `tails_and_rounds::leave_state`.

use redrive_core::operator::case::{CaseIndex, State};
use redrive_core::operator::control::{self, Command};
use redrive_core::record::headers::{read_held, renewed};
use redrive_core::record::position::{Offset, Partition};
use redrive_core::state::Setting;
use redrive_core::state::commit_mark::{CommitMark, Parking, ResumeState};
use redrive_core::state::last_commit::{CommitEntry, NamedRecords, repeats_from};
use redrive_core::state::repartition::{
    Access, Growth, Partitioner, Reads, STAGE_KEY, closes_task,
};
use redrive_core::state::tail::{Place, Standing, standing};
use redrive_testkit::compat::release::Release;

use super::Baseline;
use crate::decode;
use crate::records::{OFFSETS, Stored};

const RELEASED: Baseline = Baseline(Release::V0_6);

/// The mark of the source's partition 0.
fn mark(source: &str) -> CommitMark {
    RELEASED.commit(OFFSETS, source).1.parse().unwrap()
}

fn last_entry(topic: &str, task: i32, key: &[u8]) -> Stored {
    let mut all = RELEASED.topic(topic).into_iter();
    all.rfind(|entry| entry.partition == task && entry.key.as_deref() == Some(key))
        .unwrap()
}

fn cases(topic: &str, task: i32) -> CaseIndex {
    let mut index = CaseIndex::default();
    for entry in RELEASED.topic(topic) {
        if entry.partition == task {
            index.take_entry(Partition(task), &entry.key.unwrap(), entry.value.as_ref());
        }
    }
    index
}

#[test]
fn released_tails_tell_the_last_dead_letters_of_a_key_from_overtaken_ones() {
    let task = RELEASED.task("orders", 0);
    let epoch = mark("shop-orders").order_epoch;
    let judge = |letter: &Stored| {
        let place = Place::of(&read_held(&decode::record(letter)).unwrap());
        let tail = task.tails.get(letter.key.as_deref().unwrap());
        (place.unwrap().offset.0, standing(place, epoch, tail, None))
    };
    assert_eq!(
        Vec::from_iter(RELEASED.topic("shop.orders.dlq").iter().map(judge)),
        [
            (0, Standing::Clear),
            (2, Standing::Overtaken),
            (1, Standing::Clear),
            // Their replays have succeeded.
            (4, Standing::Overtaken),
            (5, Standing::Overtaken),
        ]
    );
    assert_eq!(task.tails.len(), 1);
}

#[test]
fn released_marks_name_the_records_that_block_their_keys() {
    assert_eq!(mark("shop-orders").parking, Some(Parking::Retries));
    assert_eq!(mark("shop-ledger").parking, Some(Parking::Strict));
}

#[test]
fn released_tasks_between_two_rounds_of_a_growth_can_start() {
    assert_eq!(mark("shop-accounts").growth, Growth::Moving);
    assert_eq!(mark("shop-orders").growth, Growth::Settled);
    for (task, from) in [(0, 8), (1, 4), (2, 0)] {
        let stage = last_entry("shop.accounts.state", task, STAGE_KEY);
        assert!(!closes_task(&stage.value.unwrap()));
        let placed = RELEASED.task("accounts", task).placed.unwrap();
        assert_eq!(
            (
                placed.partitioner,
                placed.partitions.get(),
                placed.has_cases
            ),
            (Partitioner::Java, 3, true)
        );
        assert_eq!(placed.reads, Reads::PlacedFrom(Offset(from)));
    }
}

#[test]
fn a_released_key_with_a_retry_stays_in_its_old_task_and_its_new_task_waits() {
    let tasks = [0, 1, 2].map(|task| RELEASED.task("accounts", task));
    let turns = |key: &str| {
        let with = |access| {
            let mut turns = tasks.iter().map(|task| task.turns.of(Some(key.as_bytes())));
            turns.position(|turn| turn.is_some_and(|turn| turn.access == access))
        };
        with(Access::Kept).zip(with(Access::Awaited))
    };
    assert_eq!(
        ["g", "h", "i", "j", "k", "l"].map(turns),
        [
            Some((1, 0)),
            None,
            Some((0, 2)),
            Some((0, 2)),
            Some((0, 2)),
            Some((0, 1))
        ]
    );
    let deferred = mark("shop-accounts").deferred.unwrap();
    assert_eq!(deferred.count, 1);
}

#[test]
fn a_released_case_that_has_moved_is_open_in_its_new_task() {
    let [old, new] = [0, 2].map(|task| cases("shop.accounts.cases", task));
    let id = "shop-accounts/0/1#1".parse().unwrap();
    assert_eq!(
        (old.moved_to(&id), old.case(&id)),
        (Some(Partition(2)), None)
    );
    assert_eq!(new.case(&id).unwrap().state, State::Open);
    assert_eq!(new.letter_of(&id), Some(Partition(0)));
}

#[test]
fn a_released_renewal_copies_only_the_open_case_and_keeps_its_time() {
    let letters = RELEASED.topic("shop.invoices.dlq");
    let [first, _closed, copy] = &Vec::from_iter(letters.iter().map(decode::record))[..] else {
        panic!("{letters:?}");
    };
    assert_eq!(copy.timestamp.as_millis(), 1_799_521_026_521);
    assert_eq!(renewed::written_at(copy).as_millis(), 1_799_520_994_895);
    let mut original = renewed::original(copy.clone());
    original.offset = first.offset;
    assert_eq!(original, *first);

    // The copy of the step is enough once the earlier entries are trimmed.
    let step = RELEASED.topic("shop.invoices.cases").pop().unwrap();
    assert_eq!(step.timestamp, copy.timestamp.as_millis());
    let mut index = CaseIndex::default();
    index.take_entry(Partition(0), &step.key.unwrap(), step.value.as_ref());
    let case = index.case(&"shop-invoices/0/0#1".parse().unwrap()).unwrap();
    assert_eq!(
        (case.state, case.opened.as_millis() / 1_000),
        (State::Open, 1_799_520_994)
    );
}

#[test]
fn a_released_renamed_pipeline_keeps_its_group_and_its_blocked_key() {
    let pipeline = RELEASED.pipeline("card-payments");
    assert_eq!(pipeline.group, "shop.payments");
    assert_eq!(pipeline.state.name.as_str(), "shop.payments.state");
    assert_eq!(mark("shop-payments").resume, ResumeState::Holding(1));

    // The retry is from before the rename, and the record behind it from afterwards.
    let task = RELEASED.task("card-payments", 0);
    assert!(task.blockers.get(&b"old"[..]).unwrap().has_retries());
    assert_eq!((task.held.len(), task.misfits()), (1, 0));
    let (_, retry) = task.failing.worst_first().next().unwrap();
    assert_eq!(
        (
            retry.attempt,
            retry.reason.to_string(),
            retry.since.as_millis()
        ),
        (2, "http-500".to_owned(), 1_799_520_993_706)
    );
}

#[test]
fn a_released_last_commit_is_the_same_in_the_metadata_and_the_state_topic() {
    let (offset, metadata) = RELEASED.commit(OFFSETS, "shop-payments");
    let scope = NamedRecords::read(&metadata).unwrap().scope;
    assert_eq!(
        (scope.records, scope.at.as_millis()),
        (1, 1_799_521_027_445)
    );
    assert_eq!(scope.source, Offset(1)..Offset(2));
    assert_eq!(
        (offset, repeats_from(&metadata, &metadata)),
        (2, Some(Offset(1)))
    );

    let stored = last_entry("shop.payments.state", 0, Setting::Commit.key());
    let entry = CommitEntry::from_value(&stored.value.unwrap()).unwrap();
    let (writer, sequence) = entry.follows;
    assert_eq!((writer.0, sequence.0), (0x5d3a_8680_37a4_d218, 4));
    assert!(entry.scope == scope && !entry.is_ahead_of(&mark("shop-payments")));
}

#[test]
fn a_released_mark_shows_an_outage() {
    assert!(mark("shop-mail").recovery.outage.contains(0));
    assert!(mark("shop-orders").recovery.outage.is_empty());
}

#[test]
fn a_released_request_gives_up_the_backlog_of_a_key() {
    let request = RELEASED.topic("shop.ledger.control").remove(0);
    let command = control::read(&decode::record(&request)).1.unwrap();
    let Command::DeadLetterBacklog { key, head } = command else {
        panic!("{command}");
    };
    assert_eq!(key, "stopped");
    assert_eq!(
        head.to_string(),
        "close shop-ledger/0/0#1 as wont-fix: obsolete"
    );
    let task = RELEASED.task("ledger", 0);
    assert_eq!((task.stops.len(), task.held.len()), (0, 0));
}

#[test]
fn released_topology_settings_and_hashes_match_the_same_topology() {
    for pipeline in ["orders", "accounts", "ledger", "card-payments"] {
        RELEASED.assert_same_topology(pipeline);
    }
}
