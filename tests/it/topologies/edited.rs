//! Topologies whose public fields a library user has changed.

use std::time::Duration;

use redrive::{Ended, Handlers, Process, Shutdown, TopicName, Topology};
use redrive_core::released::policy::split;
use redrive_topology::config::PipelineConfig;
use redrive_topology::model::HandlerSpec;
use redrive_topology::released::reconcile;

const FILTER: &str = "filter.tombstone = false";

fn topology(keys: &str) -> Topology {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
         defaults.retry.tiers = ['5s']\n\
         [pipeline.audit]\nsource = 'audit'\nstart = 'latest'\nhandler.rust.name = 'absent'\n\
         [pipeline.orders]\nsource = 'orders'\nstart = 'latest'\noutput = 'done'\n\
         handler.http.url = 'https://localhost'\n{keys}"
    );
    Topology::compile(&text, "shop.toml", &Process).unwrap()
}

/// The unregistered handler stops an otherwise valid topology before it opens a connection.
fn start_error(topology: &Topology) -> String {
    let error = redrive::run(topology, &Handlers::new(), "0", &Shutdown::new()).unwrap_err();
    assert_eq!(error.ended, Ended::BadConfiguration);
    error.to_string()
}

fn configs(topology: &Topology) -> Vec<PipelineConfig> {
    PipelineConfig::all(&reconcile(topology).unwrap())
}

fn with_both_names_changed(mut topology: Topology) -> Topology {
    topology.pipelines[1].name = "sales".into();
    topology.pipelines[1].policy.name = "sales".into();
    topology
}

#[test]
fn a_renamed_pipeline_keeps_its_filter() {
    for name in ["sales", "audit"] {
        let mut topology = topology(FILTER);
        topology.pipelines.remove(0);
        topology.pipelines[0].name = name.into();
        assert!(topology.settings(&topology.pipelines[0]).filter.is_some());
    }
}

#[test]
fn a_strict_pipeline_runs_as_strict_unless_its_order_is_replaced() {
    let is_strict = |topology: &Topology| configs(topology)[1].pipeline.policy.order.is_strict;
    let mut topology = topology("order.guard = 'strict'");
    assert!(is_strict(&topology));
    topology.pipelines[1].name = "sales".into();
    topology.pipelines[1].policy.order.held.bytes = 1 << 20;
    assert!(is_strict(&topology));
    topology.pipelines[1].policy.order = topology.pipelines[0].policy.order.clone();
    assert!(!is_strict(&topology));
}

#[test]
fn the_concurrency_of_tenants_reaches_the_engine_and_needs_no_restart() {
    let key = "tenants.key = 'record-key'";
    let limits = "tenants.concurrency = 3\ntenants.overrides.acme.concurrency = 'off'";
    let limited = topology(&format!(
        "{key}\n{limits}\ntenants.overrides.beta.weight = 2"
    ));
    let tenants = configs(&limited).remove(1).pipeline.policy.tenants.unwrap();
    let found = ["acme", "beta", "other"].map(|name| tenants.of(&name.into()).concurrency);
    assert_eq!(found, [None, Some(3), Some(3)]);
    let [old, new] = [topology(key), limited].map(|topology| reconcile(&topology).unwrap());
    assert!(old.needs_restart_for(&new).is_empty());
}

#[test]
fn a_pipeline_that_would_lose_a_filter_guard_route_or_login_does_not_start() {
    for (keys, lost) in [
        (FILTER, "filter"),
        ("order.guard = 'strict'", "`strict` guard"),
        ("handler.http.routes = [{ url = '/a/{key}' }]", "routes"),
        ("handler.http.proxy = 'http://localhost:3128'", "login"),
    ] {
        let error = start_error(&with_both_names_changed(topology(keys)));
        for part in ["`sales`", "`orders`", lost, "\nhint: "] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn edits_that_lose_nothing_are_accepted() {
    let mut removed = topology(FILTER);
    let mut added = topology(FILTER);
    let renamed = with_both_names_changed(topology(""));
    removed.pipelines.pop();
    added.pipelines.push(renamed.pipelines[1].clone());
    let mut unrelated = with_both_names_changed(topology(FILTER));
    unrelated.pipelines[1].source = TopicName::new("sales");
    unrelated.pipelines[1].group = "shop.sales".into();
    for topology in [removed, added, renamed, unrelated] {
        assert!(start_error(&topology).starts_with("no handler is registered"));
    }
}

#[test]
fn a_copy_of_a_pipeline_has_its_settings_and_different_ids() {
    let mut topology = topology(FILTER);
    topology.pipelines[0] = topology.pipelines[1].clone();
    topology.pipelines[0].name = "copy".into();
    let configs = configs(&topology);
    assert_eq!(configs[0].filter, configs[1].filter);
    assert_ne!(
        configs[0].pipeline.policy.default_id,
        configs[1].pipeline.policy.default_id
    );
}

#[test]
fn the_policy_follows_edited_fields_unless_it_is_edited_itself() {
    let mut topology = topology("");
    let pipeline = &mut topology.pipelines[1];
    let time = Duration::from_secs(7);
    let HandlerSpec::Http(http) = &mut pipeline.handler else {
        panic!("not an HTTP handler")
    };
    http.timeout = time;
    pipeline.tiers[0].delay = time;
    pipeline.source = TopicName::new("in");
    pipeline.output = Some(TopicName::new("out"));
    pipeline.policy.concurrency = Some(3);

    let mut expected = pipeline.policy.clone();
    expected.handler_timeout = time;
    expected.ladder.delays = vec![time];
    expected.source = pipeline.source.clone();
    expected.outputs.main = pipeline.output.clone();
    let configs = configs(&topology);
    assert_eq!(split(configs[1].pipeline.policy.clone()).0, expected);
    assert_eq!(
        split(configs[0].pipeline.policy.clone()).0,
        topology.pipelines[0].policy
    );
}

#[test]
fn a_pipeline_with_the_policy_of_another_keeps_its_own_filter() {
    let mut topology = topology(FILTER);
    topology.pipelines[1].policy = topology.pipelines[0].policy.clone();
    assert!(topology.settings(&topology.pipelines[1]).filter.is_some());
}

#[test]
fn a_rust_handler_keeps_the_limits_of_the_http_handler_that_it_replaces() {
    let mut topology = topology("handler.http.concurrency = 4");
    topology.pipelines[1].handler = topology.pipelines[0].handler.clone();
    let configs = configs(&topology);
    assert_eq!(
        split(configs[1].pipeline.policy.clone()).0,
        topology.pipelines[1].policy
    );
}

#[test]
fn routes_follow_the_url_and_a_copy_does_not_take_the_login_to_another_server() {
    let mut topology = topology(
        "handler.http.proxy = 'http://localhost:3128'\n\
         handler.http.routes = [{ when.tombstone = true, url = 'https://localhost:7/b' }, { url = '/a/{key}' }]",
    );
    let HandlerSpec::Http(http) = &mut topology.pipelines[1].handler else {
        panic!("not an HTTP handler")
    };
    http.url = "https://other:8443/in".into();
    topology.pipelines[0] = topology.pipelines[1].clone();
    topology.pipelines[0].name = "copy".into();
    let configs = configs(&topology);
    for routes in configs.iter().map(|config| &config.http.routes) {
        assert_eq!(routes[0].literals, ["https://localhost:7/b"]);
        assert_eq!(routes[1].literals, ["https://other:8443/a/", ""]);
        assert_eq!(routes[1].url, "https://other:8443/a/{key}");
    }
    assert_eq!(configs[0].http.login, Default::default());
    assert_ne!(configs[1].http.login, Default::default());
}
