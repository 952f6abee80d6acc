//! What `sources` costs beside one `source`, with an HTTP handler: throughput, latency, and the
//! footprint of many topics.

use std::thread;

use anyhow::Result;
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::endpoint::Endpoint;
use crate::idle::{self, ROUND, SETTLE};
use crate::process::{EMITTED, now};
use crate::report::Figure::{
    IdleCpuPercent, IdleRssMb, P50Ms, RecordsPerSecond, Seconds, Threads, Topics,
};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT, Topic};
use crate::{check, found, latency, load};

const ONE: &str = "one source";
const MANY: &str = "sources";

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let records = stage.records / 4;
    let endpoint = Endpoint::start(stage)?;
    let mut table = Table::new(format!(
        "Sources: 12 topics of 1 partition, HTTP handler, {}",
        stage.describe(records)
    ));
    let one = fill(stage, &[PARTITIONS], records)?;
    let many = fill(stage, &[1; 12], records)?;
    let run = |name: &str, source: &Topic<'_>| -> Result<Run> {
        let output = stage.topic(PARTITIONS)?;
        stage.declare(source, &output, &shape(&endpoint, name))?;
        let mut process = stage.redrive(&output)?;
        let run = process.work(records)?;
        process.end()?;
        check::results(stage, &output, records)?;
        endpoint.had(records)?;
        Ok(run)
    };
    // The copier's requests are new to the broker, whose JIT compiler would take a fifth of the CPU.
    run(MANY, &many)?;
    for (name, source) in stage.turns([(MANY, &many), (ONE, &one)]) {
        table.add(name, run(name, source)?);
    }
    table.ratio(MANY, ONE, &[(RecordsPerSecond, AtLeast(0.7))]);
    Ok(table)
}

pub(crate) fn latency(stage: &Bench) -> Result<Table> {
    let endpoint = Endpoint::start(stage)?;
    let mut table = Table::new("Sources: latency at 1000 records/s, HTTP handler");
    for name in stage.turns([MANY, ONE]) {
        table.add(name, latency::run(stage, &shape(&endpoint, name), None)?);
    }
    table.difference(MANY, ONE, &[(P50Ms, AtMost(60.0))]);
    Ok(table)
}

/// The rounds are consecutive intervals of one process, so its startup is measured once.
pub(crate) fn footprint(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(
        "Sources: idle, with 1 tier; seconds from the start until a record of each topic is done",
    );
    let count = usize::try_from(stage.count(100))?;
    let mixed = Vec::from_iter((1..=12).cycle().take(count));
    let few = vec![1; count];
    let many = vec![1; count * 10];
    let mixed_row = format!("{count} topics of 1 to 12 partitions");
    let [few_row, many_row] =
        [&few, &many].map(|topics| format!("{} topics of 1 partition", topics.len()));
    let rows = [
        (ONE, [PARTITIONS].as_slice()),
        (&mixed_row, &mixed),
        (&few_row, &few),
    ];
    side_by_side(stage, &mut table, &rows)?;
    // A copier lists all topics of the cluster, so these would add to the cost of the other rows.
    side_by_side(stage, &mut table, &[(&many_row, &many)])?;
    table.want(&mixed_row, &[(Topics, AtMost(7.0))]);
    table.ratio(
        &mixed_row,
        ONE,
        &[Threads, IdleRssMb].map(|measure| (measure, AtMost(1.5))),
    );
    let linear =
        [Seconds, Threads, IdleRssMb, IdleCpuPercent].map(|measure| (measure, AtMost(10.0)));
    table.ratio(&many_row, &few_row, &linear);
    Ok(table)
}

/// Starts a process for each row, which has the partition counts of its topics.
fn side_by_side(stage: &Bench, table: &mut Table, rows: &[(&str, &[i32])]) -> Result<()> {
    let endpoint = Endpoint::start(stage)?;
    let mut running = Vec::new();
    for (name, partitions) in rows {
        let records = u32::try_from(partitions.len())?;
        let source = fill(stage, partitions, records)?;
        let output = stage.topic(PARTITIONS)?;
        stage.declare(&source, &output, &shape(&endpoint, name))?;
        let begun = now();
        let mut process = stage.redrive(&output)?;
        let startup = process.until(EMITTED, records)?.at - begun;
        check::results(stage, &output, records)?;
        let topics = output.pipeline_topics()?;
        let fixed = Run::from([(Seconds, startup.as_secs_f64()), (Topics, topics.into())]);
        running.push((process, *name, fixed, [source, output]));
    }
    thread::sleep(stage.duration(SETTLE));
    for _ in 0..stage.rounds {
        let firsts = Vec::from_iter(running.iter_mut().map(|(process, ..)| process.sample()));
        thread::sleep(stage.duration(ROUND));
        for ((process, name, fixed, _), first) in running.iter_mut().zip(firsts) {
            let mut run = idle::since(process, &first?)?;
            run.extend(fixed.clone());
            table.add(name, run);
        }
    }
    running
        .into_iter()
        .try_for_each(|(process, ..)| process.end())
}

fn shape(endpoint: &Endpoint, row: &str) -> Shape {
    Shape {
        url: Some(endpoint.url.clone()),
        has_sources: row != ONE,
        ..Shape::default()
    }
}

/// Creates topics with these partition counts, and spreads the records over them. Returns the
/// first one, after which the others are named.
fn fill<'a>(stage: &'a Bench, partitions: &[i32], records: u32) -> Result<Topic<'a>> {
    let (first, others) = partitions.split_first().unwrap_or((&PARTITIONS, &[]));
    let first = stage.topic(*first)?;
    let mut names = first.create_others(others)?;
    names.push(first.name.clone());
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "100"))?;
    for (number, name) in (0..records).zip(names.iter().cycle()) {
        let key = load::key(number);
        let value = stage.values.of(number);
        sender.send(
            BaseRecord::to(name)
                .key(key.as_slice())
                .payload(value.as_slice()),
        )?;
    }
    sender.flush(TIMEOUT)?;
    Ok(first)
}
