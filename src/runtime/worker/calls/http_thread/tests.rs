use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use tokio::sync::Semaphore;

use super::*;
use crate::runtime::clock::Clock;
use redrive_handler::{Delivery, Handler};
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
    thread: HttpThread,
    started: Receiver<i32>,
    permits: Arc<Semaphore>,
    messages: Receiver<WorkerMessage>,
}

impl Fixture {
    fn new(timeout: Duration) -> Self {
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
        let handler = AnyHandler::new(Waits(starts, Arc::clone(&permits)));
        Self {
            thread: HttpThread::new(handler, timeout, recorder, sender).unwrap(),
            started,
            permits,
            messages,
        }
    }

    fn queue(&mut self, partitions: &[i32]) {
        for partition in partitions {
            let mut delivery = Delivery::builder().build();
            delivery.id.partition = Partition(*partition);
            self.thread.queue(Execution {
                delivery,
                encoder: None,
                span: None,
                began: Default::default(),
            });
        }
    }

    fn start(&mut self, partitions: &[i32]) {
        self.queue(partitions);
        self.thread.flush();
        for partition in partitions {
            assert_eq!(self.started.recv_timeout(TIMEOUT), Ok(*partition));
        }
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
        .thread
        .runtime()
        .spawn(async move { permits.add_permits(300) });
    assert_eq!(fixture.next_group(), partitions);
}

#[test]
fn a_call_that_has_waited_for_longer_than_its_timeout_is_not_sent() {
    let mut fixture = Fixture::new(Duration::ZERO);
    fixture.queue(&[0]);
    fixture.thread.flush();
    let message = fixture.messages.recv_timeout(TIMEOUT);
    let Ok(WorkerMessage::Handled(outcomes)) = message else {
        panic!("{message:?}");
    };
    assert_eq!(outcomes[0].1, not_started(Duration::ZERO));
    assert!(fixture.started.try_recv().is_err());
}

#[test]
fn losing_a_partition_cancels_its_running_and_queued_calls_but_no_later_one() {
    let mut fixture = Fixture::new(TIMEOUT);
    fixture.start(&[0, 1]);
    fixture.queue(&[0]);

    fixture.thread.cancel(Partition(0));
    fixture.start(&[2, 0]);
    fixture.permits.add_permits(1);

    let mut ended = Vec::new();
    while ended.len() < 3 {
        ended.extend(fixture.next_group());
    }
    assert_eq!(ended, [1, 2, 0]);
}

#[test]
fn the_thread_stops_only_without_calls_and_returns_for_the_next() {
    let mut fixture = Fixture::new(TIMEOUT);
    for partition in 0..3 {
        fixture.start(&[partition]);
        fixture.thread.rest_if_idle();
        assert!(fixture.thread.thread.is_some());

        fixture.permits.add_permits(1);
        assert_eq!(fixture.next_group(), [partition]);
        fixture.thread.rest_if_idle();
        assert!(fixture.thread.thread.is_none());
        fixture.permits.forget_permits(1);
    }
}

#[test]
fn another_request_starts_the_thread_and_keeps_it() {
    let mut fixture = Fixture::new(TIMEOUT);
    let (starts, started) = channel();
    fixture.thread.runtime().spawn(async move {
        starts.send(()).unwrap();
        std::future::pending::<()>().await;
    });
    fixture.thread.flush();
    assert_eq!(started.recv_timeout(TIMEOUT), Ok(()));
    fixture.thread.rest_if_idle();
    assert!(fixture.thread.thread.is_some());
}

#[test]
fn dropping_it_ends_the_calls_in_flight() {
    let mut fixture = Fixture::new(TIMEOUT);
    fixture.start(&[0]);
    drop(fixture.thread);
    assert_eq!(Arc::strong_count(&fixture.permits), 1);
    assert!(fixture.messages.recv().is_err());
}
