//! Measures the search for a key, and what the history of the console costs a worker.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Message, Offset, TopicPartitionList};

use crate::command::timed;
use crate::load::{self, Guard};
use crate::process::{EMITTED, now};
use crate::report::Figure::{CpuPercent, PeakRssMb, RecordsPerSecond, Seconds};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT, Topic};

const SEARCH: &str = "`trace --key`";
const BARE: &str = "bare consumer";

/// The console fetches the history this often.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// It includes one publication of the history.
const IDLE_TIME: Duration = Duration::from_secs(65);

/// Both read the source and the output. The time of the search includes the start of its process.
pub(crate) fn search(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!("Search: {}", stage.describe(stage.records)));
    let (source, output) = pipeline(stage, stage.records)?;
    let mut process = stage.redrive(&output)?;
    process.until(EMITTED, stage.records)?;
    process.end()?;
    for row in stage.turns([SEARCH, BARE]) {
        let mut run = if row == SEARCH {
            trace(stage, &output, "succeeded")?
        } else {
            read_bare(stage, [&source, &output])?
        };
        let seconds = run.get(&Seconds).context("the run has no time")?;
        run.insert(RecordsPerSecond, f64::from(stage.records) * 2.0 / seconds);
        table.add(row, run);
    }
    table.ratio(SEARCH, BARE, &[(RecordsPerSecond, AtLeast(0.7))]);
    Ok(table)
}

pub(crate) fn search_memory(stage: &Bench) -> Result<Table> {
    let mut table = Table::new("Search: memory, with records that are not yet handled");
    let sizes = [stage.records, stage.records * 10];
    let [few, many] = sizes.map(|records| format!("{records} records"));
    for (row, records) in [&few, &many].into_iter().zip(sizes) {
        let (_source, output) = pipeline(stage, records)?;
        for _ in 0..stage.rounds {
            table.add(row, trace(stage, &output, "not-yet-handled")?);
        }
    }
    table.ratio(&many, &few, &[(PeakRssMb, AtMost(1.1))]);
    Ok(table)
}

/// The history does no work for each record, and it cannot be turned off. All the CPU time of an idle
/// worker therefore bounds what it takes from a busy one.
pub(crate) fn history(stage: &Bench) -> Result<Table> {
    const BUSY: &str = "busy";
    const IDLE: &str = "idle, history fetched";
    let mut table = Table::new(format!("History: {}", stage.describe(stage.records)));
    let (_source, output) = pipeline(stage, stage.records)?;
    let mut process = stage.redrive(&output)?;
    let first = process.until(EMITTED, 1)?;
    let last = process.until(EMITTED, stage.records)?;
    table.add(
        BUSY,
        Run::from([(CpuPercent, last.cpu_percent_since(&first))]),
    );

    let first = process.at(now() + POLL_INTERVAL)?;
    let end = now() + stage.duration(IDLE_TIME);
    while now() < end {
        process.request("GET /api/v1/pipelines/work/history", "")?;
        std::thread::sleep(POLL_INTERVAL);
    }
    let idle = process.sample()?.cpu_percent_since(&first);
    table.add(IDLE, Run::from([(CpuPercent, idle)]));
    process.end()?;
    table.ratio(IDLE, BUSY, &[(CpuPercent, AtMost(0.02))]);
    Ok(table)
}

/// The source and the output of a pipeline with all defaults.
fn pipeline(stage: &Bench, records: u32) -> Result<(Topic<'_>, Topic<'_>)> {
    let source = stage.source(records, Guard::Without)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(&source, &output, &Shape::default())?;
    Ok((source, output))
}

fn trace(stage: &Bench, output: &Topic<'_>, verdict: &str) -> Result<Run> {
    let key = String::from_utf8(load::key(stage.records / 2))?;
    let (run, printed) = timed(stage, output, &["trace", "--key", &key])?;
    let verdicts = printed
        .matches(&format!(r#""verdict":"{verdict}""#))
        .count();
    ensure!(
        verdicts == 1,
        "expected one record that is {verdict}: {printed}"
    );
    Ok(run)
}

/// Compares the key of every record, with the settings of the bare loops.
fn read_bare(stage: &Bench, topics: [&Topic<'_>; 2]) -> Result<Run> {
    let key = load::key(stage.records / 2);
    let started = now();
    let mut config = stage.connection.client();
    let consumer: BaseConsumer = config
        .set("group.id", "bare-search")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.wait.max.ms", "10")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    for topic in topics {
        for partition in 0..PARTITIONS {
            partitions.add_partition_offset(&topic.name, partition, Offset::Beginning)?;
        }
    }
    consumer.assign(&partitions)?;
    let mut unread = partitions.count();
    let mut found = 0;
    while unread > 0 {
        match consumer.poll(TIMEOUT).context("no record arrives")? {
            Ok(record) => found += u32::from(record.key() == Some(&key)),
            Err(KafkaError::PartitionEOF(_)) => unread -= 1,
            Err(error) => bail!(error),
        }
    }
    ensure!(found == 2, "the key is in {found} records instead of 2");
    Ok(Run::from([(Seconds, started.elapsed().as_secs_f64())]))
}
