//! The lag data that needs workers: liveness, held records, pauses, losses and partition ownership.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use redrive_core::record::position::Lane;
use serde_json::json;

use super::log_model::{End, LogModel};
use super::observed::await_lag;
use super::observed::measure;
use super::observed::request;
use super::observed::start_worker;
use super::observed::{Sample, assert_seconds};
use super::served::Served;
use crate::control::audits;
use crate::expired_offsets::committed_of;
use crate::fixture::TestPipeline;
use crate::handler::{HttpHandler, now, text_response};
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

#[test]
fn waiting_and_held_records_are_not_due_but_a_paused_or_stopped_backlog_is() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["30m"])
        .fail("down", None, "transient");
    let test = TestPipeline::on(kafka, &draft.order("while-retrying = \"park\"\n"));
    let source = (test.source(), 0);
    let mut model = LogModel::of(&test);
    model.write(source, "down", 50..55);
    model.write(source, "up", 10..13);
    model.log(source).committed = Some(8);
    let oldest_held = model.log(source).times[1].unwrap();
    let worker = start_worker(&test, 0);
    let waiting = worker.until("one waits and four are held", |sample| {
        let held = &sample.0["held"][0];
        sample.is("WAITING")
            && sample.total("waiting") == 1
            && held["records"] == 4
            && held["oldest_seconds"].as_f64() > Some(0.0)
    });
    assert_seconds(
        &waiting.0["held"][0],
        "oldest_seconds",
        Some(waiting.since(oldest_held)),
    );
    let copied = kafka.read(test.tier(0))[0].timestamp.unwrap();
    let assert_matches = |model: &LogModel<'_>, sample: &Sample, exit_code: i32| {
        model.assert_matches(sample, test.source(), None);
        let tier = sample.partition(test.tier(0), 0);
        assert_eq!(
            json!([tier["due"], tier["waiting"], tier["due_lag_seconds"]]),
            json!([0, 1, 0.0])
        );
        assert_seconds(
            tier,
            "next_due_seconds",
            Some(1_800.0 - sample.since(copied)),
        );
        assert_seconds(tier, "expires_in_seconds", None);
        assert_eq!(
            json!([sample.0["held"][0]["records"], sample.0["exit_code"]]),
            json!([4, exit_code])
        );
    };
    assert_matches(&model, &waiting, 0);
    worker.assert_metrics_agree();

    request(&test, &["pause", "--yes"]);
    model.write(source, "up", 3..9);
    assert_matches(
        &model,
        &worker.until("the pipeline is paused", |sample| {
            sample.is("PAUSED") && sample.partition(test.source(), 0)["due"] == 6
        }),
        0,
    );
    assert_matches(
        &model,
        &await_lag(&test, "the worker's heartbeat arrives", |sample| {
            sample.is("PAUSED")
        }),
        0,
    );

    worker.end();
    assert_matches(
        &model,
        &await_lag(&test, "the pipeline is stopped", |sample| {
            sample.is("STOPPED")
        }),
        1,
    );
}

#[test]
fn cases_are_added_up_over_tasks_and_outlive_their_worker() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 2).fail("bad", None, "permanent");
    let test = TestPipeline::on(kafka, &draft.key("dead-letter.retention", "\"1h\""));
    let began = now();
    let mut model = LogModel::of(&test);
    model.write((test.source(), 0), "bad", 900..902);
    model.write((test.source(), 1), "bad", 900..901);
    let are_open = |sample: &Sample| sample.0["cases"]["states"]["open"] == 3;
    let worker = start_worker(&test, 0);
    let sample = worker.until("three cases are open", are_open);
    let cases = &sample.0["cases"];
    // The age counts from the dead letter, whose time is truncated to seconds, not from the source
    // record.
    let age = cases["oldest_seconds"]["open"].as_f64().unwrap();
    assert!(age <= sample.since(began) + 1.0, "{cases}");
    assert_seconds(cases, "evidence_expires_seconds", Some(3_600.0 - age));
    worker.assert_metrics_agree();

    worker.end();
    assert!(
        await_lag(&test, "the pipeline is stopped", |sample| sample
            .is("STOPPED"))
        .0["cases"]
            .is_null()
    );
    let _worker = start_worker(&test, 0);
    await_lag(&test, "the next worker has read them", are_open);
}

