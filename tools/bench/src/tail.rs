//! Throughput and latency with an HTTP handler whose calls take 10 ms, except for 1 in 1,000.
//!
//! The number of slow calls in flight builds up for the duration of one slow call. Each case is
//! therefore one run with a warm-up of that length, and its rounds are consecutive intervals.

use std::time::Duration;

use anyhow::{Result, ensure};
use redrive_testkit::load::Sender;

use crate::found::{self, Isolation};
use crate::planned::{FAST, Plan, Planned};
use crate::process::{EMITTED, Sample, TASKS, now};
use crate::report::Figure::{MeanCallMs, P99Ms, RecordsPerSecond};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, CommitOrder, PARTITIONS, Shape};
use crate::timed_endpoint::{CONCURRENCY, Call, TimedEndpoint};

const SLOW_EVERY: u32 = 1_000;
const SLOW: Duration = Duration::from_secs(3);
const VERY_SLOW: Duration = Duration::from_secs(30);

/// The length of a round at half load. It has at least 2,400 records.
const LATENCY_ROUND: Duration = Duration::from_secs(3);
/// The time for adaptive concurrency and the connections to settle at half load.
const WARM_UP: Duration = Duration::from_secs(2);

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Slow tail: a backlog, 1 call in {SLOW_EVERY} is slow; the limit is {CONCURRENCY} / mean call"
    ));
    // Five rounds cover at least two slow calls in sequence.
    for (slow, round_seconds, commit_order) in [
        (SLOW, 4, None),
        (VERY_SLOW, 12, None),
        (SLOW, 4, Some(CommitOrder::Partition)),
    ] {
        let [slow, round] =
            [slow, Duration::from_secs(round_seconds)].map(|full| stage.duration(full));
        let (case, goals) = match commit_order {
            None => (format!("{slow:?}"), &[(RecordsPerSecond, AtLeast(0.9))][..]),
            Some(_) => (format!("{slow:?}, partition order"), &[][..]),
        };
        let (samples, calls) = run_backlog(stage, slow, round, commit_order)?;
        let mut add = |case: &str, intervals: &[(&Sample, &Sample)]| {
            let redrive = format!("redrive ({case})");
            let limit = format!("limit ({case})");
            for (first, last) in intervals {
                let emitted = last.sum(EMITTED) - first.sum(EMITTED);
                let rate = emitted / (last.at - first.at).as_secs_f64();
                table.add(&redrive, Run::from([(RecordsPerSecond, rate)]));
                table.add(&limit, limit_between(&calls, first, last));
            }
            table.ratio(&redrive, &limit, goals);
        };
        let rounds: Vec<_> = samples.iter().zip(samples.iter().skip(1)).collect();
        add(&case, &rounds);
        // A median could hide a stall that recurs less often than the rounds.
        let whole = samples.first().zip(samples.last());
        add(&format!("{case}, all rounds"), whole.as_slice());
    }
    Ok(table)
}

pub(crate) fn latency(stage: &Bench) -> Result<Table> {
    let mut table =
        Table::new("Slow tail: ms from source to output of the fast records, at half of the limit");
    for slow in [SLOW, VERY_SLOW] {
        run_at_half_load(stage, &mut table, stage.duration(slow))?;
    }
    Ok(table)
}

/// Returns the samples at the boundaries of the rounds, and all calls.
fn run_backlog(
    stage: &Bench,
    slow: Duration,
    round: Duration,
    commit_order: Option<CommitOrder>,
) -> Result<(Vec<Sample>, Vec<Call>)> {
    // The second `slow` is for the calls that are in flight at the end.
    let records = count(slow + round * stage.rounds + slow, interval_at_limit(slow))?;
    let plan: Plan = (0..records + SLOW_EVERY)
        .map(|number| with_tail(number, slow))
        .collect();
    let source = plan.source(stage, PARTITIONS, "none")?;
    let output = stage.topic(PARTITIONS)?;
    let endpoint = TimedEndpoint::start(stage)?;
    stage.declare(
        &source,
        &output,
        &Shape {
            commit_order,
            ..endpoint.shape()
        },
    )?;
    let mut process = stage.redrive(&output)?;
    let steady = process.until(EMITTED, 1)?.at + slow;
    let samples = (0..=stage.rounds).map(|index| process.at(steady + round * index));
    let samples = samples.collect::<Result<Vec<_>>>()?;
    let ended = now();
    let calls = endpoint.finish(stage, process, &plan, &output)?;
    ensure!(
        calls.iter().any(|call| call.time.start > ended),
        "the backlog ended before the last round"
    );
    Ok((samples, calls))
}

