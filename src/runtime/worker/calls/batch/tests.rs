use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use super::*;
use crate::runtime::clock::Clock;
use crate::runtime::worker::calls::RunsOn;
use redrive_core::record::HeaderName;
use redrive_core::record::class::{Class, ReasonName};
use redrive_handler::{AnyHandler, Delivery, Handler};
use redrive_telemetry::Telemetry;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

/// Waits for a permit, then fails with a message that quotes the record of partition 0.
struct Conflict(Arc<Semaphore>);

impl Handler for Conflict {
    async fn handle(&self, _: Delivery) -> Outcome {
        let _permit = self.0.acquire().await;
        let reason = ReasonName::from_static("conflict");
        Outcome::failed(Class::Permanent, reason, "ann@shop.example exists")
    }
}

struct Fixture {
    calls: HandlerCalls,
    permits: Arc<Semaphore>,
    messages: Receiver<WorkerMessage>,
    _runtime: Runtime,
}

impl Fixture {
    fn new() -> Self {
        let text = include_str!("../../../../../topology/minimal.toml");
        let topology = Topology::compile(text, "minimal.toml", &Process).unwrap();
        let telemetry = Telemetry::for_worker(&Metrics::new("shop"), &topology.pipelines[0], 0);
        let (sender, messages) = channel();
        let runtime = Runtime::new().unwrap();
        let permits = Arc::new(Semaphore::new(0));
        let calls = HandlerCalls::new(
            AnyHandler::new(Conflict(Arc::clone(&permits))),
            None,
            RunsOn::Runtime(runtime.handle().clone()),
            sender,
            Arc::new(telemetry),
            Clock::start(),
            Mask {
                pointers: Vec::new(),
                headers: vec![HeaderName::new("email")],
            },
        )
        .unwrap();
        Self {
            calls,
            permits,
            messages,
            _runtime: runtime,
        }
    }

    /// Starts a batch with one record of each partition.
    fn begin(&mut self, id: BatchId, partitions: [i32; 2]) {
        let records = partitions.map(|partition| {
            let email = if partition == 0 {
                "ann@shop.example"
            } else {
                "bob@mail.test"
            };
            let value = format!(r#"{{"email": "{email}"}}"#);
            let mut delivery = Delivery::builder().value(value).build();
            delivery.id.partition = Partition(partition);
            (delivery, Ok(None))
        });
        self.calls.begin_batch(id, records.into());
    }

    fn next_result(&self) -> BatchResult {
        let message = self.messages.recv_timeout(Duration::from_secs(30));
        let Ok(WorkerMessage::BatchEnded(result)) = message else {
            panic!("{message:?}");
        };
        result
    }
}

#[test]
fn a_batch_ages_as_one_call_until_it_ends() {
    let mut fixture = Fixture::new();
    let minute = Duration::from_secs(60);
    fixture.begin(BatchId(1), [0, 1]);
    let later = fixture.calls.recorder.clock.mono().plus(minute);

    let ages: Vec<_> = fixture.calls.ages(later).collect();
    assert!(matches!(ages[..], [age] if age >= minute), "{ages:?}");
    fixture.calls.batch_ended(BatchId(1));
    assert_eq!(fixture.calls.ages(later).count(), 0);
}

#[test]
fn losing_a_partition_cancels_only_the_batches_that_have_its_records() {
    let mut fixture = Fixture::new();
    fixture.begin(BatchId(1), [0, 1]);
    fixture.begin(BatchId(2), [1, 2]);

    fixture.calls.stop_task(Partition(0));
    let cancelled = fixture.next_result();
    fixture.permits.add_permits(1);
    let other = fixture.next_result();

    assert_eq!(
        [cancelled, other].map(|result| (result.id, result.scope, result.outcomes.len())),
        [
            (BatchId(1), OutcomeScope::Cancelled, 2),
            (BatchId(2), OutcomeScope::Record, 2)
        ]
    );
}

#[test]
fn the_detail_of_a_result_does_not_quote_a_masked_field_of_another_record() {
    let mut fixture = Fixture::new();
    fixture.permits.add_permits(1);
    fixture.begin(BatchId(1), [0, 1]);

    let Some((_, Outcome::Failed(failure))) = fixture.next_result().outcomes.pop() else {
        panic!("the last record has not failed");
    };
    assert_eq!(failure.detail, "*** exists");
}

#[test]
fn a_quoted_header_is_masked_whole_even_if_it_resembles_that_of_another_record() {
    let mask = Mask {
        pointers: Vec::new(),
        headers: vec![HeaderName::new("email")],
    };
    let members = ["bob@warehouse.example", "ann.lee@warehouse.example"].map(|email| Execution {
        delivery: Delivery::builder().header("email", email).build(),
        encoder: None,
        span: None,
        began: Monotonic::default(),
    });
    let failure = |detail: &str| Failure::new(Cause::status(409), detail.to_owned());
    let quoting = failure("ann.lee@warehouse.example exists");
    let expected = Outcome::Failed(failure("*** exists"));

    let results = vec![Outcome::Failed(quoting.clone()), Outcome::done()];
    assert_eq!(masked_results(results, &members, &mask)[0], expected);
    assert_eq!(masked(quoting, &members, &mask), expected);
}

fn named(reason: &'static str) -> Failure {
    let cause = Cause::Status {
        status: 409,
        reason: Some(ReasonName::from_static(reason)),
        code: None,
        headers: Vec::new(),
    };
    Failure::new(cause, "conflict")
}

fn execution_of(email: &str) -> Execution {
    let value = format!(r#"{{"email": "{email}"}}"#);
    Execution {
        delivery: Delivery::builder().value(value).build(),
        encoder: None,
        span: None,
        began: Monotonic::default(),
    }
}

#[test]
fn a_reason_that_quotes_a_masked_field_is_replaced_by_the_status() {
    let fixture = Fixture::new();
    let ended = |reason| {
        let outcome = Outcome::Failed(named(reason));
        execution_of("Ann@shop.example")
            .end(outcome, &fixture.calls.recorder)
            .1
    };
    let unnamed = Failure::new(Cause::status(409), "conflict");
    assert_eq!(ended("taken-ann-shop-example"), Outcome::Failed(unnamed));
    assert_eq!(ended("email-taken"), Outcome::Failed(named("email-taken")));
}

#[test]
fn a_reason_does_not_quote_a_masked_field_of_another_record() {
    let fixture = Fixture::new();
    let mask = &fixture.calls.recorder.mask;
    let members = ["bob@mail.test", "ann@shop.example"].map(execution_of);
    let quoting = named("taken-ann-shop-example");
    let expected = Outcome::Failed(Failure::new(Cause::status(409), "conflict"));

    let results = vec![Outcome::Failed(quoting.clone()), Outcome::done()];
    assert_eq!(masked_results(results, &members, mask)[0], expected);
    assert_eq!(masked(quoting, &members, mask), expected);
}
