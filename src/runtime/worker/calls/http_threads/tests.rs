use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::*;
use crate::runtime::clock::Clock;
use crate::runtime::worker::calls::execution::Recorder;
use crate::runtime::worker::mailbox::WorkerMessage;
use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_handler::{AnyHandler, Delivery, Handler};
use redrive_telemetry::Telemetry;
use redrive_telemetry::metrics::Metrics;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Reports each call's partition, and then waits for a permit.
struct Waits(Sender<i32>, Arc<Semaphore>);

impl Handler for Waits {
    async fn handle(&self, delivery: Delivery) -> Outcome {
        self.0.send(delivery.id.partition.0).unwrap();
        let _permit = self.1.acquire().await;
        Outcome::done()
    }
}

struct Fixture {
    threads: HttpThreads,
    started: Receiver<i32>,
    permits: Arc<Semaphore>,
    messages: Receiver<WorkerMessage>,
}

impl Fixture {
    fn new(timeout: Duration) -> Self {
        Self::with_cores(timeout, 1)
    }

    fn with_cores(timeout: Duration, cores: usize) -> Self {
        let text = include_str!("../../../../../topology/minimal.toml");
        let pipelines = Topology::compile(text, "", &Process).unwrap().pipelines;
        let recorder = Recorder {
            mask: Arc::default(),
            telemetry: Telemetry::for_worker(&Metrics::new("shop"), &pipelines[0], 0).into(),
            clock: Clock::start(),
        };
        let (starts, started) = channel();
        let (sender, messages) = channel();
        let permits = Arc::new(Semaphore::new(0));
        let setup = ThreadSetup {
            handler: AnyHandler::new(Waits(starts, Arc::clone(&permits))),
            timeout,
            recorder,
            messages: sender,
        };
        Self {
            threads: HttpThreads::new(setup, cores.try_into().unwrap()).unwrap(),
            started,
            permits,
            messages,
        }
    }

    fn queue(&mut self, partitions: &[i32]) {
        for partition in partitions {
            let mut delivery = Delivery::builder().build();
            delivery.id.partition = Partition(*partition);
            self.threads.queue(Execution {
                delivery,
                encoder: None,
                span: None,
                began: Default::default(),
            });
        }
    }

    fn start(&mut self, partitions: &[i32]) {
        self.queue(partitions);
        self.threads.flush();
        for partition in partitions {
            assert_eq!(self.started.recv_timeout(TIMEOUT), Ok(*partition));
        }
    }

    fn loads(&mut self) -> Vec<usize> {
        self.threads.all().map(|thread| thread.load()).collect()
    }

    fn await_loads(&mut self, loads: &[usize]) {
        let clock = Clock::start();
        let began = clock.mono();
        while self.loads() != loads {
            assert!(clock.mono().since(began) < TIMEOUT, "{:?}", self.loads());
            std::thread::yield_now();
        }
    }

    fn running_threads(&mut self) -> usize {
        let running = self.threads.all().filter(|thread| thread.is_running());
        running.count()
    }

    /// The partitions of the next `count` outcomes.
    fn next_outcomes(&self, count: usize) -> Vec<i32> {
        let mut ended = Vec::new();
        while ended.len() < count {
            ended.extend(self.next_group());
        }
        ended
    }

    /// The partitions of the outcomes in the next message.
    fn next_group(&self) -> Vec<i32> {
        let message = self.messages.recv_timeout(TIMEOUT);
        let Ok(WorkerMessage::Handled(outcomes)) = message else {
            panic!("{message:?}");
        };
        outcomes.iter().map(|(id, _)| id.partition.0).collect()
    }
}

#[test]
fn calls_that_end_together_wake_the_worker_once() {
    let mut fixture = Fixture::new(TIMEOUT);
    let partitions = Vec::from_iter(0..300);
    fixture.start(&partitions);
    let permits = Arc::clone(&fixture.permits);
    fixture
        .threads
        .runtime()
        .spawn(async move { permits.add_permits(300) });
    assert_eq!(fixture.next_group(), partitions);
}

