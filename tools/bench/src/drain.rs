//! The CPU time for a backlog that arrives during an outage of the handler, with repeated and with
//! distinct keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;

use crate::failing_endpoint;
use crate::planned::Plan;
use crate::process::{DEAD, EMITTED, RETRIED, TASKS};
use crate::report::Figure::{CpuSecondsPerMillion, PeakRssMb, Seconds};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, Build, PARTITIONS, Shape};

const RECORDS: u32 = 100_000;
const KEYS: u32 = 10_000;
const OUTAGE: Duration = Duration::from_secs(8);

pub(crate) fn after_outage(stage: &Bench) -> Result<Table> {
    const DISTINCT: &str = "distinct keys";
    let records = stage.count(RECORDS);
    let keys = stage.count(KEYS);
    let outage = stage.duration(OUTAGE);
    let repeated = format!("{keys} keys");
    let mut table = Table::new(format!(
        "Drain: {records} records arrive during {outage:?} of 503s; seconds from the recovery to the last output; CPU time includes the outage"
    ));
    for (row, keys) in stage.turns([(repeated.as_str(), keys), (DISTINCT, records)]) {
        let plan = Plan::cycling(records, keys);
        table.add(row, run(stage, &plan, outage).context(row.to_owned())?);
    }
    table.ratio(&repeated, DISTINCT, &[(CpuSecondsPerMillion, AtMost(1.5))]);
    Ok(table)
}

fn run(stage: &Bench, plan: &Plan, outage: Duration) -> Result<Run> {
    let is_down = Arc::new(AtomicBool::new(true));
    let server = failing_endpoint::start(stage, {
        let is_down = Arc::clone(&is_down);
        move |_, _| {
            let is_down = is_down.load(Ordering::Relaxed);
            is_down.then_some(StatusCode::SERVICE_UNAVAILABLE)
        }
    })?;
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let shape = Shape {
        url: Some(server.url.clone()),
        ..Shape::default()
    };
    stage.declare(&source, &output, &shape)?;
    let mut process = stage.redrive(&output)?;
    let idle = process.until(TASKS, PARTITIONS)?;

    plan.produce(stage, &source, "none")?;
    process.until(RETRIED, 1)?;
    let recovered = process.at(idle.at + outage)?;
    is_down.store(false, Ordering::Relaxed);
    let drained = process.until_total(&[EMITTED, DEAD], plan.count())?;
    ensure!(drained.sum(DEAD) < 1.0, "there are dead letters");

    let cpu = (drained.cpu - idle.cpu) * 1e6 / f64::from(plan.count());
    let mut run = Run::from([
        (Seconds, (drained.at - recovered.at).as_secs_f64()),
        (CpuSecondsPerMillion, cpu),
        (PeakRssMb, process.megabytes("VmHWM:")?),
    ]);
    process.end()?;
    let flaws = plan.flaws(stage, &output, plan.records.len())?;
    // Up to 0.5.0, key order is not the default.
    if stage.build() == Build::Own {
        flaws.ensure_none()?;
    }
    run.extend(flaws.figures());
    Ok(run)
}
