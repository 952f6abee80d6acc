//! A group with a configuration of its own. The brokers report it with a source that rdkafka's safe
//! API rejects.

use super::secured::redrive;
use crate::binary::Binary;
use crate::group::set_session_timeout;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;
use std::time::Duration;

#[test]
fn a_worker_starts_once_the_session_timeout_of_its_group_is_raised() {
    let kafka = Kafka::shared();
    // The group's session timeout is 15 s.
    let draft = TopologyBuilder::new(kafka, 1)
        .protocol("consumer")
        .default_timeouts()
        .workers("transaction-timeout", "'4m'");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let is_refused = || {
        redrive(&text, "topics plan")
            .1
            .contains("raise the group's session timeout")
    };
    assert!(is_refused());

    set_session_timeout(
        kafka,
        &topology.pipelines[0].group,
        Duration::from_secs(300),
    );

    eventually("the timeout is raised", || !is_refused());
    kafka.produce(&draft.source_topic(), None, &[(None, Some(b"value"))]);
    let process = Binary::run(&text, 0);
    eventually("the record is handled", || {
        kafka.count(&draft.output_topic()) == 1
    });
    assert_eq!(process.end().code(), Some(0));
}
