//! Measures `topics grow` beside a running worker.

use anyhow::{Result, ensure};

use crate::load::Guard;
use crate::process::{EMITTED, now};
use crate::report::Figure::Seconds;
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};

/// From 6 partitions to 8, three of four keys move.
const GROWN: usize = 8;
const KEYS: u32 = 134_000;

pub(crate) fn of_keys(stage: &Bench) -> Result<Table> {
    let mut table = Table::new("Growth: `topics grow` from 6 to 8 partitions, beside a worker");
    let row = format!("{} of {KEYS} keys move", KEYS / 4 * 3);
    let shape = Shape {
        guard: Guard::Latest,
        ..Shape::default()
    };
    for _ in 0..stage.rounds {
        let source = stage.source(KEYS, Guard::Latest)?;
        let output = stage.topic(PARTITIONS)?;
        stage.declare(&source, &output, &shape)?;
        let mut process = stage.redrive(&output)?;
        process.until(EMITTED, KEYS)?;
        stage.grow(&source, GROWN)?;
        let words = [
            "topics",
            "grow",
            "--partitioner=java",
            "--settle=0s",
            "--output=json",
        ];
        let begun = now();
        let ran = stage.command(&words, &output, "127.0.0.1:0").output()?;
        let took = now() - begun;
        let printed = [ran.stdout.as_slice(), &ran.stderr].concat();
        let errors = String::from_utf8_lossy(&printed);
        ensure!(ran.status.success(), "`topics grow` failed: {errors}");
        let report: serde_json::Value = serde_json::from_slice(&ran.stdout)?;
        // The worker may have moved them first, so the command's own count says nothing.
        let keys = report.get("keys").and_then(serde_json::Value::as_u64);
        ensure!(
            keys >= Some(KEYS.into()),
            "too few keys have state: {report}"
        );
        table.add(&row, Run::from([(Seconds, took.as_secs_f64())]));
        process.end()?;
    }
    table.want(&row, &[(Seconds, AtMost(30.0))]);
    Ok(table)
}
