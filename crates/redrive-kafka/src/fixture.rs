//! A pipeline for tests.
#![allow(clippy::expect_used, reason = "only tests use it")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::consumer::prefetch::PrefetchLimit;
use redrive_core::config::policy::{IdentityPolicy, OrderMode, Outputs, Policy, RetrySchedule};
use redrive_core::record::position::TopicName;
use redrive_topology::environment::Process;
use redrive_topology::model::{
    AdminListen, Cleanup, HandlerSpec, Http, Kafka, Membership, OwnTopic, Passthrough, Pipeline,
    Protocol, Start, Tier, TopicSettings, Topology, Workers,
};

/// Only the compiler can build a [`Topology`], so [`topology`] compiles this text and replaces the
/// fields.
const TEMPLATE: &str = r#"
edition = 2
app = "t"
kafka.bootstrap = ["127.0.0.1:1"]

[pipeline.template]
source = "template"
start = "latest"
handler.http.url = "http://localhost:8080/"
retry.tiers = ["5s"]
"#;

pub fn kafka(bootstrap: &str) -> Kafka {
    Kafka {
        bootstrap: vec![bootstrap.to_owned()],
        protocol: Protocol::Classic,
        properties: BTreeMap::new(),
    }
}

/// Builds a topology with only this pipeline.
pub fn topology(bootstrap: &str, pipeline: Pipeline) -> Topology {
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut topology = Topology::compile(TEMPLATE, "fixture", &Process).expect("a valid topology");
    let own = |suffix: &str, cleanup| OwnTopic {
        name: TopicName::new(&format!("t.{}.{suffix}", pipeline.name)),
        cleanup,
    };
    topology.kafka = kafka(bootstrap);
    topology.http = Http {
        listen,
        compat: false,
        admin_listen: AdminListen::Off,
        tokens_file: None,
        oidc: None,
    };
    topology.jobs = own("jobs", Cleanup::Compact);
    topology.bulletins = own("bulletins", Cleanup::Delete(Duration::from_secs(3600)));
    topology.audit = own(
        "audit",
        Cleanup::Delete(Duration::from_secs(90 * 24 * 3600)),
    );
    topology.pipelines = vec![pipeline];
    topology
}

/// Pipeline `<name>` of app `t`: reads `<name>.in`, writes `<name>.out`, with tiers of 5 s and 1
/// min.
pub fn pipeline(name: &str) -> Pipeline {
    let delays = [
        ("5s", Duration::from_secs(5)),
        ("1m", Duration::from_secs(60)),
    ];
    let own = |suffix: &str, cleanup| OwnTopic {
        name: TopicName::new(&format!("t.{name}.{suffix}")),
        cleanup,
    };
    let week = Duration::from_secs(7 * 24 * 3600);
    let source = TopicName::new(&format!("{name}.in"));
    Pipeline {
        app: "t".to_owned(),
        name: name.to_owned(),
        group: format!("t.{name}"),
        separate_from: Vec::new(),
        source: source.clone(),
        start: Start::Earliest,
        payload: Default::default(),
        filter: None,
        tenants: None,
        handler: HandlerSpec::Passthrough(Passthrough::default()),
        policy: Policy {
            name: name.to_owned(),
            source,
            control: TopicName::new(&format!("t.{name}.control")),
            replay: TopicName::new(&format!("t.{name}.replay")),
            dead_letters: Default::default(),
            draining: Vec::new(),
            tiers: delays
                .map(|(label, _)| TopicName::new(&format!("t.{name}.retry.{label}")))
                .to_vec(),
            outputs: Outputs {
                main: Some(TopicName::new(&format!("{name}.out"))),
                named: Vec::new(),
            },
            identity: IdentityPolicy::default(),
            order: OrderMode::None.into(),
            schedule: RetrySchedule {
                delays: delays.map(|(_, delay)| delay).to_vec(),
                last_tier_repeats: 1,
            },
            deadline: Duration::from_secs(3600),
            concurrency: None,
            failure: Default::default(),
            limits: Default::default(),
            due: None,
            ..Policy::default()
        },
        tiers: delays
            .iter()
            .map(|(label, delay)| Tier {
                label: format!("retry.{label}"),
                delay: *delay,
                topic: own(&format!("retry.{label}"), Cleanup::Delete(week)),
            })
            .collect(),
        retired: Vec::new(),
        drained: Vec::new(),
        dead_letter: own("dlq", Cleanup::Delete(week * 2)),
        state: own("state", Cleanup::Compact),
        control: own("control", Cleanup::Delete(week)),
        replay: own("replay", Cleanup::Delete(week)),
        cases: own("cases", Cleanup::CompactDelete(week * 6)),
        topics: TopicSettings::default(),
        workers: Workers {
            threads: 1,
            session_timeout: Duration::from_secs(15),
            membership: Membership::Dynamic,
            static_needs_name: false,
        },
    }
}

/// A prefetch limit that leaves the defaults of a few partitions unchanged.
pub const fn prefetch(partitions: usize) -> PrefetchLimit {
    PrefetchLimit {
        bytes: 256 << 20,
        partitions,
    }
}
