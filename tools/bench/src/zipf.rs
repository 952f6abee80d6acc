//! Throughput on a backlog with Zipf-distributed keys and 10 ms calls.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result};
use redrive_testkit::random::Random;

use crate::planned::{Plan, Planned};
use crate::process::EMITTED;
use crate::report::Figure::RecordsPerSecond;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Topic};
use crate::timed_endpoint::{CONCURRENCY, TimedEndpoint};

const KEYS: u32 = 10_000;

/// Exponents, each with the number of records for about 4 s of work. With 1.0 the hottest key has
/// 10% of the records and sets the limit. With 0.6 it has 1%, and the concurrency sets the limit.
const CASES: [(f64, u32); 2] = [(1.0, 4_000), (0.6, 24_000)];

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Zipf: {KEYS} keys, 10 ms calls; the limit is set by {CONCURRENCY} concurrent calls or by the hottest key"
    ));
    for (exponent, records) in CASES {
        let plan = draw(exponent, stage.count(records))?;
        let source = plan.source(stage, PARTITIONS, "none")?;
        let names = ["redrive", "limit"].map(|name| format!("{name} (s = {exponent:.1})"));
        for _ in 0..stage.rounds {
            for (name, time) in names.iter().zip(run(stage, &plan, &source)?) {
                let rate = f64::from(plan.count()) / time.as_secs_f64();
                table.add(name, Run::from([(RecordsPerSecond, rate)]));
            }
        }
        let [redrive, limit] = &names;
        table.ratio(redrive, limit, &[]);
    }
    Ok(table)
}

/// Returns the time from the first call to the last commit, and the shortest possible time for the
/// same calls.
fn run(stage: &Bench, plan: &Plan, source: &Topic<'_>) -> Result<[Duration; 2]> {
    let endpoint = TimedEndpoint::start(stage)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(source, &output, &endpoint.shape())?;
    let mut process = stage.redrive(&output)?;
    let done = process.until(EMITTED, plan.count())?.at;
    let calls = endpoint.finish(stage, process, plan, &output)?;
    let mut busy_by_key = HashMap::<u32, Duration>::new();
    for call in &calls {
        *busy_by_key
            .entry(plan.record(call.number)?.key)
            .or_default() += call.time.end - call.time.start;
    }
    let concurrent = busy_by_key.values().sum::<Duration>() / CONCURRENCY;
    let shortest = busy_by_key.into_values().fold(concurrent, Duration::max);
    let first = calls.iter().map(|call| call.time.start).min();
    Ok([done - first.context("the handler had no calls")?, shortest])
}

/// Draws keys with a fixed seed, from the table of cumulative weights.
fn draw(exponent: f64, records: u32) -> Result<Plan> {
    let mut total = 0.0;
    let cumulative: Vec<f64> = (1..=KEYS)
        .map(|rank| {
            total += f64::from(rank).powf(-exponent);
            total
        })
        .collect();
    let mut random = Random::new(1);
    (0..records)
        .map(|_| {
            let uniform =
                f64::from(u32::try_from(random.below(u32::MAX.into()))?) / f64::from(u32::MAX);
            let key = cumulative.partition_point(|weight| *weight < uniform * total);
            Ok(Planned::fast(key.try_into()?))
        })
        .collect()
}
