//! Instructions and allocations per record. Unlike times, they hardly depend on what else the
//! machine does.

mod callgrind;
pub(crate) mod engine;

use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::callgrind::Callgrind;
use self::engine::{Case, Job};
use crate::check;
use crate::load::{self, Guard};
use crate::nginx::Nginx;
use crate::probe::Probes;
use crate::process::{EMITTED, Measured, TASKS, TRANSACTIONS};
use crate::report::Figure::RecordsPerTransaction;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};

const RECORDS: u32 = 60_000;

const PASSTHROUGH: &str = "redrive, passthrough, uncompressed";
const HTTP: &str = "redrive, HTTP, no output";

/// callgrind is about 50 times slower than the processor. The longest commit interval keeps the
/// transactions large, and the timeouts let them finish on a busy machine.
const SLOW_MOTION: &str = "workers.commit-interval = '1s'
workers.transaction-timeout = '2m'
workers.session-timeout = '3m'";

/// The time for what follows the start of the tasks, such as loading their cases.
const SETTLE: Duration = Duration::from_secs(2);

/// Runs one round. Rounds differ by 0.1% for the engine, and by up to 2% for the binary.
pub(crate) fn per_record(stage: &Bench) -> Result<Table> {
    let records = stage.count(stage.values.scale(RECORDS));
    let mut table = Table::new(format!(
        "Instructions: counted by callgrind, {}",
        stage.describe(records)
    ));
    let mut add = |name: &'static str, run: &dyn Fn() -> Result<Run>| -> Result<()> {
        if !stage.skips(name) {
            table.add(name, run().context(name)?);
        }
        Ok(())
    };
    for (name, case) in [
        ("engine, none fails", Case::NoneFails),
        ("engine, a tenth fail once", Case::TenthFails),
        ("engine, no order", Case::Unordered),
        ("engine, offset guard", Case::OffsetGuard),
    ] {
        add(name, &|| of_engine(stage, records, case))?;
    }
    add(PASSTHROUGH, &|| {
        of_redrive(stage, records, Shape::uncompressed(), |output| {
            check::results(stage, output, records).map(drop)
        })
    })?;
    add(HTTP, &|| {
        let nginx = Nginx::start(stage)?;
        let run = of_redrive(stage, records, nginx.shape(), |_| nginx.wait_for(records))?;
        // A call may have been repeated since.
        nginx.wait_for(records)?;
        Ok(run)
    })?;
    Ok(table)
}

fn of_engine(stage: &Bench, records: u32, case: Case) -> Result<Run> {
    let job = Job {
        case,
        records,
        values: stage.values,
    };
    let mut command = Command::new(std::env::current_exe().context("finding this program")?);
    command.arg("--engine").arg(serde_json::to_string(&job)?);
    let callgrind = Callgrind::new(stage)?;
    let output = callgrind.after_call(engine::COUNTED, &command)?.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}\n{errors}", output.status);
    let mut run = callgrind.since_call(records)?;
    let size = str::from_utf8(&output.stdout)?.trim().parse()?;
    run.insert(RecordsPerTransaction, size);
    Ok(run)
}

/// Counts from the moment when an idle process gets its backlog until all of it is committed. So
/// startup is excluded, and no record is fetched beforehand.
///
/// `wait` must notice the last record without a scrape, which would be counted.
fn of_redrive(
    stage: &Bench,
    records: u32,
    mut shape: Shape,
    wait: impl Fn(&Topic<'_>) -> Result<()>,
) -> Result<Run> {
    let callgrind = Callgrind::new(stage)?;
    let probes = Probes::on_free_port();
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    SLOW_MOTION.clone_into(&mut shape.keys);
    stage.declare(&source, &output, &shape)?;
    let redrive = stage.command(&["run", "--instance", "0"], &output, probes.address());
    let mut process = Measured::start(callgrind.paused(&redrive)?, probes, &stage.folder)?;
    let first = process.until(TASKS, PARTITIONS)?;
    let backlog = load::prepare(stage, &source.name, records, Guard::Without)?;
    thread::sleep(SETTLE);
    callgrind.resume()?;
    backlog.commit()?;
    wait(&output)?;
    let last = process.until(EMITTED, records)?;
    let mut run = callgrind.since_resume(records)?;
    let transactions = last.sum(TRANSACTIONS) - first.sum(TRANSACTIONS);
    run.insert(RecordsPerTransaction, f64::from(records) / transactions);
    Ok(run)
}
