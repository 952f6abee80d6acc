//! Records a release's baseline from its binary.

use std::collections::BTreeMap;
use std::path::Path;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer;
use redrive_testkit::wait::eventually;
use redrive_topology::model::Pipeline;

use crate::facts::{self, Facts};
use crate::job_service::JobService;
use crate::open_work::{self, FAILURES, RETURNS, TABLES};
use crate::out_of_order::{committing_by_key, leave_finished_offsets};
use crate::records::{self, COPIER_OFFSETS, OFFSETS, Stored};
use crate::scenario::{PARTITIONS, Scenario};
use crate::support::BROKER_TIMEOUT;
use crate::{Release, help, interface, stops_and_moves, take_over};

/// Values that last only for a while: the state before the pause is seen, and the most frequent recent failure.
const SHORT_LIVED: [&str; 2] = ["$.state = WAITING", "$.pipelines[].failure.class = "];
/// Values that depend on how long the deferred records have waited. The OpenAPI document lists them.
const LATE_SINCE_0_3: [&str; 5] = [
    "$.pipelines[].forecast.",
    "$.pipelines[].forecast: ",
    "$.pipelines[].state = ",
    "$.pipelines[].findings[].state = ",
    "$.pipelines[].incident.check_url: ",
];
/// The same for values that depend on recent calls, or on when a pause is seen.
const LATE_SINCE_0_4: [&str; 7] = [
    "$.problems[]",
    "$.state = OK",
    "$.pipelines[].error_share",
    "$.pipelines[].forecast",
    "$.pipelines[].incident.",
    "$.pipelines[].lanes[].waiting_records",
    "$.pipelines[].rate_per_second",
];

pub(crate) fn record(release: Release, binary: &Path) {
    std::fs::create_dir_all(release.baseline()).unwrap();
    let stored = match release {
        Release::V0_1 => records_of_every_kind(binary),
        Release::V0_2 => records_of_edition_2(binary),
        Release::V0_3 => records_of_tenants_and_attempts(binary),
        Release::V0_4 => records_of_open_work(binary),
        Release::V0_5 => records_of_stops_and_moves(binary),
    };
    records::write(&release.baseline().join("records.jsonl"), &stored);
    if Release::WITH_INTERFACES.contains(&release) {
        save(release, "command-line.json", help::command_line(binary));
        save(release, "interface.json", interface_facts(release, binary));
    }
}

fn records_of_every_kind(binary: &Path) -> Vec<Stored> {
    let scenario = Scenario::new(binary, "shop", "1h");
    let mut stored = BTreeMap::new();
    interface::exercise(&scenario, Release::V0_1, None, || {
        for record in snapshot(&scenario) {
            let place = (record.topic.clone(), record.partition, record.offset);
            stored.insert((place, record.value.clone()), record);
        }
    });
    stored.into_values().collect()
}

/// Finished offsets, records with unique ids, and the new fields of jobs and heartbeats.
fn records_of_edition_2(binary: &Path) -> Vec<Stored> {
    let scenario = Scenario::edited(binary, "shop", "1h", committing_by_key);
    let _worker = scenario.start_worker(0);
    scenario.send_versions(&[
        ("late", 1, "retry"),
        ("late", 2, "accept"),
        ("bad", 1, "reject"),
    ]);
    let dead_letters = scenario.pipeline("accounts").dead_letter.name.as_str();
    eventually("there is a dead letter", || {
        !scenario.kafka.read(dead_letters).is_empty()
    });
    scenario.fix_handler();
    scenario.run(
        0,
        "dlq replay accounts --reason http-422 --replay-id finished --ticket OPS-1 --yes",
    );
    leave_finished_offsets(&scenario);
    snapshot(&scenario)
}

