//! Reads `/lag`, `/events` and `/metrics` of a running process.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use redrive_core::operator::case::State;
use serde_json::{Value, json};

use super::observed::{Sample, list};
use crate::binary::Binary;
use crate::handler::now;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::BROKER_TIMEOUT;

/// The gauges of a partition of a lane, and their names in JSON.
const GAUGES: [(&str, &str); 9] = [
    ("redrive_finished_records", "finished"),
    ("redrive_due_records", "due"),
    ("redrive_waiting_records", "waiting"),
    ("redrive_uncommitted_records", "uncommitted"),
    ("redrive_classic_lag_records", "classic"),
    ("redrive_retention_margin_offsets", "retention_margin"),
    ("redrive_due_lag_seconds", "due_lag_seconds"),
    ("redrive_next_due_seconds", "next_due_seconds"),
    ("redrive_expires_in_seconds", "expires_in_seconds"),
];
const COMPAT: [(&str, &str); 2] = [
    ("kafka_consumergroup_group_lag", "due"),
    ("kafka_consumergroup_group_lag_seconds", "due_lag_seconds"),
];
const HELD: [(&str, &str); 2] = [
    ("redrive_held_records", "records"),
    ("redrive_held_oldest_seconds", "oldest_seconds"),
];

/// A running `redrive run` or `redrive page`.
pub(super) struct Served {
    pub(super) process: Binary,
    pub(super) probes: Probes,
}

impl Served {
    pub(super) fn page(topology: &str) -> Self {
        let probes = Probes::on_free_port();
        Self {
            process: Binary::page(topology, probes.address()),
            probes,
        }
    }

    /// The latest complete sample. Waits until there is one.
    pub(super) fn latest(&self) -> Sample {
        self.until("the brokers answer", |_| true)
    }

    /// A sample from a refresh that starts after this call.
    pub(super) fn fresh(&self) -> Sample {
        let from = now();
        self.until("a further refresh", |sample| sample.asked().0 > from)
    }

    pub(super) fn until(&self, what: &str, is: impl Fn(&Sample) -> bool) -> Sample {
        Sample::first(what, is, || self.shown())
    }

    /// The current response of `/lag`.
    pub(super) fn shown(&self) -> Option<Sample> {
        let response = self
            .probes
            .ask("/lag")
            .filter(|response| response.status == 200)?;
        Some(Sample::of(&response.text))
    }

    /// Opens `/events`, as a browser does.
    pub(super) fn events(&self) -> impl Iterator<Item = Sample> + use<> {
        let mut stream = TcpStream::connect(self.probes.address()).expect("connect");
        stream.set_read_timeout(Some(BROKER_TIMEOUT)).unwrap();
        // An HTTP/1.0 response is not chunked.
        write!(
            stream,
            "GET /events HTTP/1.0\r\nHost: {}\r\n\r\n",
            self.probes.address()
        )
        .unwrap();
        BufReader::new(stream).lines().filter_map(|line| {
            line.expect("an event")
                .strip_prefix("data:")
                .map(Sample::of)
        })
    }

    pub(super) fn scrape(&self) -> Vec<Series> {
        let mut response = None;
        eventually("/metrics responds", || {
            response = self.probes.ask("/metrics");
            response.is_some()
        });
        response
            .unwrap()
            .text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(Series::of)
            .collect()
    }

    /// Asserts that `/metrics` and `/lag` have the same figures for all partitions.
    pub(super) fn assert_metrics_agree(&self) {
        let mut sample = self.latest();
        let mut scraped = Vec::new();
        eventually("a scrape between two refreshes", || {
            let before = sample.at();
            scraped = self.scrape();
            sample = self.latest();
            sample.at() == before
        });
        let agree = |gauges: &[(&str, &str)], labels: &[(&str, &Value)], reported: &Value| {
            for (gauge, name) in gauges {
                let found = scraped
                    .iter()
                    .find(|series| series.name == *gauge && series.has(labels));
                let millis = |value: f64| (value * 1e3).round();
                assert_eq!(
                    found.map(|series| millis(series.value)),
                    reported[name].as_f64().map(millis),
                    "{gauge} {labels:?}"
                );
            }
        };
        let pipeline = ("pipeline", &sample.0["pipeline"]);
        for (lane, reported) in sample.partitions() {
            let partition = ("partition", &reported["partition"]);
            agree(
                &GAUGES,
                &[pipeline, ("lane", &lane["lane"]), partition],
                reported,
            );
            agree(
                &COMPAT,
                &[
                    ("group", &sample.0["group"]),
                    ("topic", &lane["topic"]),
                    partition,
                ],
                reported,
            );
        }
        for held in list(&sample.0["held"]) {
            agree(&HELD, &[pipeline, ("partition", &held["partition"])], held);
        }
        let cases = &sample.0["cases"];
        agree(
            &[(
                "redrive_case_evidence_expires_seconds",
                "evidence_expires_seconds",
            )],
            &[pipeline],
            cases,
        );
        for state in State::ALL.map(State::as_str) {
            let labels = [pipeline, ("state", &json!(state))];
            agree(&[("redrive_cases", state)], &labels, &cases["states"]);
            agree(
                &[("redrive_case_oldest_seconds", state)],
                &labels,
                &cases["oldest_seconds"],
            );
        }
        let states = |name: &str| -> Vec<&str> {
            let set = scraped
                .iter()
                .filter(|series| series.name == name && series.value == 1.0);
            set.map(|series| series.labels["state"].as_str()).collect()
        };
        assert_eq!(
            states("redrive_pipeline_state"),
            [sample.0["state"].as_str().unwrap()]
        );
        for finding in list(&sample.0["findings"]) {
            assert!(
                states("redrive_pipeline_condition").contains(&finding["state"].as_str().unwrap()),
                "{finding}"
            );
        }
    }

    pub(super) fn end(self) {
        assert_eq!(self.process.end().code(), Some(0));
    }
}

/// A line of `/metrics` that has labels.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) value: f64,
}

impl Series {
    fn of(line: &str) -> Option<Self> {
        let (name, rest) = line.split_once('{')?;
        let (labels, value) = rest.rsplit_once("\"} ").expect(line);
        let labels = labels
            .split("\",")
            .map(|label| label.split_once("=\"").expect(line));
        let labels = labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        Some(Self {
            name: name.to_owned(),
            labels,
            value: value.parse().expect(line),
        })
    }

    fn has(&self, labels: &[(&str, &Value)]) -> bool {
        labels.iter().all(|(name, value)| {
            self.labels
                .get(*name)
                .is_some_and(|ours| ours == value.to_string().trim_matches('"'))
        })
    }
}
