//! A pipeline with any handler. Every record has a unique key, so no record waits for another.

use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::ledger::{Cut, Report, Rules, audit};
use crate::process::eventually;
use crate::readback;
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

/// A pipeline on the shared broker, and the number of records sent to it.
#[derive(Debug)]
pub(crate) struct Payments {
    pub(crate) pipeline: Pipeline,
    pub(crate) text: String,
    pub(crate) sent: usize,
    rules: Rules,
}

impl Payments {
    /// Creates the pipeline's topics.
    pub(crate) fn of(draft: &TopologyBuilder) -> Self {
        let kafka = Kafka::shared();
        let topology = draft.create(kafka);
        let pipeline = &topology.pipelines[0];
        Self {
            pipeline: pipeline.clone(),
            text: draft.text(kafka),
            sent: 0,
            rules: Rules {
                cut: Cut::Running,
                may_keep_attempt: pipeline.policy.limits.breaker.is_some(),
                ..readback::rules(&topology, pipeline)
            },
        }
    }

    /// Produces records whose key and value consist of a word and the record's number.
    pub(crate) fn send(&mut self, count: usize, word: impl Fn(usize) -> &'static str) {
        let texts: Vec<_> = (self.sent..)
            .take(count)
            .map(|number| format!("{} {number}", word(number)))
            .collect();
        let records: Vec<_> = texts
            .iter()
            .map(|text| (Some(text.as_bytes()), Some(text.as_bytes())))
            .collect();
        Kafka::shared().produce(self.pipeline.source.as_str(), None, &records);
        self.sent += count;
    }

    pub(crate) fn run(&self, instance: u32) -> Binary {
        Binary::run(&self.text, instance)
    }

    /// All records written to a tier.
    pub(crate) fn copies(&self, tier: usize) -> Vec<FetchedRecord> {
        Kafka::shared().read(self.pipeline.tiers[tier].topic.name.as_str())
    }

    pub(crate) fn dead_letters(&self) -> Vec<FetchedRecord> {
        Kafka::shared().read(self.pipeline.dead_letter.name.as_str())
    }

    /// The number of outputs and dead letters.
    pub(crate) fn fates(&self) -> usize {
        Kafka::shared()
            .read(self.pipeline.output.as_ref().unwrap().as_str())
            .len()
            + self.dead_letters().len()
    }

    pub(crate) fn drain(&self) {
        eventually("every record has its fate", || self.fates() >= self.sent);
    }

    /// Stops the processes and asserts that every record has exactly one fate.
    pub(crate) fn close(&self, processes: impl IntoIterator<Item = Binary>) -> Report {
        for process in processes {
            assert_eq!(process.end().code(), Some(0));
        }
        let topics = readback::topics(&self.pipeline).unwrap();
        let history = readback::history(
            Kafka::shared().bootstrap(),
            &self.pipeline.group,
            &topics,
            None,
        );
        let report = audit(&self.rules, &history.expect("read everything back"));
        assert!(
            report.is_clean() && report.balances() && report.source == self.sent,
            "{report}"
        );
        report
    }
}
