//! How late retries are called beside those of a stopped tenant, and the memory that those take.
//!
//! The retries are written to the tier directly, because a circuit breaker would defer the source
//! records before they could fail. They lack the state that an order keeps, so the pipeline has none.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use super::{DOWN, Handler, Order, TENANTS, latency, pause, shape};
use crate::bare::writes;
use crate::process::{DEAD, DEFERRED, TASKS, now, wall_millis};
use crate::report::Figure::{MaxMs, PeakRssMb};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};
use crate::{found, load};

/// The first tier of [`shape`], and its delay in milliseconds.
const TIER: (&str, i64) = ("5s", 5_000);
/// The retries become due at about the rate at which an HTTP handler can fail them.
const DUE_PER_MILLISECOND: u32 = 10;
/// One retry in this many is of a healthy tenant.
const HEALTHY_EVERY: u32 = 101;
/// The time to write the retries, before the first is due.
const LEAD: Duration = Duration::from_secs(5);

const BUDGET_MIB: u32 = 512;
const BUDGET: &str = "budget";
const PAUSED: &str = "it is paused";

pub(crate) fn lateness(stage: &Bench) -> Result<Table> {
    let stopped = stage.records / 10;
    let mut table = Table::new(format!(
        "Tenants: ms from the due time to the response for other retries, beside {stopped} of a stopped tenant"
    ));
    let rows = ["its circuit breaker is open", PAUSED];
    for name in stage.turns(rows) {
        table.add(name, run(stage, stopped, name == PAUSED).context(name)?);
    }
    for name in rows {
        table.want(name, &[(MaxMs, AtMost(1_000.0))]);
    }
    Ok(table)
}

/// It is one run, because a peak hardly varies.
pub(crate) fn memory(stage: &Bench) -> Result<Table> {
    let name = format!("{} retries of a stopped tenant", stage.records);
    let mut table = Table::new(format!("Tenants: a budget of {BUDGET_MIB} MiB, and {name}"));
    let budget = f64::from(BUDGET_MIB * 1024 * 1024) / 1e6;
    table.add(BUDGET, Run::from([(PeakRssMb, budget)]));
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let handler = Handler::start(stage, vec![DOWN])?;
    let shape = Shape {
        memory_budget_mib: Some(BUDGET_MIB),
        ..shape(Some(&handler.url), "").unordered()
    };
    stage.declare(&source, &output, &shape)?;
    let count = with_healthy(stage.records);
    let all_due = wall_millis();
    write_retries((stage, &source), &output, count, |_| all_due)?;
    let mut process = stage.redrive(&output)?;
    table.add(&name, process.read_past(count)?);
    handler.successes(1, healthy(count))?;
    process.end()?;
    table.ratio(&name, BUDGET, &[(PeakRssMb, AtMost(1.0))]);
    Ok(table)
}

fn run(stage: &Bench, stopped: u32, is_paused: bool) -> Result<Run> {
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let handler = Handler::start(stage, vec![DOWN])?;
    stage.declare(&source, &output, &shape(Some(&handler.url), "").unordered())?;
    let mut process = stage.redrive(&output)?;
    process.until(TASKS, PARTITIONS)?;
    if is_paused {
        pause(stage, &output)?;
    }
    let count = with_healthy(stopped);
    let first_due = now() + LEAD;
    let wall = wall_millis() + i64::try_from(LEAD.as_millis())?;
    let millis = |number: u32| number / DUE_PER_MILLISECOND;
    write_retries((stage, &source), &output, count, |number| {
        wall + i64::from(millis(number))
    })?;
    ensure!(
        now() < first_due,
        "retries were due before they were written: that would count as redrive's lateness"
    );
    let successes = handler.successes(1, healthy(count))?;
    // The rest has failed again, as probes or before the circuit breaker opened.
    let sample = process.until(DEFERRED, stopped / 10 * 9)?;
    ensure!(sample.sum(DEAD) < 1.0, "there are dead letters");
    let due = |number| first_due + Duration::from_millis(millis(number).into());
    Ok(latency(&successes, 0..count, due))
}

/// Writes retries to the first tier. `due` gives the due time of each number.
fn write_retries(
    (stage, source): (&Bench, &Topic<'_>),
    output: &Topic<'_>,
    count: u32,
    due: impl Fn(u32) -> i64,
) -> Result<()> {
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "50"))?;
    let tier = output.tier(TIER.0);
    for (number, partition) in (0..count).zip((0..PARTITIONS).cycle()) {
        let tenant = tenant(number);
        let key = load::key(number);
        let value = Order { tenant, number }.value();
        let origin = (&*source.name, partition, number.into());
        let failed_at = due(number) - TIER.1;
        sender.send(
            BaseRecord::to(&tier)
                .partition(partition)
                .timestamp(failed_at)
                .headers(writes::of_copy(origin, &value, failed_at, due(number)))
                .key(key.as_slice())
                .payload(value.as_slice()),
        )?;
    }
    sender.wait();
    Ok(())
}

/// The number of all retries, if the stopped tenant has this many.
const fn with_healthy(stopped: u32) -> u32 {
    stopped + stopped / (HEALTHY_EVERY - 1)
}

fn healthy(count: u32) -> usize {
    (0..count).filter(|number| tenant(*number) > 0).count()
}

/// Tenant 0 is the stopped one.
const fn tenant(number: u32) -> u32 {
    if number.is_multiple_of(HEALTHY_EVERY) {
        1 + number % (TENANTS - 1)
    } else {
        0
    }
}
