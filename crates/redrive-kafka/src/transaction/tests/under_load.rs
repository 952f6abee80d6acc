//! The second producer and the choice of compression, as the broker's log shows them.

use bytes::Buf;
use redrive_testkit::random::Random;

use super::*;
use crate::client::stopwatch::MonotonicTimer;
use crate::transaction::load::QUIET;
use redrive_core::worker::event::AbortCause;

#[derive(Clone, Copy, Debug)]
struct Batch {
    producer: i64,
    epoch: i16,
    is_compressed: bool,
    bytes: usize,
}

impl Rig {
    /// Commits outputs with one key, and returns the last batch that holds them.
    fn output(&self, values: &[Bytes]) -> Batch {
        let writes = values
            .iter()
            .map(|value| write(Target::Output, value.clone()));
        let result = self.transact(transaction(1, writes.collect()));
        assert_eq!(result, TransactionResult::Committed);
        let segment = |partition| {
            self.broker
                .first_segment(self.topic(Target::Output), partition)
        };
        (0..3)
            .find_map(|partition| last_batch(&std::fs::read(segment(partition)).unwrap()))
            .unwrap()
    }

    fn assert_fits_after_one_abort_per_producer(&self, bytes: usize) {
        let large = Bytes::from(vec![b'x'; bytes]);
        let results = [(); 2]
            .map(|()| self.transact(transaction(1, vec![write(Target::Output, large.clone())])));
        // If the load has ended meanwhile, there is only one producer.
        assert!(
            matches!(
                results,
                [
                    TransactionResult::Aborted(AbortCause::Transient { .. }),
                    TransactionResult::Aborted(AbortCause::Transient { .. })
                        | TransactionResult::Committed
                ]
            ),
            "{results:?}"
        );
        assert!(self.output(&[large]).bytes < bytes / 10);
    }

    /// Commits until two producers in a row write a batch that `is_wanted` accepts.
    fn output_until(&self, values: &[Bytes], is_wanted: impl Fn(Batch) -> bool) -> [Batch; 2] {
        let clock = MonotonicTimer::start();
        loop {
            // Reading the log takes time, so these keep the load up.
            for _ in 0..4 {
                self.transact(transaction(1, vec![write(TIER, "load")]));
            }
            let pair = [self.output(values), self.output(values)];
            if pair[0].producer != pair[1].producer && pair.into_iter().all(&is_wanted) {
                return pair;
            }
            assert!(clock.elapsed() < BROKER_TIMEOUT, "{pair:?}");
        }
    }
}

/// Skips transaction markers, of which the last may be incomplete.
fn last_batch(mut log: &[u8]) -> Option<Batch> {
    let mut last = None;
    while log.len() > 61 {
        let bytes = 12 + usize::try_from((&log[8..]).get_u32()).unwrap();
        if log[22] & 0x20 == 0 {
            last = Some(Batch {
                producer: (&log[43..]).get_i64(),
                epoch: (&log[51..]).get_i16(),
                is_compressed: log[22] & 7 != 0,
                bytes,
            });
        }
        log = log.get(bytes..).unwrap_or_default();
    }
    last
}

/// Values of which gzip saves about a fifth.
fn mostly_random() -> Vec<Bytes> {
    let mut random = Random::new(1);
    let mut value = || {
        let noise = (0..100).flat_map(|_| random.next().to_be_bytes());
        noise.chain([0; 200]).collect()
    };
    (0..300).map(|_| value()).collect()
}

#[test]
fn the_second_producer_is_open_only_under_load() {
    let rig = Rig::new();
    let values = [Bytes::from_static(b"value")];
    let first = rig.output(&values).producer;
    assert_eq!(rig.output(&values).producer, first);

    let pair = rig.output_until(&values, |_| true);
    let second = pair.iter().find(|batch| batch.producer != first).unwrap();
    assert!(second.epoch > 0, "its id was not fenced at the start");

    std::thread::sleep(QUIET);
    for _ in 0..2 {
        assert_eq!(rig.output(&values).producer, first);
    }
}

#[test]
fn compression_stops_if_it_saves_little_and_returns_for_a_record_that_needs_it() {
    let rig = Rig::new();
    let values = mostly_random();
    assert!(rig.output(&values).is_compressed);
    rig.output_until(&values, |batch| !batch.is_compressed);

    rig.assert_fits_after_one_abort_per_producer(3_000_000);
    rig.output_until(&values, |batch| batch.is_compressed);
}

#[test]
fn a_record_that_is_rejected_uncompressed_is_not_too_large() {
    // The transactor does not know this limit.
    let broker = broker::Kafka::shared();
    let topic = TopicName::new(&broker.name("small"));
    broker.create(topic.as_str(), 3, &[("max.message.bytes", "500000")]);
    let mut rig = Rig::new();
    let pipeline = Arc::make_mut(&mut rig.pipeline);
    pipeline.policy.outputs.main = Some(topic);
    (rig.transactor, rig.answers) = start(&rig.kafka, &rig.pipeline, &rig.epochs, &rig.metrics);
    rig.output_until(&mostly_random(), |batch| !batch.is_compressed);

    rig.assert_fits_after_one_abort_per_producer(600_000);
}

#[test]
fn a_record_that_needs_compression_does_not_hide_a_successor() {
    let rig = Rig::new();
    rig.output_until(&mostly_random(), |batch| !batch.is_compressed);
    let _successor = start(&rig.kafka, &rig.pipeline, &rig.epochs, &Metrics::new("t"));

    let result = rig.transact(transaction(
        1,
        vec![write(Target::Output, vec![b'x'; 3_000_000])],
    ));
    assert!(
        matches!(result, TransactionResult::Fenced { .. }),
        "{result:?}"
    );
}
