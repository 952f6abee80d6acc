//! `redrive try` with a team's own consumer.

use serde_json::Value;

const TOPOLOGY: &str = "edition = 2\napp = 'shop'\nkafka.bootstrap = '127.0.0.1:1'\n[pipeline.p]\nsource = 'dlt'\nstart = 'latest'\n\
    retry.tiers = ['5s', '1m']\nhandler.consumer = { group = 'billing', return-to = 'back' }";

fn report(flags: &str) -> Value {
    let line = format!("--value v --output json {flags}");
    let run = super::run(TOPOLOGY, &Vec::from_iter(line.split(' ')), b"");
    serde_json::from_str(&run.stdout).expect(&run.stderr)
}

#[test]
fn a_failure_waits_in_a_tier_and_then_returns() {
    let first = report("--header redrive-retry-after=60 --header redrive-failure-reason=busy");
    assert_eq!(first["failure"]["reason"], "busy");
    assert_eq!(first["next"]["tier"], "retry.1m");
    let second = report("--attempt 2");
    assert_eq!(second["next"]["action"], "return");
    assert_eq!(second["next"]["outputs"][0]["topic"], "back");
}

#[test]
fn the_second_attempt_is_suggested_only_where_it_is_the_next_step() {
    let without_tiers = TOPOLOGY.replace("'5s', '1m'", "");
    for (topology, attempt, is_suggested) in [
        (TOPOLOGY, "1", true),
        (TOPOLOGY, "2", false),
        (&without_tiers, "1", false),
    ] {
        let run = super::run(topology, &["--value", "v", "--attempt", attempt], b"");
        assert_eq!(
            run.stderr.contains("--attempt 2"),
            is_suggested,
            "{}",
            run.stderr
        );
    }
}
