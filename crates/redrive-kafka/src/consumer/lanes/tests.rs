use std::ops::Range;
use std::time::Duration;

use super::*;
use crate::fixture;
use redrive_core::record::position::{Lane, Partition, TierIndex};
use redrive_testkit::kafka::{self as broker, BROKER_TIMEOUT};

const TIER: LaneId = LaneId {
    partition: Partition(0),
    lane: Lane::Tier(TierIndex(0)),
};

struct Nobody;

impl Wake for Nobody {
    fn lane(&self, _: LaneId) {}

    fn consumer(&self) {}
}

fn is_busy(lanes: &Lanes) -> bool {
    lanes.calm.position(TIER).is_none()
}

fn serve_until(lanes: &mut Lanes, mut holds: impl FnMut(&mut Lanes) -> bool) {
    let clock = MonotonicTimer::start();
    while !holds(lanes) {
        assert!(clock.elapsed() < BROKER_TIMEOUT, "{lanes:?}");
        std::thread::sleep(Duration::from_millis(1));
        lanes.serve().unwrap();
    }
}

/// Asserts that these offsets arrive once and in order. Returns whether the lane was busy
/// meanwhile.
fn take(lanes: &mut Lanes, mut offsets: Range<i64>) -> bool {
    let mut was_busy = false;
    serve_until(lanes, |lanes| {
        was_busy |= is_busy(lanes);
        while !offsets.is_empty() {
            let Fetch::Records(records) = lanes.fetch(TIER, 1) else {
                assert_eq!(
                    lanes.passed(&[TIER]).unwrap(),
                    [],
                    "there is nothing but records"
                );
                return false;
            };
            assert_eq!(Some(records[0].offset.0), offsets.next());
        }
        true
    });
    was_busy
}

#[test]
fn a_lane_returns_each_record_once_across_consumer_changes() {
    let broker = broker::Kafka::shared();
    let topic = broker.topic("lanes", 1);
    let value = [0; 1024];
    broker.produce(&topic, None, &vec![(None, Some(value.as_slice())); 20_000]);
    let pipeline = Arc::new(fixture::pipeline(&topic));
    let mut lanes = Lanes::new(
        &fixture::kafka(broker.bootstrap()),
        &pipeline,
        fixture::prefetch(1),
        Arc::new(Nobody),
    )
    .unwrap();
    // The second round simulates a task that was lost and reassigned.
    for _ in 0..2 {
        lanes
            .begin(vec![Begin {
                id: TIER,
                topic: TopicName::new(&topic),
                offset: Offset(0),
            }])
            .unwrap();
        assert!(take(&mut lanes, 0..9_000));
        serve_until(&mut lanes, |lanes| !is_busy(lanes));
        assert!(take(&mut lanes, 9_000..18_000));
        lanes.end(|_| true).unwrap();
        assert_eq!(lanes.position(TIER), None);
    }
}