/// The concurrency divided by the mean latency. A call that crosses a boundary counts with the
/// part of its time that is inside.
fn limit_between(calls: &[Call], first: &Sample, last: &Sample) -> Run {
    let mut busy = Duration::ZERO;
    let mut completed = 0_u32;
    for Call { time, .. } in calls {
        busy += time
            .end
            .min(last.at)
            .saturating_duration_since(time.start.max(first.at));
        completed += u32::from((first.at..last.at).contains(&time.end));
    }
    let mean = busy.as_secs_f64() / f64::from(completed);
    Run::from([
        (RecordsPerSecond, f64::from(CONCURRENCY) / mean),
        (MeanCallMs, mean * 1e3),
    ])
}

/// Produces at a constant rate: a warm-up, the rounds without the tail, a second warm-up, and the
/// rounds with the tail.
fn run_at_half_load(stage: &Bench, table: &mut Table, slow: Duration) -> Result<()> {
    let apart = interval_at_limit(slow) * 2;
    let round = count(stage.duration(LATENCY_ROUND), apart)?;
    let first_without = count(stage.duration(WARM_UP), apart)?;
    let tail_start = first_without + round * stage.rounds;
    let first_with = tail_start + count(slow, apart)?;
    let plan: Plan = (0..tail_start)
        .map(Planned::fast)
        .chain(
            (tail_start..first_with + round * stage.rounds).map(|number| with_tail(number, slow)),
        )
        .collect();

    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let endpoint = TimedEndpoint::start(stage)?;
    stage.declare(&source, &output, &endpoint.shape())?;
    let mut process = stage.redrive(&output)?;
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "0"))?;
    sender.find(&source.name)?;
    let reader = found::reader(&stage.bootstrap, &[&output.name], Isolation::Committed)?;
    process.until(TASKS, PARTITIONS)?;

    let latencies = plan.latencies(&sender, &source.name, &reader, 0, apart)?;
    endpoint.finish(stage, process, &plan, &output)?;

    let rate = 1.0 / apart.as_secs_f64();
    let without = format!("no tail ({rate:.0}/s)");
    let with = format!("{slow:?} tail ({rate:.0}/s)");
    for (name, first) in [(&without, first_without), (&with, first_with)] {
        for index in 0..stage.rounds {
            let numbers = first + round * index..first + round * (index + 1);
            let times = latencies
                .iter()
                .filter(|(number, _)| numbers.contains(number))
                .map(|(_, millis)| *millis);
            table.add(name, percentiles(times.collect()));
        }
    }
    table.ratio(&with, &without, &[(P99Ms, AtMost(2.0))]);
    Ok(())
}

fn with_tail(number: u32, slow: Duration) -> Planned {
    let is_slow = (number + 1).is_multiple_of(SLOW_EVERY);
    Planned {
        key: number,
        latency: if is_slow { slow } else { FAST },
    }
}

/// The time between records at the nominal limit.
fn interval_at_limit(slow: Duration) -> Duration {
    (FAST * (SLOW_EVERY - 1) + slow) / SLOW_EVERY / CONCURRENCY
}

/// How many records that are `apart` fit into `duration`.
fn count(duration: Duration, apart: Duration) -> Result<u32> {
    Ok((duration.as_nanos() / apart.as_nanos()).try_into()?)
}
