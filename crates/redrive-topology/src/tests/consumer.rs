//! Pipelines with `handler.consumer`.

use crate::model::Topology;

use super::Given;

fn text(keys: &str) -> String {
    format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n[pipeline.p]\nstart = 'latest'\nretry.tiers = ['5s']\n\
         handler.consumer = {{ group = 'billing', return-to = 'back' }}\n{keys}"
    )
}

#[test]
fn a_source_is_copied_and_no_glob_matches_the_return_topic() {
    for keys in ["source = 'dlt'", "sources = '*'"] {
        let mut topology = Topology::compile(&text(keys), "t.toml", &Given).unwrap();
        let policy = topology.pipelines.remove(0).policy;
        assert_eq!(policy.return_to().unwrap().as_str(), "back");
        assert!(
            policy
                .sources
                .is_some_and(|sources| sources.matches("dlt") && !sources.matches("back"))
        );
    }
}

#[test]
fn a_consumer_is_unordered_unless_it_asks_for_an_order() {
    for keys in ["", "order = 'none'", "order.key = 'partition'"] {
        let text = text(&format!("source = 'dlt'\n{keys}"));
        let topology = Topology::compile(&text, "t.toml", &Given).unwrap();
        assert!(!topology.pipelines[0].policy.order.keeps_state(), "{keys}");
    }
}

#[test]
fn settings_that_cannot_work_are_refused() {
    for (keys, message) in [
        (
            "order = { guard = 'latest', version = 'offset' }",
            "order` cannot work",
        ),
        ("order.while-retrying = 'park'", "order` cannot work"),
        ("order = 'key'", "write `order = \"none\"`"),
        ("[defaults]\norder = 'key'", "`defaults.order` cannot work"),
        ("order = 'strict'", "redrive cannot stop them"),
        ("output = 'out'", "output` cannot work"),
        ("tenants.key.header = 't'", "tenants` cannot work"),
        ("due.header = 'at'", "due` cannot work"),
        ("", "return-to `back` is the source"),
    ] {
        let text = text(&format!("source = 'back'\n{keys}"));
        let problems = Topology::compile(&text, "t.toml", &Given)
            .unwrap_err()
            .to_string();
        assert!(problems.contains(message), "{problems}");
    }
}

#[test]
fn a_rule_with_the_name_of_an_exception_gets_its_reason_as_a_hint() {
    let text = text("source = 'dlt'\nfailure = [{ code = 'ValueError', class = 'permanent' }]");
    let problems = Topology::compile(&text, "t.toml", &Given).unwrap_err();
    assert!(
        problems.to_string().contains("write `value-error`"),
        "{problems}"
    );
}
