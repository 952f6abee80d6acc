//! Runs `wrk` with a request like redrive's.

use std::fs;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::load;
use crate::report::Figure::{CpuSecondsPerMillion, PeakRssMb, RecordsPerSecond};
use crate::report::Run;
use crate::stage::Bench;
use crate::tenants::Order;
use crate::timed_endpoint::CONCURRENCY;
use crate::tool::Tool;

/// Prints a [`Summary`] as the last line. `wrk` counts a status above 399 as an error.
const DONE: &str = r#"
function done(summary)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  local peak = io.open("/proc/self/status"):read("*a"):match("VmHWM:%s*(%d+)")
  print(string.format('{"calls":%d,"errors":%d,"seconds":%f,"cpu_seconds":%f,"peak_kib":%s}',
    summary.requests, errors, summary.duration / 1e6, os.clock(), peak))
end
"#;

#[derive(Deserialize)]
struct Summary {
    calls: f64,
    errors: u64,
    seconds: f64,
    cpu_seconds: f64,
    peak_kib: f64,
}

/// Returns the figures and the number of calls.
pub(super) fn run(stage: &Bench, url: &str, source: &str, seconds: u32) -> Result<(Run, f64)> {
    let script = stage.folder.join("wrk.lua");
    fs::write(&script, request(source)? + DONE).context("writing a script")?;
    let mut command = Tool::WRK.command()?;
    command.args(["-t1", &format!("-c{CONCURRENCY}"), &format!("-d{seconds}s")]);
    let output = command.arg("-s").arg(script).arg(url).output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let summary: Summary = serde_json::from_str(printed.lines().last().unwrap_or_default())
        .with_context(|| format!("`wrk` gave no summary: {output:?}"))?;
    let Summary { calls, errors, .. } = summary;
    ensure!(
        calls > 0.0 && errors == 0,
        "`wrk` had `{errors}` errors in `{calls}` calls\n{printed}"
    );
    let run = Run::from([
        (RecordsPerSecond, calls / summary.seconds),
        (CpuSecondsPerMillion, summary.cpu_seconds * 1e6 / calls),
        (PeakRssMb, summary.peak_kib * 1024.0 / 1e6),
    ]);
    Ok((run, calls))
}

/// Lua that sets the body and the headers of one record's call, so that nginx does the same work.
fn request(source: &str) -> Result<String> {
    let tenant = 17;
    let number = 123_417;
    let id = format!("{source}/3/20569-9f86d081884c7d65");
    let headers = [
        ("idempotency-key", id.as_str()),
        ("ce-specversion", "1.0"),
        ("ce-id", &id),
        ("ce-source", &format!("/{source}/work")),
        ("ce-type", source),
        ("ce-time", "2024-05-17T09:41:07.123Z"),
        ("redrive-key", &STANDARD.encode(load::key(number))),
        ("redrive-attempt", "1"),
        ("redrive-execution", "1"),
        ("accept", "*/*"),
        ("accept-encoding", "identity"),
        ("user-agent", concat!("redrive/", env!("CARGO_PKG_VERSION"))),
        ("content-type", "application/json"),
    ]
    .map(|(name, value)| format!("wrk.headers[{name:?}] = {value:?}\n"))
    .concat();
    let body = String::from_utf8(Order { tenant, number }.value())?;
    Ok(format!(
        "wrk.method = \"POST\"\nwrk.body = {body:?}\n{headers}"
    ))
}
