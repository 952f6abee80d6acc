//! W5: the latency from producing a record to reading its output with `read_committed`, at 1,000
//! records per second.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::bare::{Bare, Loop, ONE, TWO};
use crate::check;
use crate::found::{self, Isolation};
use crate::load;
use crate::process::{EMITTED, now};
use crate::report::Figure::{P50Ms, P99Ms};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT};
use crate::throughput::UNCOMPRESSED;
use crate::value::Values;

/// The number of warm-up records. They wait for the process to start and are not counted.
const FIRST: u32 = 500;

const APART: Duration = Duration::from_millis(1);

pub(crate) fn at_rest(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "W5: latency at 1000 records/s, {} records",
        stage.timed_records()
    ));
    for (name, producers) in stage.turns([(UNCOMPRESSED, None), (ONE, Some(1)), (TWO, Some(2))]) {
        table.add(
            name,
            run(stage, &Shape::uncompressed(), producers).context(name)?,
        );
    }
    for bare in [ONE, TWO] {
        table.ratio(
            UNCOMPRESSED,
            bare,
            &[(P50Ms, AtMost(1.5)), (P99Ms, AtMost(2.0))],
        );
    }
    Ok(table)
}

/// Measures redrive, or a bare loop with this many producers.
pub(crate) fn run(stage: &Bench, shape: &Shape, producers: Option<u32>) -> Result<Run> {
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(&source, &output, shape)?;
    let mut process = match producers {
        Some(producers) => {
            Bare::Kafka(Loop::like(stage, [&source, &output], shape, producers)).start(stage)?
        }
        None => stage.redrive(&output)?,
    };
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "0"))?;
    let reader = found::reader(&stage.bootstrap, &[&output.name], Isolation::Committed)?;
    let all = FIRST + stage.timed_records();
    time(
        stage.values,
        &sender,
        &source.name,
        &reader,
        0..FIRST,
        APART,
    )?;
    let first = process.until(EMITTED, FIRST)?;
    let mut run = percentiles(time(
        stage.values,
        &sender,
        &source.name,
        &reader,
        FIRST..all,
        APART,
    )?);
    let last = process.until(EMITTED, all)?;
    run.extend(process.between(&first, &last)?);
    process.end()?;
    check::results(stage, &output, all)?;
    Ok(run)
}

/// Each record's latency in milliseconds, measured from its scheduled send time to avoid
/// coordinated omission.
pub(crate) fn time(
    values: Values,
    sender: &Sender,
    source: &str,
    reader: &BaseConsumer,
    numbers: Range<u32>,
    apart: Duration,
) -> Result<Vec<f64>> {
    let begun = now();
    let sent_at = |number: u32| -> Instant { begun + apart * number.saturating_sub(numbers.start) };
    let send = |number| {
        thread::sleep(sent_at(number) - now());
        sender.send(
            BaseRecord::to(source)
                .key(load::key(number).as_slice())
                .payload(values.of(number).as_slice()),
        )
    };
    thread::scope(|scope| {
        let sending = scope.spawn(|| numbers.clone().try_for_each(send));
        let mut times = Vec::new();
        while times.len() < numbers.len() {
            let record = match reader.poll(TIMEOUT).context("no more results come")? {
                Err(KafkaError::PartitionEOF(_)) => continue,
                record => record.context("reading results")?,
            };
            let number = record
                .key()
                .and_then(load::number)
                .context("a result has no number")?;
            times.push(sent_at(u32::try_from(number)?).elapsed().as_secs_f64() * 1e3);
        }
        sending
            .join()
            .map_err(|_| anyhow!("the sender panicked"))??;
        Ok(times)
    })
}
