//! The receiving side: redrive and the REST service that holds a copy of the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_testkit::ends::OffsetFetcher;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use serde_json::Value;

use super::recipe;
use super::stream::Change;
use crate::binary::{Binary, CapturedLog};
use crate::control::redrive;
use crate::frameworks::app::{App, Framework};
use crate::ledger::Role;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::{FetchedRecord, Kafka};

const TIERS: &str = "['500ms', '1s']";

/// Rows by their path in the service.
pub(super) type Rows = BTreeMap<String, Value>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    TopicPerTable,
    OneTopic,
}

pub(super) struct Replica {
    /// Debezium's `topic.prefix`.
    pub(super) prefix: String,
    topology: String,
    pipelines: Vec<Pipeline>,
    probes: Probes,
    worker: (Binary, CapturedLog),
    service: App,
}

impl Replica {
    /// Runs the recipe's topology with shorter tiers.
    pub(super) fn start(layout: Layout) -> Self {
        let (heading, tiers, partitions) = match layout {
            Layout::TopicPerTable => ("Many tables", TIERS, 2),
            Layout::OneTopic => ("Many tables on one topic", "['100ms']", 1),
        };
        Self::run(&recipe(heading, "toml"), tiers, partitions)
    }

    /// Runs pipelines that are written like the recipes, with shorter tiers.
    pub(super) fn with_pipelines(pipelines: &str) -> Self {
        Self::run(pipelines, TIERS, 2)
    }

