//! `order.guard = "strict"` and the keys that it inherits. `bad/order-strict.toml` has its own keys.

use crate::code::Code;
use crate::model::Topology;
use redrive_core::config::policy::OrderPolicy;

use super::Given;

fn order(defaults: &str, keys: &str) -> Result<OrderPolicy, Vec<Code>> {
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = ['localhost:9092']\n[defaults]\n{defaults}\n[pipeline.p]\nsource = 'in'\n\
         start = 'earliest'\nhandler.passthrough = {{}}\nretry.tiers = ['5s']\n{keys}"
    );
    match Topology::compile(&text, "t.toml", &Given) {
        Ok(mut topology) => Ok(topology.pipelines.remove(0).policy.order),
        Err(problems) => Err(problems.iter().map(|problem| problem.code).collect()),
    }
}

#[test]
fn the_defaults_of_another_guard_do_not_change_a_strict_pipeline() {
    let strict = order("", "order.guard = 'strict'").unwrap();
    assert!(strict.is_strict() && strict.parks() && !strict.is_guarded());
    let latest = "order = { guard = 'latest', version = 'offset', while-retrying = 'park', on-exhausted = 'continue', \
                  forget-after = '90d' }";
    assert_eq!(order(latest, "order.guard = 'strict'"), Ok(strict));
}

#[test]
fn a_strict_default_is_refused_with_a_key_that_contradicts_it() {
    for (keys, code) in [
        ("order.while-retrying = 'overtake'", Code::StrictConflict),
        ("order.version = 'offset'", Code::NoEffect),
    ] {
        assert_eq!(order("order.guard = 'strict'", keys), Err(vec![code]));
    }
    let keys = "order = { key = 'partition', while-retrying = 'park' }";
    assert!(order("order.guard = 'strict'", keys).unwrap().is_strict());
}

#[test]
fn an_inherited_expiry_must_be_turned_off() {
    let defaults = "expires-after = '1d'";
    let refused = order(defaults, "order.guard = 'strict'");
    assert_eq!(refused, Err(vec![Code::StrictConflict]));
    assert!(order(defaults, "order.guard = 'strict'\nexpires-after = 'off'").is_ok());
}