/// `STALLED` and `LSO_STUCK` take a minute, so they are checked only at full size.
#[test]
fn time_lag_grows_behind_a_hanging_handler_and_an_open_transaction() {
    let kafka = Kafka::shared();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", |_, value| {
            text_response(StatusCode::OK, value)
        }))
        .unwrap();
    handler.hold();
    // A longer timeout would raise the thresholds. The record stays in its delivery instead.
    let draft = TopologyBuilder::new(kafka, 2)
        .http_with(&handler.url, "30s", &[])
        .retry("unknown", "'retry'")
        .retry("in-place", "{ executions = 10, budget = '5m' }");
    let test = TestPipeline::on(kafka, &draft);
    let hung = (test.source(), 0);
    let pinned = (test.source(), 1);
    let mut model = LogModel::of(&test);
    let began = now();
    model.write(hung, "key", 31..35);
    model.transact(pinned, 0..1, End::StayOpen);
    model.log(hung).committed = Some(0);
    model.log(pinned).committed = Some(0);
    let worker = start_worker(&test, 0);
    eventually("the handler is called", || handler.unanswered() > 0);
    let behind = worker.until("both tasks have begun, and one is behind", |sample| {
        sample.finds("BEHIND")
            && !sample.finds("STOPPED")
            && sample
                .partitions()
                .all(|(_, reported)| reported["committed"] == 0)
    });
    model.assert_matches(&behind, test.source(), None);

    if size::is_full() {
        let first = worker.until("one is stuck", |sample| {
            sample.finds("STALLED") || sample.finds("LSO_STUCK")
        });
        let both = worker.until("both are stuck", |sample| {
            sample.finds("STALLED") && sample.is("LSO_STUCK")
        });
        assert!(first.since(began) >= 60.0 && both.since(behind.at()) < 70.0);
        model.assert_matches(&both, test.source(), None);
        assert!(
            measure(&test).finds("STALLED"),
            "a single `redrive lag` also reports it"
        );
    }
    handler.release();
    model.close(pinned);
    worker.until("all is done", |sample| {
        sample.is("OK") && sample.total("classic") == 0
    });
}

#[test]
fn a_loss_is_reported_across_kills_until_it_is_acknowledged() {
    let kafka = Kafka::shared();
    let test = TestPipeline::on(kafka, &TopologyBuilder::new(kafka, 1));
    let source = (test.source(), 0);
    let mut model = LogModel::of(&test);
    model.write(source, "key", 0..20);
    model.commit(&[(source, 5)]);
    kafka.delete_before(test.source(), 0, 12);
    let has_passed = |offset: i64| {
        eventually("a worker has committed all records", || {
            committed_of(kafka, &test.pipeline, Lane::Source) == offset
        })
    };
    let loss = |sample: Sample| {
        json!([
            sample.0["state"],
            sample.0["exit_code"],
            sample.0["losses"][0]["records"]
        ])
    };
    let worker = start_worker(&test, 0);
    has_passed(20);
    worker.process.kill();
    assert_eq!(loss(measure(&test)), json!(["LOST", 1, 7]));

    let worker = start_worker(&test, 0);
    model.write(source, "key", 0..1);
    let resumed = worker.until("the new worker resumes", |sample| {
        sample.partition(test.source(), 0)["committed"] == 21
    });
    assert_eq!(loss(resumed), json!(["LOST", 1, 7]));
    assert!(
        worker.scrape().iter().any(
            |series| series.name == "redrive_unacknowledged_lost_records" && series.value == 7.0
        )
    );

    request(
        &test,
        &[
            "lag", "ack", "--by", "on-call", "--ticket", "OPS-1", "--yes",
        ],
    );
    await_lag(&test, "the loss is cleared", |sample| sample.is("OK"));
    let line = &audits(kafka, &test.topology, &test.pipeline)[0];
    assert_eq!(
        [&line["by"], &line["ticket"], &line["result"]],
        ["on-call", "OPS-1", "obeyed"],
        "{line}"
    );
    worker.process.kill();

    let _worker = start_worker(&test, 0);
    model.write(source, "key", 0..1);
    has_passed(22);
    assert!(!measure(&test).finds("LOST"), "the loss must not reappear");
}

#[test]
fn the_series_of_a_revoked_partition_disappear_at_the_next_scrape() {
    let kafka = Kafka::shared();
    let test = TestPipeline::on(
        kafka,
        &TopologyBuilder::new(kafka, 4)
            .tiers(&["30m"])
            .order("while-retrying = \"park\"\n"),
    );
    let exported = |served: &Served| -> BTreeSet<String> {
        served
            .scrape()
            .into_iter()
            .filter_map(|mut series| series.labels.remove("partition"))
            .collect()
    };
    let first = start_worker(&test, 0);
    first.latest();
    eventually("the first exports all", || exported(&first).len() == 4);

    let second = start_worker(&test, 1);
    let mut taken = BTreeSet::new();
    eventually("the second exports its half", || {
        taken = exported(&second);
        taken.len() == 2
    });
    assert_eq!(&exported(&first) & &taken, BTreeSet::new());
    eventually("the first exports the other", || {
        exported(&first).len() == 2
    });
    assert_eq!(
        first.latest().partitions().count(),
        4 * 4,
        "its `/lag` still shows all partitions"
    );
}
