//! A pipeline whose lag is asked for, and what is told of it.

use std::process::Command;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use redrive_topology::model::{Pipeline, Topology};
use serde_json::{Value, json};

use super::served::Served;
use crate::binary::Binary;
use crate::control::redrive;
use crate::found::client;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::Draft;

/// The counts of a partition, which lanes and pipelines sum.
pub(super) const COUNTS: [&str; 5] = ["due", "waiting", "uncommitted", "lost", "classic"];

/// A pipeline with its topics.
pub(super) struct Observed {
    pub(super) kafka: &'static Kafka,
    pub(super) topology: Topology,
    pub(super) pipeline: Pipeline,
    pub(super) draft: Draft,
}

impl Observed {
    pub(super) fn on(kafka: &'static Kafka, draft: Draft) -> Self {
        let topology = draft.made(kafka);
        Self {
            kafka,
            pipeline: topology.pipelines[0].clone(),
            topology,
            draft,
        }
    }

    pub(super) fn source(&self) -> &str {
        self.pipeline.source.as_str()
    }

    pub(super) fn tier(&self, place: usize) -> &str {
        self.pipeline.tiers[place].topic.name.as_str()
    }

    /// The topology of a process that listens there.
    pub(super) fn text(&self, probes: &Probes) -> String {
        let text = self.draft.clone().listen(probes.address()).text(self.kafka);
        text.replace("[http]\n", "[http]\ncompat = true\n")
    }

    pub(super) fn run(&self, instance: u32) -> Served {
        let probes = Probes::somewhere();
        Served {
            process: Binary::run(&self.text(&probes), instance),
            probes,
        }
    }

    pub(super) fn page(&self) -> Served {
        Served::page(&self.text(&Probes::somewhere()))
    }

    /// What `redrive lag` tells, once it is so.
    pub(super) fn until(&self, what: &str, is: impl Fn(&Sample) -> bool) -> Sample {
        Sample::first(what, is, || {
            let (code, stdout, stderr) =
                redrive(&self.draft.text(self.kafka), &["lag", "--output", "json"]);
            eprint!("{stderr}");
            let sample = Sample::of(&stdout);
            assert_eq!(sample.0["exit_code"], json!(code));
            Some(sample)
        })
    }

    pub(super) fn lag(&self) -> Sample {
        self.until("the brokers answer", |_| true)
    }

    /// Runs a command until it is obeyed: a busy worker may answer too late.
    pub(super) fn order(&self, arguments: &[&str]) {
        eventually("the workers obey", || {
            let (code, stdout, stderr) = redrive(&self.draft.text(self.kafka), arguments);
            println!("{stdout}{stderr}");
            code == Some(0)
        });
    }

    /// Kafka's own tool has a row for every partition with an offset, and its lag is the classic one. Gives their number.
    pub(super) fn assert_kafka_agrees(&self, sample: &Sample) -> usize {
        let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/kafka"))
            .args([
                "groups",
                "--bootstrap-server",
                self.kafka.bootstrap(),
                "--timeout",
                "60000",
            ])
            .args(["--describe", "--group", &self.pipeline.group])
            .output()
            .expect("run scripts/kafka");
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let rows = said
            .lines()
            .filter(|line| line.starts_with(&self.pipeline.group));
        let mut theirs: Vec<_> = rows
            .map(|row| row.split_whitespace().collect::<Vec<_>>()[1..6].join(" "))
            .collect();
        let row = |(lane, told): (&Value, &Value)| {
            let numbers = ["partition", "committed", "high_watermark", "classic"]
                .map(|name| told[name].to_string());
            format!("{} {}", lane["topic"].as_str().unwrap(), numbers.join(" "))
        };
        let mut ours: Vec<_> = sample
            .partitions()
            .filter(|(_, told)| !told["committed"].is_null())
            .map(row)
            .collect();
        theirs.sort();
        ours.sort();
        assert_eq!(ours, theirs, "{said}");
        ours.len()
    }
}

/// Sets offsets of a group that has no members.
pub(super) fn commit<'a>(
    bootstrap: &str,
    group: &str,
    offsets: impl IntoIterator<Item = (&'a str, i32, i64)>,
) {
    let consumer: BaseConsumer = client(bootstrap).set("group.id", group).create().unwrap();
    let mut list = TopicPartitionList::new();
    for (topic, partition, offset) in offsets {
        list.add_partition(topic, partition)
            .set_offset(Offset::Offset(offset))
            .unwrap();
    }
    eventually("the coordinator takes the offsets", || {
        consumer.commit(&list, CommitMode::Sync).is_ok()
    });
}

