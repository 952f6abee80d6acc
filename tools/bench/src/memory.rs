//! Peak RSS with a memory budget, on backlogs of large records.
//!
//! The handler is an HTTP echo, so each result is a second copy of its record. redrive keeps its
//! default compression, which also selects its default fetch sizes.

use anyhow::{Context, Result};

use crate::planned::{Plan, Planned};
use crate::report::Figure::PeakRssMb;
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, Shape, Topic};
use crate::timed_endpoint::TimedEndpoint;

const BUDGET_MIB: u32 = 256;
const BUDGET: &str = "budget";

struct Backlog {
    kilobytes: usize,
    partitions: i32,
    compression: &'static str,
    /// Enough to exceed the budget.
    records: u32,
}

const BACKLOGS: [Backlog; 2] = [
    Backlog {
        kilobytes: 900,
        partitions: 8,
        compression: "none",
        records: 320,
    },
    Backlog {
        kilobytes: 96,
        partitions: 30,
        compression: "zstd",
        records: 3_000,
    },
];

pub(crate) fn peak_rss(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!("Memory: a budget of {BUDGET_MIB} MiB, 10 ms calls"));
    let budget = f64::from(BUDGET_MIB * 1024 * 1024) / 1e6;
    for () in stage.turns([()]) {
        table.add(BUDGET, Run::from([(PeakRssMb, budget)]));
    }
    for Backlog {
        kilobytes,
        partitions,
        compression,
        records,
    } in BACKLOGS
    {
        for records in [records, records * 10].map(|full| stage.count(full)) {
            let name =
                format!("{records} × {kilobytes} kB ({compression}, {partitions} partitions)");
            let plan = Plan {
                value_bytes: kilobytes * 1_000,
                ..(0..records).map(Planned::fast).collect()
            };
            let source = plan.source(stage, partitions, compression)?;
            for () in stage.turns([()]) {
                table.add(&name, run(stage, &plan, &source).context(name.clone())?);
            }
            table.ratio(&name, BUDGET, &[(PeakRssMb, AtMost(1.2))]);
        }
    }
    Ok(table)
}

fn run(stage: &Bench, plan: &Plan, source: &Topic<'_>) -> Result<Run> {
    let endpoint = TimedEndpoint::start(stage)?;
    let output = stage.topic(source.partitions)?;
    let shape = Shape {
        memory_budget_mib: Some(BUDGET_MIB),
        concurrency: None,
        ..endpoint.shape()
    };
    stage.declare(source, &output, &shape)?;
    let mut process = stage.redrive(&output)?;
    let run = process.work(plan.count())?;
    endpoint.finish(stage, process, plan, &output)?;
    Ok(run)
}
