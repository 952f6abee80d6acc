//! Held records beyond `held-bytes` are reloaded from the state topic.

use super::guard_fixture::{GuardFixture, parking};
use super::park::{arrive, echo_offset, parked};
use super::*;

/// The size of a record in these tests, with its place.
const WEIGHT: usize = 594;

/// The record at offset 0 waits in the tier, and this many of the records behind it fit into
/// memory.
fn with_room_for(records: usize) -> GuardFixture {
    let mut policy = parking();
    policy.order.held.bytes = records * WEIGHT;
    let mut fixture = GuardFixture::new(policy);
    arrive(&mut fixture, 1, |_| fails(Class::Transient));
    fixture
}

#[test]
fn evicted_records_are_reloaded_in_parts_and_block_no_other_key() {
    for (room, reloads) in [(20, vec![]), (12, vec![3, 3, 2]), (0, vec![1; 20])] {
        let mut fixture = with_room_for(room);
        arrive(&mut fixture, 20, echo_offset);
        fixture.fetch(Lane::Source, record(21, "other"));
        fixture.run(echo_offset);
        fixture.retry_arrives(0);
        fixture.run(echo_offset);
        assert_eq!(
            fixture.effects(),
            [21].into_iter().chain(0..=20).collect::<Vec<_>>()
        );
        assert_eq!(fixture.reloads, reloads);
    }
}

#[test]
fn a_new_record_does_not_overtake_one_that_is_being_reloaded() {
    let mut fixture = parked();
    fixture.reassign();
    fixture.retry_arrives(0);
    fixture
        .worker
        .answer(echo_offset(&fixture.worker.deliveries[0]));
    arrive(&mut fixture, 1, echo_offset);
    assert_eq!(
        (fixture.effects(), fixture.reloads),
        (vec![0, 1, 2, 3, 4], vec![3])
    );
}

#[test]
fn state_offsets_of_an_aborted_transaction_are_discarded() {
    let mut fixture = with_room_for(0);
    fixture.fetch(Lane::Source, record(1, "k"));
    let transaction = fixture.worker.transactions[0].id;
    fixture.worker.handle(Input::Stored {
        transaction,
        offsets: vec![(0, Offset(77))],
    });
    fixture.worker.end(passing());
    fixture.worker.wait(100);
    // This time the broker reports no offset.
    fixture.worker.end(TransactionResult::Committed);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!((fixture.effects(), fixture.reloads), (vec![0, 1], vec![]));
}

#[test]
fn a_missing_or_wrong_entry_releases_nothing_and_restarts_the_task() {
    let spoils: [fn(&mut Vec<Write>); 2] = [|state| state.truncate(2), |state| state.swap(2, 3)];
    for spoil in spoils {
        let mut fixture = parked();
        fixture.reassign();
        spoil(&mut fixture.state);
        fixture.retry_arrives(0);
        fixture.run(echo_offset);
        let restart = Output::HeldMissing {
            partition: P,
            epoch: fixture.worker.epoch(),
            missing: Offset(2),
        };
        assert!(fixture.worker.others.contains(&restart));
        assert_eq!(fixture.effects(), [0]);
    }
}

#[test]
fn a_repeated_state_offset_confuses_no_records() {
    let mut fixture = with_room_for(10);
    arrive(&mut fixture, 1, echo_offset);
    fixture.state.pop();
    arrive(&mut fixture, 1, echo_offset);
    fixture.retry_arrives(0);
    fixture.run(echo_offset);
    assert_eq!(fixture.effects(), [0, 1, 2]);
}
