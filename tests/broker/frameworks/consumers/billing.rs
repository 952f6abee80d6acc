//! Runs one of the consumers with `scripts/consumers`.

use std::fs;
use std::path::PathBuf;

use rdkafka::consumer::Consumer as _;
use rdkafka::{Offset, TopicPartitionList};
use tempfile::TempDir;

use crate::process::eventually;
use crate::script::Script;
use crate::support::{BROKER_TIMEOUT, Kafka};

/// The topics that every consumer reads.
pub(super) const ORDERS: &str = "orders";
pub(super) const RETURNS: &str = "billing.retry";
pub(super) const PARTITIONS: i32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consumer {
    Spring,
    /// Spring with `@RetryableTopic`.
    Retrying,
    Connect,
    Python,
}

impl Consumer {
    const fn name(self) -> &'static str {
        match self {
            Self::Spring => "spring",
            Self::Retrying => "retrying",
            Self::Connect => "connect",
            Self::Python => "python",
        }
    }

    pub(super) const fn group(self) -> &'static str {
        match self {
            Self::Spring | Self::Retrying | Self::Python => "billing",
            Self::Connect => "connect-billing",
        }
    }

    /// Where it writes its failures.
    pub(super) const fn failure_topics(self) -> &'static [&'static str] {
        match self {
            Self::Spring | Self::Retrying => &["orders-dlt", "billing.retry-dlt"],
            Self::Connect | Self::Python => &["orders-dlt"],
        }
    }

    pub(super) const fn failure_partitions(self) -> i32 {
        match self {
            Self::Spring | Self::Retrying | Self::Python => PARTITIONS,
            // As Connect would create it.
            Self::Connect => 1,
        }
    }

    /// Its error for the amount `twelve`.
    pub(super) const fn error(self) -> &'static str {
        match self {
            Self::Spring | Self::Retrying | Self::Connect => r#"For input string: "twelve""#,
            Self::Python => "invalid literal for int() with base 10: 'twelve'",
        }
    }
}

/// A running consumer. It is killed on drop.
pub(super) struct Billing {
    process: Option<Script>,
    consumer: Consumer,
    folder: TempDir,
}

impl Billing {
    pub(super) fn start(consumer: Consumer, kafka: &Kafka) -> Self {
        let mut billing = Self {
            process: None,
            consumer,
            folder: TempDir::new().unwrap(),
        };
        billing.restart(kafka, None);
        billing
    }

    /// The file that makes [`Consumer::Retrying`] fail.
    pub(super) fn outage(&self) -> PathBuf {
        self.folder.path().join("outage")
    }

    /// Replaces the process with one that accepts every order.
    pub(super) fn deploy_fix(&mut self, kafka: &Kafka) {
        // The consumer itself would repeat the records that it has not committed.
        self.catch_up(kafka);
        self.restart(kafka, Some("--fixed"));
    }

    /// Waits until the consumer has committed every record of its topics.
    pub(super) fn catch_up(&self, kafka: &Kafka) {
        let client = kafka.group_client(self.consumer.group());
        for topic in [ORDERS, RETURNS] {
            let records = kafka.read_stable(topic);
            eventually(&format!("the consumer has committed `{topic}`"), || {
                let mut partitions = TopicPartitionList::new();
                partitions.add_partition_range(topic, 0, PARTITIONS - 1);
                let committed = client.committed_offsets(partitions, BROKER_TIMEOUT);
                let committed = committed.expect("fetch the offsets");
                records.iter().all(|record| {
                    let partition = committed.find_partition(topic, record.partition).unwrap();
                    matches!(partition.offset(), Offset::Offset(next) if next > record.offset)
                })
            });
        }
    }

    /// The numbers of the orders that have succeeded, sorted, with any repeats.
    pub(super) fn charged(&self) -> Vec<usize> {
        let lines = fs::read_to_string(self.folder.path().join("charged.txt")).unwrap();
        let number = |line: &str| {
            let (_, rest) = line.split_once("order-").unwrap();
            let digits = rest.split(|c: char| !c.is_ascii_digit()).next();
            digits.unwrap().parse().unwrap()
        };
        let mut numbers: Vec<usize> = lines.lines().map(number).collect();
        numbers.sort_unstable();
        numbers
    }

    fn restart(&mut self, kafka: &Kafka, flag: Option<&str>) {
        self.process = None;
        let folder = self.folder.path().to_str().unwrap();
        let arguments = [self.consumer.name(), folder, kafka.bootstrap()];
        self.process = Some(Script::run("consumers", arguments.into_iter().chain(flag)));
    }
}
