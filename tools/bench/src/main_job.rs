//! The job that redrive exists for, beside Spring Kafka and parallel-consumer: an HTTP call and an
//! output for each record, with repeated keys and with retries.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;
use redrive_testkit::random::mix;

use crate::failing_endpoint;
use crate::peer::{self, Peer};
use crate::planned::Plan;
use crate::process::{EMITTED, Measured, now};
use crate::report::Figure::{RecordsPerSecond, RepeatedCalls, Seconds};
use crate::report::Wanted::AtLeast;
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, Build, PARTITIONS, Shape, Topic};

/// A key waits 1 s for every tenth record, so these keys allow 100,000 records/s in order.
const KEYS: u32 = 10_000;

const REDRIVE: &str = "redrive";
const PEERS: [(&str, Peer); 2] = [
    ("Spring", Peer::Spring),
    ("parallel-consumer", Peer::ParallelConsumer),
];

/// Which records fail their first call.
#[derive(Clone, Copy)]
enum Failing {
    None,
    Tenth,
}

impl Failing {
    const ALL: [Self; 2] = [Self::None, Self::Tenth];

    fn includes(self, number: u32) -> bool {
        match self {
            Self::None => false,
            Self::Tenth => mix(number.into()).is_multiple_of(10),
        }
    }

    fn row(self, program: &str) -> String {
        match self {
            Self::None => format!("{program}, none fails"),
            Self::Tenth => format!("{program}, 10% fail"),
        }
    }
}

pub(crate) fn beside_peers(stage: &Bench) -> Result<Table> {
    let records = stage.records / 5;
    // Spring waits for the broker after each failure, and would take minutes for all records.
    let for_spring = records / 10;
    let keys = KEYS.min(records / 10);
    let mut table = Table::new(format!(
        "Main job: HTTP echo and an output, {records} records of {keys} keys, or {for_spring} for Spring with failures; seconds until the last output; ms from a failure to its retry"
    ));
    let all = Job::load(stage, Plan::cycling(records, keys))?;
    let few = Job::load(stage, Plan::cycling(for_spring, keys))?;
    let by_peer = |peer, failing| match (peer, failing) {
        (Peer::Spring, Failing::Tenth) => few.by_peer(peer, failing),
        _ => all.by_peer(peer, failing),
    };
    let with_handler = Shape {
        url: Some(String::new()),
        ..Shape::default()
    };
    let mut rows = Vec::new();
    for failing in Failing::ALL {
        rows.push((failing.row(REDRIVE), None, failing));
        rows.extend(PEERS.map(|(name, peer)| (failing.row(name), Some(peer), failing)));
    }
    rows.retain(|(row, ..)| !stage.skips(row));
    for (row, peer, failing) in stage.turns(rows) {
        let run = match peer {
            None => all.by_redrive(failing),
            Some(peer) => {
                peer.warm_up(stage, &with_handler, || {
                    by_peer(peer, Failing::Tenth)?;
                    by_peer(peer, Failing::None)
                })?;
                by_peer(peer, failing)
            }
        };
        table.add(&row, run.context(row.clone())?);
    }
    for failing in Failing::ALL {
        for (name, _) in PEERS {
            let goal = (RecordsPerSecond, AtLeast(5.0));
            table.ratio(&failing.row(REDRIVE), &failing.row(name), &[goal]);
        }
    }
    Ok(table)
}

/// A source that the programs read in turn.
struct Job<'a> {
    stage: &'a Bench,
    plan: Plan,
    source: Topic<'a>,
}

impl<'a> Job<'a> {
    fn load(stage: &'a Bench, plan: Plan) -> Result<Self> {
        let source = plan.source(stage, PARTITIONS, "none")?;
        Ok(Self {
            stage,
            plan,
            source,
        })
    }

