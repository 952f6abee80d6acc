//! Pipelines with `tenants`.

use crate::model::Topology;

use super::Given;

fn compiled(keys: &str) -> Topology {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
         [pipeline.orders]\nsource = 'orders'\nstart = 'latest'\nretry.tiers = ['5s']\n\
         handler.http.url = 'https://localhost'\ntenants.key = 'record-key'\n{keys}"
    );
    Topology::compile(&text, "shop.toml", &Given).unwrap()
}

#[test]
fn the_concurrency_of_tenants_reaches_the_engine_and_needs_no_restart() {
    let limited = compiled(
        "tenants.concurrency = 3\ntenants.overrides.acme.concurrency = 'off'\n\
         tenants.overrides.beta.weight = 2",
    );
    let tenants = limited.pipelines[0].policy.tenants.as_ref().unwrap();
    let found = ["acme", "beta", "other"].map(|name| tenants.of(&name.into()).concurrency);
    assert_eq!(found, [None, Some(3), Some(3)]);
    assert!(compiled("").needs_restart_for(&limited).is_empty());
}
