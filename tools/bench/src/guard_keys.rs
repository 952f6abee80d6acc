//! The cost of `guard = "latest"`, with distinct keys and with hot keys.

use anyhow::{Result, ensure};
use axum::body::Bytes;
use axum::http::StatusCode;
use redrive_testkit::handler::{HandlerResponse, HttpHandler, text_response};
use redrive_testkit::random::mix;

use crate::load::Guard;
use crate::planned::{self, Plan, Planned};
use crate::process::{EMITTED, RETRIED, Series};
use crate::report::Figure::RecordsPerSecond;
use crate::report::Wanted::AtLeast;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};

const HOT_KEYS: u32 = 16;

const STALE: Series = ("redrive_records_total", "fate=\"stale\"");

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let all = stage.records;
    let tenth = stage.records / 10;
    let mut table = Table::new(format!(
        "Guard by keys: {all} records with passthrough, {tenth} over HTTP"
    ));
    // The passthrough handler can fail only all records of a key.
    let flaky = stage.runtime.block_on(HttpHandler::start("/", respond))?;
    for (case, records, keys, url) in [
        ("distinct keys", all, all, None),
        ("16 keys", all, HOT_KEYS, None),
        ("16 keys, HTTP, 1% fail", tenth, HOT_KEYS, Some(&flaky.url)),
    ] {
        if stage.skips(case) {
            continue;
        }
        let plan = Plan {
            has_versions: true,
            ..(0..records)
                .map(|number| Planned::fast(number % keys))
                .collect()
        };
        let source = plan.source(stage, PARTITIONS, "none")?;
        let [with, without] = ["guard", "no order"].map(|name| format!("{name} ({case})"));
        for (name, guard) in stage.turns([(&with, Guard::Latest), (&without, Guard::Unordered)]) {
            let shape = Shape {
                guard,
                url: url.cloned(),
                ..Shape::default()
            };
            table.add(name, run(stage, &plan, &source, &shape)?);
        }
        let goal = (keys == all).then_some((RecordsPerSecond, AtLeast(0.8)));
        table.ratio(&with, &without, goal.as_slice());
    }
    Ok(table)
}

/// Measures until as many records are done as never fail, which excludes the delay of the last retries.
fn run(stage: &Bench, plan: &Plan, source: &Topic<'_>, shape: &Shape) -> Result<Run> {
    let records = plan.count();
    let output = stage.topic(PARTITIONS)?;
    let failures = (0..records).filter(|number| shape.url.is_some() && fails_once(*number));
    let failures = u32::try_from(failures.count())?;
    stage.declare(source, &output, shape)?;
    let mut process = stage.redrive(&output)?;
    let run = process.work(records - failures)?;
    let last = process.until_total(&[EMITTED, STALE], records)?;
    process.end()?;
    let counted = [last.sum(EMITTED) + last.sum(STALE), last.sum(RETRIED)];
    ensure!(
        counted == [records, failures].map(f64::from),
        "expected {records} results and {failures} retries, counted {counted:?}"
    );
    if failures == 0 {
        plan.check(stage, &output)?;
    }
    Ok(run)
}

fn fails_once(number: u32) -> bool {
    mix(number.into()).is_multiple_of(100)
}

fn respond(attempt: u32, value: Bytes) -> HandlerResponse {
    let status = match planned::parse(&value) {
        Ok((number, _)) if attempt == 1 && fails_once(number) => StatusCode::INTERNAL_SERVER_ERROR,
        Ok(_) => StatusCode::OK,
        Err(_) => StatusCode::BAD_REQUEST,
    };
    text_response(status, value)
}
