use super::*;
use redrive_core::failure::outcome::{self, OutputName};
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::headers::{Packer, Payload};
use redrive_core::record::position::Epoch;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::{Dropped, Target, TaskCommit, TransactionId, Write};
use redrive_engine::Disposition;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

const PARTITION: Partition = Partition(0);
const VERDICT: Verdict = Verdict {
    class: Class::Transient,
    reason: Reason::Exhausted,
};

fn pipeline() -> Pipeline {
    let text = include_str!("../../../../topology/minimal.toml")
        .replace("start ", "output = 'done'\nstart ");
    Topology::compile(&text, "f", &Process)
        .unwrap()
        .pipelines
        .remove(0)
}

fn delivery(offset: i64) -> Delivery {
    crate::Delivery::builder()
        .origin("orders", 0, offset)
        .build()
}

fn dead_letter(offset: i64, case: u32) -> Write {
    let envelope = delivery(offset).envelope;
    Write {
        target: Target::DeadLetter,
        partition: PARTITION,
        timestamp: None,
        key: None,
        value: None,
        headers: Packer::default().of_dead_letter(&envelope, &VERDICT, case, Payload::Carried),
    }
}

fn output(value: &'static str) -> Disposition {
    Disposition::Emit(vec![outcome::Output::new(
        OutputName::Main,
        None,
        Some(value.into()),
    )])
}

impl Tracker<'_> {
    fn read(&mut self, offset: i64) {
        let record = Record {
            offset: Offset(offset),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: None,
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        let lane = LaneId {
            partition: PARTITION,
            lane: Lane::Source,
        };
        self.observe(Observation::Fetched(lane, vec![record]));
    }

    fn call(&mut self, lane: Lane, offset: i64) {
        let mut delivery = delivery(offset);
        delivery.id.lane = lane;
        self.observe(Observation::Output(Output::Handle(delivery)));
    }

    fn begin(&mut self, writes: Vec<Write>) {
        let task = TaskCommit {
            partition: PARTITION,
            epoch: Epoch(1),
            offsets: Vec::new(),
            mark: "1 seq=1 by=00000000000000ab of=1".parse().unwrap(),
            topics: Vec::new(),
            finished: Default::default(),
            backlogged: Default::default(),
            tier_counts: Default::default(),
            summary: None,
        };
        let transaction = Transaction {
            id: TransactionId(1),
            tasks: vec![task],
            writes,
            records: 0,
            probe: None,
        };
        assert!(
            self.observe(Observation::Output(Output::Transact(transaction.into())))
                .is_empty()
        );
    }

    fn commit(&mut self, fates: &[(Lane, i64, Disposition)]) -> Vec<String> {
        let mut committed = Committed::default();
        for (lane, offset, fate) in fates {
            let Delivery {
                mut id, envelope, ..
            } = delivery(*offset);
            id.lane = *lane;
            committed.records.push((id, envelope, fate.clone()));
        }
        let outcomes = self.observe(Observation::Output(Output::Committed(committed)));
        outcomes.iter().map(ToString::to_string).collect()
    }
}

#[test]
fn each_record_of_a_transaction_gets_its_own_outcome() {
    let pipeline = pipeline();
    let mut tracker = Tracker::new(&pipeline);
    (0..7).for_each(|offset| tracker.read(offset));
    tracker.begin(vec![dead_letter(3, 1)]);
    assert_eq!(
        tracker.commit(&[
            (Lane::Source, 0, Disposition::Emit(Vec::new())),
            (Lane::Source, 1, output("a\nb")),
            (Lane::Source, 2, Disposition::Drop(Dropped::Duplicate)),
            (Lane::Source, 3, Disposition::DeadLetter(VERDICT)),
            (Lane::Source, 5, Disposition::Drop(Dropped::Stale)),
            (Lane::Source, 6, Disposition::Filtered)
        ]),
        [
            "orders/0/0  success      no output",
            "orders/0/1  output       done: a\\nb",
            "orders/0/2  dropped      duplicate",
            "orders/0/3  dead letter  case orders/0/3#1: exhausted",
            "orders/0/5  dropped      stale",
            "orders/0/6  filtered     the handler was not called"
        ]
    );
    assert_eq!(
        tracker.describe_unfinished().unwrap(),
        "orders/0/4 (in progress) of pipeline `orders`"
    );
}

#[test]
fn a_record_that_is_committed_out_of_order_stays_finished() {
    let pipeline = pipeline();
    let mut tracker = Tracker::new(&pipeline);
    (0..2).for_each(|offset| tracker.read(offset));
    tracker.commit(&[(Lane::Source, 1, output("fast"))]);
    // A restarted task fetches the finished record again.
    (0..2).for_each(|offset| tracker.read(offset));
    assert!(tracker.has_unfinished());
    tracker.commit(&[(Lane::Source, 0, output("slow"))]);
    assert!(!tracker.has_unfinished());
}

#[test]
fn the_writes_of_an_aborted_transaction_are_not_reported() {
    let pipeline = pipeline();
    let mut tracker = Tracker::new(&pipeline);
    tracker.begin(vec![dead_letter(0, 1)]);
    tracker.begin(vec![dead_letter(0, 2)]);
    assert_eq!(
        tracker.commit(&[(Lane::Source, 0, Disposition::DeadLetter(VERDICT))]),
        ["orders/0/0  dead letter  case orders/0/0#2: exhausted"]
    );
}

#[test]
fn a_held_record_is_unfinished_until_its_release_is_committed() {
    let pipeline = pipeline();
    let mut tracker = Tracker::new(&pipeline);
    tracker.read(1);
    let hold = Disposition::Hold {
        position: 1,
        due: Default::default(),
    };
    assert!(tracker.commit(&[(Lane::Source, 1, hold)])[0].starts_with("orders/0/1  held"));
    assert!(tracker.has_unfinished() && tracker.is_blocked());

    tracker.call(Lane::Held, 1);
    assert!(!tracker.is_blocked());
    assert_eq!(
        tracker.commit(&[(Lane::Held, 1, output("b")), (Lane::Replay, 0, output("a"))]),
        [
            "orders/0/0  output       done: a",
            "orders/0/1  output       done: b"
        ]
    );
    assert!(!tracker.has_unfinished());
}

#[test]
fn a_record_that_is_read_twice_does_not_count_for_an_unread_one() {
    let pipeline = pipeline();
    let mut tracker = Tracker::new(&pipeline);
    tracker.expect_record(None);
    tracker.expect_record(None);
    tracker.read(0);
    tracker.read(0);
    assert_eq!(tracker.unread_count(), 1);
}
