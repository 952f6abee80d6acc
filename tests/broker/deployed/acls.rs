//! The ACLs of `redrive acls` suffice for the chart, on a broker that denies everything else.

use serde_json::json;

use super::release::Release;
use crate::authorizer::{LOGIN, acls_of, grant, locked_broker};
use crate::process::eventually;
use crate::topology::TopologyBuilder;

#[test]
fn one_principal_creates_the_topics_and_another_runs_the_workers() {
    let kafka = locked_broker();
    let mut draft = TopologyBuilder::new(kafka, 1);
    for role in ["worker", "provisioner"] {
        for acl in acls_of(&draft.text(kafka), role) {
            grant(kafka, role, &acl);
        }
    }
    kafka.create(&draft.source_topic(), 1, &[]);
    kafka.create(&draft.output_topic(), 1, &[]);
    for (name, value) in LOGIN {
        draft = draft.property(name, &format!("{value:?}"));
    }
    let draft = draft
        .property("sasl.username", "{ env = \"KAFKA_USER\" }")
        .property("sasl.password", "{ env = \"KAFKA_PASSWORD\" }");

    let secrets = json!({ "values": { "KAFKA_USER": "worker", "MAKER": "provisioner", "KAFKA_PASSWORD": "right" } });
    let release = |tiers, hook_secret: &str| {
        let topics =
            json!({ "secretEnv": { "KAFKA_USER": { "name": hook_secret, "key": "MAKER" } } });
        Release::of(
            &draft.clone().tiers(tiers).text(kafka),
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
        .assert_exit(1, "`redrive acls` lists the required ACLs");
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
