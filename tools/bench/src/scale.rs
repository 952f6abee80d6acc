//! Measures the cost per record and the idle cost, varying one dimension at a time.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::bare::{Bare, Loop};
use crate::load::{self, Guard};
use crate::process::{EMITTED, RETRIED, TASKS, now};
use crate::report::Figure::{
    CpuSecondsPerMillion, IdleCpuPercent, IdleRssMb, RecordsPerSecond, Seconds,
};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};
use crate::{Part, check};

/// The wait for startup work to end after all tasks are running.
const SETTLE: Duration = Duration::from_secs(1);
/// The duration of the idle measurement.
const IDLE: Duration = Duration::from_secs(2);
/// The same with many partitions. It covers about one measurement of consumer lag, which takes
/// much of the idle CPU time there.
const LAG_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
struct Point {
    partitions: i32,
    workers: u32,
    tiers: u32,
    /// Records with this key prefix wait in the first tier.
    waiting: Option<&'static str>,
    idle: Duration,
    compression: Option<&'static str>,
    is_bare_loop: bool,
}

const BASE: Point = Point {
    partitions: PARTITIONS,
    workers: 1,
    tiers: 1,
    waiting: None,
    idle: IDLE,
    compression: None,
    is_bare_loop: false,
};

pub(crate) fn along(stage: &Bench, axes: &[Part]) -> Result<Table> {
    let mut table = Table::new(format!(
        "Scale: {} records; base is 6 partitions, 1 worker, 1 tier, none waiting; seconds to start",
        stage.records
    ));
    let mut add = |axis, name: &str, point| match axis {
        Some(axis) if !axes.contains(&axis) => Ok(()),
        Some(_) | None => measure(stage, &mut table, &[(name, point)]),
    };
    add(None, "base", BASE)?;
    for workers in [2, 4] {
        add(
            Some(Part::Workers),
            &format!("{workers} workers"),
            Point { workers, ..BASE },
        )?;
    }
    let waiting = |keys| format!("{} waiting", load::beginning_with(keys, stage.records));
    for keys in [load::THOUSANDTH, load::ALL] {
        add(
            Some(Part::Waiting),
            &waiting(keys),
            Point {
                waiting: Some(keys),
                ..BASE
            },
        )?;
    }
    for tiers in [3, 16] {
        add(
            Some(Part::Tiers),
            &format!("{tiers} tiers"),
            Point { tiers, ..BASE },
        )?;
    }

    add(
        Some(Part::Partitions),
        "60 partitions",
        Point {
            partitions: 60,
            ..BASE
        },
    )?;

    if axes.contains(&Part::Waiting) {
        table.difference(
            &waiting(load::ALL),
            &waiting(load::THOUSANDTH),
            &[(IdleRssMb, AtMost(10.0))],
        );
    }
    if axes.contains(&Part::Partitions) {
        // This runs last, because deleting so many partitions keeps the broker busy. The lanes are
        // source, control, replay and one tier.
        let beside = "base, uncompressed";
        let widest = "600 partitions × 4 lanes, uncompressed";
        let bare = "bare loop, 600 partitions";
        // The bare loop does not compress.
        let base = Point {
            compression: Some("none"),
            ..BASE
        };
        let wide = Point {
            partitions: 600,
            idle: stage.duration(LAG_INTERVAL),
            ..base
        };
        let bare_loop = Point {
            is_bare_loop: true,
            ..wide
        };
        let points = [(beside, base), (widest, wide), (bare, bare_loop)];
        measure(stage, &mut table, &points)?;
        table.ratio(widest, bare, &[(RecordsPerSecond, AtLeast(0.85))]);
        table.want(
            widest,
            &[(IdleCpuPercent, AtMost(10.0)), (IdleRssMb, AtMost(250.0))],
        );
        table.ratio(widest, beside, &[(CpuSecondsPerMillion, AtMost(1.5))]);
    }
    Ok(table)
}

/// Measures the points in alternation, because the machine's speed drifts over minutes.
fn measure(stage: &Bench, table: &mut Table, points: &[(&str, Point)]) -> Result<()> {
    let set = |(name, point): &(&str, Point)| set_up(stage, *point).context(name.to_string());
    let topics: Vec<_> = points.iter().map(set).collect::<Result<_>>()?;
    for ((name, point), (source, output)) in stage.turns(points.iter().zip(&topics)) {
        if stage.skips(name) {
            continue;
        }
        output.clear()?;
        let run = if point.is_bare_loop {
            run_bare_loop(stage, source, output)
        } else {
            run(stage, source, output, point.idle)
        };
        table.add(name, run.context(name.to_string())?);
    }
    Ok(())
}

/// The source and the output of a point.
fn set_up(stage: &Bench, point: Point) -> Result<(Topic<'_>, Topic<'_>)> {
    let source = stage.topic(point.partitions)?;
    let output = stage.topic(point.partitions)?;
    if point.is_bare_loop {
        return Ok((source, output));
    }
    let tiers = (1..=point.tiers).map(|hours| format!("{hours}h")).collect();
    let shape = Shape {
        tiers,
        workers: point.workers,
        compression: point.compression,
        // The measured records have the keys of the waiting ones, and would wait behind them.
        guard: point.waiting.map_or(Guard::Without, |_| Guard::Unordered),
        ..Shape::default()
    };
    if let Some(keys) = point.waiting {
        stage.declare(
            &source,
            &output,
            &Shape {
                failing: Some(keys),
                ..shape.clone()
            },
        )?;
        load::prepare(stage, &source.name, stage.records, Guard::Without)?.commit()?;
        let mut process = stage.redrive(&output)?;
        let waiting = load::beginning_with(keys, stage.records);
        process.until(RETRIED, waiting)?;
        process.until(EMITTED, stage.records - waiting)?;
        process.end()?;
    }
    stage.declare(&source, &output, &shape)?;
    Ok((source, output))
}

/// Starts a process, waits until it is idle, then commits all records at once.
fn run(stage: &Bench, source: &Topic<'_>, output: &Topic<'_>, idle: Duration) -> Result<Run> {
    let begun = now();
    let mut process = stage.redrive(output)?;
    let start = process.until(TASKS, source.partitions)?.at - begun;
    thread::sleep(SETTLE);
    let load = load::prepare(stage, &source.name, stage.records, Guard::Without)?;
    let first = process.sample()?;
    thread::sleep(idle);
    let last = process.sample()?;
    let mut run = Run::from([
        (Seconds, start.as_secs_f64()),
        (IdleCpuPercent, last.cpu_percent_since(&first)),
        (IdleRssMb, process.megabytes("VmRSS:")?),
    ]);
    load.commit()?;
    let done = process.until(EMITTED, stage.records)?;
    run.extend(process.between(&last, &done)?);
    process.end()?;
    check::results(stage, output, stage.records)?;
    Ok(run)
}

/// Like [`run`]. One record shows that the loop has joined its group.
fn run_bare_loop(stage: &Bench, source: &Topic<'_>, output: &Topic<'_>) -> Result<Run> {
    let turns = Loop::like(stage, [source, output], &Shape::default(), 2).with_default_batch();
    let mut process = Bare::Kafka(turns).start(stage)?;
    load::prepare(stage, &source.name, 1, Guard::Without)?.commit()?;
    process.until(EMITTED, 1)?;
    output.clear()?;
    let load = load::prepare(stage, &source.name, stage.records, Guard::Without)?;
    let first = process.sample()?;
    load.commit()?;
    let done = process.until(EMITTED, stage.records + 1)?;
    let run = process.between(&first, &done)?;
    process.end()?;
    check::results(stage, output, stage.records)?;
    Ok(run)
}
