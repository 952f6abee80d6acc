//! How much of a handler's capacity redrive uses on a backlog, and whether it overruns the handler.
//!
//! The handler has a fixed number of workers and an unbounded FIFO queue. Like most servers, it also processes requests whose
//! client has given up.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::routing::post;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::load::Guard;
use crate::process::{DEAD, EMITTED, Series};
use crate::report::Figure::{LateTimeouts, RecordsPerSecond};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};
use crate::throughput::REDRIVE;

/// Nominal records per second, and the number of workers that share them.
const HANDLERS: [(u32, u32); 3] = [(10, 1), (200, 4), (5_000, 40)];

/// From the first result until the measurement begins.
const WARM_UP: Duration = Duration::from_secs(10);
const MEASURED: Duration = Duration::from_secs(8);
/// How long the handler's capacity is measured without redrive.
const CALIBRATION: Duration = Duration::from_secs(2);
/// Seconds of work in the source: more than a run can use up.
const BACKLOG: u32 = 25;

const TIMED_OUT: Series = ("redrive_executions_seconds_count", "result=\"timed-out\"");

/// One round only: each case is already an average over several seconds.
pub(crate) fn of_handlers(stage: &Bench) -> Result<Table> {
    let mut table = Table::new("Capacity: a backlog for a handler with fixed workers, timeout 2 s");
    for (rate, workers) in HANDLERS {
        let pool = Pool::new(workers, Duration::from_secs(workers.into()) / rate)?;
        let capacity = format!("capacity ({rate}/s)");
        let driven = format!("{REDRIVE} ({rate}/s)");
        table.add(
            &capacity,
            Run::from([(RecordsPerSecond, stage.runtime.block_on(pool.capacity()))]),
        );
        table.add(&driven, drive(stage, pool, rate * BACKLOG)?);
        table.ratio(&driven, &capacity, &[(RecordsPerSecond, AtLeast(0.9))]);
        table.want(&driven, &[(LateTimeouts, AtMost(0.0))]);
    }
    Ok(table)
}

fn drive(stage: &Bench, pool: Pool, records: u32) -> Result<Run> {
    let listener = stage
        .runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .context("listening")?;
    let url = Some(format!("http://{}/", listener.local_addr()?));
    let echo = post(async move |body: Bytes| {
        // A task of its own, so that the work continues when the client disconnects.
        let _ = tokio::spawn(pool.clone().work()).await;
        body
    });
    let server = stage
        .runtime
        .spawn(axum::serve(listener, echo).into_future());

    let source = stage.source(records, Guard::Without)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(
        &source,
        &output,
        &Shape {
            url,
            timeout: Some("2s"),
            concurrency: None,
            ..Shape::default()
        },
    )?;
    let mut process = stage.redrive(&output)?;
    let started = process.until(EMITTED, 1)?.at;
    let first = process.at(started + WARM_UP)?;
    let last = process.at(first.at + MEASURED)?;
    process.end()?;
    server.abort();

    ensure!(
        last.sum(DEAD) == 0.0,
        "{} records became dead letters",
        last.sum(DEAD)
    );
    let during = |series| last.sum(series) - first.sum(series);
    let throughput = during(EMITTED) / (last.at - first.at).as_secs_f64();
    Ok(Run::from([
        (RecordsPerSecond, throughput),
        (LateTimeouts, during(TIMED_OUT)),
    ]))
}

/// The handler's workers. Tokio's semaphore serves waiters in FIFO order.
#[derive(Clone)]
struct Pool {
    idle: Arc<Semaphore>,
    workers: u32,
    time_per_call: Duration,
}

impl Pool {
    fn new(workers: u32, time_per_call: Duration) -> Result<Self> {
        Ok(Self {
            idle: Arc::new(Semaphore::new(workers.try_into()?)),
            workers,
            time_per_call,
        })
    }

    async fn work(self) {
        let _worker = self.idle.acquire().await;
        sleep(self.time_per_call).await;
    }

    /// Calls per second while the queue is never empty. Timers overshoot, so this is below the nominal rate.
    async fn capacity(&self) -> f64 {
        let started = Instant::now();
        let mut calls = JoinSet::new();
        let mut done = 0_u32;
        for _ in 0..2 * self.workers {
            calls.spawn(self.clone().work());
        }
        while calls.join_next().await.is_some() {
            done += 1;
            if started.elapsed() < CALIBRATION {
                calls.spawn(self.clone().work());
            }
        }
        f64::from(done) / started.elapsed().as_secs_f64()
    }
}
