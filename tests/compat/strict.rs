//! Another version gets a task with a key that `guard = "strict"` has stopped.

use std::fs;
use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::open_work::{await_records, send};
use crate::scenario::Scenario;
use crate::take_over::values;
use crate::upgrade::drain;

pub(crate) fn the_release_stops_at_a_stopped_key(released: &Path, current: &Path) {
    println!("compat: the current version stops a key that has no further record");
    let mut scenario = Scenario::new(released, "strict", "2s");
    let file = scenario.directory.path().join("topology.toml");
    let plain = fs::read_to_string(&file).unwrap();
    let with_order = |line: &str| {
        fs::write(&file, format!("{plain}\n[pipeline.orders.order]\n{line}")).unwrap();
    };
    with_order("guard = 'strict'");
    current.clone_into(&mut scenario.binary);
    let new = scenario.start_worker(0);
    scenario.send_orders(0, "reject", 0..1);
    let dead_letters = scenario.pipeline("orders").dead_letter.name.clone();
    eventually("the key is stopped", || {
        !scenario.kafka.read(dead_letters.as_str()).is_empty()
    });
    assert_eq!(new.process.stop().unwrap().code(), Some(0));

    println!("compat: the release stops under any order, until the case is closed");
    released.clone_into(&mut scenario.binary);
    for order in ["", "while-retrying = 'park'"] {
        with_order(order);
        let old = scenario.start_worker(0);
        eventually("the release reports the state as unusable", || {
            let ready = old.public.ask("/ready");
            ready.is_some_and(|ready| ready.text.contains("(state-unusable)"))
        });
        assert_eq!(old.process.stop().unwrap().code(), Some(0));
    }
    with_order("guard = 'strict'");
    current.clone_into(&mut scenario.binary);
    let new = scenario.start_worker(0);
    new.await_tasks("orders");
    let close = "dlq close --all --pipeline orders --as wont-fix --note obsolete --yes";
    assert!(scenario.command(close).status().unwrap().success());
    drain(&scenario, new);

    with_order("");
    released.clone_into(&mut scenario.binary);
    let old = scenario.start_worker(0);
    scenario.send_orders(0, "accept", 0..1);
    eventually("the release processes records", || {
        scenario.outputs("orders") == 1
    });
    drain(&scenario, old);
}

pub(crate) fn a_key_stays_stopped_under_the_other_version(app: &str, from: &Path, to: &Path) {
    println!("compat: {app}: one version stops a key");
    let mut scenario = Scenario::edited(from, &format!("{app}-strict"), "2s", |text| {
        format!("{text}\n[pipeline.orders.order]\nguard = 'strict'")
    });
    let first = scenario.start_worker(0);
    send(&scenario, "shop-orders", "stopped", "reject first", &[]);
    await_records(&scenario, "shop.orders.dlq", 1);
    send(&scenario, "shop-orders", "stopped", "accept second", &[]);
    drain(&scenario, first);

    println!("compat: {app}: the other version holds its records until the replay");
    to.clone_into(&mut scenario.binary);
    let second = scenario.start_worker(0);
    send(&scenario, "shop-orders", "stopped", "accept third", &[]);
    send(&scenario, "shop-orders", "other", "accept other", &[]);
    await_records(&scenario, "shop-orders-done", 1);
    assert_eq!(values(&scenario, "orders"), ["accept other"]);
    scenario.fix_handler();
    scenario.run(0, "dlq replay @0 --pipeline orders --ticket OPS-9 --yes");
    await_records(&scenario, "shop-orders-done", 4);
    drain(&scenario, second);
    let mut outputs = values(&scenario, "orders");
    outputs.retain(|value| value != "accept other");
    assert_eq!(outputs, ["reject first", "accept second", "accept third"]);
}
