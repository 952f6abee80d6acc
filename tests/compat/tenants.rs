//! A release before 0.3.0 gets a task that has deferred records.

use std::fs;
use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::scenario::Scenario;
use crate::upgrade::{audit, drain};

pub(crate) fn the_release_stops_at_deferred_records(released: &Path, current: &Path) {
    println!("compat: the current version defers the records of a paused tenant");
    let mut scenario = Scenario::new(released, "tenants", "2s");
    let file = scenario.directory.path().join("topology.toml");
    let plain = fs::read_to_string(&file).unwrap();
    let table = "[pipeline.orders.tenants]\nkey = 'record-key'";
    fs::write(&file, format!("{plain}\n{table}")).unwrap();
    current.clone_into(&mut scenario.binary);
    let new = scenario.start_worker(0);
    let pause = "pause orders --tenant accept-0 --yes";
    assert!(scenario.command(pause).status().unwrap().success());
    scenario.send_orders(0, "accept", 0..5);
    eventually("the other tenants have their outputs", || {
        scenario.outputs("orders") == 4
    });
    assert_eq!(new.process.stop().unwrap().code(), Some(0));

    println!("compat: the release stops, and the current version finishes them without the table");
    fs::write(&file, plain).unwrap();
    released.clone_into(&mut scenario.binary);
    let old = scenario.start_worker(0);
    eventually("the release reports the state as unusable", || {
        let ready = old.public.ask("/ready");
        ready.is_some_and(|ready| ready.text.contains("(state-unusable)"))
    });
    assert_eq!(old.process.stop().unwrap().code(), Some(0));
    current.clone_into(&mut scenario.binary);
    let new = scenario.start_worker(0);
    eventually("the deferred record has its output", || {
        scenario.outputs("orders") == 5
    });
    drain(&scenario, new);

    released.clone_into(&mut scenario.binary);
    let old = scenario.start_worker(0);
    scenario.send_orders(0, "accept", 5..6);
    eventually("the release processes records", || {
        scenario.outputs("orders") == 6
    });
    drain(&scenario, old);
    assert_eq!(audit(&scenario, "orders", &[]), (6, 6));
}
