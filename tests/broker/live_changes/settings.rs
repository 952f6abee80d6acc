//! An order setting is turned on, or Kafka's tools change the offsets.

use super::{KEYS, OFFSET_GUARD, Scene};
use crate::process::eventually;

#[test]
fn a_retry_from_before_the_guard_does_not_overwrite_a_later_record() {
    let mut scene = Scene::new(1, "guard = 'none'");
    let process = scene.run();
    scene.fail_first_revision(1);
    process.end();
    scene.draft = scene.draft.clone().order(OFFSET_GUARD);
    scene.send(1, 2);
    let _process = scene.run();
    eventually("revision 2 is parked", || {
        let (_, printed) = scene.command("versions ls --held");
        printed.contains("key-29")
    });
    scene.heal();
    scene.assert_rows(2 * KEYS, 2);
}

mod full {
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    use rdkafka::consumer::{CommitMode, Consumer};
    use rdkafka::error::KafkaResult;
    use rdkafka::{Offset, TopicPartitionList};

    use super::*;
    use crate::group::expel_members;
    use crate::support::Kafka;

    /// What `kafka-consumer-groups --reset-offsets --to-earliest` does to a topic with one partition.
    fn rewind(group: &str, topic: &str) -> KafkaResult<()> {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, 0, Offset::Offset(0))?;
        Kafka::shared()
            .group_client(group)
            .commit(&offsets, CommitMode::Sync)
    }

    #[test]
    fn finished_retries_do_not_run_again_after_their_tier_is_rewound() {
        let scene = Scene::new(1, "while-retrying = 'park'\n");
        let process = scene.run();
        scene.fail_first_revision(1);
        scene.heal();
        scene.send(1, 2);
        scene.assert_rows(2 * KEYS, 2);
        process.end();
        let pipeline = scene.draft.compile(Kafka::shared()).pipelines.remove(0);
        let tier = pipeline.tiers[0].topic.name.as_str();
        expel_members(Kafka::shared(), &pipeline.group);
        eventually("the tier is rewound", || {
            rewind(&pipeline.group, tier).is_ok()
        });
        let _process = scene.run();
        // These pass through the tier behind the old retries.
        scene.table.is_flaky.store(true, Ordering::SeqCst);
        scene.send(1, 3);
        scene.assert_rows(3 * KEYS, 3);
    }

    #[test]
    fn kafka_refuses_to_delete_or_rewind_the_group_of_a_running_copier() {
        let kafka = Kafka::shared();
        let scene = Scene::with_sources(1, "");
        let process = scene.run();
        scene.send(1, 1);
        scene.assert_rows(KEYS, 1);
        let group = format!("{}.sources", scene.group());
        eventually("the group has a member", || {
            let client = kafka.group_client(&group);
            let groups = client.fetch_group_list(Some(&group), Duration::from_secs(60));
            groups.is_ok_and(|list| {
                list.groups()
                    .iter()
                    .any(|group| !group.members().is_empty())
            })
        });
        assert!(rewind(&group, &scene.source).is_err());
        assert!(!kafka.delete_group(&group));
        scene.send(1, 2);
        scene.assert_rows(2 * KEYS, 2);
        process.end();
        rewind(&group, &scene.source).unwrap();
    }
}
