//! `topics grow` meets a worker of another version. Releases before 0.5.0 cannot close their tasks.

use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::scenario::Scenario;
use crate::upgrade::drain;

const GROW: &str = "topics grow --pipeline accounts --partitioner java --settle 0s";
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn send(scenario: &Scenario, version: u32) {
    scenario.send_versions(&KEYS.map(|key| (key, version, "accept")));
}

/// The exit code, and what the command has printed.
fn grow(scenario: &Scenario) -> (Option<i32>, String) {
    let output = scenario.command(GROW).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), printed)
}

pub(crate) fn growth_is_refused_until_the_workers_are_upgraded(released: &Path, current: &Path) {
    println!("compat: `topics grow` refuses while a worker of the release runs");
    let mut scenario = Scenario::new(released, "growth", "2s");
    let old = scenario.start_worker(0);
    send(&scenario, 1);
    eventually("the keys have state", || {
        scenario.outputs("accounts") == KEYS.len()
    });
    let source = scenario.pipeline("accounts").source.clone();
    scenario.kafka.grow(source.as_str(), 3);
    current.clone_into(&mut scenario.binary);
    let (code, printed) = grow(&scenario);
    assert_eq!(code, Some(2), "{printed}");
    assert!(printed.contains("upgrade all workers"), "{printed}");

    println!("compat: it continues the pipeline after the upgrade");
    assert_eq!(old.process.stop().unwrap().code(), Some(0));
    let new = scenario.start_worker(0);
    new.await_tasks("orders");
    let (code, printed) = grow(&scenario);
    assert_eq!(code, Some(0), "{printed}");
    send(&scenario, 2);
    eventually("each key continues at its next version", || {
        scenario.outputs("accounts") == 2 * KEYS.len()
    });
    drain(&scenario, new);
}

pub(crate) fn one_version_grows_beside_a_worker_of_the_other(app: &str, from: &Path, to: &Path) {
    println!(
        "compat: {app}: `topics grow` moves the keys while a worker of the other version runs"
    );
    let mut scenario = Scenario::new(from, &format!("{app}-growth"), "2s");
    let await_version = |scenario: &Scenario, version: u32| {
        send(scenario, version);
        eventually("each key continues at its next version", || {
            scenario.outputs("accounts") == usize::try_from(version).unwrap() * KEYS.len()
        });
    };
    let first = scenario.start_worker(0);
    await_version(&scenario, 1);
    let source = scenario.pipeline("accounts").source.clone();
    scenario.kafka.grow(source.as_str(), 3);
    to.clone_into(&mut scenario.binary);
    let (code, printed) = grow(&scenario);
    assert_eq!(code, Some(0), "{printed}");
    await_version(&scenario, 2);
    assert_eq!(first.process.stop().unwrap().code(), Some(0));

    println!("compat: {app}: the other version continues from the moved keys");
    let second = scenario.start_worker(0);
    await_version(&scenario, 3);
    drain(&scenario, second);
}