    fn by_redrive(&self, failing: Failing) -> Result<Run> {
        let stage = self.stage;
        let handler = Handler::start(stage, failing)?;
        let output = stage.topic(PARTITIONS)?;
        let shape = Shape {
            // Up to 0.5.0, key order is not the default.
            park: stage.build() == Build::Baseline,
            ..handler.shape()
        };
        stage.declare(&self.source, &output, &shape)?;
        let mut process = stage.redrive(&output)?;
        let mut run = self.measure(&mut process)?;
        process.end()?;
        let flaws = self.plan.flaws(stage, &output)?;
        flaws.ensure_none()?;
        run.extend(flaws.figures());
        run.extend(handler.figures(self.plan.count())?);
        Ok(run)
    }

    fn by_peer(&self, peer: Peer, failing: Failing) -> Result<Run> {
        let stage = self.stage;
        let handler = Handler::start(stage, failing)?;
        let output = stage.topic(PARTITIONS)?;
        let _retry = stage.topic_named(peer::retry_topic(&self.source, &output), PARTITIONS)?;
        let mut run = peer.run(stage, [&self.source, &output], &handler.shape(), |jvm| {
            let mut run = self.measure(jvm)?;
            // A peer also counts repeated outputs, so it keeps running until the output is complete.
            run.extend(self.plan.flaws(stage, &output)?.figures());
            Ok(run)
        })?;
        run.extend(handler.figures(self.plan.count())?);
        Ok(run)
    }

    /// The rates count from 10% to 80% of the outputs. Before that, clients connect and groups
    /// rebalance. After it, a fast program mostly waits for its last retries.
    fn measure(&self, process: &mut Measured) -> Result<Run> {
        let records = self.plan.count();
        let start = process.before_first_fate()?;
        let first = process.until(EMITTED, records / 10)?;
        let last = process.until(EMITTED, records / 10 * 8)?;
        let mut run = process.between(&first, &last)?;
        let end = process.until(EMITTED, records)?;
        run.insert(Seconds, (end.at - start.at).as_secs_f64());
        Ok(run)
    }
}

/// The handler of one run. It tells attempts apart by itself, so it treats all programs alike.
struct Handler {
    url: String,
    failing: Failing,
    calls: Arc<AtomicU32>,
    /// The number and time of each call for a failing record.
    attempts: mpsc::Receiver<(u32, Instant)>,
}

impl Handler {
    fn start(stage: &Bench, failing: Failing) -> Result<Self> {
        let calls = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&calls);
        let (attempted, attempts) = mpsc::channel();
        let failed = Arc::new(Mutex::new(HashSet::new()));
        let url = failing_endpoint::start(stage, move |number, _| {
            counted.fetch_add(1, Ordering::Relaxed);
            if !failing.includes(number) {
                return None;
            }
            let _ = attempted.send((number, now()));
            let mut failed = failed.lock().unwrap_or_else(PoisonError::into_inner);
            let is_first = failed.insert(number);
            is_first.then_some(StatusCode::INTERNAL_SERVER_ERROR)
        })?;
        Ok(Self {
            url,
            failing,
            calls,
            attempts,
        })
    }

    fn shape(&self) -> Shape {
        Shape {
            url: Some(self.url.clone()),
            ..Shape::default()
        }
    }

    /// The repeated calls and the retry delays. Fails if a call is missing.
    fn figures(self, records: u32) -> Result<Run> {
        let mut failures = HashMap::new();
        let mut delays = Vec::new();
        for (number, at) in self.attempts.try_iter() {
            if let Some(failed_at) = failures.insert(number, at) {
                delays.push((at - failed_at).as_secs_f64() * 1e3);
            }
        }
        let retries = (0..records).filter(|number| self.failing.includes(*number));
        let wanted = records + u32::try_from(retries.count())?;
        let calls = self.calls.load(Ordering::Relaxed);
        ensure!(
            calls >= wanted,
            "the handler had {calls} calls, expected {wanted}"
        );
        let mut run = percentiles(delays);
        run.insert(RepeatedCalls, (calls - wanted).into());
        Ok(run)
    }
}
