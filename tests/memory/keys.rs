//! Measures blocked and stopped keys, and compares that with what the memory budget counts for them.

use std::collections::VecDeque;
use std::sync::Arc;

use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::operator::case::{CaseIndex, Step};
use redrive_core::record::Record;
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::record::position::{Lane, Offset, Partition, WriterId};
use redrive_core::state::Keys;
use redrive_core::state::compact::CompactMap;
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{LaneStart, Restored, Target, Transaction, TransactionResult};
use redrive_core::worker::read::{LoadedCases, RestoredTask};
use redrive_engine::{Engine, EngineConfig, Input, Output};
use redrive_testkit::allocator::count;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

const KEYS: usize = 50_000;
/// With a budget of 256 MiB, keys have 107 MiB. A paused source resumes at 31/32 of that.
const BYTES_PER_KEY: usize = (107 << 20) / 32 * 31 / 500_000;
/// The windows and tables of an engine keep the capacity that one transaction has needed.
const FIXED_BYTES: usize = 1 << 20;

const TOPOLOGY: &str = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['a:1']\n[pipeline.work]\nsource = 'in'\n\
                        start = 'latest'\nretry.tiers = ['1h']\nhandler.passthrough = {}\n";

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

/// One task, with what it has committed.
struct Stored {
    policy: Arc<Policy>,
    keys: Keys,
    cases: CaseIndex,
    state_end: Offset,
}

impl Stored {
    fn new(order: &str) -> Self {
        let text = format!("{TOPOLOGY}order = '{order}'");
        let topology = Topology::compile(&text, "t.toml", &Process);
        let mut policy = topology.unwrap().pipelines.remove(0).policy;
        // As when memory is short. It also leaves the records themselves out of the measurement.
        policy.order.held.bytes = 0;
        policy.flow.batch = 500;
        policy.limits.breaker = None;
        Self {
            keys: Keys::for_order(KeyHasher::new(1), &policy.order),
            policy: Arc::new(policy),
            cases: CaseIndex::default(),
            state_end: Offset(0),
        }
    }

    /// Restores the task, and fails all of these records.
    fn run(&mut self, mut source: impl Iterator<Item = Record>, class: Class) -> Engine {
        let config = EngineConfig::new(Arc::clone(&self.policy));
        let mut engine = Engine::new(config, None, WriterId(1), 1);
        let now = Now {
            wall: NOW,
            mono: Monotonic::default(),
        };
        let mut inputs = VecDeque::from([Input::Assigned(vec![Partition(0)])]);
        while let Some(input) = inputs.pop_front() {
            engine.handle(input, now);
            while let Some(output) = engine.poll() {
                inputs.extend(self.respond(output, &mut source, class));
            }
        }
        engine
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "nothing else needs a response"
    )]
    fn respond(
        &mut self,
        output: Output,
        source: impl Iterator<Item = Record>,
        class: Class,
    ) -> Vec<Input> {
        match output {
            Output::Restore(task) => vec![Input::Restored(RestoredTask {
                partition: task.partition,
                epoch: task.epoch,
                found: Box::new(Restored {
                    lanes: vec![LaneStart::Committed(Offset(0)); self.policy.topic_lanes().count()],
                    keys: Some(Box::new(self.keys.clone())),
                    ..Restored::default()
                }),
            })],
            Output::LoadCases(load) => vec![Input::CasesLoaded(LoadedCases {
                partition: load.partition,
                epoch: load.epoch,
                cases: Box::new(self.cases.clone()),
            })],
            Output::Fetch {
                partition,
                epoch,
                lane: lane @ Lane::Source,
                most,
            } => {
                let records = Vec::from_iter(source.take(most));
                Vec::from_iter((!records.is_empty()).then(|| Input::Fetched {
                    partition,
                    epoch,
                    lane,
                    records,
                    filtered: Vec::new(),
                }))
            }
            Output::Handle(call) => {
                let reason = ReasonName::from_static("made-up");
                let failure = Failure::new(Cause::Named { class, reason }, "the test asks for it");
                vec![Input::Handled(vec![(call.id, Outcome::Failed(failure))])]
            }
            Output::Transact(transaction) => self.commit(&transaction),
            _ => Vec::new(),
        }
    }

    fn commit(&mut self, transaction: &Transaction) -> Vec<Input> {
        let mut offsets = Vec::new();
        for (index, write) in transaction.writes.iter().enumerate() {
            let key = write.key.as_deref();
            if write.target == Target::State {
                let headers = || write.headers.to_vec();
                self.keys
                    .take_record(self.state_end, key, write.value.as_deref(), headers)
                    .unwrap();
                offsets.push((index, self.state_end));
                self.state_end = self.state_end.next();
            } else if write.target == Target::Cases {
                let step = Step::read(key.unwrap(), write.value.as_ref()).unwrap();
                self.cases.set(&step.id, &step.case);
            }
        }
        let transaction = transaction.id;
        let result = TransactionResult::Committed;
        vec![
            Input::Stored {
                transaction,
                offsets,
            },
            Input::Transacted {
                transaction,
                result,
            },
        ]
    }
}

/// Its key is as long as a UUID.
fn record(number: usize) -> Record {
    Record {
        offset: Offset(i64::try_from(number).unwrap()),
        timestamp: NOW,
        key: Some(format!("{:036}", number % KEYS).into()),
        value: Some("value".into()),
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

fn assert_small_and_counted(engine: Engine) {
    let counted = engine.memory_use().keys;
    let before = count().bytes;
    drop(engine);
    let measured = before - count().bytes;
    println!(
        "bytes per key: {} counted, {} measured",
        counted / KEYS,
        measured / KEYS
    );
    assert!(counted <= KEYS * BYTES_PER_KEY);
    assert!(measured >= counted / 4 * 3 && measured <= counted / 4 * 5 + FIXED_BYTES);
}

fn assert_keys_fit(order: &str, class: Class, held_per_key: usize) {
    let mut stored = Stored::new(order);
    let engine = stored.run((0..KEYS * (1 + held_per_key)).map(record), class);
    assert_eq!(stored.keys.blockers.len() + stored.keys.stops.len(), KEYS);
    assert_eq!(stored.keys.held.len(), KEYS * held_per_key);
    assert_small_and_counted(engine);

    let before = count().bytes;
    let engine = stored.run(std::iter::empty(), class);
    let peak = count().peak - before;
    assert!(
        peak <= KEYS * BYTES_PER_KEY / 2 * 3,
        "{peak} bytes during the restore"
    );
    assert_small_and_counted(engine);
}

#[test]
fn a_blocked_key_is_small_and_counted_also_after_a_restore() {
    assert_keys_fit("key", Class::Transient, 0);
    assert_keys_fit("key", Class::Transient, 1);
}

#[test]
fn a_stopped_key_is_small_and_counted_also_after_a_restore() {
    assert_keys_fit("strict", Class::Permanent, 0);
    assert_keys_fit("strict", Class::Permanent, 1);
}

#[test]
fn entries_of_any_size_take_at_most_a_tenth_more_than_is_counted() {
    for length in [40, 700, 1_030, 1_300, 3_000] {
        let value = vec![0_u8; length];
        let before = count().bytes;
        let mut map = CompactMap::<u64, Vec<u8>>::default();
        for number in 0..5_000_u64 {
            map.insert(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15), &value);
        }
        let measured = count().bytes - before;
        assert!(measured <= map.bytes() / 10 * 11, "{length}: {measured}");
    }
}
