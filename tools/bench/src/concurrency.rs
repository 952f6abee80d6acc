//! The default concurrency limit beside fixed ones, on a backlog for handlers that have room for any
//! number of calls.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::planned::{Plan, Planned, SIGMA, lognormal};
use crate::probe::Probes;
use crate::process::{EMITTED, Measured, Series};
use crate::report::Figure::{PeakRssMb, RecordsPerSecond, RepeatedCalls};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};
use crate::timed_endpoint::TimedEndpoint;

const MEANS: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(200)];
const FIXED: [u32; 4] = [64, 256, 1_000, 4_000];
const OPEN_FILES: u32 = 1_024;

/// From the first result until the measurement begins.
const FIXED_WARM_UP: Duration = Duration::from_secs(3);
const ADAPTIVE_WARM_UP: Duration = Duration::from_secs(10);
const MEASURED: Duration = Duration::from_secs(6);

const CALLS: Series = ("redrive_executions_seconds_count", "");
const SUCCESSES: Series = ("redrive_executions_seconds_count", "result=\"done\"");

#[derive(Clone, Copy)]
enum Limit {
    Fixed(u32),
    Default,
    DefaultWithFewFiles,
}

/// One round only: each row is already an average over several seconds.
pub(crate) fn beside_fixed(stage: &Bench, mut tell: impl FnMut(Table)) -> Result<()> {
    for mean in MEANS {
        tell(with_mean(stage, mean)?);
    }
    Ok(())
}

fn with_mean(stage: &Bench, mean: Duration) -> Result<Table> {
    const DEFAULTS: &str = "defaults";
    const BEST: &str = "best fixed";
    let mut table = Table::new(format!(
        "Concurrency: a backlog, lognormal calls with a mean of {mean:?} and sigma {SIGMA}"
    ));
    let planned = |key| Planned {
        key,
        latency: lognormal(mean, key),
    };
    let plan = Plan::from_iter((0..stage.records).map(planned));
    let source = plan.source(stage, PARTITIONS, "none")?;
    let mut add = |name: &str, limit| {
        let run = run(stage, &source, limit).context(name.to_owned())?;
        table.add(name, run.clone());
        anyhow::Ok(run)
    };
    let fixed = FIXED.map(|calls| add(&format!("concurrency = {calls}"), Limit::Fixed(calls)));
    let few_files = format!("{DEFAULTS}, {OPEN_FILES} open files");
    add(DEFAULTS, Limit::Default)?;
    add(&few_files, Limit::DefaultWithFewFiles)?;

    let fixed = fixed.into_iter().collect::<Result<Vec<_>>>()?;
    let rate = |run: &Run| run.get(&RecordsPerSecond).copied().unwrap_or_default();
    let best = fixed.into_iter().max_by(|a, b| rate(a).total_cmp(&rate(b)));
    table.add(BEST, best.unwrap_or_default());
    table.ratio(DEFAULTS, BEST, &[(RecordsPerSecond, AtLeast(0.85))]);
    table.ratio(&few_files, BEST, &[]);
    for row in [DEFAULTS, &few_files] {
        table.want(row, &[(RepeatedCalls, AtMost(0.0))]);
    }
    Ok(table)
}

fn run(stage: &Bench, source: &Topic<'_>, limit: Limit) -> Result<Run> {
    let endpoint = TimedEndpoint::start(stage)?;
    let output = stage.topic(PARTITIONS)?;
    let mut shape = Shape {
        concurrency: None,
        timeout: None,
        ..endpoint.shape()
    };
    let mut warm_up = ADAPTIVE_WARM_UP;
    if let Limit::Fixed(calls) = limit {
        shape.concurrency = Some(calls);
        let window = calls.max(256);
        shape.keys =
            format!("handler.http.adaptive-concurrency = false\nworkers.window = {window}");
        warm_up = FIXED_WARM_UP;
    }
    stage.declare(source, &output, &shape)?;
    let mut process = match limit {
        Limit::Fixed(_) | Limit::Default => stage.redrive(&output)?,
        Limit::DefaultWithFewFiles => start_with_few_files(stage, &output)?,
    };
    let started = process.until(EMITTED, 1)?.at;
    let first = process.at(started + stage.duration(warm_up))?;
    let last = process.at(first.at + stage.duration(MEASURED))?;
    ensure!(
        last.sum(CALLS) < 0.9 * f64::from(stage.records),
        "the backlog has run out: raise --records"
    );
    let emitted = last.sum(EMITTED) - first.sum(EMITTED);
    Ok(Run::from([
        (
            RecordsPerSecond,
            emitted / (last.at - first.at).as_secs_f64(),
        ),
        (PeakRssMb, process.megabytes("VmHWM:")?),
        (RepeatedCalls, last.sum(CALLS) - last.sum(SUCCESSES)),
    ]))
}

fn start_with_few_files(stage: &Bench, output: &Topic<'_>) -> Result<Measured> {
    let probes = Probes::on_free_port();
    let redrive = stage.command(&["run", "--instance", "0"], output, probes.address());
    let mut shell = Command::new("sh");
    shell
        .args([
            "-c",
            &format!("ulimit -n {OPEN_FILES} && exec \"$0\" \"$@\""),
        ])
        .arg(redrive.get_program())
        .args(redrive.get_args())
        .env("LISTEN", probes.address());
    Measured::start(shell, probes, &stage.folder)
}
