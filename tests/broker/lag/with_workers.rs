//! What workers add: who lives, what is held, paused or lost, and whose partitions are whose.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use redrive_core::position::Lane;
use serde_json::json;

use super::at_rest::WEEK;
use super::book::{Book, End};
use super::observed::{Observed, Sample, assert_seconds};
use super::served::Served;
use crate::control::audits;
use crate::expired::committed_of;
use crate::handler::{HttpHandler, now, told};
use crate::positions::delete_before;
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::Draft;

#[test]
fn what_waits_or_is_held_is_not_late_and_what_a_pause_or_a_stop_leaves_lying_is() {
    let kafka = Kafka::shared();
    let draft = Draft::new(kafka, 1)
        .tiers(&["30m"])
        .fail("down", None, "transient");
    let it = Observed::on(kafka, draft.order("while-retrying = \"park\"\n"));
    let (source, mut book) = ((it.source(), 0), Book::of(&it));
    book.write(source, "down", 50..55);
    book.write(source, "up", 10..13);
    book.log(source).committed = Some(8);
    let oldest_held = book.log(source).times[1].unwrap();
    let worker = it.run(0);
    let waiting = worker.until("one waits and four are held", |sample| {
        let held = &sample.0["held"][0];
        sample.is("WAITING")
            && sample.total("waiting") == 2
            && held["records"] == 4
            && held["oldest_seconds"].as_f64() > Some(0.0)
    });
    assert_seconds(
        &waiting.0["held"][0],
        "oldest_seconds",
        Some(waiting.since(oldest_held)),
    );
    let copied = kafka.read(it.tier(0))[0].timestamp.unwrap();
    let assert_true = |book: &Book<'_>, sample: &Sample, exit_code: i32| {
        book.assert_true(sample, it.source(), None);
        let tier = sample.partition(it.tier(0), 0);
        // The copy, and the end of its transaction.
        assert_eq!(
            json!([tier["due"], tier["waiting"], tier["due_lag_seconds"]]),
            json!([0, 2, 0.0])
        );
        assert_seconds(
            tier,
            "next_due_seconds",
            Some(1_800.0 - sample.since(copied)),
        );
        assert_seconds(
            tier,
            "expires_in_seconds",
            Some(WEEK + 1_800.0 - sample.since(copied)),
        );
        assert_eq!(
            json!([sample.0["held"][0]["records"], sample.0["exit_code"]]),
            json!([4, exit_code])
        );
    };
    assert_true(&book, &waiting, 0);
    worker.assert_metrics_agree();

    it.order(&["pause", "--yes"]);
    book.write(source, "up", 3..9);
    assert_true(
        &book,
        &worker.until("it is paused", |sample| {
            sample.is("PAUSED") && sample.partition(it.source(), 0)["due"] == 6
        }),
        0,
    );
    assert_true(
        &book,
        &it.until("the worker is heard", |sample| sample.is("PAUSED")),
        0,
    );

    worker.end();
    assert_true(
        &book,
        &it.until("it is stopped", |sample| sample.is("STOPPED")),
        1,
    );
}

#[test]
fn cases_are_added_up_over_tasks_and_outlive_their_worker() {
    let kafka = Kafka::shared();
    let draft = Draft::new(kafka, 2).fail("bad", None, "permanent");
    let it = Observed::on(kafka, draft.key("dead-letter.retention", "\"1h\""));
    let (began, mut book) = (now(), Book::of(&it));
    book.write((it.source(), 0), "bad", 900..902);
    book.write((it.source(), 1), "bad", 900..901);
    let are_open = |sample: &Sample| sample.0["cases"]["states"]["open"] == 3;
    let worker = it.run(0);
    let sample = worker.until("three cases are open", are_open);
    let cases = &sample.0["cases"];
    // From the dead letter, whose time is cut to seconds, and not from the record.
    let age = cases["oldest_seconds"]["open"].as_f64().unwrap();
    assert!(age <= sample.since(began) + 1.0, "{cases}");
    assert_seconds(cases, "evidence_expires_seconds", Some(3_600.0 - age));
    worker.assert_metrics_agree();

    worker.end();
    assert!(it.until("it is stopped", |sample| sample.is("STOPPED")).0["cases"].is_null());
    let _worker = it.run(0);
    it.until("the next worker has read them", are_open);
}