/// One pipeline at one moment. Its numbers add up, or there is none.
#[derive(Clone, Debug)]
pub(super) struct Sample(pub(super) Value);

impl Sample {
    pub(super) fn of(json: &str) -> Self {
        let sample = Self(serde_json::from_str::<Value>(json).expect(json)["pipelines"][0].take());
        for (_, told) in sample.partitions() {
            let [start, stable, end] =
                ["log_start", "last_stable", "high_watermark"].map(|name| whole(&told[name]));
            let done = told["committed"]
                .as_i64()
                .unwrap_or(start)
                .min(stable)
                .max(start)
                - start;
            let [due, waiting, uncommitted, ..] = COUNTS.map(|name| whole(&told[name]));
            assert_eq!(done + due + waiting + uncommitted, end - start, "{told}");
        }
        for name in COUNTS.into_iter().filter(|_| sample.is_known()) {
            let sum = |parts: &Value| {
                list(parts)
                    .iter()
                    .map(|part| whole(&part[name]))
                    .sum::<i64>()
            };
            assert_eq!(sample.total(name), sum(&sample.0["lanes"]), "{name}");
            for lane in list(&sample.0["lanes"]) {
                assert_eq!(lane[name], sum(&lane["partitions"]), "{name}");
            }
        }
        sample
    }

    /// The first that is so, of those that lack nothing: a busy broker may not give a record in time.
    pub(super) fn first(
        what: &str,
        is: impl Fn(&Self) -> bool,
        next: impl Fn() -> Option<Self>,
    ) -> Self {
        let is_dated = |(_, told): (&Value, &Value)| {
            told["due_lag_seconds"].is_number()
                && (told["waiting"] == 0 || told["next_due_seconds"].is_number())
        };
        let mut last: Option<Self> = None;
        eventually(what, || {
            let Some(sample) =
                next().filter(|sample| Some(sample.at()) != last.as_ref().map(Self::at))
            else {
                return false;
            };
            let so = sample.is_known()
                && !sample.finds("UNKNOWN")
                && sample.partitions().all(is_dated)
                && is(&sample);
            if !so {
                println!(
                    "not yet `{what}`: {} {} {}",
                    sample.0["state"], sample.0["reason"], sample.0["total"]
                );
            }
            last = Some(sample);
            so
        });
        last.unwrap()
    }

    /// Whether the brokers have answered.
    pub(super) fn is_known(&self) -> bool {
        self.0["total"].is_object()
    }

    pub(super) fn at(&self) -> i64 {
        whole(&self.0["at"])
    }

    pub(super) fn took(&self) -> f64 {
        self.0["took_seconds"].as_f64().unwrap()
    }

    /// The brokers were asked between these two times.
    pub(super) fn asked(&self) -> (i64, i64) {
        let took = (self.took() * 1e3) as i64 + 2;
        (self.at() - took, self.at() + took)
    }

    /// The seconds since a time.
    pub(super) fn since(&self, time: i64) -> f64 {
        (self.at() - time) as f64 / 1e3
    }

    pub(super) fn is(&self, state: &str) -> bool {
        self.0["state"] == state
    }

    /// Whether a state holds, first or not.
    pub(super) fn finds(&self, state: &str) -> bool {
        list(&self.0["findings"])
            .iter()
            .any(|finding| finding["state"] == state)
    }

    pub(super) fn total(&self, name: &str) -> i64 {
        whole(&self.0["total"][name])
    }

    /// Each with its lane.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&Value, &Value)> {
        list(&self.0["lanes"]).iter().flat_map(|lane| {
            list(&lane["partitions"])
                .iter()
                .map(move |told| (lane, told))
        })
    }

    pub(super) fn partition(&self, topic: &str, partition: i32) -> &Value {
        let found = self
            .partitions()
            .find(|(lane, told)| lane["topic"] == topic && told["partition"] == partition);
        found
            .unwrap_or_else(|| panic!("no {topic}/{partition} in {}", self.0))
            .1
    }
}

#[track_caller]
pub(super) fn whole(value: &Value) -> i64 {
    value.as_i64().expect("a whole number")
}

#[track_caller]
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Seconds are right within 100 ms, with workers or without: they are as of the sample's own time, however late that is.
#[track_caller]
pub(super) fn assert_seconds(told: &Value, name: &str, expected: Option<f64>) {
    let is_right = match (told[name].as_f64(), expected) {
        (Some(found), Some(expected)) => (found - expected).abs() <= 0.1,
        (found, expected) => found == expected,
    };
    assert!(is_right, "`{name}` is not {expected:?} in {told}");
}
