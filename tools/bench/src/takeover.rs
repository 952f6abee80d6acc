//! Measures the time from the start of a process until it runs all tasks of one that was killed.
//!
//! The new process has the instance number of the killed one, so the group's session timeout is not
//! part of the time.

use anyhow::Result;

use crate::load::{self, Guard};
use crate::process::{EMITTED, TASKS, now};
use crate::report::Figure::Seconds;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};

/// Few enough that the last transaction has records of several tasks.
const RECORDS: u32 = 2_000;

pub(crate) fn after_kill(stage: &Bench, title: &str) -> Result<Table> {
    let mut table = Table::new(format!("{title}: from the start until all tasks run"));
    let rows = [
        ("default order", Guard::Without),
        ("with a guard", Guard::Latest),
    ];
    for (row, guard) in stage.turns(rows) {
        let source = stage.source(RECORDS, guard)?;
        let output = stage.topic(PARTITIONS)?;
        let shape = Shape {
            guard,
            failing: Some(load::TENTH),
            tiers: ["1s", "1m", "10m"].map(String::from).into(),
            ..Shape::default()
        };
        stage.declare(&source, &output, &shape)?;
        let mut killed = stage.redrive(&output)?;
        killed.until(EMITTED, RECORDS)?;
        drop(killed);
        let begun = now();
        let mut next = stage.redrive(&output)?;
        let took = next.until(TASKS, PARTITIONS)?.at - begun;
        table.add(row, Run::from([(Seconds, took.as_secs_f64())]));
        next.end()?;
    }
    Ok(table)
}