/// The minute that two of the states need is waited for at full size only.
#[test]
fn behind_a_handler_that_hangs_and_a_transaction_that_stays_open_lag_grows_with_the_clock() {
    let (kafka, runtime) = (Kafka::shared(), tokio::runtime::Runtime::new().unwrap());
    let handler = runtime
        .block_on(HttpHandler::start("/work", |_, value| {
            told(StatusCode::OK, value)
        }))
        .unwrap();
    handler.hold();
    let it = Observed::on(kafka, Draft::new(kafka, 2).http(&handler.url));
    let (hung, pinned, mut book) = ((it.source(), 0), (it.source(), 1), Book::of(&it));
    let began = now();
    book.write(hung, "key", 31..35);
    book.transact(pinned, 0..1, End::StayOpen);
    (book.log(hung).committed, book.log(pinned).committed) = (Some(0), Some(0));
    let worker = it.run(0);
    eventually("the handler is called", || handler.unanswered() > 0);
    let behind = worker.until("both tasks have begun, and one is behind", |sample| {
        sample.finds("BEHIND")
            && !sample.finds("STOPPED")
            && sample.partitions().all(|(_, told)| told["committed"] == 0)
    });
    book.assert_true(&behind, it.source(), None);

    if size::is_full() {
        let first = worker.until("one is stuck", |sample| {
            sample.finds("STALLED") || sample.finds("LSO_STUCK")
        });
        let both = worker.until("both are", |sample| {
            sample.finds("STALLED") && sample.is("LSO_STUCK")
        });
        assert!(first.since(began) >= 60.0 && both.since(behind.at()) < 70.0);
        book.assert_true(&both, it.source(), None);
        assert!(it.lag().finds("STALLED"), "a single look finds it too");
    }
    handler.release();
    book.close(pinned);
    worker.until("all is done", |sample| {
        sample.is("OK") && sample.total("classic") == 0
    });
}

#[test]
fn a_loss_outlives_a_kill_until_somebody_acknowledges_it() {
    let kafka = Kafka::shared();
    let it = Observed::on(
        kafka,
        Draft::new(kafka, 1).workers("static-membership", "true"),
    );
    let (source, mut book) = ((it.source(), 0), Book::of(&it));
    book.write(source, "key", 0..20);
    book.commit(&[(source, 5)]);
    delete_before(kafka, it.source(), 0, 12);
    let has_passed = |offset: i64| {
        eventually("a worker has done all", || {
            committed_of(kafka, &it.pipeline, Lane::Source) == offset
        })
    };
    let loss = |sample: Sample| {
        json!([
            sample.0["state"],
            sample.0["exit_code"],
            sample.0["losses"][0]["records"]
        ])
    };
    let worker = it.run(0);
    has_passed(20);
    worker.process.kill();
    assert_eq!(loss(it.lag()), json!(["LOST", 1, 7]));

    let worker = it.run(0);
    book.write(source, "key", 0..1);
    let goes_on = worker.until("the next goes on", |sample| {
        sample.partition(it.source(), 0)["committed"] == 21
    });
    assert_eq!(loss(goes_on), json!(["LOST", 1, 7]));
    assert!(
        worker.scrape().iter().any(
            |series| series.name == "redrive_unacknowledged_lost_records" && series.value == 7.0
        )
    );

    it.order(&[
        "lag", "ack", "--by", "on-call", "--ticket", "OPS-1", "--yes",
    ]);
    it.until("it is over", |sample| sample.is("OK"));
    let line = &audits(kafka, &it.topology, &it.pipeline)[0];
    assert_eq!(
        [&line["by"], &line["ticket"], &line["result"]],
        ["on-call", "OPS-1", "obeyed"],
        "{line}"
    );
    worker.process.kill();

    let _worker = it.run(0);
    book.write(source, "key", 0..1);
    has_passed(22);
    assert!(!it.lag().finds("LOST"), "nor does it come back");
}

#[test]
fn the_series_of_a_partition_that_left_are_gone_at_the_next_scrape() {
    let kafka = Kafka::shared();
    let it = Observed::on(
        kafka,
        Draft::new(kafka, 4)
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
    let first = it.run(0);
    first.latest();
    eventually("the first exports all", || exported(&first).len() == 4);

    let (second, mut taken) = (it.run(1), BTreeSet::new());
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
        "its page still shows all"
    );
}
