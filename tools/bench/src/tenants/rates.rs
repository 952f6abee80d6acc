//! How much of its rate a tenant with a backlog gets.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{DOWN, Handler, load, shape, source};
use crate::process::{TASKS, now};
use crate::report::Figure::RecordsPerSecond;
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, TIMEOUT};

/// Calls per second.
const RATE: u32 = 1_000;
const ROUND: Duration = Duration::from_secs(3);
/// It outlasts the longest interval between the probes of a tenant.
const WARM_UP: Duration = Duration::from_secs(8);

const LIMIT: &str = "limit";
const RECOVERED: &str = "recovered, while another stays down";

pub(crate) fn of_backlogs(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!("Tenants: a backlog with a rate of {RATE}/s"));
    for _ in 0..stage.rounds {
        table.add(LIMIT, Run::from([(RecordsPerSecond, RATE.into())]));
    }
    let rate = format!("tenants.rate = '{RATE}/s'");
    let backlog = RATE * (20 + 4 * stage.rounds);
    for (name, partition) in [
        ("three processes, spread", None),
        ("three processes, one partition", Some(0)),
    ] {
        let source = stage.topic(PARTITIONS)?;
        let output = stage.topic(PARTITIONS)?;
        let handler = Handler::start(stage, Vec::new())?;
        let keys = format!("{rate}\ntenants.partitioned = {}", partition.is_some());
        stage.declare(&source, &output, &shape(Some(&handler.url), &keys))?;
        let processes = (0..3).map(|number| stage.instance(&output, number));
        let mut processes = processes.collect::<Result<Vec<_>>>()?;
        let begun = now();
        for process in &mut processes {
            while process.sample()?.sum(TASKS).total_cmp(&2.0).is_ne() {
                ensure!(begun.elapsed() < TIMEOUT, "the tasks are not balanced");
                thread::sleep(Duration::from_millis(100));
            }
        }
        load((stage, &source), backlog, partition, |_| 0)?;
        measure(stage, &mut table, name, &handler);
        let goals = [AtLeast(0.85), AtMost(1.1)].map(|goal| (RecordsPerSecond, goal));
        table.ratio(name, LIMIT, &goals);
    }

    let handler = Handler::start(stage, vec![DOWN; 2])?;
    let source = source(stage, 2 * backlog, |number| number % 2)?;
    let output = stage.topic(PARTITIONS)?;
    stage.declare(&source, &output, &shape(Some(&handler.url), &rate))?;
    let mut process = stage.redrive(&output)?;
    process.read_past(2 * backlog)?;
    thread::sleep(ROUND);
    handler.state().behaviors = vec![DOWN];
    measure(stage, &mut table, RECOVERED, &handler);
    table.ratio(RECOVERED, LIMIT, &[(RecordsPerSecond, AtLeast(0.8))]);
    Ok(table)
}

/// Adds the successful calls per second of consecutive rounds.
fn measure(stage: &Bench, table: &mut Table, name: &str, handler: &Handler) {
    thread::sleep(WARM_UP);
    for _ in 0..stage.rounds {
        handler.state().successes.clear();
        let begun = now();
        thread::sleep(ROUND);
        let calls = u32::try_from(handler.state().successes.len()).unwrap_or(u32::MAX);
        let rate = f64::from(calls) / begun.elapsed().as_secs_f64();
        table.add(name, Run::from([(RecordsPerSecond, rate)]));
    }
}
