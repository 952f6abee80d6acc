//! Records the baseline from the released binary.

use std::collections::BTreeMap;
use std::path::Path;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use redrive_topology::model::Pipeline;

use crate::facts::{Facts, baseline};
use crate::records::{self, OFFSETS, Stored};
use crate::scenario::{PARTITIONS, Scenario};
use crate::support::BROKER_TIMEOUT;
use crate::{help, interface};

pub(crate) fn record(released: &Path) {
    save("command-line.json", &help::command_line(released));

    let (scenario, mut stored) = (Scenario::new(released, "shop", "1h"), BTreeMap::new());
    let mut facts = interface::exercise(&scenario, None, || {
        for record in snapshot(&scenario) {
            stored.insert(
                (
                    record.topic.clone(),
                    record.partition,
                    record.offset,
                    record.value.clone(),
                ),
                record,
            );
        }
    });
    records::write(
        &baseline("records.jsonl"),
        &stored.into_values().collect::<Vec<_>>(),
    );

    // Facts that depend on timing are not a promise. Further runs remove them.
    for app in ["second-app", "third-app"] {
        let again = interface::exercise(&Scenario::new(released, app, "1h"), None, || ());
        facts
            .iter_mut()
            .for_each(|(subject, facts)| facts.retain(|fact| again[subject].contains(fact)));
    }
    for facts in facts.values_mut() {
        // A path with its type implies the path.
        let typed: Vec<_> = facts
            .iter()
            .filter_map(|fact| Some(fact.split_once(": ")?.0.to_owned()))
            .collect();
        facts.retain(|fact| !typed.contains(fact));
    }
    save("interface.json", &facts);
}

fn save(name: &str, facts: &Facts) {
    std::fs::write(
        baseline(name),
        serde_json::to_string_pretty(facts).unwrap() + "\n",
    )
    .unwrap();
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
        for own in [dead_letter, state, control, replay, cases, &tiers[0].topic] {
            all.extend(topic(scenario, own.name.as_str()));
        }
        all.extend(offsets(scenario, pipeline));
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

fn offsets(scenario: &Scenario, pipeline: &Pipeline) -> Vec<Stored> {
    let consumer: BaseConsumer = scenario
        .kafka
        .config()
        .set("group.id", &pipeline.group)
        .create()
        .unwrap();
    let mut list = TopicPartitionList::new();
    for topic in [
        &pipeline.source,
        &pipeline.tiers[0].topic.name,
        &pipeline.control.name,
    ] {
        list.add_partition_range(topic.as_str(), 0, PARTITIONS - 1);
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
