//! Real MirrorMaker 2 copies a cluster that is killed under load, while one group of topics lags.

mod mirror_maker;
mod outcome;
mod site;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;

use self::mirror_maker::{Lagging, MirrorMaker};
use self::outcome::Outcome;
use self::site::{
    COPIED, Call, KEYS, OUTPUT, Order, PARTITIONS, PIPELINES, REJECTED, SINK, SOURCE, STOPPED,
    Site, orders,
};
use crate::process::eventually;
use crate::rejected_records::incompressible;
use crate::support::BROKER_TIMEOUT;

/// Every key gets the versions from 1 on. All topics are mirrored up to this one.
const SETTLED: u32 = 5;
/// The lagging topics end near this version.
const LAGGING: u32 = 10;
/// The other topics reach this version.
const AHEAD: u32 = 15;
/// The first cluster is killed with a backlog up to this version.
const LAST: u32 = 20;

#[test]
fn no_mirrored_record_is_lost_when_the_source_lags() {
    fail_over(Lagging::Source);
}

#[test]
fn no_mirrored_record_is_lost_when_the_state_lags() {
    fail_over(Lagging::State);
}

#[test]
fn no_mirrored_record_is_lost_when_the_output_lags() {
    fail_over(Lagging::Output);
}

#[test]
fn a_mirror_with_prefixed_names_is_rehearsed_fails_over_and_fails_back() {
    let main = Site::start();
    let standby = Site::with_prefix("main.");
    let mirror = MirrorMaker::with_prefix(&main, &standby);
    let (worker, _log) = main.work();
    main.send(orders(1..=SETTLED));
    assert_mirrors_a_large_record(&main, &standby);
    eventually("a rehearsal succeeds", || standby.is_ready());
    main.send(orders(SETTLED + 1..=LAST));
    eventually("the mirror has new records", || {
        standby.source().iter().any(|order| order.version > LAGGING)
    });
    main.kafka.kill();
    worker.kill();
    drop(mirror);

    assert_blocked(&standby);
    standby.failover("--yes", 0, "done");
    let (worker, _log) = standby.work();
    standby.release_stopped_key();
    await_outcome(&main, &standby, &standby.source());
    assert_eq!(worker.end().code(), Some(0));

    let back = Site::with_prefix("main.");
    let mirror = MirrorMaker::back(&standby, &back);
    eventually("no record would repeat", || {
        back.is_ready() && back.repeats() == 0 && back.source() == standby.source()
    });
    drop(mirror);
    back.failover("--yes", 0, "done");
    let (worker, _log) = back.work();
    PIPELINES
        .iter()
        .for_each(|(pipeline, _)| back.await_commits(pipeline));
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(back.calls().len(), 0);
}

/// A dead letter can exceed the 1 MiB that a producer sends by default.
fn assert_mirrors_a_large_record(main: &Site, standby: &Site) {
    let limit = [("max.message.bytes", "1114124")];
    main.kafka.create("shop.large", 1, &limit);
    standby.kafka.create("main.shop.large", 1, &limit);
    let producer: BaseProducer = main
        .kafka
        .config()
        .set("message.max.bytes", "2000000")
        .create()
        .unwrap();
    let value = incompressible(1_100_000);
    producer
        .send(BaseRecord::<[u8], _>::to("shop.large").payload(&value))
        .unwrap();
    producer.flush(BROKER_TIMEOUT).unwrap();
    eventually("the large record is mirrored", || {
        standby.kafka.count("main.shop.large") == 1
    });
}

fn fail_over(lagging: Lagging) {
    let main = Site::start();
    let standby = Site::start();
    lose_cluster(&main, &standby, lagging);
    assert_blocked(&standby);

    let planned = standby.failover("", 1, "dry-run");
    assert_eq!(standby.failover("--yes", 0, "done"), planned);
    let mirrored = standby.source();
    let (worker, _log) = standby.work();
    standby.release_stopped_key();
    await_outcome(&main, &standby, &mirrored);
    for report in &planned {
        assert_counts(report, &standby, &mirrored);
    }

    // The producer switches over, and first sends again what the mirror lacks.
    standby.send(orders(1..=LAST + 1).filter(|order| !mirrored.contains(order)));
    let newest = orders(LAST + 1..=LAST + 1);
    await_outcome(&main, &standby, &newest.chain(mirrored).collect());
    assert_eq!(worker.end().code(), Some(0));
}