    fn run(pipelines: &str, tiers: &str, partitions: i32) -> Self {
        let kafka = Kafka::shared();
        let probes = Probes::on_free_port();
        let prefix = kafka.name("db").replace('-', "");
        let mut service = App::new(Framework::ExpressRest, Duration::from_millis(5));
        service.start();
        let pipelines = pipelines
            .replace("\"db.", &format!("\"{prefix}."))
            .replace("localhost:8080", &service.address().to_string())
            .replace(r#"["5s", "1m"]"#, tiers);
        let topology = format!(
            "edition = 2\napp = '{prefix}-shop'\nkafka.bootstrap = '{}'\n\
             http = {{ listen = '{}', admin-listen = 'off' }}\n{pipelines}",
            kafka.bootstrap(),
            probes.address()
        );
        let compiled = Topology::compile(&topology, "docs/reference/cdc.md", &Process);
        let pipelines = compiled
            .unwrap_or_else(|problems| panic!("{problems}"))
            .pipelines;
        for topic in pipelines
            .iter()
            .flat_map(|pipeline| first_sources(pipeline, &prefix))
        {
            kafka.create(&topic, partitions, &[]);
        }
        let (code, stdout, stderr) = redrive(&topology, &["topics", "apply"]);
        assert_eq!(code, Some(0), "{stdout}{stderr}");
        let worker = Binary::run_captured(&topology, 0);
        Self {
            prefix,
            topology,
            pipelines,
            probes,
            worker,
            service,
        }
    }

    /// All source records, in the order of each key.
    pub(super) fn changes(&self) -> Vec<Change> {
        let read = |pipeline: &Pipeline| Kafka::shared().read(pipeline.source.as_str());
        self.pipelines
            .iter()
            .flat_map(read)
            .map(Change::new)
            .collect()
    }

    pub(super) fn dead_letters(&self) -> Vec<FetchedRecord> {
        let read = |pipeline: &Pipeline| Kafka::shared().read(pipeline.dead_letter.name.as_str());
        self.pipelines.iter().flat_map(read).collect()
    }

    pub(super) fn rows(&self) -> Rows {
        fetch(&self.service, "/documents")
    }

    /// The number of calls that the service has received.
    pub(super) fn calls(&self) -> u64 {
        fetch(&self.service, "/counts")["calls"].as_u64().unwrap()
    }

    pub(super) fn kill_and_restart(mut self) -> Self {
        self.worker.0.kill();
        self.worker = Binary::run_captured(&self.topology, 0);
        self
    }

    /// Resends the older half of this partition of each source, and checks that it had outdated records.
    pub(super) fn resend_first_half(&self, partition: i32) {
        let sources = self.pipelines.iter().flat_map(|pipeline| {
            let topics = first_sources(pipeline, &self.prefix).into_iter();
            topics.map(move |topic| (&pipeline.name, topic))
        });
        for (name, source) in sources {
            let stale = || {
                let pipeline = format!("pipeline=\"{name}\"");
                self.metric(
                    "redrive_replay_records_total",
                    &[&pipeline, "result=\"stale\""],
                )
            };
            let before = stale();
            let mut records = Kafka::shared().read(source.as_str());
            records.retain(|record| record.partition == partition);
            let range = format!("{source}/{partition}/0-{}", records.len() / 2);
            let arguments = [
                "resend", name, "--origin", &range, "--ticket", "T-1", "--yes",
            ];
            let (code, stdout, stderr) = redrive(&self.topology, &arguments);
            println!("{stdout}{stderr}");
            assert_eq!(code, Some(0));
            eventually("resent records are stale", || stale() > before);
        }
    }

    /// Waits until redrive has no work left and the service has exactly these rows.
    pub(super) fn await_rows(&self, after: &str, expected: &Rows) {
        let mut reported = Vec::new();
        let groups: Vec<_> = self.pipelines.iter().map(offsets).collect();
        eventually(&format!("all rows are equal after {after}"), || {
            if !groups.iter().all(has_no_lag) || self.metric("redrive_held_records", &[]) > 0.0 {
                return false;
            }
            if let Some(letter) = self.dead_letters().first() {
                panic!(
                    "a dead letter after {after}: {}: {}",
                    letter.text("redrive-reason"),
                    letter.text("redrive-detail")
                );
            }
            let wrong = differences(&self.service, expected);
            if let Some(first) = wrong.first().filter(|_| wrong != reported) {
                println!("{} rows differ, such as {first}", wrong.len());
            }
            reported = wrong;
            reported.is_empty()
        });
        println!("{} rows are equal after {after}", expected.len());
    }

    /// Waits until the log and `redrive status` have this warning.
    pub(super) fn await_warning(&self, text: &str) {
        eventually(&format!("the log has `{text}`"), || self.has_logged(text));
        eventually(&format!("`status` has `{text}`"), || {
            let (_, stdout, _) = redrive(&self.topology, &["status", "--verbose"]);
            // A line may be wrapped within the text.
            let words: Vec<_> = stdout.split_whitespace().collect();
            words.join(" ").contains(text)
        });
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.worker.1.contents().contains(text)
    }

    /// Stops redrive, and checks that no late call has changed a row.
    pub(super) fn finish(self, expected: &Rows) {
        assert_eq!(self.worker.0.end().code(), Some(0));
        assert_eq!(differences(&self.service, expected), [""; 0]);
        let counts = fetch(&self.service, "/counts");
        println!("{counts:?}");
        assert!(counts["failed"] != 0 && counts["lost"] != 0);
    }

    /// The sum of the series with these labels.
    fn metric(&self, name: &str, labels: &[&str]) -> f64 {
        get(&self.probes, "/metrics/process")
            .lines()
            .filter(|line| {
                line.starts_with(name) && labels.iter().all(|label| line.contains(label))
            })
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }
}

/// The source topics that exist before the connector starts.
fn first_sources(pipeline: &Pipeline, prefix: &str) -> Vec<String> {
    let Some(sources) = &pipeline.policy.sources else {
        return vec![pipeline.source.to_string()];
    };
    // PostgreSQL's topics are named after the schema, and MySQL's after the database.
    let topics = ["public", "shop"].into_iter().flat_map(|scope| {
        ["customers", "orders", "order_lines"].map(|table| format!("{prefix}.{scope}.{table}"))
    });
    topics.filter(|topic| sources.matches(topic)).collect()
}

fn offsets(pipeline: &Pipeline) -> OffsetFetcher {
    let mut lanes = vec![(Role::Source, pipeline.source.to_string())];
    for (index, tier) in pipeline.tiers.iter().enumerate() {
        lanes.push((Role::Tier(index), tier.topic.name.to_string()));
    }
    OffsetFetcher::new(Kafka::shared().bootstrap(), &pipeline.group, &lanes).unwrap()
}

fn has_no_lag(group: &OffsetFetcher) -> bool {
    // The commits are read first, so that the ends include the retries that they have caused.
    let (Ok(commits), Ok(ends)) = (group.commits(), group.ends()) else {
        return false;
    };
    ends.iter().all(|lane| {
        let own = commits
            .iter()
            .find(|own| (own.role, own.partition) == (lane.role, lane.partition));
        own.map_or(lane.start, |own| own.offset) >= lane.end
    })
}

fn differences(service: &App, expected: &Rows) -> Vec<String> {
    let actual = fetch(service, "/documents");
    let paths: BTreeSet<_> = actual.keys().chain(expected.keys()).collect();
    let difference = |path: &String| {
        let [actual, expected] =
            [&actual, expected].map(|rows| rows.get(path).unwrap_or(&Value::Null));
        (actual != expected).then(|| format!("{path}: {actual} instead of {expected}"))
    };
    paths.into_iter().filter_map(difference).collect()
}

fn fetch(service: &App, path: &str) -> BTreeMap<String, Value> {
    serde_json::from_str(&get(&Probes::at(service.address()), path)).unwrap()
}

fn get(server: &Probes, path: &str) -> String {
    let mut response = None;
    eventually(&format!("GET {path} has a response"), || {
        response = server.ask(path);
        response.is_some()
    });
    response.unwrap().text
}
