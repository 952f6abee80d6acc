//! What the README's topology does with common failures of a handler or of the gateway in front of
//! it.

use std::collections::HashMap;
use std::future::ready;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use super::quickstart::{Quickstart, let_pass};
use super::stub::{Stub, accept, idempotency_key, order_id, status};
use crate::group::{is_balanced, members};
use crate::process::eventually;
use crate::server::Reply;
use crate::server::answer;
use crate::size;
use crate::stopwatch::Stopwatch;
use crate::stopwatch::assert_within;
use crate::support::Kafka;

#[test]
fn two_seconds_of_502_cause_no_dead_letter() {
    gateway_fails_for_two_seconds(502);
}

#[test]
fn two_seconds_of_404_cause_no_dead_letter() {
    gateway_fails_for_two_seconds(404);
}

fn gateway_fails_for_two_seconds(code: u16) {
    let failing_since = Arc::new(OnceLock::<Stopwatch>::new());
    let since = Arc::clone(&failing_since);
    let gateway = Stub::start(move |request| {
        let fails = order_id(&request) >= 20 && since.get_or_init(Stopwatch::start).seconds() < 2.0;
        ready(if fails {
            status(code)
        } else {
            accept(&request)
        })
    });
    let pipeline = Quickstart::new(gateway.url()).create();
    let worker = pipeline.run(0);
    pipeline.under_load(size::either(50, 500), || {
        eventually("the gateway recovers", || {
            failing_since
                .get()
                .is_some_and(|since| since.seconds() > 2.0)
        });
    });
    let records = pipeline.assert_one_result_each([worker]);
    assert!(
        gateway.server.seen().len() > records,
        "no call was repeated"
    );
}

/// The Idempotency-Key draft prescribes 409 for a retry that arrives while the first request is
/// still being processed.
#[test]
fn a_409_after_a_timeout_is_retried() {
    let is_slow = |id: usize| id % 20 == 7;
    let calls = Mutex::new(HashMap::<String, u32>::new());
    let handler = Stub::start(move |request| {
        let call = *calls
            .lock()
            .unwrap()
            .entry(idempotency_key(&request))
            .and_modify(|n| *n += 1)
            .or_insert(1);
        ready(match (is_slow(order_id(&request)), call) {
            (true, 1) => Reply::SendAndHang(Vec::new()),
            (true, 2) => status(409),
            _ => accept(&request),
        })
    });
    let pipeline = Quickstart::new(handler.url())
        .set("handler.http", "timeout", "'2s'")
        .create();
    let records = size::records(20);
    pipeline.send(records);
    pipeline.assert_one_result_each([pipeline.run(0)]);
    let slow_calls = handler
        .server
        .seen()
        .iter()
        .filter(|request| is_slow(order_id(request)))
        .count();
    assert_eq!(slow_calls, records / 20 * 3);
}

#[test]
fn a_run_of_500s_does_not_block_the_records_behind_it() {
    bad_records_do_not_block_good_ones(500);
}

#[test]
fn a_run_of_422s_does_not_block_the_records_behind_it() {
    bad_records_do_not_block_good_ones(422);
}

/// Counts only the pauses between calls, such as those of an open circuit breaker. The time of the
/// calls themselves depends on the load of the machine.
fn bad_records_do_not_block_good_ones(code: u16) {
    const PAUSE_SECONDS: f64 = 0.5;
    const BAD: usize = 1_000;
    const GOOD: usize = 100;
    let clock = Stopwatch::start();
    let calls = Arc::new(Mutex::new(Vec::new()));
    let journal = Arc::clone(&calls);
    let handler = Stub::start(move |request| {
        let is_good = order_id(&request) >= BAD;
        journal.lock().unwrap().push((clock.seconds(), is_good));
        ready(if is_good {
            accept(&request)
        } else {
            status(code)
        })
    });
    let pipeline = Quickstart::new(handler.url()).partitions(1).create();
    pipeline.send(BAD + GOOD);
    let worker = pipeline.run(0);
    eventually("the good records are committed", || {
        pipeline.results().len() >= GOOD
    });
    let calls = calls.lock().unwrap().clone();
    let last_good = calls.iter().rposition(|(_, is_good)| *is_good).unwrap();
    let gaps = calls[..=last_good]
        .windows(2)
        .map(|two| two[1].0 - two[0].0);
    let delay: f64 = gaps.filter(|gap| *gap > PAUSE_SECONDS).sum();
    assert_within(
        &format!("the pauses after {BAD} responses {code}"),
        delay,
        10.0,
    );
    // Once only the 500s are left, they look like an outage, and are not exhausted.
    if code == 422 {
        pipeline.await_fates();
        assert_eq!(pipeline.dead_letters().len(), BAD);
    }
    worker.stop();
    assert_eq!(pipeline.results().len(), GOOD);
}

/// Both partitions have a call running, so one of the calls is on the partition that moves.
#[test]
fn a_rebalance_waits_for_running_calls() {
    // The calls outlast a third of the session timeout plus the heartbeats of both rounds of the
    // rebalance.
    let call_seconds = size::either(8, 12);
    let (release, released) = watch::channel(false);
    let handler = Stub::start(move |request| {
        let mut released = released.clone();
        async move {
            let _ = released.wait_for(|released| *released).await;
            accept(&request)
        }
    });
    let topology =
        Quickstart::new(handler.url())
            .partitions(2)
            .set("handler.http", "timeout", "'2m'");
    let kafka = Kafka::shared();
    let pipeline = topology.create();
    for (partition, key) in [(0, "anna"), (1, "ben"), (0, "anna"), (1, "ben")] {
        pipeline.send_to(partition, key);
    }
    let called = || {
        handler
            .server
            .seen()
            .iter()
            .map(order_id)
            .collect::<Vec<_>>()
    };
    let first = pipeline.run(0);
    eventually("both keys are in the handler", || called().len() == 2);
    let second = pipeline.run(1);
    eventually("the second worker joins", || {
        members(kafka, &pipeline.group).len() == 2
    });
    let_pass(Duration::from_secs(call_seconds));
    assert_eq!(
        called().len(),
        2,
        "a key is in the handler twice: {:?}",
        called()
    );

    release.send_replace(true);
    eventually("each worker has a partition", || {
        is_balanced(kafka, &pipeline.group, 2)
    });
    pipeline.assert_one_result_each([first, second]);
    assert_eq!(called().len(), 4, "a call was repeated: {:?}", called());
}

#[test]
fn a_response_may_be_as_large_as_fits_the_output_topic_compressed() {
    let response = "0123456789".repeat(200_000).into_bytes();
    let body = response.clone();
    let handler = Stub::start(move |_| ready(answer(200, &["content-type: text/plain"], &body)));
    let topology = Quickstart::new(handler.url()).output_config("max.message.bytes", "200000");
    let pipeline = topology.create();
    let records = size::records(2);
    pipeline.send(records);
    let worker = pipeline.run(0);
    pipeline.await_fates();
    worker.stop();
    pipeline.assert_no_dead_letters();
    let intact: Vec<_> = pipeline
        .results()
        .iter()
        .map(|result| result.value.as_ref() == Some(&response))
        .collect();
    assert_eq!(intact, vec![true; records]);
}