/// Ends with the first cluster, its worker and the mirror stopped.
fn lose_cluster(main: &Site, standby: &Site, lagging: Lagging) {
    let _mirror = MirrorMaker::without(lagging, main, standby);
    let lagging_mirror = MirrorMaker::only(lagging, main, standby);
    let (worker, _log) = main.work();
    let await_call = |version| {
        eventually("the handler gets the new version", || {
            main.calls()
                .iter()
                .any(|call| call.order.version >= version)
        });
    };
    let load = |versions: RangeInclusive<u32>| {
        for version in versions {
            main.send(orders(version..=version));
            await_call(version);
        }
    };

    load(1..=SETTLED);
    for (pipeline, _) in PIPELINES {
        eventually(&format!("`{pipeline}` is mirrored"), || {
            let outputs = standby.outputs(pipeline);
            let is_stopped = |order: &Order| pipeline == STOPPED && order.key == REJECTED.key;
            let mut settled = orders(SETTLED..=SETTLED).filter(|order| !is_stopped(order));
            (pipeline == SINK || settled.all(|order| outputs.contains(&order)))
                && standby.has_positions(pipeline)
        });
    }
    eventually("the source is mirrored", || {
        standby.source() == main.source()
    });
    eventually("a rehearsal succeeds", || standby.is_ready());
    load(SETTLED + 1..=LAGGING);
    drop(lagging_mirror);
    load(LAGGING + 1..=AHEAD);
    let is_ahead = |order: &Order| order.version >= AHEAD;
    eventually("the other topics are ahead", || {
        (lagging == Lagging::Source || standby.source().iter().any(is_ahead))
            && (lagging == Lagging::Output || standby.outputs("unordered").iter().any(is_ahead))
    });
    main.send(orders(AHEAD + 1..=LAST));
    await_call(AHEAD + 1);
    main.kafka.kill();
    worker.kill();

    let is_behind = |order: &Order| order.version <= LAGGING;
    match lagging {
        Lagging::Source => assert!(standby.source().iter().all(is_behind)),
        Lagging::Output => assert!(standby.outputs("unordered").iter().all(is_behind)),
        Lagging::State => {
            let retries = standby.retries("unordered");
            assert!(retries.iter().all(is_behind));
        }
    }
}

fn assert_blocked(standby: &Site) {
    let outputs = standby.kafka.count(OUTPUT);
    let (worker, log) = standby.work();
    for (pipeline, _) in PIPELINES {
        let group = format!("`{}`", standby.pipeline(pipeline).group);
        for task in 0..PARTITIONS {
            let words = ["redrive failover", &group, &format!(" partition={task} ")];
            eventually(&format!("task {task} of {group} names the command"), || {
                log.contents()
                    .lines()
                    .any(|line| words.iter().all(|word| line.contains(word)))
            });
        }
    }
    assert_eq!(worker.end().code(), Some(0));
    assert_eq!(standby.calls().len(), 0);
    assert_eq!(standby.kafka.count(OUTPUT), outputs);
}

/// Waits until the worker has caught up, and `records` have their effects and outputs.
fn await_outcome(main: &Site, standby: &Site, records: &BTreeSet<Order>) {
    for (pipeline, _) in PIPELINES {
        let mut printed = None;
        eventually(&format!("`{pipeline}` has no findings"), || {
            // Without this, the effects from the first cluster could pass for the final ones.
            standby.await_commits(pipeline);
            let outcome = Outcome::of(pipeline, main, standby);
            let findings = Vec::from_iter((0..KEYS).flat_map(|key| outcome.findings(key, records)));
            if findings.first() != printed.as_ref() {
                printed = findings.first().cloned();
                println!("`{pipeline}` has {} findings: {printed:?}", findings.len());
            }
            findings.is_empty()
        });
    }
}

/// Compares the dry run of a pipeline with what has happened since.
fn assert_counts(report: &Value, standby: &Site, mirrored: &BTreeSet<Order>) {
    let count = |value: &Value| usize::try_from(value.as_u64().unwrap()).unwrap();
    let pipeline = report["pipeline"].as_str().unwrap();
    let calls = standby.calls().into_iter();
    let is_replay = |call: &Call| pipeline == STOPPED && call.order == REJECTED;
    let calls = calls.filter(|call| call.pipeline == pipeline && !is_replay(call));
    let repeats = BTreeSet::from_iter(calls.map(|call| call.order)).len();
    let bound = count(&report["repeats_at_most"]);
    println!("{repeats} repeats of {} records: {report}", mirrored.len());
    assert!(repeats <= bound);
    assert!(!["unordered", SINK].contains(&pipeline) || repeats == bound);
    assert!(count(&report["waiting_restarted"]) <= bound);
    assert_eq!(report["new_keys_at_most"], 0);
    assert_eq!(report["assumed_finished_at_least"], 0);

    let source = standby.kafka.read(SOURCE);
    for partition in (0..PARTITIONS).filter(|_| pipeline != COPIED) {
        let tasks = report["tasks"].as_array().unwrap();
        let task = tasks.iter().find(|task| task["partition"] == partition);
        let last = source.iter().rfind(|order| order.partition == partition);
        assert_eq!(task.unwrap()["end"], last.unwrap().offset + 1);
    }
    // The handler's failures never exhaust the retries.
    let rejected = usize::from(pipeline == STOPPED);
    assert_eq!(report["dead_letters"], rejected);
    let dlq = standby.pipeline(pipeline).dead_letter.name.as_str();
    let expected = count(&report["waiting_dead_lettered"]);
    eventually("the dead letters are written", || {
        standby.kafka.count(dlq) >= rejected + expected
    });
    let letters = standby.kafka.read_stable(dlq);
    let reasons = Vec::from_iter(letters.iter().map(|letter| letter.text("redrive-reason")));
    let reasons = Vec::from_iter(reasons.into_iter().filter(|reason| *reason != "http-422"));
    assert_eq!(reasons, vec!["failover"; expected]);
}
