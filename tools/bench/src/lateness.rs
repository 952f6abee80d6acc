//! The delay from a retry's due time to its HTTP call, with many records waiting and 1,000 due per
//! second.

use anyhow::{Context, Result, ensure};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::bare::writes;
use crate::endpoint::Endpoint;
use crate::load;
use crate::process::{EMITTED, TASKS, wall_millis};
use crate::report::{Figure, Run, Table, Wanted, percentiles};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT};
use crate::throughput::REDRIVE;
use crate::{check, found};

/// The tier's delay, in milliseconds.
const DELAY: i64 = 3_600_000;

/// The time until the first record is due: `LEAD` milliseconds for startup, plus one for every
/// `WRITTEN_A_MILLISECOND` preloaded records.
const LEAD: i64 = 5_000;
const WRITTEN_A_MILLISECOND: u32 = 10;

pub(crate) fn of_waiting(stage: &Bench) -> Result<Table> {
    let due = stage.timed_records();
    let waiting = stage.records / 10;
    let mut table = Table::new(format!(
        "Lateness: {due} records due at 1000/s, {waiting} more waiting"
    ));
    let endpoint = Endpoint::start(stage)?;
    for () in stage.turns([()]) {
        table.add(REDRIVE, run(stage, &endpoint, due, waiting)?);
    }
    table.want(REDRIVE, &[(Figure::P99Ms, Wanted::AtMost(20.0))]);
    Ok(table)
}

fn run(stage: &Bench, endpoint: &Endpoint, due: u32, waiting: u32) -> Result<Run> {
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    // The retries are written to the tier directly, without the state that an order keeps for them.
    let shape = Shape {
        url: Some(endpoint.url.clone()),
        tiers: vec!["1h".to_owned()],
        ..Shape::default().unordered()
    };
    stage.declare(&source, &output, &shape)?;
    let bulk = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "50"))?;
    // Use batches as small as redrive writes at 1,000 failures per second. Large batches would all
    // be fetched before the first record is due.
    let sender = Sender::new(found::client(&stage.bootstrap).set("batch.num.messages", "20"))?;
    let tier = output.tier("1h");
    let begun = wall_millis();
    let lead = LEAD + i64::from(waiting / WRITTEN_A_MILLISECOND);
    for (number, partition) in (0..due + waiting).zip((0..PARTITIONS).cycle()) {
        let at = if number < due {
            begun - DELAY + lead + i64::from(number)
        } else {
            begun
        };
        let value = stage.values.of(number);
        let headers = writes::of_copy(
            (&source.name, partition, number.into()),
            &value,
            at,
            at + DELAY,
        );
        let copy = BaseRecord::to(&tier)
            .partition(partition)
            .timestamp(at)
            .headers(headers);
        if number == due {
            sender.wait();
        }
        let sender = if number < due { &sender } else { &bulk };
        sender.send(
            copy.key(load::key(number).as_slice())
                .payload(value.as_slice()),
        )?;
    }
    bulk.wait();
    let mut process = stage.redrive(&output)?;
    process.until(TASKS, PARTITIONS)?;
    ensure!(
        wall_millis() < begun + lead,
        "records were due before redrive ran: that would count as its lateness"
    );
    let times = (0..due).map(|_| endpoint.lateness.recv_timeout(TIMEOUT));
    let times = times
        .collect::<Result<Vec<f64>, _>>()
        .context("waiting for calls")?;
    process.until(EMITTED, due)?;
    process.end()?;
    endpoint.had(due)?;
    check::results(stage, &output, due)?;
    let least = times.iter().copied().fold(0.0, f64::min);
    ensure!(least >= 0.0, "a record is `{}` ms early", -least);
    Ok(percentiles(times))
}
