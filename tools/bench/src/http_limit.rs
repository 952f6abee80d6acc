//! The HTTP path at its limit: redrive beside `wrk`, both calling nginx. Also the latency of that
//! path at a low rate.

mod wrk;

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use redrive_testkit::load::Sender;

use crate::found;
use crate::load::Guard;
use crate::nginx::Nginx;
use crate::planned::{Plan, Planned};
use crate::process::{TASKS, now};
use crate::report::Figure::{
    CpuSecondsPerMillion, NginxCpuSecondsPerMillion, P50Micros, P99Micros, RecordsPerSecond,
};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table, percentiles_as};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};
use crate::tenants::{self, TENANTS};
use crate::throughput::{DEFAULTS, FEATURE_GOAL};
use crate::timed_endpoint::{CONCURRENCY, TimedEndpoint};
use crate::tool::Tool;

const WRK: &str = "wrk";
const WITH_TENANTS: &str = "with tenants";
const WITH_GUARD: &str = "with the offset guard";
const IN_BATCHES: &str = "in batches of 100";

/// The records per second, where latency is measured.
const RATE: u32 = 100;
/// The records that open the connections. They are not counted.
const WARM_UP: u32 = 200;
const MEASURED: u32 = 1_000;

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let records = stage.records / 2;
    let mut table = Table::new(format!(
        "HTTP limit: nginx returns 204, no output, {records} JSON records of {TENANTS} tenants, {CONCURRENCY} calls at a time"
    ));
    // A missing program should not wait for the load.
    Tool::NGINX.command()?;
    if !stage.skips(WRK) {
        Tool::WRK.command()?;
    }
    let source = tenants::source(stage, records, |number| number % TENANTS)?;
    // Plain redrive runs near all rows that have a goal against it.
    for name in stage.turns([WRK, DEFAULTS, WITH_TENANTS, WITH_GUARD, IN_BATCHES]) {
        if stage.skips(name) {
            continue;
        }
        let nginx = Nginx::start(stage)?;
        let mut shape = nginx.shape();
        match name {
            WITH_TENANTS => tenants::KEYS.clone_into(&mut shape.keys),
            WITH_GUARD => shape.guard = Guard::Offset,
            IN_BATCHES => shape.batch = true,
            _ => {}
        }
        let (mut run, handled) = if name == WRK {
            // The order of magnitude of a run of redrive.
            let seconds = (records / 50_000).clamp(1, 10);
            wrk::run(stage, &nginx.url(), &source.name, seconds).context(name)?
        } else {
            let run = by_redrive(stage, &nginx, (&source, records), &shape).context(name)?;
            (run, records.into())
        };
        let cpu = nginx.cpu_seconds()? * 1e6 / handled;
        run.insert(NginxCpuSecondsPerMillion, cpu);
        table.add(name, run);
    }
    let goals = [
        (RecordsPerSecond, AtLeast(0.5)),
        (CpuSecondsPerMillion, AtMost(2.5)),
    ];
    table.ratio(DEFAULTS, WRK, &goals);
    table.ratio(WITH_TENANTS, DEFAULTS, &[FEATURE_GOAL]);
    table.ratio(WITH_GUARD, DEFAULTS, &[FEATURE_GOAL]);
    table.ratio(IN_BATCHES, DEFAULTS, &[]);
    Ok(table)
}

pub(crate) fn latency(stage: &Bench) -> Result<Table> {
    let records = stage.count(MEASURED);
    let mut table = Table::new(format!(
        "HTTP latency: from the source to the handler at {RATE} records/s, {records} records"
    ));
    let plan: Plan = (0..WARM_UP + records)
        .map(|key| Planned {
            key,
            latency: Duration::ZERO,
        })
        .collect();
    for name in stage.turns([DEFAULTS]) {
        if !stage.skips(name) {
            table.add(name, time_to_handler(stage, &plan)?);
        }
    }
    Ok(table)
}

fn by_redrive(
    stage: &Bench,
    nginx: &Nginx,
    (source, records): (&Topic<'_>, u32),
    shape: &Shape,
) -> Result<Run> {
    let app = stage.topic(PARTITIONS)?;
    stage.declare(source, &app, shape)?;
    let mut process = stage.redrive(&app)?;
    let run = process.work(records)?;
    process.end()?;
    if shape.batch {
        let calls = nginx.calls()?;
        ensure!(
            (records.div_ceil(100)..=records).contains(&calls),
            "nginx had `{calls}` batches for `{records}` records"
        );
    } else {
        nginx.wait_for(records)?;
    }
    Ok(run)
}

fn time_to_handler(stage: &Bench, plan: &Plan) -> Result<Run> {
    let endpoint = TimedEndpoint::start(stage)?;
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let shape = Shape {
        timeout: None,
        ..endpoint.shape()
    };
    stage.declare(&source, &output, &shape)?;
    let mut process = stage.redrive(&output)?;
    process.until(TASKS, PARTITIONS)?;
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "0"))?;
    sender.find(&source.name)?;
    // Sending never waits for redrive, so the real send times omit nothing. The scheduled times
    // would add the error of this thread's timer.
    let begun = now();
    let mut sent = Vec::new();
    for number in 0..plan.count() {
        thread::sleep(begun + Duration::from_secs(number.into()) / RATE - now());
        sent.push(now());
        plan.send(&sender, &source.name, number)?;
    }
    let mut calls = endpoint.finish(stage, process, plan, &output)?;
    calls.sort_unstable_by_key(|call| call.number);
    let times = calls
        .iter()
        .zip(sent)
        .filter(|(call, _)| call.number >= WARM_UP)
        .map(|(call, sent)| (call.time.start - sent).as_secs_f64() * 1e6);
    let figures = [(P50Micros, 50), (P99Micros, 99)];
    Ok(percentiles_as(times.collect(), &figures))
}