/// Deferred records, a paused tenant, attempted versions, an offset base, and the lag history.
fn records_of_tenants_and_attempts(binary: &Path) -> Vec<Stored> {
    let scenario = take_over::scenario(binary, "shop");
    let worker = take_over::leave_state(&scenario);
    let heartbeats = || topic(&scenario, scenario.topology.bulletins.name.as_str());
    // A job whose filter has a tenant. The handler refuses the record again.
    let replay = "dlq replay customers --tenant globex --replay-id refused --ticket OPS-6 --yes";
    scenario.command(replay).output().unwrap();
    eventually("a heartbeat reports the paused tenant", || {
        let mut values = heartbeats().into_iter().filter_map(|it| it.value);
        values.any(|it| String::from_utf8_lossy(&it).contains(r#"["acme","paused",2,"#))
    });
    let mut stored = snapshot(&scenario);
    // A shutdown publishes the history. That of one pipeline is enough, because it has 40 kB.
    assert_eq!(worker.process.stop().unwrap().code(), Some(0));
    stored.retain(|it| {
        !it.key
            .as_ref()
            .is_some_and(|key| key.starts_with(b"#history/"))
    });
    let is_history = |it: &Stored| it.key == Some("#history/customers".into());
    stored.push(heartbeats().into_iter().rfind(is_history).unwrap());
    stored
}

/// Input topics and their copiers' offsets, returns, open jobs, stored deferred records, write logs and content ids.
fn records_of_open_work(binary: &Path) -> Vec<Stored> {
    let jobs = JobService::start();
    let scenario = open_work::scenario(binary, "shop", &jobs);
    let _worker = open_work::leave_state(&scenario);
    let mut stored = snapshot_without_history(&scenario);
    for (pipeline, sources) in [("tables", &TABLES[..]), ("billing", &[FAILURES][..])] {
        let input = scenario.pipeline(pipeline).source.as_str();
        stored.extend(topic(&scenario, input));
        let group = format!("shop.{pipeline}.sources");
        let commits = offsets(&scenario, &group, &[sources, &[input]].concat());
        stored.extend(commits.into_iter().map(|commit| Stored {
            topic: COPIER_OFFSETS.to_owned(),
            ..commit
        }));
    }
    for name in [RETURNS, "shop-customers"] {
        stored.extend(topic(&scenario, name));
    }
    stored
}

/// Stopped keys, grown and changed sources, tier counts, a loss, and a replay that ignores the expiry.
fn records_of_stops_and_moves(binary: &Path) -> Vec<Stored> {
    let jobs = JobService::start();
    let (scenario, _worker) = stops_and_moves::leave_state(binary, &jobs);
    snapshot_without_history(&scenario)
}

fn interface_facts(release: Release, binary: &Path) -> Facts {
    let exercise = |app| {
        let scenario = interface::scenario(release, binary, app);
        interface::exercise(&scenario, release, None, || ())
    };
    let mut facts = exercise("first-app");
    // Facts that depend on timing are not a promise. Further runs remove them.
    for again in ["second-app", "third-app"].map(exercise) {
        facts
            .iter_mut()
            .for_each(|(subject, facts)| facts.retain(|fact| again[subject].contains(fact)));
    }
    for facts in facts.values_mut() {
        facts.retain(|fact| !SHORT_LIVED.iter().any(|start| fact.starts_with(start)));
        if release >= Release::V0_3 {
            facts.retain(|fact| !LATE_SINCE_0_3.iter().any(|start| fact.starts_with(start)));
        }
        if release >= Release::V0_4 {
            facts.retain(|fact| !LATE_SINCE_0_4.iter().any(|start| fact.starts_with(start)));
        }
        // A path with its type implies the path.
        let typed: Vec<_> = facts
            .iter()
            .filter_map(|fact| Some(fact.split_once(": ")?.0.to_owned()))
            .collect();
        facts.retain(|fact| !typed.contains(fact));
    }
    facts
}

/// Writes the facts that no earlier release has.
fn save(release: Release, name: &str, mut facts: Facts) {
    let known = facts::load(release.earlier(), name);
    facts.retain(|subject, facts| {
        facts.retain(|fact| known.get(subject).is_none_or(|known| !known.contains(fact)));
        !facts.is_empty()
    });
    let text = serde_json::to_string_pretty(&facts).unwrap() + "\n";
    std::fs::write(release.baseline().join(name), text).unwrap();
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
        for own in [dead_letter, state, control, replay, cases, &tiers[0].topic] {
            all.extend(topic(scenario, own.name.as_str()));
        }
        let lanes = [&pipeline.source, &tiers[0].topic.name, &control.name];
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
        list.add_partition_range(topic, 0, PARTITIONS - 1);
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
