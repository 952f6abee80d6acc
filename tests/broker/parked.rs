//! Edge cases of parked records: more than fit in memory, a deleted retry copy, and a changed
//! `order` setting.

use rdkafka::producer::Producer;
use redrive_core::record::position::Lane;

use crate::binary::Binary;
use crate::control::redrive;
use crate::dead_letters::warnings::open_transaction;
use crate::expired_offsets::committed_of;
use crate::fixture::{TestPipeline, serve};
use crate::guard::FAILS;
use crate::guard::answer;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

const PARK: &str = "while-retrying = \"park\"\n";
/// Longer than any test. The key waits until its retry copy is deleted or expedited, or a process
/// runs with its clock ahead.
const TIER: &str = "30m";
const AHEAD: i64 = 31 * 60_000;

/// One partition whose first record fails once.
fn with_a_retry(more: &str) -> TestPipeline {
    let handler = serve(answer);
    let draft = TopologyBuilder::new(Kafka::shared(), 1)
        .http(&handler.url)
        .tiers(&[TIER])
        .order(&format!("{PARK}{more}"));
    let parking = TestPipeline::of(&draft).served_by(handler);
    send(&parking, "k", &[FAILS]);
    parking
}

/// A pipeline with `a` and `b` parked and no running process.
fn stopped() -> TestPipeline {
    let parking = with_a_retry("");
    send(&parking, "k", &["a", "b"]);
    let process = Binary::run(&parking.text, 0);
    wait_for_source_offset(&parking, 3);
    assert_eq!(process.end().code(), Some(0));
    parking
}

fn send(test: &TestPipeline, key: &str, values: &[impl AsRef<[u8]>]) {
    test.produce(values.iter().map(|value| (key, value)));
}

fn wait_for_source_offset(test: &TestPipeline, offset: i64) {
    eventually("the source is read", || {
        committed_of(test.kafka, &test.pipeline, Lane::Source) >= offset
    });
}

/// Waits for `count` outputs and returns their values.
fn output_values(test: &TestPipeline, count: usize) -> Vec<String> {
    test.await_outputs(count);
    test.outputs()
        .into_iter()
        .map(|found| String::from_utf8(found.value.unwrap()).unwrap())
        .collect()
}

/// Distinct values of 50 kB each.
fn large(count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("{number:>10}").repeat(5_000))
        .collect()
}

#[test]
fn records_evicted_from_memory_are_read_again_intact_and_in_order() {
    let parking = with_a_retry("held-bytes = \"1MiB\"\n");
    let values = large(200);
    send(&parking, "k", &values);
    let (_process, log) = Binary::run_captured(&parking.text, 0);
    wait_for_source_offset(&parking, 201);
    // A restart would restore the records instead of evicting them. The exit code is ignored,
    // because the request also applies after the command has stopped waiting for the response.
    let expedited = redrive(&parking.text, &["pending", "expedite", "--all", "--yes"]);
    println!("{expedited:?}");
    assert!(output_values(&parking, 201)[1..] == values);
    let state = parking.kafka.read(parking.pipeline.state.name.as_str());
    let held: usize = state
        .iter()
        .flat_map(|found| &found.value)
        .map(Vec::len)
        .sum();
    assert!(held > 2 << 20, "only {held} bytes were parked");
    assert!(
        !log.contents().contains("a held record is missing"),
        "{}",
        log.contents()
    );
}

#[test]
fn parked_records_stay_within_the_memory_limit_also_after_a_restore() {
    const COUNT: usize = 6_000;
    let mut parking = with_a_retry("held-bytes = \"1MiB\"\n");
    parking.change(|draft| draft.workers("window", "64"));
    send(&parking, "k", &large(COUNT));
    for run in 1..=2 {
        send(&parking, "other", &["continues"]);
        let process = Binary::run(&parking.text, 0);
        output_values(&parking, run);
        let memory = process.memory() >> 20;
        println!("300 MB parked, {memory} MB resident");
        assert!(memory < 250, "{memory} MB");
        assert_eq!(process.end().code(), Some(0));
    }
}

#[test]
fn a_task_with_one_order_key_reports_that_it_has_reached_the_held_record_limit() {
    let parking = with_a_retry("held-per-key = 2\nkey = 'partition'\n");
    let probes = Probes::on_free_port();
    send(&parking, "k", &["a", "b"]);
    let _process = Binary::run(
        &parking
            .draft
            .clone()
            .listen(probes.address())
            .text(parking.kafka),
        0,
    );
    eventually("/ready reports the limit", || {
        probes.responds_with("/ready", 200, "too many blocked keys or held records")
    });
    let counts = |line: &str| {
        line.starts_with("redrive_blocked_seconds")
            && line.contains("\"held\"")
            && !line.ends_with(" 0")
    };
    eventually("the blocked time is counted", || {
        probes
            .ask("/metrics")
            .is_some_and(|response| response.text.lines().any(counts))
    });
}

