//! One version takes over offsets that another has committed out of order.

use std::path::Path;

use redrive_testkit::wait::eventually;

use crate::Release;
use crate::records::FINISHED;
use crate::scenario::Scenario;
use crate::upgrade::{audit, drain};

/// Lets a call take as long as the test holds it.
pub(crate) fn with_slow_calls(topology: &str) -> String {
    let table = "[defaults.handler.http]";
    topology.replace(table, &format!("{table}\ntimeout = \"2m\""))
}

/// Edition 2, with a concurrency limit that the held calls cannot use up.
fn committing_by_key(topology: &str) -> String {
    let table = "[defaults.handler.http]";
    let topology = with_slow_calls(&Release::V0_2.in_newest_edition(topology));
    topology.replace(table, &format!("{table}\nadaptive-concurrency = false"))
}

/// Holds a call for a key that has the even offsets of `orders`, and waits until the odd ones are committed.
fn leave_finished_offsets(scenario: &Scenario) {
    scenario.handler.hold_only("accept-slowly");
    for (partition, count) in (0..).zip(FINISHED) {
        let texts: Vec<_> = (0..count)
            .flat_map(|n| {
                [
                    format!("accept-slowly {partition}"),
                    format!("accept {partition} {n}"),
                ]
            })
            .collect();
        let records: Vec<_> = texts
            .iter()
            .map(|text| (Some(text.as_bytes()), Some(text.as_bytes())))
            .collect();
        let before = scenario.outputs("orders");
        scenario.kafka.produce(
            scenario.pipeline("orders").source.as_str(),
            Some(partition),
            &records,
        );
        eventually("the other keys have their outputs", || {
            scenario.outputs("orders") == before + count
        });
    }
}

pub(crate) fn finished_records_are_not_repeated(app: &str, from: &Path, to: &Path) {
    println!("compat: {app}: a worker is killed after it has committed past slow calls");
    let mut scenario = Scenario::edited(from, &format!("{app}-ahead"), "2s", committing_by_key);
    let mut first = scenario.start_worker(0);
    leave_finished_offsets(&scenario);
    first.process.kill().unwrap();
    scenario.handler.release();
    let calls = scenario.handler.starts().len();

    to.clone_into(&mut scenario.binary);
    let second = scenario.start_worker(0);
    let half: usize = FINISHED.iter().sum();
    eventually("the slow keys have their outputs", || {
        scenario.outputs("orders") >= 2 * half
    });
    drain(&scenario, second);
    assert_eq!(scenario.handler.starts().len() - calls, half);
    assert_eq!(audit(&scenario, "orders", &[]), (2 * half, 2 * half));
}
