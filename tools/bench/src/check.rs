//! Checks a run's committed output: each record occurs once, with the expected value and headers.

use anyhow::{Context, Result, ensure};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers, Message};

use crate::bare::writes::{self, COPY, RESULT};
use crate::found::{self, Isolation};
use crate::load::{self, VERSION};
use crate::peer;
use crate::stage::{Bench, TIMEOUT, Topic};

/// Headers that only some orders and handlers cause.
const OPTIONAL_HEADERS: [&str; 4] = [
    VERSION,
    "redrive-version",
    "redrive-order-place",
    "content-type",
];

/// Checks the output of `records` records. Returns their timestamps, indexed by record number.
pub(crate) fn results(stage: &Bench, output: &Topic<'_>, records: u32) -> Result<Vec<Option<i64>>> {
    each_once(
        stage,
        &output.name,
        (records, load::ALL),
        Some(&RESULT),
        |record| record.timestamp().to_millis(),
    )
}

/// Checks the output of `records` replayed records.
pub(crate) fn replayed(stage: &Bench, output: &Topic<'_>, records: u32) -> Result<()> {
    let headers = [RESULT, ["redrive-replay-id", "redrive-replays"]].concat();
    each_once(
        stage,
        &output.name,
        (records, load::ALL),
        Some(&headers),
        |record| record.timestamp().to_millis(),
    )
    .map(drop)
}

/// Checks the retry copies. Returns the milliseconds from each copy's due time to its output.
pub(crate) fn copies(
    stage: &Bench,
    tier: &str,
    failing: &str,
    results: &[Option<i64>],
) -> Result<Vec<f64>> {
    let dues = each_once(
        stage,
        tier,
        (u32::try_from(results.len())?, failing),
        Some(&COPY),
        writes::due,
    )?;
    lateness(&dues, results)
}

/// Like [`results`] and [`copies`] for a peer, which has its own headers.
pub(crate) fn of_peer(
    stage: &Bench,
    [output, retry]: [&Topic<'_>; 2],
    records: u32,
    failing: Option<&str>,
) -> Result<Vec<f64>> {
    let results = each_once(stage, &output.name, (records, load::ALL), None, |record| {
        record.timestamp().to_millis()
    })?;
    let Some(failing) = failing else {
        return Ok(Vec::new());
    };
    let dues = each_once(stage, &retry.name, (records, failing), None, peer::due)?;
    lateness(&dues, &results)
}

fn lateness(dues: &[Option<i64>], results: &[Option<i64>]) -> Result<Vec<f64>> {
    let late = dues
        .iter()
        .zip(results)
        .filter_map(|(due, written)| Some((*written)? - (*due)?));
    late.map(|late| {
        u32::try_from(late)
            .map(f64::from)
            .with_context(|| format!("a record is `{}` ms early", -late))
    })
    .collect()
}

fn each_once(
    stage: &Bench,
    topic: &str,
    (records, prefix): (u32, &str),
    headers: Option<&[&str]>,
    time: fn(&BorrowedMessage<'_>) -> Option<i64>,
) -> Result<Vec<Option<i64>>> {
    let reader = found::reader(&stage.bootstrap, &[topic], Isolation::Committed)?;
    let mut open = found::partitions(&reader, topic)?;
    let mut times = vec![None; usize::try_from(records)?];
    let mut count = 0;
    let wanted = load::beginning_with(prefix, records);
    // The last commit marker may still be in flight at the first EOF.
    while !open.is_empty() || count < wanted {
        let polled = reader.poll(TIMEOUT / 4);
        let record = match polled
            .with_context(|| format!("`{topic}` holds `{count}` of `{wanted}` records"))?
        {
            Err(KafkaError::PartitionEOF(ended)) => {
                open.retain(|partition| *partition != ended);
                continue;
            }
            record => record.with_context(|| format!("reading `{topic}`"))?,
        };
        let place = || format!("`{topic}/{}/{}`", record.partition(), record.offset());
        let number = record
            .key()
            .filter(|key| key.starts_with(prefix.as_bytes()))
            .and_then(load::number);
        let known = number.and_then(|number| u32::try_from(number).ok().zip(times.get_mut(number)));
        let (number, known) =
            known.with_context(|| format!("{} has a key that does not belong there", place()))?;
        let time = time(&record).with_context(|| format!("{} has no time", place()))?;
        ensure!(known.replace(time).is_none(), "{} is a double", place());
        ensure!(
            record.payload() == Some(&stage.values.of(number))
                || record.payload() == Some(&load::avro(number)),
            "{} has another value",
            place()
        );
        let names = record
            .headers()
            .into_iter()
            .flat_map(Headers::iter)
            .map(|header| header.key);
        let names = names.filter(|name| !OPTIONAL_HEADERS.contains(name));
        let alike = headers.is_none_or(|headers| names.eq(headers.iter().copied()));
        ensure!(alike, "{} has other headers than {headers:?}", place());
        count += 1;
    }
    Ok(times)
}
