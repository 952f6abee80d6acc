//! A worker or `topics grow` moves the keys whose state a release has written.

use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::scenario::Scenario;
use crate::upgrade::drain;

const GROW: &str = "topics grow --pipeline accounts --partitioner java --settle 0s";
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn await_version(scenario: &Scenario, version: u32) {
    scenario.send_versions(&KEYS.map(|key| (key, version, "accept")));
    eventually("each key continues at its next version", || {
        scenario.outputs("accounts") == usize::try_from(version).unwrap() * KEYS.len()
    });
}

fn add_partition(scenario: &Scenario) {
    let source = &scenario.pipeline("accounts").source;
    scenario.kafka.grow(source.as_str(), 3);
}

fn move_keys(scenario: &Scenario) {
    let output = scenario.command(GROW).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(0), "{printed}");
}

pub(crate) fn keys_move_after_the_upgrade(released: &Path, current: &Path) {
    println!("compat: the release writes the state of keys");
    let mut scenario = Scenario::new(released, "growth", "2s");
    let old = scenario.start_worker(0);
    await_version(&scenario, 1);
    assert_eq!(old.process.stop().unwrap().code(), Some(0));

    println!("compat: the current version moves them");
    add_partition(&scenario);
    current.clone_into(&mut scenario.binary);
    let new = scenario.start_worker(0);
    new.await_tasks("orders");
    await_version(&scenario, 2);
    drain(&scenario, new);
}

pub(crate) fn keys_move_beside_a_released_worker(released: &Path, current: &Path) {
    println!("compat: `topics grow` moves the keys while a worker of the release runs");
    let mut scenario = Scenario::new(released, "growth", "2s");
    let old = scenario.start_worker(0);
    await_version(&scenario, 1);
    add_partition(&scenario);
    current.clone_into(&mut scenario.binary);
    move_keys(&scenario);
    await_version(&scenario, 2);
    assert_eq!(old.process.stop().unwrap().code(), Some(0));

    println!("compat: the current version continues from the moved keys");
    let new = scenario.start_worker(0);
    await_version(&scenario, 3);
    drain(&scenario, new);
}
