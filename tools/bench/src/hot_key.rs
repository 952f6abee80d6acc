//! How long the queued records of one key delay the other keys of their partition.

use anyhow::{Context, Result};
use rdkafka::producer::Producer;
use redrive_testkit::load::Sender;

use crate::found::{self, Isolation};
use crate::planned::{self, Plan, Planned};
use crate::process::{TASKS, now};
use crate::report::Figure::MaxMs;
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, PARTITIONS};
use crate::timed_endpoint::TimedEndpoint;

const HOT_KEY: u32 = 0;
const QUEUED: u32 = 10_000;
/// The number of other keys, with one record each.
const OTHERS: u32 = 100;

pub(crate) fn delay(stage: &Bench) -> Result<Table> {
    const ALONE: &str = "alone";
    let queued = stage.count(QUEUED);
    let behind = format!("behind {queued} of one key");
    let mut table = Table::new(format!(
        "Hot key: ms from source to output of {OTHERS} other keys in its partition, 10 ms calls"
    ));
    for (name, queued) in stage.turns([(behind.as_str(), queued), (ALONE, 0)]) {
        table.add(name, run(stage, queued)?);
    }
    table.difference(&behind, ALONE, &[(MaxMs, AtMost(1_000.0))]);
    Ok(table)
}

/// Commits all records at once to the source of an idle process.
fn run(stage: &Bench, queued: u32) -> Result<Run> {
    let keys = (0..queued).map(|_| HOT_KEY).chain(1..=OTHERS);
    let plan = Plan {
        partition: Some(0),
        ..keys.map(Planned::fast).collect()
    };
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let endpoint = TimedEndpoint::start(stage)?;
    stage.declare(&source, &output, &endpoint.shape())?;
    let mut process = stage.redrive(&output)?;
    let reader = found::reader(&stage.bootstrap, &[&output.name], Isolation::Committed)?;
    process.until(TASKS, PARTITIONS)?;

    let sender = Sender::transactional(&mut found::client(&stage.bootstrap), &source.name)?;
    sender.find(&source.name)?;
    sender.producer().begin_transaction().context("beginning")?;
    (0..plan.count()).try_for_each(|number| plan.send(&sender, &source.name, number))?;
    sender.wait();
    let committed = now();
    sender.commit()?;
    let arrivals = planned::arrivals(&plan, &reader, |record| record.key != HOT_KEY)?;
    endpoint.finish(stage, process, &plan, &output)?;
    let times = arrivals
        .iter()
        .map(|(_, at)| (*at - committed).as_secs_f64() * 1e3);
    Ok(percentiles(times.collect()))
}
