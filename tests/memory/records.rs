//! Measures the engine's allocations for a record that succeeds on its first attempt.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::Record;
use redrive_core::record::position::{Lane, Offset, Partition, WriterId};
use redrive_core::state::Keys;
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::{Monotonic, Now, Timestamp};
use redrive_core::worker::event::{LaneStart, Restored, TransactionResult};
use redrive_core::worker::read::{CaseLoad, LoadedCases, RestoredTask, TaskRestore};
use redrive_engine::{Engine, EngineConfig, Input, Output};
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

use redrive_testkit::allocator::count;

/// A unique id would be one more allocation.
const TOPOLOGY: &str = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['a:1']\n[pipeline.work]\nsource = 'in'\noutput = 'out'\n\
                        start = 'latest'\nretry.tiers = ['5s']\nhandler.passthrough = {}\n\
                        identity.default-id = 'origin'";

fn record(offset: i64) -> Record {
    let bytes = Bytes::from(offset.to_string());
    let timestamp = Timestamp::from_millis(0);
    let key = Some(bytes.clone());
    let value = Some(bytes);
    Record {
        offset: Offset(offset),
        timestamp,
        key,
        value,
        headers: vec![],
        unnamed_headers: 0,
        decoded: None,
    }
}

#[test]
fn a_record_allocates_only_its_envelope_its_two_stages_and_its_result() {
    let policy = Arc::new(
        Topology::compile(TOPOLOGY, "t.toml", &Process)
            .unwrap()
            .pipelines
            .remove(0)
            .policy,
    );
    let mut core = Engine::new(EngineConfig::new(Arc::clone(&policy)), None, WriterId(1), 1);
    let now = Now {
        wall: Timestamp::from_millis(0),
        mono: Monotonic::default(),
    };
    let mut source = Vec::from_iter((0..100_000).map(record)).into_iter();
    let mut events = VecDeque::from([Input::Assigned(vec![Partition(0)])]);
    let mut commit = None;
    let before = count();
    let mut committed = 0;
    while let Some(event) = events.pop_front().or_else(|| commit.take()) {
        core.handle(event, now);
        while let Some(action) = core.poll() {
            #[expect(
                clippy::wildcard_enum_match_arm,
                reason = "nothing else needs an answer"
            )]
            match action {
                Output::Restore(TaskRestore { partition, epoch }) => {
                    let lanes = policy
                        .topic_lanes()
                        .map(|_| LaneStart::Committed(Offset(0)))
                        .collect();
                    let keys = Keys::for_order(KeyHasher::new(1), &policy.order);
                    let found = Box::new(Restored {
                        lanes,
                        keys: Some(Box::new(keys)),
                        ..Restored::default()
                    });
                    events.push_back(Input::Restored(RestoredTask {
                        partition,
                        epoch,
                        found,
                    }));
                }
                Output::LoadCases(CaseLoad { partition, epoch }) => {
                    events.push_back(Input::CasesLoaded(LoadedCases {
                        partition,
                        epoch,
                        cases: Box::default(),
                    }));
                }
                Output::Fetch {
                    partition,
                    epoch,
                    lane: lane @ Lane::Source,
                    most,
                } if source.len() > 0 => {
                    let records = source.by_ref().take(most).collect();
                    events.push_back(Input::Fetched {
                        partition,
                        epoch,
                        lane,
                        records,
                        filtered: Vec::new(),
                    });
                }
                Output::Handle(delivery) => {
                    let outcome =
                        Outcome::output(&delivery.envelope, delivery.envelope.value.clone());
                    // A worker passes the outcomes that are ready together.
                    match events.back_mut() {
                        Some(Input::Handled(outcomes)) => outcomes.push((delivery.id, outcome)),
                        _ => events.push_back(Input::Handled(vec![(delivery.id, outcome)])),
                    }
                }
                Output::Transact(formed) => {
                    committed += formed.records;
                    commit = Some(Input::Transacted {
                        transaction: formed.id,
                        result: TransactionResult::Committed,
                    });
                }
                _ => {}
            }
        }
    }
    let allocations = count().allocations - before.allocations;
    assert_eq!(committed, 100_000);
    assert!(allocations < 410_000, "{allocations}");
}
