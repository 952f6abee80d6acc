//! What the `tenants` table costs in throughput and memory.

use anyhow::Result;

use super::{DECODE, TENANTS, shape, source};
use crate::endpoint::Endpoint;
use crate::report::Figure::PeakRssMb;
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};
use crate::throughput::FEATURE_GOAL;

const BUDGET_MIB: u32 = 256;
const BUDGET: &str = "budget";
/// The tenants that have a backlog.
const DEFERRED: u32 = 100;

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Tenants: {TENANTS} of them, none in trouble; {} records, or a fifth of them over HTTP",
        stage.records
    ));
    let endpoint = Endpoint::start(stage)?;
    for (handler, url, records) in [
        ("HTTP", Some(endpoint.url.as_str()), stage.records / 5),
        ("passthrough", None, stage.records),
    ] {
        if stage.skips(handler) {
            continue;
        }
        let source = source(stage, records, |number| number % TENANTS)?;
        let with = (format!("{handler} with tenants"), shape(url, ""));
        let keys = DECODE.to_owned();
        let without = (
            format!("{handler} without"),
            Shape {
                keys,
                ..shape(url, "")
            },
        );
        for (name, shape) in stage.turns([&with, &without]) {
            let output = stage.topic(PARTITIONS)?;
            stage.declare(&source, &output, shape)?;
            let mut process = stage.redrive(&output)?;
            table.add(name, process.work(records)?);
            process.end()?;
            endpoint.had(url.map_or(0, |_| records))?;
        }
        table.ratio(&with.0, &without.0, &[FEATURE_GOAL]);
    }
    Ok(table)
}

/// Each case is one run, because a peak hardly varies.
pub(crate) fn memory(stage: &Bench) -> Result<Table> {
    let distinct = stage.records;
    let mut table = Table::new(format!(
        "Tenants: a budget of {BUDGET_MIB} MiB, {distinct} tenants with one record, and {DEFERRED} with a backlog"
    ));
    let budget = f64::from(BUDGET_MIB * 1024 * 1024) / 1e6;
    table.add(BUDGET, Run::from([(PeakRssMb, budget)]));
    for backlog in [distinct / 10, distinct] {
        let name = format!("a backlog of {backlog}");
        let records = distinct + backlog;
        let every = records / backlog;
        let source = source(stage, records, |number| {
            if number.is_multiple_of(every) {
                number / every % DEFERRED
            } else {
                DEFERRED + number
            }
        })?;
        let shape = Shape {
            memory_budget_mib: Some(BUDGET_MIB),
            ..shape(None, "tenants.rate = '1/s'")
        };
        let output = stage.topic(PARTITIONS)?;
        stage.declare(&source, &output, &shape)?;
        let mut process = stage.redrive(&output)?;
        table.add(&name, process.read_past(records)?);
        process.end()?;
        table.ratio(&name, BUDGET, &[(PeakRssMb, AtMost(1.0))]);
    }
    Ok(table)
}
