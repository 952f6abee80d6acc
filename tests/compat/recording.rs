//! Records what the latest release stores in Kafka.

use std::collections::BTreeMap;
use std::path::Path;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer;
use redrive_topology::model::Pipeline;

use crate::records::{self, OFFSETS, Stored};
use crate::scenario::{PARTITIONS, Scenario};
use crate::support::BROKER_TIMEOUT;
use crate::{Release, tails_and_rounds};

/// Records the kinds of state that the latest release has introduced. Earlier baselines have the others.
pub(crate) fn record(binary: &Path) {
    let (scenario, _worker) = tails_and_rounds::leave_state(binary);
    let file = Release::LATEST.baseline().join("records.jsonl");
    records::write(&file, &snapshot_without_history(&scenario));
}

/// The baseline of 0.3.0 has a lag history.
fn snapshot_without_history(scenario: &Scenario) -> Vec<Stored> {
    let mut stored = snapshot(scenario);
    stored.retain(|record| {
        !record
            .key
            .as_deref()
            .unwrap_or_default()
            .starts_with(b"#history/")
    });
    stored
}

fn snapshot(scenario: &Scenario) -> Vec<Stored> {
    let topology = &scenario.topology;
    let mut all = [
        topic(scenario, topology.audit.name.as_str()),
        topic(scenario, topology.jobs.name.as_str()),
    ]
    .concat();
    // Workers send a heartbeat every second. The last one of each is enough.
    let heartbeats = topic(scenario, topology.bulletins.name.as_str()).into_iter();
    all.extend(
        heartbeats
            .map(|record| (record.key.clone(), record))
            .collect::<BTreeMap<_, _>>()
            .into_values(),
    );
    for pipeline in &topology.pipelines {
        let Pipeline {
            dead_letter,
            state,
            control,
            replay,
            cases,
            tiers,
            ..
        } = pipeline;
        let tiers = tiers.iter().map(|tier| &tier.topic);
        for own in [dead_letter, state, control, replay, cases]
            .into_iter()
            .chain(tiers)
        {
            all.extend(topic(scenario, own.name.as_str()));
        }
        let lanes = [
            &pipeline.source,
            &pipeline.tiers[0].topic.name,
            &control.name,
        ];
        all.extend(offsets(
            scenario,
            &pipeline.group,
            &lanes.map(|topic| topic.as_str()),
        ));
    }
    all
}

fn topic(scenario: &Scenario, topic: &str) -> Vec<Stored> {
    let records = scenario.kafka.read(topic).into_iter().map(|found| Stored {
        topic: topic.to_owned(),
        partition: found.partition,
        offset: found.offset,
        timestamp: found.timestamp.unwrap(),
        key: found.key.map(Into::into),
        value: found.value.map(Into::into),
        headers: found
            .headers
            .into_iter()
            .map(|(name, value)| (name, value.map(Into::into)))
            .collect(),
    });
    records.collect()
}

/// The committed offsets that have metadata.
pub(crate) fn offsets(scenario: &Scenario, group: &str, topics: &[&str]) -> Vec<Stored> {
    let consumer = scenario.kafka.group_client(group);
    let mut list = TopicPartitionList::new();
    for topic in topics {
        // A growth adds one partition.
        list.add_partition_range(topic, 0, PARTITIONS);
    }
    let committed = consumer.committed_offsets(list, BROKER_TIMEOUT).unwrap();
    let marked = committed
        .elements()
        .into_iter()
        .filter(|element| !element.metadata().is_empty());
    let records = marked.map(|element| Stored {
        topic: OFFSETS.to_owned(),
        partition: element.partition(),
        offset: element.offset().to_raw().unwrap(),
        key: Some(element.topic().to_owned().into()),
        value: Some(element.metadata().to_owned().into()),
        ..Stored::default()
    });
    records.collect()
}
