//! The benchmark runs, on few records. How fast anything is, is not looked at.

use std::process::{Command, Output};

use serde_json::Value;

use crate::support::Kafka;

fn bench(more: &[&str]) -> Output {
    let own = std::env::current_exe().unwrap();
    let bench = own.ancestors().nth(2).unwrap().join("examples/bench");
    assert!(
        bench.exists(),
        "build it first: cargo build --features broker-tests --example bench"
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
fn the_bare_loops_write_what_redrive_writes_and_are_compared_with_it() {
    let run = bench(&["w2", "w4", "guard", "restore", "avro", "--output", "json"]);
    assert!(
        run.status.success(),
        "{}",
        String::from_utf8_lossy(&run.stderr)
    );
    let told: Value = serde_json::from_slice(&run.stdout).unwrap();
    let over_http = &told["tables"][1];
    let rate = |row: usize| {
        over_http["rows"][row]["median"]["records_per_second"]
            .as_f64()
            .unwrap()
    };
    let ratio = over_http["goals"][0]["found"].as_f64().unwrap();
    assert!((ratio - rate(0) / rate(1)).abs() < 1e-9, "{told}");
    assert_eq!(over_http["goals"][0]["met"], ratio >= 0.9);
}
