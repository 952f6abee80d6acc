//! The cost of the default order beside `order = "none"`: in throughput over HTTP, and in the time
//! of commands on overtaken cases.

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;
use redrive_testkit::random::mix;
use serde_json::Value;

use crate::command::{timed, timed_until_exit};
use crate::failing_endpoint;
use crate::found::{self, Isolation};
use crate::load::{self, Guard};
use crate::planned::Plan;
use crate::process::{DEAD, EMITTED, RETRIED};
use crate::report::Figure::{KeyStateRecords, RecordsPerSecond, Seconds};
use crate::report::Table;
use crate::report::Wanted::{AtLeast, AtMost};
use crate::stage::{Bench, Build, PARTITIONS, Shape, Topic};

const ORDERS: [(&str, Guard); 2] = [("default", Guard::Without), ("none", Guard::Unordered)];

/// The number of keys where records fail.
const KEYS: u32 = 10_000;

pub(crate) fn beside_none(stage: &Bench, mut tell: impl FnMut(Table)) -> Result<()> {
    tell(none_fails(stage)?);
    tell(tenth_fails(stage)?);
    tell(overtaken_cases(stage)?);
    Ok(())
}

fn none_fails(stage: &Bench) -> Result<Table> {
    let records = stage.records / 5;
    let mut table = Table::new(format!(
        "Order: HTTP echo, none fails, {records} records with distinct keys"
    ));
    compare(stage, &mut table, (records, records), |_| false)?;
    let [(default, _), (none, _)] = ORDERS;
    table.ratio(default, none, &[(RecordsPerSecond, AtLeast(0.9))]);
    table.want(default, &[(KeyStateRecords, AtMost(0.0))]);
    Ok(table)
}

fn tenth_fails(stage: &Bench) -> Result<Table> {
    let records = stage.records / 5;
    let keys = KEYS.min(records / 2);
    let mut table = Table::new(format!(
        "Order: HTTP echo, a tenth fail once, {records} records of {keys} keys; seconds until the last result"
    ));
    let fails_once = |number: u32| mix(number.into()).is_multiple_of(10);
    compare(stage, &mut table, (records, keys), fails_once)?;
    let [(default, _), (none, _)] = ORDERS;
    table.ratio(default, none, &[(RecordsPerSecond, AtLeast(0.75))]);
    Ok(table)
}

/// The first record of every key is rejected, and half of the keys have a second one.
fn overtaken_cases(stage: &Bench) -> Result<Table> {
    const LIST: &str = "dlq ls";
    const DRY_RUN: &str = "dlq replay --all";
    let cases = stage.records / 100;
    let overtaken = cases / 2;
    let mut table = Table::new(format!(
        "Order: commands on {cases} cases, of which {overtaken} are overtaken"
    ));
    let plan = Plan::cycling(cases + overtaken, cases);
    let source = plan.source(stage, PARTITIONS, "none")?;
    let server = failing_endpoint::start(stage, move |number, _| {
        (number < cases).then_some(StatusCode::UNPROCESSABLE_ENTITY)
    })?;
    for (order, guard) in stage.turns(ORDERS) {
        let output = declare(stage, &source, &server.url, guard)?;
        let mut process = stage.redrive(&output)?;
        process.until(DEAD, cases)?;
        process.until(EMITTED, overtaken)?;
        let (run, printed) = timed(stage, &output, &["dlq", "ls"])?;
        ensure!(!printed.is_empty(), "no case is listed");
        table.add(&format!("{LIST}, {order}"), run);
        let dry_run = ["dlq", "replay", "--all", "--by=bench"];
        let (run, printed, status) = timed_until_exit(stage, &output, &dry_run)?;
        let preview: Value = serde_json::from_str(&printed)
            .with_context(|| format!("the dry run printed no preview ({status})"))?;
        let to_send = preview.get("to_send").and_then(Value::as_u64);
        let expected = if is_ordered(stage, guard) {
            cases - overtaken
        } else {
            cases
        };
        ensure!(
            to_send == Some(expected.into()) || stage.build() == Build::Baseline,
            "the dry run would not send {expected} records: {preview}"
        );
        table.add(&format!("{DRY_RUN}, {order}"), run);
        process.end()?;
    }
    for command in [LIST, DRY_RUN] {
        let [default, none] = ORDERS.map(|(order, _)| format!("{command}, {order}"));
        table.ratio(&default, &none, &[]);
    }
    Ok(table)
}

/// Throughput counts until as many records are done as never fail. That excludes the wait for the
/// last retries, which depends on the tier's delay and not on redrive's speed.
fn compare(
    stage: &Bench,
    table: &mut Table,
    (records, keys): (u32, u32),
    fails_once: fn(u32) -> bool,
) -> Result<()> {
    let plan = Plan::cycling(records, keys);
    let source = plan.source(stage, PARTITIONS, "none")?;
    let failures = u32::try_from((0..records).filter(|number| fails_once(*number)).count())?;
    let server = failing_endpoint::start(stage, move |number, headers| {
        let is_first = || {
            headers
                .get("redrive-attempt")
                .is_some_and(|attempt| attempt == "1")
        };
        (fails_once(number) && is_first()).then_some(StatusCode::INTERNAL_SERVER_ERROR)
    })?;
    for (order, guard) in stage.turns(ORDERS) {
        let output = declare(stage, &source, &server.url, guard)?;
        let mut process = stage.redrive(&output)?;
        let first = process.before_first_fate()?;
        let measured = process.until(EMITTED, records - failures)?;
        let mut run = process.between(&first, &measured)?;
        let last = process.until(EMITTED, records)?;
        process.end()?;
        let retries = last.sum(RETRIED);
        ensure!(
            retries >= f64::from(failures),
            "expected {failures} retries, counted {retries}"
        );
        if failures == 0 || is_ordered(stage, guard) {
            plan.check(stage, &output)?;
        }
        run.insert(Seconds, (last.at - first.at).as_secs_f64());
        run.insert(KeyStateRecords, key_state_records(stage, &output)?);
        table.add(order, run);
    }
    Ok(())
}

/// The default of a baseline may have no order.
fn is_ordered(stage: &Bench, guard: Guard) -> bool {
    guard != Guard::Unordered && stage.build() == Build::Own
}

/// Returns the output topic.
fn declare<'a>(stage: &'a Bench, source: &Topic<'_>, url: &str, guard: Guard) -> Result<Topic<'a>> {
    let output = stage.topic(PARTITIONS)?;
    let shape = Shape {
        url: Some(url.to_owned()),
        guard,
        ..Shape::default()
    };
    stage.declare(source, &output, &shape)?;
    Ok(output)
}

/// Counts the records of the state topic whose key contains a record key, tombstones included.
fn key_state_records(stage: &Bench, output: &Topic<'_>) -> Result<f64> {
    let length = load::key(0).len();
    let is_record_key = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
    let entries = found::records(&stage.bootstrap, &output.state(), Isolation::Committed)?;
    let keys = entries.iter().filter_map(|entry| entry.key.as_deref());
    let of_keys = keys.filter(|key| key.windows(length).any(is_record_key));
    Ok(u32::try_from(of_keys.count())?.into())
}
