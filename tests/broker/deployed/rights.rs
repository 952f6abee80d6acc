//! The ACLs listed in docs/security.md suffice on a broker that denies everything else.

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::bindings::rd_kafka_AclOperation_t::{
    RD_KAFKA_ACL_OPERATION_ALTER as ALTER, RD_KAFKA_ACL_OPERATION_CREATE as CREATE,
    RD_KAFKA_ACL_OPERATION_DESCRIBE as DESCRIBE,
    RD_KAFKA_ACL_OPERATION_DESCRIBE_CONFIGS as DESCRIBE_CONFIGS,
    RD_KAFKA_ACL_OPERATION_READ as READ, RD_KAFKA_ACL_OPERATION_WRITE as WRITE,
};
use rdkafka::bindings::rd_kafka_ResourceType_t::{
    RD_KAFKA_RESOURCE_GROUP as GROUP, RD_KAFKA_RESOURCE_TOPIC as TOPIC,
    RD_KAFKA_RESOURCE_TRANSACTIONAL_ID as TRANSACTIONAL_ID,
};
use serde_json::json;

use super::release::Release;
use crate::process::eventually;
use crate::refused::SASL_SETTINGS;
use crate::rights::{ACL_PROPERTIES, grant};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

#[test]
fn one_principal_creates_the_topics_and_another_runs_the_workers() {
    let [listeners, mechanism, mechanisms, users] = SASL_SETTINGS;
    let users = users.replace(';', " user_worker=\"right\" user_maker=\"right\";");
    let kafka = Kafka::start_with(&[
        listeners,
        mechanism,
        mechanisms,
        &users,
        ACL_PROPERTIES[0],
        "super.users=User:admin;User:ANONYMOUS",
    ]);
    let (mut admin, mut draft) = (
        kafka.config(),
        TopologyBuilder::new(&kafka, 1).property("sasl.username", "{ env = \"KAFKA_USER\" }"),
    );
    for (name, value) in [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
    ] {
        admin.set(name, value);
        draft = draft.property(name, &format!("{value:?}"));
    }
    admin
        .set("sasl.username", "admin")
        .set("sasl.password", "right");
    let draft = draft.property("sasl.password", "{ env = \"KAFKA_PASSWORD\" }");
    let (source, output) = (draft.source_topic(), draft.output_topic());
    let topics = [&source, &output].map(|name| NewTopic::new(name, 1, TopicReplication::Fixed(1)));
    let client: AdminClient<_> = admin.create().unwrap();
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(client.create_topics(&topics, &AdminOptions::new()))
        .unwrap();
    for (user, resource, prefix, operations) in [
        (
            "worker",
            TOPIC,
            source.as_str(),
            &[READ, DESCRIBE_CONFIGS][..],
        ),
        ("worker", TOPIC, &output, &[WRITE, DESCRIBE_CONFIGS]),
        ("worker", TOPIC, "test.", &[READ, WRITE, DESCRIBE_CONFIGS]),
        ("worker", GROUP, "test.", &[READ]),
        ("worker", TRANSACTIONAL_ID, "test.", &[WRITE]),
        ("maker", TOPIC, &source, &[DESCRIBE, DESCRIBE_CONFIGS]),
        ("maker", TOPIC, &output, &[DESCRIBE, DESCRIBE_CONFIGS]),
        ("maker", TOPIC, "test.", &[CREATE, ALTER, DESCRIBE_CONFIGS]),
        ("maker", GROUP, "test.", &[DESCRIBE]),
    ] {
        operations
            .iter()
            .for_each(|operation| grant(&admin, user, (resource, prefix), *operation));
    }

    let secrets = json!({ "values": { "KAFKA_USER": "worker", "MAKER": "maker", "KAFKA_PASSWORD": "right" } });
    let release = |tiers, hook_secret: &str| {
        let topics =
            json!({ "secretEnv": { "KAFKA_USER": { "name": hook_secret, "key": "MAKER" } } });
        Release::of(
            &draft.clone().tiers(tiers).text(&kafka),
            &[],
            json!({ "secrets": secrets, "topics": topics }),
        )
    };
    let first = release(&["1m", "2m"], "shop-redrive-topics");
    eventually("the ACLs take effect", || first.hook().code == 0);
    release(&["1m"], "shop-redrive-topics")
        .hook()
        .assert_exit(0, "drain");
    first
        .exec(&["canary"])
        .assert_exit(1, "authorization failed");
    first
        .exec(&["canary", "--dry-run"])
        .assert_exit(0, "[pipeline.redrive-canary]");
    release(&["1m"], "shop-redrive")
        .test()
        .assert_exit(0, "no lag is left");
    let pod = first.start(0);
    first.until_ready(&pod);
    first
        .exec(&["pause", "--by", "test", "--yes"])
        .assert_exit(0, "");
}
