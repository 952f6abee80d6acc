//! Measures `redrive dlq` queries on many dead letters.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::command::timed;
use crate::expedite;
use crate::load::{self, Guard};
use crate::probe::Probes;
use crate::process::{DEAD, Measured, now};
use crate::report::Figure::{PeakRssMb, Seconds};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape};

const GROUPS: &str = "groups";
const FIRST_PAGE: &str = "first page, command line";
const SERVED: &str = "first page, running page";

pub(crate) fn found(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!("Dead letters: {} of 200 bytes", stage.records));
    let source = stage.source(stage.records, Guard::Without)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(
        &source,
        &output,
        &Shape {
            failing: Some(load::ALL),
            tiers: Vec::new(),
            ..Shape::default()
        },
    )?;
    let mut process = stage.redrive(&output)?;
    process.until(DEAD, stage.records)?;
    process.end()?;
    for _ in 0..stage.rounds {
        let (run, printed) = timed(stage, &output, &["dlq", "groups"])?;
        ensure!(
            serde_json::from_str::<Value>(&printed)?.get("total") == Some(&stage.records.into()),
            "not all are counted: {printed}"
        );
        table.add(GROUPS, run);
        let (run, printed) = timed(stage, &output, &["dlq", "ls"])?;
        ensure!(
            printed.lines().count() == 50,
            "a page has 50 rows: {printed}"
        );
        table.add(FIRST_PAGE, run);
    }
    let probes = Probes::on_free_port();
    let admin = Probes::on_free_port();
    let mut command = stage.command(&["page"], &output, probes.address());
    command.env("ADMIN_LISTEN", admin.address());
    let mut page = Measured::start(command, probes, &stage.folder)?;
    while admin.ask("/").is_none() {
        page.sample()?;
        thread::sleep(Duration::from_millis(100));
    }
    let sign_in = ["sign-in", "--token", "--admin-listen", admin.address()];
    let token = stage.command(&sign_in, &output, "").output()?.stdout;
    let headers = format!(
        "Content-Type: application/json\r\nAuthorization: Bearer {}\r\n",
        String::from_utf8(token)?.trim()
    );
    let first_page = || {
        admin
            .call(
                "POST /api/v1/pipelines/work/dead-letters/list",
                &headers,
                "{}",
            )
            .filter(|said| {
                said.status == 200 && said.text.matches("\"claim_version\"").count() == 50
            })
    };
    while first_page().is_none() {
        page.sample()?;
        thread::sleep(Duration::from_millis(100));
    }
    for _ in 0..stage.rounds {
        let begun = now();
        first_page().context("the page does not answer")?;
        table.add(
            SERVED,
            Run::from([
                (Seconds, begun.elapsed().as_secs_f64()),
                (PeakRssMb, page.megabytes("VmHWM:")?),
            ]),
        );
    }
    for (row, seconds) in [(GROUPS, 20.0), (FIRST_PAGE, 1.0), (SERVED, 0.2)] {
        table.want(
            row,
            &[(Seconds, AtMost(seconds)), (PeakRssMb, AtMost(150.0))],
        );
    }
    Ok(table)
}

/// Times `dlq ls` when every case is recovered, so that no page fills.
pub(crate) fn none_open(stage: &Bench) -> Result<Table> {
    let mut table = Table::new("Dead letters: `dlq ls` with no open case".to_owned());
    let recovered = |cases: u32| {
        let source = stage.source(cases, Guard::Without)?;
        let output = expedite::recovered(stage, &source, cases)?;
        anyhow::Ok((format!("{cases} recovered"), output, source))
    };
    let cases = stage.records * 3 / 100;
    let few = recovered(cases)?;
    let many = recovered(cases * 10)?;
    for (row, output, _) in stage.turns([&few, &many]) {
        let (run, printed) = timed(stage, output, &["dlq", "ls"])?;
        ensure!(printed.is_empty(), "a case is open: {printed}");
        table.add(row, run);
    }
    table.ratio(&many.0, &few.0, &[(Seconds, AtMost(2.0))]);
    Ok(table)
}
