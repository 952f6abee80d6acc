//! Measures the time from the start of a process until all its tasks are restored and running.

use anyhow::Result;

use crate::load::Guard;
use crate::process::{EMITTED, TASKS, now};
use crate::report::Figure::{PeakRssMb, Seconds};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};

pub(crate) fn of_keys(stage: &Bench) -> Result<Table> {
    let mut table = Table::new("Restore: from the start until all tasks run");
    let row = format!("{} keys", stage.records);
    let source = stage.source(stage.records, Guard::Latest)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(
        &source,
        &output,
        &Shape {
            guard: Guard::Latest,
            ..Shape::default()
        },
    )?;
    let mut process = stage.redrive(&output)?;
    process.until(EMITTED, stage.records)?;
    process.end()?;
    for _ in 0..stage.rounds {
        let begun = now();
        let mut process = stage.redrive(&output)?;
        let took = process.until(TASKS, PARTITIONS)?.at - begun;
        table.add(
            &row,
            Run::from([
                (Seconds, took.as_secs_f64()),
                (PeakRssMb, process.megabytes("VmHWM:")?),
            ]),
        );
        process.end()?;
    }
    table.want(&row, &[(Seconds, AtMost(10.0)), (PeakRssMb, AtMost(200.0))]);
    Ok(table)
}