#[test]
fn a_call_that_has_waited_for_longer_than_its_timeout_is_not_sent() {
    let mut fixture = Fixture::new(Duration::ZERO);
    fixture.queue(&[0]);
    fixture.threads.flush();
    let message = fixture.messages.recv_timeout(TIMEOUT);
    let Ok(WorkerMessage::Handled(outcomes)) = message else {
        panic!("{message:?}");
    };
    assert!(matches!(&outcomes[0].1, Outcome::Failed(failure) if failure.cause == Cause::NotSent));
    assert!(fixture.started.try_recv().is_err());
}

#[test]
fn losing_a_partition_cancels_its_running_and_queued_calls_but_no_later_one() {
    let mut fixture = Fixture::new(TIMEOUT);
    fixture.start(&[0, 1]);
    fixture.queue(&[0]);

    fixture.threads.cancel(Partition(0));
    fixture.start(&[2, 0]);
    fixture.permits.add_permits(1);

    assert_eq!(fixture.next_outcomes(3), [1, 2, 0]);
    assert_eq!(fixture.loads(), [0]);
}

#[test]
fn the_thread_stops_only_without_calls_and_returns_for_the_next() {
    let mut fixture = Fixture::new(TIMEOUT);
    for partition in 0..3 {
        fixture.start(&[partition]);
        fixture.threads.rest_if_idle();
        assert_eq!(fixture.running_threads(), 1);

        fixture.permits.add_permits(1);
        assert_eq!(fixture.next_group(), [partition]);
        fixture.threads.rest_if_idle();
        assert_eq!(fixture.running_threads(), 0);
        fixture.permits.forget_permits(1);
    }
}

#[test]
fn another_request_starts_the_thread_and_keeps_it() {
    let mut fixture = Fixture::new(TIMEOUT);
    let (starts, started) = channel();
    fixture.threads.runtime().spawn(async move {
        starts.send(()).unwrap();
        std::future::pending::<()>().await;
    });
    fixture.threads.flush();
    assert_eq!(started.recv_timeout(TIMEOUT), Ok(()));
    fixture.threads.rest_if_idle();
    assert_eq!(fixture.running_threads(), 1);
}

#[test]
fn dropping_it_ends_the_calls_in_flight() {
    let mut fixture = Fixture::new(TIMEOUT);
    fixture.start(&[0]);
    drop(fixture.threads);
    assert_eq!(Arc::strong_count(&fixture.permits), 1);
    assert!(fixture.messages.recv().is_err());
}

#[test]
fn many_calls_spread_over_the_cores_and_few_stay_on_one_thread() {
    let loads = |cores, calls| {
        let mut fixture = Fixture::with_cores(TIMEOUT, cores);
        fixture.queue(&vec![0; calls]);
        fixture.loads()
    };
    assert_eq!(loads(2, 600), [600]);
    assert_eq!(loads(3, 600), [300, 300]);
    assert_eq!(loads(64, 600), [200, 200, 200]);
    assert_eq!(loads(64, 32), [32]);
    assert_eq!(loads(64, 40), [32, 8]);
}

#[test]
fn losing_a_partition_cancels_its_calls_on_every_thread() {
    let mut fixture = Fixture::with_cores(TIMEOUT, 4);
    fixture.start(&[0; 150]);
    fixture.threads.cancel(Partition(0));
    fixture.await_loads(&[0, 0, 0]);
    fixture.start(&[1; 150]);
    fixture.permits.add_permits(1);

    assert_eq!(fixture.next_outcomes(150), [1; 150]);
    assert_eq!(fixture.loads(), [0, 0, 0]);
}

#[test]
fn a_thread_without_calls_runs_until_the_others_have_none() {
    let mut fixture = Fixture::with_cores(TIMEOUT, 3);
    fixture.start(&[0; SHARES_FROM]);
    fixture.start(&[1]);
    fixture.threads.cancel(Partition(1));
    fixture.await_loads(&[SHARES_FROM, 0]);
    fixture.threads.rest_if_idle();
    assert_eq!(fixture.running_threads(), 2);

    fixture.permits.add_permits(1);
    fixture.next_outcomes(SHARES_FROM);
    fixture.threads.rest_if_idle();
    assert_eq!(fixture.running_threads(), 0);
}
