//! The latency of healthy tenants while many others start to fail or to hang at the same moment.

use anyhow::{Context, Result, ensure};

use super::{Behavior, DOWN, Handler, RATE, produce, shape};
use crate::process::{DEAD, TASKS};
use crate::report::Figure::P99Ms;
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};

const TENANTS: u32 = 1_000;
/// It has no factor in common with [`TENANTS`], and so mixes the failing tenants with the others.
const STRIDE: u32 = 619;

/// In seconds. Every tenant has two successes before the outage.
const WARM_UP: u32 = 4;
/// In seconds. It outlasts the five failures that open a tenant's circuit breaker.
const MEASURED: u32 = 12;
/// The handler's timeout, in seconds and as the topology has it.
const CALL_TIMEOUT: (u32, &str) = (5, "5s");

const USUAL: &str = "none in trouble";

#[derive(Clone, Copy)]
struct Outage {
    name: &'static str,
    tenants: u32,
    behavior: Behavior,
    /// The seconds from its start that are not measured.
    unmeasured: u32,
}

impl Outage {
    const fn down(name: &'static str, tenants: u32) -> Self {
        Self {
            name,
            tenants,
            behavior: DOWN,
            unmeasured: 0,
        }
    }
}

const OUTAGES: [Outage; 5] = [
    Outage::down(USUAL, 0),
    Outage::down("1 gets 503", 1),
    Outage::down("30 get 503", 30),
    Outage::down("500 get 503", 500),
    Outage {
        name: "200 hang, from the fifth timeout on",
        tenants: 200,
        behavior: Behavior::Hangs,
        unmeasured: 5 * CALL_TIMEOUT.0,
    },
];

pub(crate) fn latency(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Tenants: ms from the source to the response for the healthy ones of {TENANTS}, at {RATE} records/s and 10 ms calls"
    ));
    for outage in stage.turns(OUTAGES) {
        if !stage.skips(outage.name) {
            table.add(outage.name, run(stage, outage).context(outage.name)?);
        }
    }
    for Outage { name, .. } in OUTAGES.into_iter().skip(1) {
        table.ratio(name, USUAL, &[(P99Ms, AtMost(2.0))]);
    }
    Ok(table)
}

fn run(stage: &Bench, outage: Outage) -> Result<Run> {
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let handler = Handler::start(stage, Vec::new())?;
    let shape = Shape {
        timeout: Some(CALL_TIMEOUT.1),
        ..shape(Some(&handler.url), "")
    };
    stage.declare(&source, &output, &shape)?;
    let mut process = stage.redrive(&output)?;
    process.until(TASKS, PARTITIONS)?;
    let first = (WARM_UP + outage.unmeasured) * RATE;
    let end = first + MEASURED * RATE;
    let scheduled = produce((stage, &source), 0..end, |number| {
        if number == WARM_UP * RATE {
            handler.state().behaviors = (0..outage.tenants).map(|_| outage.behavior).collect();
        }
        tenant(number)
    })?;
    let healthy = (0..end)
        .filter(|number| tenant(*number) >= outage.tenants)
        .count();
    let successes = handler.successes(outage.tenants, healthy)?;
    ensure!(process.sample()?.sum(DEAD) < 1.0, "there are dead letters");
    Ok(super::latency(&successes, first..end, scheduled))
}

const fn tenant(number: u32) -> u32 {
    number % TENANTS * STRIDE % TENANTS
}
