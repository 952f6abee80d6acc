//! The latency of 49 tenants while another one is in trouble, and the speed of reading past a burst.

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;

use super::{Behavior, DECODE, Handler, RATE, TENANTS, pause, produce, shape, source};
use crate::process::{DEAD, TASKS};
use crate::report::Figure::{P99Ms, RecordsPerSecond};
use crate::report::Table;
use crate::report::Wanted::{AtLeast, AtMost};
use crate::stage::{Bench, PARTITIONS, Shape};

/// In seconds. The warm-up outlasts the first timeouts.
const WARM_UP: u32 = 12;
const ROUND: u32 = 3;

const USUAL: &str = "none in trouble";
const PAUSED: &str = "one is paused";
const BACKLOG: &str = "one has a backlog";
const READ_PAST: &str = "reading past that backlog";
const PASSTHROUGH: &str = "passthrough of that backlog";

pub(crate) fn latency(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Tenants: ms from the source to the response for the {} others, at {RATE} records/s and 10 ms calls; a backlog of {}",
        TENANTS - 1,
        stage.records
    ));
    for (name, behavior) in [
        (USUAL, Behavior::Succeeds),
        ("one hangs", Behavior::Hangs),
        (
            "one gets 429",
            Behavior::Fails(StatusCode::TOO_MANY_REQUESTS),
        ),
        (PAUSED, Behavior::Succeeds),
        (BACKLOG, Behavior::Succeeds),
    ] {
        if !stage.skips(name) {
            run(stage, &mut table, name, behavior).context(name)?;
        }
        if name != USUAL {
            table.ratio(name, USUAL, &[(P99Ms, AtMost(2.0))]);
        }
    }
    table.ratio(READ_PAST, PASSTHROUGH, &[(RecordsPerSecond, AtLeast(0.5))]);
    Ok(table)
}

fn run(stage: &Bench, table: &mut Table, name: &str, behavior: Behavior) -> Result<()> {
    let backlog = if name == BACKLOG { stage.records } else { 0 };
    let source = source(stage, backlog, |_| 0)?;
    let output = stage.topic(PARTITIONS)?;
    if backlog > 0 {
        let output = stage.topic(PARTITIONS)?;
        let keys = DECODE.to_owned();
        stage.declare(
            &source,
            &output,
            &Shape {
                keys,
                ..Shape::default()
            },
        )?;
        table.add(PASSTHROUGH, stage.redrive(&output)?.read_past(backlog)?);
    }
    let handler = Handler::start(stage, vec![behavior])?;
    let shape = Shape {
        timeout: Some("10s"),
        ..shape(Some(&handler.url), "")
    };
    stage.declare(&source, &output, &shape)?;
    let mut process = stage.redrive(&output)?;
    if backlog > 0 {
        table.add(READ_PAST, process.read_past(backlog)?);
    }
    process.until(TASKS, PARTITIONS)?;
    if name == PAUSED {
        pause(stage, &output)?;
    }
    let numbers = backlog..backlog + (WARM_UP + ROUND * stage.rounds) * RATE;
    let others = numbers.clone().filter(|number| tenant(*number) > 0).count();
    let scheduled = produce((stage, &source), numbers, tenant)?;
    let successes = handler.successes(1, others)?;
    ensure!(process.sample()?.sum(DEAD) < 1.0, "there are dead letters");
    for round in 0..stage.rounds {
        let start = backlog + (WARM_UP + ROUND * round) * RATE;
        let numbers = start..start + ROUND * RATE;
        table.add(name, super::latency(&successes, numbers, &scheduled));
    }
    Ok(())
}

/// Tenant 0 has a tenth of the records.
const fn tenant(number: u32) -> u32 {
    if number.is_multiple_of(10) {
        0
    } else {
        1 + number % (TENANTS - 1)
    }
}
