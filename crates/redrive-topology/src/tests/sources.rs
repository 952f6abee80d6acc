//! Pipelines with `sources`.

use crate::model::Topology;
use redrive_core::config::sources::{Placement, Sources};

use super::Given;

const TENANTS: &str = "sources = 'a*'\ntenants = { key.header = 't', partitioned = true }";

fn text(keys: &str) -> String {
    format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
         defaults = {{ start = 'latest', handler.passthrough = {{}}, retry.tiers = ['5s'] }}\n\
         [pipeline.p]\n{keys}"
    )
}

fn compiled(keys: &str) -> Topology {
    Topology::compile(&text(keys), "t.toml", &Given).unwrap_or_else(|errors| panic!("{errors}"))
}

fn sources(topology: &Topology) -> &Sources {
    topology.pipelines[0].policy.sources.as_ref().unwrap()
}

#[test]
fn the_source_of_a_pipeline_with_sources_is_its_input_topic() {
    let topology = compiled("sources = ['a', 'b.*']\nstart.group = ['shop.q', 'old']");
    let pipeline = &topology.pipelines[0];
    let sources = sources(&topology);
    assert_eq!(pipeline.source.as_str(), "shop.p.input");
    assert_eq!(pipeline.start.groups(), ["shop.q", "old"]);
    assert_eq!(sources.group, "shop.p.sources");
    assert_eq!(sources.partitions.get(), 12);
}

#[test]
fn no_glob_matches_a_topic_that_redrive_owns_or_the_pipeline_writes() {
    let topology = compiled(
        "sources = ['*', 'db.*', 'shop.*', 'crm.jobs']\nexclude-sources = 'tmp*'\noutput = 'out'\n\
         topics.names = { input = 'copies', 'retry.1h' = 'old-tier' }\n\
         [pipeline.q]\nsource = 'x'\noutput = 'chained'\ntopics.names.dlq = 'dead'",
    );
    let read = "x chained db.public.cases shop.orders crm.jobs";
    let skipped = "tmp1 out copies old-tier dead shop.audit shop.q.state shop.p.retry.9m \
                   shop.redrive-canary.source shop.removed.dlq billing.p.input __consumer_offsets";
    let all = read.split(' ').chain(skipped.split(' '));
    let matched: Vec<_> = all
        .filter(|topic| sources(&topology).matches(topic))
        .collect();
    assert_eq!(matched.join(" "), read);
}

#[test]
fn bad_sources_are_explained() {
    for (keys, expected) in [
        ("source = 'a'\nsources = 'b'", "both `source` and `sources`"),
        ("sources = []", "is empty"),
        ("sources = '^db[.].+'", "regular expressions"),
        ("sources = 'a.b*'\nexclude-sources = 'a.*'", "never read"),
        ("sources = '__consumer_offsets'", "reserved for Kafka"),
        ("sources = 'shop.p.input'", "internal topic of pipeline `p`"),
        ("sources = 'shop.p.retry.9m'", "reserved for pipeline `p`"),
        (
            "sources = 'shop.redrive-canary.output'",
            "pipeline `redrive-canary`",
        ),
        ("sources = 'a'\noutput = 'a'", "output-is-source"),
        ("sources = 'a'\nstart.group = 'shop.p.sources'", "own group"),
        ("sources = 'a'\nstart.group = ['b', 'shop.p']", "a new name"),
        (
            "sources = 'a'\ntopics.config.input.'cleanup.policy' = 'compact'",
            "must be `delete`",
        ),
        ("source = 'a'\nstart.group = ['b', 'c']", "has 2 groups"),
        ("source = 'a'\nexclude-sources = 'b'", "without `sources`"),
        ("source = 'a'\ntopics.partitions = 3", "without `sources`"),
        (
            "sources = 'a.*'\noutput = 'b.1'\n[pipeline.q]\nsources = 'b.*'\noutput = 'a.1'",
            "`p` → `b.1` → `q` → `a.1` → `p`",
        ),
    ] {
        let problems = Topology::compile(&text(keys), "t.toml", &Given).unwrap_err();
        assert!(problems.to_string().contains(expected), "{problems}");
    }
}

#[test]
fn records_stay_with_their_source_partition_if_the_order_or_the_tenants_need_it() {
    let placement = |keys| sources(&compiled(keys)).placement;
    assert_eq!(placement("sources = 'a*'"), Placement::Key);
    for keys in [TENANTS, "sources = 'a*'\norder.key = 'partition'"] {
        assert_eq!(placement(keys), Placement::SourcePartition);
    }
}

#[test]
fn another_placement_needs_a_restart() {
    let old = compiled(TENANTS);
    let new = compiled(&TENANTS.replace("true", "false"));
    let keys = Vec::from_iter(old.needs_restart_for(&new));
    assert_eq!(keys, ["pipeline.p.tenants.partitioned"]);
}
