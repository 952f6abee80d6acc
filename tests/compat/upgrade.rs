//! Upgrades from a released binary to the current one, checked by the ledger.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use crate::Release;
use crate::ledger;
use crate::ledger::{Order, Role, Seen};
use crate::readback;
use crate::scenario::{PARTITIONS, Scenario, Worker};
use redrive_testkit::wait::eventually;
use redrive_topology::model::OutputHeaders;

pub(crate) fn the_current_version_finishes_the_work(
    release: Release,
    released: &Path,
    current: &Path,
) {
    println!("compat: the release writes state");
    // The tier outlasts the first worker's shutdown, even on a slow machine.
    let mut scenario = Scenario::edited(released, "upgrade", "30s", |text| {
        release.in_newest_edition(text)
    });
    let worker = scenario.start_worker(0);
    scenario.process_first_records();
    scenario.work_on_cases();
    scenario.start_unfinished_replay().kill().unwrap();
    scenario.leave_records_waiting();
    scenario.run(0, "pause orders --ticket OPS-3 --yes");
    scenario.send_orders(1, "accept", 4..10);
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));
    assert_eq!(
        (scenario.outputs("orders"), scenario.outputs("accounts")),
        (6, 3),
        "work is left"
    );
    let cases = case_states(&scenario);

    println!("compat: the current version finishes the work");
    current.clone_into(&mut scenario.binary);
    let worker = scenario.start_worker(0);
    // Version 3 of `whole` is applied only if its guard state was restored. Version 2 of `gap` releases 3 and 4.
    scenario.send_versions(&[("whole", 3, "accept"), ("gap", 2, "accept")]);
    eventually("held and waiting versions are applied", || {
        scenario.outputs("accounts") >= 9
    });
    assert_eq!(scenario.outputs("orders"), 6, "the pause still holds");
    assert_eq!(case_states(&scenario), cases);

    scenario.run(0, "resume orders --yes");
    scenario.run(1, "dlq claim @0 --pipeline orders --by grace --yes");
    scenario.run(0, "dlq jobs rate unfinished 100/s --pipeline orders");
    scenario.run(0, "dlq jobs resume unfinished --pipeline orders");
    let job = scenario
        .run(
            0,
            "dlq replay --replay-id unfinished --pipeline orders --yes",
        )
        .pop()
        .unwrap();
    assert_eq!(
        (job["sent"].as_u64(), job["results"]["recovered"].as_u64()),
        (Some(4), Some(4)),
        "{job}"
    );
    scenario.run(0, "dlq replay @0 @7 --pipeline orders --ticket OPS-4 --yes");
    eventually("the backlog and the waiting records are processed", || {
        scenario.outputs("orders") >= 21
    });
    let expected = [("open", 4), ("recovered", 7), ("wont-fix", 1)]
        .map(|(state, count)| (state.to_owned(), count));
    assert_eq!(case_states(&scenario), expected.into());
    drain(&scenario, worker);

    let replayed = [0, 2, 3, 4, 5, 6, 7].map(|key| format!("reject {key}"));
    assert_eq!(audit(&scenario, "orders", &replayed), (26, 14));
    assert_eq!(audit(&scenario, "accounts", &[]), (9, 9));
}

pub(crate) fn both_versions_share_a_consumer_group(
    release: Release,
    released: &Path,
    current: &Path,
) {
    println!("compat: both versions run in one consumer group");
    let mut scenario = Scenario::edited(released, "mixed", "2s", |text| {
        release.in_newest_edition(text)
    });
    let mut load = Load::default();
    let start = |scenario: &mut Scenario, instance: u32| {
        (if instance == 0 { released } else { current }).clone_into(&mut scenario.binary);
        scenario.start_worker(instance)
    };
    let mut workers = vec![start(&mut scenario, 0), start(&mut scenario, 1)];
    // Each version takes over from the other, after a crash and after a graceful shutdown.
    for (instance, is_crash) in [(0, true), (1, true), (0, false), (1, false)] {
        let before: Vec<_> = workers.iter().map(results).collect();
        load.send_until(&scenario, "both versions commit results", || {
            workers
                .iter()
                .zip(&before)
                .all(|(worker, before)| results(worker) > *before && worker.tasks("orders") > 0.0)
        });
        load.send(&scenario);
        let mut leaving = workers.remove(0).process;
        if is_crash {
            leaving.kill().unwrap();
        } else {
            assert_eq!(leaving.stop().unwrap().code(), Some(0));
        }
        let all = f64::from(PARTITIONS);
        load.send_until(&scenario, "the other version takes over", || {
            workers[0].tasks("orders") == all
        });
        let outputs = load.orders().0;
        eventually("it finishes the waiting records", || {
            scenario.outputs("orders") >= outputs
        });
        workers.push(start(&mut scenario, instance));
    }
    let (outputs, dead_letters) = load.orders();
    eventually("every version is applied", || {
        scenario.outputs("accounts") >= load.versions()
    });
    let last = workers.remove(0);
    drain(&scenario, last);
    drain(&scenario, workers.remove(0));
    assert_eq!(
        audit(&scenario, "orders", &[]),
        (outputs + dead_letters, outputs)
    );
    assert_eq!(
        audit(&scenario, "accounts", &[]),
        (load.versions(), load.versions())
    );
}

