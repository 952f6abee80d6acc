//! The cost of `guard = "strict"`: in throughput while nothing fails, and in the latency of other
//! keys while many records wait behind a stopped one.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::found::{self, Isolation};
use crate::load::{self, Guard};
use crate::planned::{self, Plan, Planned};
use crate::process::{DEAD, HELD, TASKS, now};
use crate::report::Figure::{P99Ms, RecordsPerSecond};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Table, percentiles};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT};
use crate::timed_endpoint::TimedEndpoint;
use crate::work::Program::Redrive;
use crate::work::Work;

const STRICT: &str = r#"order.guard = "strict""#;
const STOPPED_KEY: u32 = 0;
const WAITING: u32 = 100_000;
/// The time between the records of the other keys.
const APART: Duration = Duration::from_millis(2);
/// The records of one round. One more round comes first, for the connections to settle.
const ROUND: u32 = 1_500;

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    const WITH: &str = "strict";
    const WITHOUT: &str = "no order";
    let mut table = Table::new(format!("Strict: W1, {}", stage.describe(stage.records)));
    let strict = Shape {
        keys: STRICT.to_owned(),
        ..Shape::default()
    };
    let rows = [
        (WITH, Redrive, &strict),
        (WITHOUT, Redrive, &Shape::default().unordered()),
    ];
    Work::load(stage, stage.records, Guard::Without)?.compare(&mut table, &rows)?;
    table.ratio(WITH, WITHOUT, &[(RecordsPerSecond, AtLeast(0.9))]);
    Ok(table)
}

/// Measures the other keys of one partition before and after a key stops, in one process. Then it
/// closes the case, and checks that all records arrive in order.
pub(crate) fn beside_stopped_key(stage: &Bench) -> Result<Table> {
    const ALONE: &str = "alone";
    let waiting = stage.count(WAITING);
    let round = stage.count(ROUND);
    let per_case = round * (stage.rounds + 1);
    let behind = per_case..per_case + waiting;
    let key = |number| match behind.contains(&number) {
        true => STOPPED_KEY,
        false => number + 1,
    };
    let numbers = 0..behind.end + per_case;
    let plan = Plan {
        partition: Some(0),
        ..numbers.clone().map(key).map(Planned::fast).collect()
    };
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let endpoint = TimedEndpoint::start(stage)?;
    let shape = Shape {
        keys: STRICT.to_owned(),
        ..endpoint.shape()
    };
    stage.declare(&source, &output, &shape)?;
    let mut process = stage.redrive(&output)?;
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "0"))?;
    sender.find(&source.name)?;
    let reader = found::reader(&stage.bootstrap, &[&output.name], Isolation::Committed)?;
    process.until(TASKS, PARTITIONS)?;

    let mut table = Table::new(
        "Strict: ms from source to output of the other keys of a partition, 10 ms calls",
    );
    let topic = source.name.as_str();
    let mut measure = |name: &str, numbers: Range<u32>| -> Result<()> {
        // Latency counts from the scheduled send time, to avoid coordinated omission.
        let begun = now();
        let scheduled = |number: u32| begun + APART * (number - numbers.start);
        let arrivals = thread::scope(|scope| {
            let sending = scope.spawn(|| {
                numbers.clone().try_for_each(|number| {
                    thread::sleep(scheduled(number).saturating_duration_since(now()));
                    plan.send(&sender, topic, number)
                })
            });
            let keys = numbers.start + 1..=numbers.end;
            let arrivals = planned::arrivals(&plan, &reader, |record| keys.contains(&record.key));
            sending
                .join()
                .map_err(|_| anyhow!("the sender panicked"))??;
            arrivals
        })?;
        for index in 1..=stage.rounds {
            let of_round = |number: u32| (number - numbers.start) / round == index;
            let arrivals = arrivals.iter().filter(|(number, _)| of_round(*number));
            let times = arrivals.map(|(number, at)| (*at - scheduled(*number)).as_secs_f64() * 1e3);
            table.add(name, percentiles(times.collect()));
        }
        Ok(())
    };
    measure(ALONE, 0..behind.start)?;

    // The handler rejects a value that it cannot parse.
    let stopped_key = load::key(STOPPED_KEY);
    let rejected = BaseRecord::to(topic).key(stopped_key.as_slice());
    sender.send(rejected.payload(&b"rejected"[..]).partition(0))?;
    process.until(DEAD, 1)?;
    behind
        .clone()
        .try_for_each(|number| plan.send(&sender, topic, number))?;
    sender.flush(TIMEOUT)?;
    process.until(HELD, waiting)?;
    let beside = format!("beside {waiting} of a stopped key");
    measure(&beside, behind.end..numbers.end)?;

    let close = [
        "dlq", "close", "--all", "--as", "wont-fix", "--note", "bench", "--by", "bench",
        "--ticket", "bench", "--yes",
    ];
    let closed = stage.command(&close, &output, "127.0.0.1:0").output()?;
    ensure!(
        closed.status.success(),
        "{}",
        String::from_utf8_lossy(&closed.stderr)
    );
    endpoint.finish(stage, process, &plan, &output)?;
    table.ratio(&beside, ALONE, &[(P99Ms, AtMost(2.0))]);
    Ok(table)
}