#[test]
fn a_key_resumes_when_its_retry_copy_was_deleted() {
    let parking = stopped();
    let tier = parking.pipeline.tiers[0].topic.name.as_str();
    parking
        .kafka
        .delete_before(tier, 0, parking.kafka.read(tier)[0].offset + 1);
    let (_process, log) = Binary::run_captured(&parking.text, 0);
    assert_eq!(output_values(&parking, 2), ["a", "b"]);
    let origin = format!("{}/0/0", parking.pipeline.source);
    assert!(
        log.contents()
            .lines()
            .any(|line| line.contains("missing from the retry topics") && line.contains(&origin))
    );
}

#[test]
fn without_an_order_the_held_records_are_handled_in_order_and_overtake_their_retry() {
    let parking = stopped();
    send(&parking, "k", &["c"]);
    let without = parking.draft.clone().order("guard = 'none'\n");
    let process = Binary::run(&without.text(parking.kafka), 0);
    assert_eq!(output_values(&parking, 3), ["a", "b", "c"]);
    assert_eq!(process.end().code(), Some(0));

    send(&parking, "k", &["d"]);
    let _process = Binary::run_with_clock_skew(&parking.text, 0, AHEAD);
    assert_eq!(output_values(&parking, 5), ["a", "b", "c", FAILS, "d"]);
}

#[test]
fn held_records_deleted_with_the_state_topic_are_counted_as_lost() {
    let parking = stopped();
    let probes = Probes::on_free_port();
    let state = parking.pipeline.state.name.as_str();
    parking.kafka.delete(state);
    parking.kafka.create(
        state,
        1,
        &[
            ("cleanup.policy", "compact"),
            ("max.message.bytes", "2000000"),
        ],
    );
    let _process = Binary::run(
        &parking
            .draft
            .clone()
            .listen(probes.address())
            .text(parking.kafka),
        0,
    );
    let counts = |line: &str| {
        line.starts_with("redrive_lost_records")
            && line.contains("\"held\"")
            && line.ends_with(" 2")
    };
    eventually("the lost records are counted", || {
        probes
            .ask("/metrics")
            .is_some_and(|response| response.text.lines().any(counts))
    });
}

mod soak {
    use redrive_testkit::process::status_kib;

    use super::*;

    #[test]
    fn a_million_waiting_records_stay_within_the_memory_budget_and_hold_up_no_other_key() {
        const BUDGET_MIB: u32 = 192;
        const CHUNK: usize = 100_000;
        let value = |number: usize| format!("{number:<500}");
        let parking = with_a_retry("");
        let text = format!("memory-budget = \"{BUDGET_MIB}MiB\"\n{}", parking.text);
        let stop_within_budget = |process: Binary| {
            let mib = |field| status_kib(process.id(), field).unwrap().expect(field) >> 10;
            // The code of a debug build alone is larger than the budget's reserve.
            let peak_mib = mib("VmHWM:") - mib("RssFile:");
            println!("peak RSS {peak_mib} MiB with a budget of {BUDGET_MIB} MiB");
            assert!(peak_mib <= BUDGET_MIB, "peak RSS {peak_mib} MiB");
            assert_eq!(process.end().code(), Some(0));
        };
        for first in (0..10 * CHUNK).step_by(CHUNK) {
            let values = Vec::from_iter((first..first + CHUNK).map(value));
            send(&parking, "k", &values);
        }
        send(&parking, "other", &["continues"]);
        let process = Binary::run(&text, 0);
        for chunks in 1..=10 {
            wait_for_source_offset(&parking, (chunks * CHUNK).try_into().unwrap());
        }
        assert_eq!(output_values(&parking, 1), ["continues"]);
        stop_within_budget(process);

        // The next process restores all of them, and the retry is due.
        let process = Binary::run_with_clock_skew(&text, 0, AHEAD);
        let outputs = output_values(&parking, 20_002);
        assert!(outputs[2..20_002] == Vec::from_iter((0..20_000).map(value)));
        stop_within_budget(process);
    }
}

#[test]
fn an_earlier_retry_behind_an_open_transaction_blocks_its_key_too() {
    let parking = with_a_retry("");
    let open = open_transaction(&[parking.tier(0)]);
    let without = parking.draft.clone().order("guard = 'none'\n");
    let process = Binary::run(&without.text(parking.kafka), 0);
    wait_for_source_offset(&parking, 1);
    assert_eq!(process.end().code(), Some(0));

    send(&parking, "k", &["later"]);
    send(&parking, "other", &["continues"]);
    let (_process, log) = Binary::run_captured(&parking.text, 0);
    eventually("the task reports its wait", || {
        log.contents().contains("cannot read the waiting retries")
    });
    open.abort_transaction(BROKER_TIMEOUT).unwrap();
    wait_for_source_offset(&parking, 3);
    assert_eq!(output_values(&parking, 1), ["continues"]);
}
