//! What each setting of the upgrade step in `docs/guide/upgrade.md` does.
//!
//! `identity.default-id` is tested in `frameworks::ids`.

use std::future::ready;
use std::thread;
use std::time::Duration;

use axum::http::StatusCode;
use rdkafka::message::{Header, OwnedHeaders};

use crate::fixture::{TestPipeline, runtime, serve};
use crate::group::members;
use crate::handler::{Responder, text_response};
use crate::probe::Probes;
use crate::process::eventually;
use crate::server::{Server, answer};
use crate::stopwatch::Stopwatch;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ECHO: Responder = |_, value| text_response(StatusCode::OK, value);

fn draft(url: &str) -> TopologyBuilder {
    let draft = TopologyBuilder::new(Kafka::shared(), 1);
    draft.http(url).tiers(&["100ms"])
}

fn served(
    respond: Responder,
    change: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
) -> TestPipeline {
    let handler = serve(respond);
    TestPipeline::of(&change(draft(&handler.url))).served_by(handler)
}

/// Runs until every record has its fate. Returns the class, reason and attempt of each dead letter.
fn dead_letters(test: &TestPipeline) -> Vec<String> {
    let process = test.run(0);
    test.drain();
    test.close([process]);
    let headers = ["redrive-class", "redrive-reason", "redrive-attempt"];
    let letters = test.dead_letters().into_iter();
    letters
        .map(|letter| headers.map(|name| letter.text(name)).join(" "))
        .collect()
}

#[test]
fn a_call_that_times_out_can_become_a_dead_letter_at_once() {
    let handler = serve(ECHO);
    let draft = draft(&handler.url)
        .http_with(&handler.url, "1s", &[])
        .retry("unknown", "'dead-letter'");
    let test = TestPipeline::of(&draft).served_by(handler);
    test.handler().hold();
    test.produce([("key", "value")]);
    assert_eq!(dead_letters(&test), ["unknown timeout 1"]);
    let detail = test.dead_letters()[0].text("redrive-detail");
    assert!(detail.contains("1s"), "{detail}");
}

#[test]
fn without_transient_statuses_those_of_a_wrong_deployment_are_permanent() {
    let test = served(
        |_, value| text_response(StatusCode::from_bytes(&value).unwrap(), ""),
        |draft| draft.retry("transient-statuses", "[]"),
    );
    let statuses = ["401", "403", "404", "405", "409", "415"];
    test.produce(statuses.map(|status| ("key", status)));
    assert_eq!(
        dead_letters(&test),
        statuses.map(|status| format!("permanent http-{status} 1"))
    );
}

#[test]
fn without_a_circuit_breaker_refused_connections_use_attempts() {
    let url = format!("http://{}/", Probes::on_free_port().address());
    let test = TestPipeline::of(&draft(&url).key("limits.breaker", "'off'"));
    test.send_words(50, |_| "order");
    assert_eq!(dead_letters(&test), ["transient exhausted 2"; 50]);
}

#[test]
fn a_circuit_breaker_can_count_every_transient_failure() {
    let test = served(
        |_, _| text_response(StatusCode::INTERNAL_SERVER_ERROR, ""),
        |draft| draft.key("limits.breaker.counts", "'failures'"),
    );
    test.send_words(200, |_| "order");
    let (_process, log) = test.run_captured(0);
    eventually("the circuit breaker opens", || {
        log.contents().contains("the circuit breaker is open")
    });
}

#[test]
fn in_partition_order_a_slow_call_delays_the_commits_of_its_whole_partition() {
    let test = served(ECHO, |draft| draft.workers("commit-order", "'partition'"));
    test.handler().hold_only("slow");
    test.produce(["first", "slow", "last"].map(|text| (text, text)));
    let process = test.run(0);
    eventually("only the slow call is running", || {
        test.handler().calls() == 3 && test.handler().unanswered() == 1
    });
    test.await_outputs(1);
    // Many commit intervals.
    thread::sleep(Duration::from_secs(1));
    assert_eq!(test.outputs().len(), 1);
    test.handler().release();
    test.drain();
    test.close([process]);
}

#[test]
fn a_shutdown_waits_the_drain_time_for_a_running_call() {
    let test = served(ECHO, |draft| draft.drain("3s"));
    test.handler().hold();
    test.produce([("key", "value")]);
    let process = test.run(0);
    eventually("the call runs", || test.handler().unanswered() == 1);
    let clock = Stopwatch::start();
    assert_eq!(process.end().code(), Some(0));
    assert!(clock.seconds() >= 3.0, "{} s", clock.seconds());
}

#[test]
fn without_static_membership_a_restarted_process_joins_the_group_as_a_new_member() {
    let test = served(ECHO, TopologyBuilder::dynamic);
    let count = || members(test.kafka, &test.pipeline.group).len();
    let process = test.run(0);
    test.produce([("key", "value")]);
    test.drain();
    process.kill();
    let _process = test.run(0);
    eventually("both the old and the new member are in the group", || {
        count() == 2
    });
}

#[test]
fn a_cloud_event_can_be_wrapped_and_its_output_can_copy_its_headers() {
    let respond = |_| ready(answer(200, &["content-type: text/csv"], b"done"));
    let server = runtime().block_on(Server::start(respond));
    let draft = draft(&server.url)
        .origin_ids()
        .handler_key("cloudevents = 'wrap'")
        .handler_key("output-headers = 'copy'");
    let test = TestPipeline::of(&draft);
    let headers = [
        ("ce_specversion", "1.0"),
        ("ce_id", "own"),
        ("ce_source", "/shop"),
        ("ce_type", "order"),
        ("content-type", "application/json"),
    ];
    let owned = headers
        .iter()
        .fold(OwnedHeaders::new(), |all, (key, value)| {
            all.insert(Header {
                key,
                value: Some(*value),
            })
        });
    test.kafka
        .produce_with_headers(test.source(), None, [(None, Some(&b"{}"[..]), owned)]);
    let _process = test.run(0);
    test.await_outputs(1);
    let origin = format!("{}/0/0", test.source());
    assert_eq!(server.only().header("ce-id"), Some(origin.as_str()));
    let output = test.outputs().remove(0);
    for (name, value) in headers {
        assert_eq!(output.text(name), value);
    }
}
