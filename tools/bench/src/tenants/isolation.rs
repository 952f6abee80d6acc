//! The latency of 49 tenants while another one is in trouble, and the speed of reading past a burst.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;
use redrive_testkit::load::Sender;

use super::{Behavior, DECODE, Handler, Order, TENANTS, shape, source};
use crate::found;
use crate::process::{DEAD, Measured, TASKS, now};
use crate::report::Figure::{P99Ms, RecordsPerSecond};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT, Topic};

/// Records per second. Tenant 0 has a tenth of them.
const RATE: u32 = 500;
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
    let (source, output) = (source(stage, backlog, |_| 0)?, stage.topic(PARTITIONS)?);
    if backlog > 0 {
        let (output, keys) = (stage.topic(PARTITIONS)?, DECODE.to_owned());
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
    let handler = Handler::start(stage, [behavior, Behavior::Succeeds])?;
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
        let pause = ["pause", "--tenant", "0", "--by", "bench", "--yes"];
        let paused = stage.command(&pause, &output, "127.0.0.1:0").output()?;
        ensure!(paused.status.success(), "the pause failed: {paused:?}");
    }
    for round in measure(stage, (&source, backlog), &handler, &mut process)? {
        table.add(name, round);
    }
    Ok(())
}

/// Produces at a constant rate, from the number `first` on. Latency counts from the scheduled time.
fn measure(
    stage: &Bench,
    (source, first): (&Topic<'_>, u32),
    handler: &Handler,
    process: &mut Measured,
) -> Result<Vec<Run>> {
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "0"))?;
    sender.find(&source.name)?;
    let (begun, count) = (now(), (WARM_UP + ROUND * stage.rounds) * RATE);
    let scheduled = |number: u32| begun + Duration::from_secs(1) / RATE * (number - first);
    let mut others = 0;
    for number in first..first + count {
        let tenant = if number.is_multiple_of(10) {
            0
        } else {
            1 + number % (TENANTS - 1)
        };
        others += usize::from(tenant > 0);
        thread::sleep(scheduled(number).saturating_duration_since(now()));
        Order { tenant, number }.send(&sender, &source.name, None)?;
    }
    let mut successes = Vec::new();
    while successes.len() < others {
        let is_late = scheduled(first + count).elapsed() > TIMEOUT;
        ensure!(
            !is_late,
            "{} of {others} records were handled",
            successes.len()
        );
        thread::sleep(Duration::from_millis(200));
        successes.extend(
            handler
                .state()
                .successes
                .extract_if(.., |(it, _)| it.tenant > 0),
        );
    }
    ensure!(successes.len() == others, "a record was handled twice");
    ensure!(process.sample()?.sum(DEAD) < 1.0, "there are dead letters");
    let round = |index: u32| {
        let start = first + (WARM_UP + ROUND * index) * RATE;
        let times = (successes.iter())
            .filter(|(order, _)| (start..start + ROUND * RATE).contains(&order.number))
            .map(|(order, at)| (*at - scheduled(order.number)).as_secs_f64() * 1e3);
        percentiles(times.collect())
    };
    Ok((0..stage.rounds).map(round).collect())
}
