//! Measures `redrive test`, which runs the engine in virtual time.

use std::fs;

use anyhow::{Result, ensure};

use crate::process::now;
use crate::report::Figure::Seconds;
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::Bench;

const RECORDS: u32 = 1_000;

/// A scripted failure of every call, for all but the last hour of the schedule.
#[derive(Clone, Copy)]
struct Outage {
    name: &'static str,
    /// The keys of `retry`.
    schedule: &'static str,
    status: u16,
}

const BACKOFF: &str = r#"tiers = ["1m", "9m", "50m", "3h", "8h", "12h"], deadline = "25h""#;
const REPEATING: &str =
    r#"tiers = ["5s", "1m", "10m"], last-tier-repeats = "until-deadline", deadline = "24h""#;

/// A 503 opens the circuit breaker, and a 500 does not.
const OUTAGES: [Outage; 3] = [
    Outage {
        name: "six tiers, 500",
        schedule: BACKOFF,
        status: 500,
    },
    Outage {
        name: "every 10m, 500",
        schedule: REPEATING,
        status: 500,
    },
    Outage {
        name: "every 10m, 503",
        schedule: REPEATING,
        status: 503,
    },
];

pub(crate) fn of_a_day(stage: &Bench) -> Result<Table> {
    let mut table =
        Table::new("Scenarios: a 24-hour schedule, with every call failing for 23 hours");
    let scenario = stage.folder.join("day.toml");
    for outage in OUTAGES {
        for records in [RECORDS, 10 * RECORDS] {
            let row = format!("{records} records, {}", outage.name);
            if stage.skips(&row) {
                continue;
            }
            let topology = topology(outage.schedule);
            fs::write(&scenario, steps(outage.status, records))?;
            for _ in 0..stage.rounds {
                let seconds = run(stage, &topology, &["test", &scenario.to_string_lossy()])?;
                table.add(&row, Run::from([(Seconds, seconds)]));
            }
            if records == RECORDS {
                table.want(&row, &[(Seconds, AtMost(2.0))]);
            }
        }
    }
    Ok(table)
}

/// Returns the seconds that a successful command took.
fn run(stage: &Bench, topology: &str, words: &[&str]) -> Result<f64> {
    let file = stage.folder.join("scenarios-topology.toml");
    fs::write(&file, topology)?;
    let begun = now();
    let output = stage.program().args(words).arg("-f").arg(file).output()?;
    let took = now() - begun;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`{}` failed: {stdout}{stderr}",
        words.join(" ")
    );
    Ok(took.as_secs_f64())
}

/// Scripted responses never reach the URL.
fn topology(schedule: &str) -> String {
    format!(
        r#"edition = 2
app = "bench"
kafka.bootstrap = "localhost:9092"

[pipeline.orders]
source = "orders"
start = "earliest"
output = "orders.done"
handler.http.url = "http://localhost:8080/"
retry = {{ {schedule} }}
"#
    )
}

fn steps(status: u16, records: u32) -> String {
    format!(
        r#"steps = [
  {{ handler = {{ status = {status} }} }},
  {{ send = {{ key = "order-{{n}}", text = "order {{n}}", count = {records} }} }},
  {{ wait = "23h" }},
  {{ expect = {{ outputs = 0, dead-letters = 0 }} }},
  {{ handler = "ok" }},
  {{ wait = "13h" }},
  {{ expect = {{ outputs = {records}, dead-letters = 0, waiting = 0 }} }},
]
"#
    )
}
