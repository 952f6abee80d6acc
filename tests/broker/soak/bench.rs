//! Smoke test of the benchmark with few records. It asserts nothing about speed.

use std::process::{Command, Output};

use serde_json::Value;

use crate::support::Kafka;

fn bench(more: &[&str]) -> Output {
    let own = std::env::current_exe().unwrap();
    let bench = own.ancestors().nth(2).unwrap().join("redrive-bench");
    assert!(
        bench.exists(),
        "build it first: cargo build --workspace --features broker-tests --bin redrive-bench"
    );
    let sizes = [
        "--records",
        "1000",
        "--rounds",
        "1",
        "--bootstrap",
        Kafka::shared().bootstrap(),
    ];
    Command::new(bench).args(sizes).args(more).output().unwrap()
}

#[test]
fn the_benchmark_compares_redrive_with_bare_loops_that_write_the_same_records() {
    let run = bench(&[
        "w2",
        "w4",
        "guard",
        "restore",
        "avro",
        "guard-keys",
        "offset-guard",
        "order",
        "strict",
        "expedite",
        "transactions",
        "batch-sqlite",
        "--output",
        "json",
    ]);
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&run.stderr)
    );
    let report: Value = serde_json::from_slice(&run.stdout).unwrap();
    let over_http = &report["tables"][1];
    let rate = |row: usize| {
        over_http["rows"][row]["median"]["records_per_second"]
            .as_f64()
            .unwrap()
    };
    let ratio = over_http["goals"][0]["found"].as_f64().unwrap();
    assert!((ratio - rate(0) / rate(1)).abs() < 1e-9, "{report}");
    assert_eq!(over_http["goals"][0]["met"], ratio >= 0.9);
}

#[test]
fn a_baseline_has_rows_of_its_own() {
    let redrive = env!("CARGO_BIN_EXE_redrive");
    let run = bench(&["park", "--baseline", redrive, "--output", "json"]);
    assert!(run.status.success(), "{run:?}");
    let report: Value = serde_json::from_slice(&run.stdout).unwrap();
    let rows = report["tables"][0]["rows"].as_array().unwrap();
    let baseline = format!("baseline: {}", rows[0]["name"].as_str().unwrap());
    assert!(rows.iter().any(|row| row["name"] == baseline), "{report}");
    assert!(rows.iter().all(|row| row["runs"][1].is_null()), "{report}");
}

#[test]
fn every_timed_interface_has_the_expected_result() {
    let run = bench(&["interfaces", "--size", "1"]);
    let stderr = String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success(), "{stderr}");
}
