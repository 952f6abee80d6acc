//! Held records beyond `held-bytes` are read again from the state topic.

use super::guarding::{Guarding, parking};
use super::park::{arrive, parked, whence};
use super::*;
use redrive_core::policy::OnExhausted;

/// What a record of these tests weighs.
const WEIGHT: usize = 514;

/// The record at offset 0 waits in the tier, and memory has room for so many of those behind it.
fn with_room_for(records: usize) -> Guarding {
    let mut policy = parking(OnExhausted::Continue);
    policy.order.held.bytes = records * WEIGHT;
    let mut guarding = Guarding::new(policy);
    arrive(&mut guarding, 1, |_| fails(Class::Transient));
    guarding
}

#[test]
fn what_memory_has_no_room_for_is_read_again_in_parts_and_stops_no_other_key() {
    for (room, recalls) in [(20, vec![]), (12, vec![3, 3, 2]), (0, vec![1; 20])] {
        let mut guarding = with_room_for(room);
        arrive(&mut guarding, 20, whence);
        guarding.fetch(Lane::Source, record(21, "other"));
        guarding.run(whence);
        guarding.comes_back(0);
        guarding.run(whence);
        assert_eq!(
            guarding.effects(),
            [21].into_iter().chain(0..=20).collect::<Vec<_>>()
        );
        assert_eq!(guarding.recalls, recalls);
    }
}

#[test]
fn what_arrives_while_a_record_is_recalled_does_not_overtake_it() {
    let mut guarding = parked(OnExhausted::Continue);
    guarding.take_over();
    guarding.comes_back(0);
    guarding
        .worker
        .answer(whence(&guarding.worker.deliveries[0]));
    arrive(&mut guarding, 1, whence);
    assert_eq!(
        (guarding.effects(), guarding.recalls),
        (vec![0, 1, 2, 3, 4], vec![3])
    );
}

#[test]
fn where_an_aborted_transaction_wrote_a_record_is_forgotten() {
    let mut guarding = with_room_for(0);
    guarding.fetch(Lane::Source, record(1, "k"));
    let transaction = guarding.worker.transactions[0].id;
    guarding.worker.tell(Event::Stored {
        transaction,
        offsets: vec![(0, Offset(77))],
    });
    guarding.worker.end(passing());
    guarding.worker.wait(100);
    // This time the broker tells no offset.
    guarding.worker.end(TransactionResult::Committed);
    guarding.comes_back(0);
    guarding.run(whence);
    assert_eq!((guarding.effects(), guarding.recalls), (vec![0, 1], vec![]));
}

#[test]
fn where_an_entry_is_missing_or_another_one_nothing_is_released_and_the_task_begins_anew() {
    let spoils: [fn(&mut Vec<Write>); 2] = [|state| state.truncate(2), |state| state.swap(2, 3)];
    for spoil in spoils {
        let mut guarding = parked(OnExhausted::Continue);
        guarding.take_over();
        spoil(&mut guarding.state);
        guarding.comes_back(0);
        guarding.run(whence);
        let anew = Action::BeginAnew {
            partition: P,
            epoch: guarding.worker.epoch(),
            missing: Offset(2),
        };
        assert!(guarding.worker.others.contains(&anew));
        assert_eq!(guarding.effects(), [0]);
    }
}

#[test]
fn an_offset_that_is_told_twice_confuses_no_records() {
    let mut guarding = with_room_for(10);
    arrive(&mut guarding, 1, whence);
    guarding.state.pop();
    arrive(&mut guarding, 1, whence);
    guarding.comes_back(0);
    guarding.run(whence);
    assert_eq!(guarding.effects(), [0, 1, 2]);
}
