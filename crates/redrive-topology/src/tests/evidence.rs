//! The statuses that end or repeat a call must be written.

use super::Given;
use crate::model::Topology;

fn problems(keys: &str) -> String {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
         [pipeline.p]\nsource = 'in'\nstart = 'latest'\nretry.tiers = ['5s']\n\
         [pipeline.p.handler.http]\nurl = 'http://localhost/'\n{keys}"
    );
    let compiled = Topology::compile(&text, "t.toml", &Given);
    compiled
        .err()
        .map(|errors| errors.to_string())
        .unwrap_or_default()
}

#[test]
fn jobs_need_a_rule_for_their_success() {
    for keys in [
        "accepted = {}",
        "accepted.succeeded = []",
        "accepted.failed.status = 409",
    ] {
        assert!(problems(keys).contains("needs `succeeded`"), "{keys}");
    }
    assert_eq!(problems("accepted.succeeded.status = 200"), "");
}

#[test]
fn verify_needs_the_status_that_repeats_a_call() {
    let url = "verify.url = 'http://localhost/?id={operation-id}'";
    assert!(problems(url).contains("`not-applied = 410`"));
    assert_eq!(problems(&format!("{url}\nverify.not-applied = 410")), "");
}
