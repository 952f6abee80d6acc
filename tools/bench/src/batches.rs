//! Batches of 100 beside single calls: with an echo handler, with FastAPI and SQLite, and at rest.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use redrive_testkit::port::free_address;
use redrive_testkit::process::Process;

use crate::bare::{Bare, Calls};
use crate::endpoint::Endpoint;
use crate::latency;
use crate::load::Guard;
use crate::report::Figure::{P50Ms, RecordsPerSecond};
use crate::report::Table;
use crate::report::Wanted::{AtLeast, AtMost};
use crate::stage::{Bench, PARTITIONS, Shape};
use crate::work::Work;

const BATCHES: &str = "batches of 100";
const SINGLE: &str = "single calls";

/// The default of `batch.max-wait`.
const MAX_WAIT_MS: f64 = 10.0;

/// The shapes for batches and for single calls, given their URLs.
fn shapes(batches: String, single: String) -> [(&'static str, Shape); 2] {
    [(BATCHES, batches, true), (SINGLE, single, false)].map(|(name, url, batch)| {
        (
            name,
            Shape {
                url: Some(url),
                batch,
                ..Shape::default()
            },
        )
    })
}

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    const BARE: &str = "bare HTTP loop of batches";
    // The bare loop has no Kafka. This row shows what Kafka alone allows on the same cores.
    const PASSTHROUGH: &str = "passthrough, without HTTP";
    let records = stage.records / 100 * 100;
    let endpoint = Endpoint::start(stage)?;
    let single_records = stage.records / 5;
    let mut table = Table::new(format!(
        "Batches: W4's handler, uncompressed, {}, or {single_records} in single calls",
        stage.describe(records)
    ));
    let work = Work::load(stage, records, Guard::Without)?;
    let w4 = Work::load(stage, single_records, Guard::Without)?;
    let [batches, single] =
        shapes(endpoint.batch_url.clone(), endpoint.url.clone()).map(|(_, shape)| Shape {
            compression: Some("none"),
            ..shape
        });
    for name in stage.turns([PASSTHROUGH, BATCHES, SINGLE, BARE]) {
        let (run, handled) = match name {
            _ if stage.skips(name) => continue,
            PASSTHROUGH => (work.by_redrive(&Shape::uncompressed())?, 0),
            BATCHES => (work.by_redrive(&batches)?, records),
            SINGLE => (w4.by_redrive(&single)?, single_records),
            _ => {
                let calls = Calls::new(stage, &endpoint.batch_url, &work.source, records);
                (
                    Bare::HttpBatches(calls).start(stage)?.work(records)?,
                    records,
                )
            }
        };
        table.add(name, run);
        endpoint.had(handled)?;
    }
    table.ratio(BATCHES, SINGLE, &[(RecordsPerSecond, AtLeast(4.0))]);
    table.ratio(BATCHES, BARE, &[(RecordsPerSecond, AtLeast(0.8))]);
    table.ratio(PASSTHROUGH, BARE, &[]);
    Ok(table)
}

pub(crate) fn at_rest(stage: &Bench) -> Result<Table> {
    let endpoint = Endpoint::start(stage)?;
    let mut table = Table::new(format!(
        "Batches: latency at 1000 records/s, `max-wait` of {MAX_WAIT_MS} ms"
    ));
    for (name, shape) in stage.turns(shapes(endpoint.batch_url.clone(), endpoint.url.clone())) {
        table.add(name, latency::run(stage, &shape, None)?);
    }
    table.difference(BATCHES, SINGLE, &[(P50Ms, AtMost(MAX_WAIT_MS))]);
    Ok(table)
}

pub(crate) fn with_sqlite(stage: &Bench) -> Result<Table> {
    // Each run then takes a few seconds.
    let in_batches = stage.records / 10;
    let singly = stage.records / 200;
    let mut table = Table::new(format!(
        "Batches: FastAPI and SQLite, {in_batches} records, or {singly} in single calls"
    ));
    for (name, mut shape) in stage.turns(shapes("/batch".to_owned(), "/one".to_owned())) {
        let records = if shape.batch { in_batches } else { singly };
        let source = stage.source(records, Guard::Without)?;
        let app = SqliteApp::start(stage)?;
        let output = stage.topic(PARTITIONS)?;
        shape.url = shape
            .url
            .map(|path| format!("http://127.0.0.1:{}{path}", app.port));
        stage.declare(&source, &output, &shape)?;
        let mut process = stage.redrive(&output)?;
        table.add(name, process.work(records)?);
        process.end()?;
        let rows = app.rows()?;
        ensure!(
            rows == records,
            "the database has {rows} rows for {records} records"
        );
    }
    table.ratio(BATCHES, SINGLE, &[(RecordsPerSecond, AtLeast(5.0))]);
    Ok(table)
}

const FRAMEWORKS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/third-party/frameworks"
);

fn python() -> Command {
    Command::new(format!("{FRAMEWORKS}/.venv/bin/python"))
}

/// `tests/third-party/frameworks/sqlite_app.py` on uvicorn, with an empty database. It is killed on drop.
struct SqliteApp {
    _process: Process,
    port: u16,
    database: PathBuf,
}

impl SqliteApp {
    fn start(stage: &Bench) -> Result<Self> {
        let port = free_address().port();
        let database = tempfile::tempdir_in(&stage.folder)?
            .keep()
            .join("orders.db");
        let mut command = python();
        command
            .args([
                "-m",
                "uvicorn",
                "sqlite_app:app",
                "--no-access-log",
                "--port",
                &port.to_string(),
            ])
            .env("PYTHONPATH", FRAMEWORKS)
            .env("DATABASE", &database)
            .stderr(Stdio::null());
        let mut process =
            Process::spawn(&mut command).context("starting uvicorn; run `scripts/setup bench`")?;
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            ensure!(process.try_wait()?.is_none(), "uvicorn has exited");
            thread::sleep(Duration::from_millis(20));
        }
        Ok(Self {
            _process: process,
            port,
            database,
        })
    }

    fn rows(&self) -> Result<u32> {
        let count = "import sqlite3, sys; \
            print(*sqlite3.connect(sys.argv[1]).execute('SELECT count(*) FROM orders').fetchone())";
        let output = python().args(["-c", count]).arg(&self.database).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "counting the rows: {error}");
        Ok(String::from_utf8(output.stdout)?.trim().parse()?)
    }
}
