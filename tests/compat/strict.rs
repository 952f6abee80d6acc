//! Another version gets a task with a key that `guard = "strict"` has stopped.

use std::path::Path;

use crate::open_work::{await_records, send};
use crate::scenario::Scenario;
use crate::take_over::values;
use crate::upgrade::drain;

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
