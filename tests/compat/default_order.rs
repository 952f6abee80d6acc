//! A deployment without `order` is upgraded while retries wait for an hour. It gets the default order, or keeps it.

use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::Release;
use crate::open_work::{await_records, send};
use crate::scenario::{PARTITIONS, Scenario, Worker};
use crate::take_over::values;
use crate::upgrade::drain;

const SOURCE: &str = "shop-orders";
const TIER: &str = "shop.orders.retry.1h";
const OUTPUT: &str = "shop-orders-done";
/// The records before the load that succeed at once.
const EARLIER_OUTPUTS: usize = 1;

pub(crate) fn only_the_keys_of_waiting_retries_wait(
    release: Release,
    released: &Path,
    current: &Path,
) {
    println!("compat: two workers of the release leave dead letters and retries");
    let mut scenario = Scenario::edited(released, "ordered", "1h", |text| {
        release.in_newest_edition(text)
    });
    let mut workers = vec![scenario.start_worker(0), scenario.start_worker(1)];
    let mut load = Load::default();
    // With the default order, the second record of the key is held instead.
    let (second, retries) = if release < Release::V0_6 {
        ("fail waits 2", 2)
    } else {
        ("accept waits 2", 1)
    };
    let in_order = ["fail waits 1", second, "accept waits 3"];
    leave_failures(&scenario, &in_order[..2]);
    await_records(&scenario, TIER, retries);
    load.send_until_shared(&scenario, &workers);

    println!("compat: they are replaced");
    current.clone_into(&mut scenario.binary);
    let at_once = if release == Release::LATEST { 1 } else { 2 };
    for instances in [0, 1].chunks(at_once) {
        load.send(&scenario);
        for worker in workers.drain(..at_once) {
            assert_eq!(worker.process.stop().unwrap().code(), Some(0));
        }
        workers.extend(instances.iter().map(|id| scenario.start_worker(*id)));
        load.send_until_shared(&scenario, &workers);
    }

    println!("compat: only the key of a retry waits");
    send(&scenario, SOURCE, "waits", in_order[2], &[]);
    load.send(&scenario);
    await_records(&scenario, OUTPUT, EARLIER_OUTPUTS + load.per_plan);
    await_records(&scenario, TIER, retries + load.per_plan);
    assert_eq!(outputs_of(&scenario, "waits"), [""; 0]);
    scenario.run(0, "pending expedite --all --pipeline orders --yes");
    let outputs = EARLIER_OUTPUTS + in_order.len() + 2 * load.per_plan;
    await_records(&scenario, OUTPUT, outputs);
    assert_eq!(outputs_of(&scenario, "waits"), in_order);

    println!("compat: only the dead letter that is the last of its key is replayed");
    scenario.fix_handler();
    scenario.run(
        1,
        "dlq replay @0 @1 --pipeline orders --ticket OPS-10 --yes",
    );
    await_records(&scenario, OUTPUT, outputs + 1);
    let open = scenario.run(0, "dlq export --pipeline orders --state open");
    assert_eq!(open.len(), 1, "{open:?}");
    for worker in workers {
        drain(&scenario, worker);
    }
    check_each_record_has_one_output(&scenario);
}

/// Leaves two dead letters, of which a later record overtakes the second, and the `waiting` records of one key.
fn leave_failures(scenario: &Scenario, waiting: &[&str]) {
    send(scenario, SOURCE, "last", "reject last", &[]);
    send(scenario, SOURCE, "overtaken", "reject overtaken", &[]);
    send(scenario, SOURCE, "overtaken", "accept overtaken", &[]);
    for value in waiting {
        send(scenario, SOURCE, "waits", value, &[]);
    }
    await_records(scenario, "shop.orders.dlq", 2);
    await_records(scenario, OUTPUT, EARLIER_OUTPUTS);
}

/// Sends records with new keys, of which half wait in the tier.
#[derive(Default)]
struct Load {
    /// How many records have succeeded, and how many have failed.
    per_plan: usize,
}

impl Load {
    fn send(&mut self, scenario: &Scenario) {
        for partition in 0..PARTITIONS {
            for plan in ["accept", "fail"] {
                scenario.send_orders(partition, plan, [self.per_plan]);
            }
            self.per_plan += 1;
        }
    }

    fn send_until_shared(&mut self, scenario: &Scenario, workers: &[Worker]) {
        eventually("each worker is ready and runs a task", || {
            self.send(scenario);
            workers.iter().all(|worker| {
                worker.tasks("orders") > 0.0 && worker.public.responds_with("/ready", 200, "")
            })
        });
    }
}

fn outputs_of(scenario: &Scenario, key: &str) -> Vec<String> {
    let mut outputs = values(scenario, "orders");
    outputs.retain(|value| value.contains(key));
    outputs
}

fn check_each_record_has_one_output(scenario: &Scenario) {
    let source = scenario.kafka.read(&scenario.expand(SOURCE)).into_iter();
    let mut expected: Vec<_> = source
        .map(|record| String::from_utf8(record.value.unwrap()).unwrap())
        .filter(|value| value != "reject overtaken")
        .collect();
    let mut outputs = values(scenario, "orders");
    expected.sort();
    outputs.sort();
    assert_eq!(outputs, expected);
}