/// Sends batches of records that succeed, are retried, become dead letters, or are held by the guard.
#[derive(Default)]
struct Load {
    batches: usize,
}

impl Load {
    const KEYS: usize = 5;

    fn send(&mut self, scenario: &Scenario) {
        let keys: Range<usize> = self.batches * Self::KEYS..(self.batches + 1) * Self::KEYS;
        for partition in 0..PARTITIONS {
            ["accept", "fail", "reject"]
                .iter()
                .for_each(|plan| scenario.send_orders(partition, plan, keys.clone()));
        }
        let names: Vec<_> = keys.map(|key| format!("account-{key}")).collect();
        let versions = names
            .iter()
            .flat_map(|key| [(2, "accept"), (1, "fail")].map(|(n, plan)| (key.as_str(), n, plan)));
        scenario.send_versions(&versions.collect::<Vec<_>>());
        self.batches += 1;
    }

    fn send_until(&mut self, scenario: &Scenario, what: &str, mut is_done: impl FnMut() -> bool) {
        eventually(what, || {
            self.send(scenario);
            is_done()
        });
    }

    /// The outputs and the dead letters that `orders` must end with.
    fn orders(&self) -> (usize, usize) {
        let per_plan = self.batches * Self::KEYS * usize::try_from(PARTITIONS).unwrap();
        (2 * per_plan, per_plan)
    }

    const fn versions(&self) -> usize {
        2 * self.batches * Self::KEYS
    }
}

fn results(worker: &Worker) -> f64 {
    worker.metric("orders", "redrive_records_total{", "fate=\"emit\"")
}

fn case_states(scenario: &Scenario) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for case in scenario.run(0, "dlq export --pipeline orders --state any") {
        *counts
            .entry(case["state"].as_str().unwrap().to_owned())
            .or_default() += 1;
    }
    counts
}

/// Waits until every offset is committed, then shuts the worker down.
pub(crate) fn drain(scenario: &Scenario, worker: Worker) {
    for pipeline in &scenario.topology.pipelines {
        let topics = readback::topics(pipeline).unwrap();
        readback::committed_to_the_ends(scenario.kafka.bootstrap(), &pipeline.group, &topics)
            .unwrap();
    }
    eventually("the worker is up", || {
        worker.public.responds_with("/live", 200, "")
    });
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));
}

/// Checks a pipeline with the ledger, and returns how many records it has read and how many have an output.
///
/// The ledger does not model replays: it would count the output of a replayed dead letter as a second fate. So those
/// outputs are compared with `replayed` here, and the ledger sees the rest.
pub(crate) fn audit(scenario: &Scenario, name: &str, replayed: &[String]) -> (usize, usize) {
    let pipeline = scenario.pipeline(name);
    let mut starts = scenario.handler.starts();
    starts.retain(|start| start.event_id.starts_with(&format!("{}/", pipeline.source)));
    let topics = readback::topics(pipeline).unwrap();
    let mut history = readback::history(
        scenario.kafka.bootstrap(),
        &pipeline.group,
        &topics,
        Some(starts),
    )
    .unwrap();

    let value = |seen: &Seen| String::from_utf8(seen.value.clone().unwrap_or_default()).unwrap();
    let is_replayed =
        |seen: &mut Seen| seen.role == Role::Output && value(seen).starts_with("reject");
    let mut recovered: Vec<_> = history
        .records
        .extract_if(.., is_replayed)
        .map(|seen| value(&seen))
        .collect();
    recovered.sort();
    assert_eq!(
        recovered, replayed,
        "each replayed dead letter has one output"
    );

    let mut rules = readback::rules(pipeline);
    // Releases up to 0.5.0 let records overtake a retry by default.
    rules.order = Order::FirstTries;
    if pipeline
        .handler
        .http()
        .is_none_or(|http| http.output_headers == OutputHeaders::DescribeResponse)
    {
        // Outputs also get the response's content type, which the ledger would report as a changed header.
        for output in history
            .records
            .iter_mut()
            .filter(|record| record.role == Role::Output)
        {
            output.headers.retain(|(name, _)| name != "content-type");
        }
    }
    if name == "accounts" {
        // The guard orders by version, not by arrival.
        rules.order = Order::Unchecked;
        let mut applied = BTreeMap::new();
        for output in scenario.kafka.read(pipeline.output().unwrap().as_str()) {
            let last = applied
                .insert(output.key.clone(), output.number("rev"))
                .unwrap_or(0);
            assert_eq!(
                output.number("rev"),
                last + 1,
                "versions are applied in order: {output:?}"
            );
        }
    }
    let report = ledger::audit(&rules, &history);
    println!("{}.{name}:\n{report}", scenario.topology.app);
    assert!(
        report.is_clean() && report.balances(),
        "the ledger of `{name}` has findings"
    );
    (report.source, report.emitted)
}
