//! `redrive test`: runs scenario files, with a new handler process for each.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::cli::check::OutputFormat;
use crate::cli::context::json_line;
use crate::cli::dev::InvalidInput;
use crate::cli::dev::handler::{Handler, loopback_addresses};
use crate::cli::dev::interrupt::{Interrupt, POLL_INTERVAL};
use crate::cli::print_stderr;
use crate::scenario::{self, Mode, Report, Scenario};
use redrive_telemetry::meter::Meter;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};

/// A handler command may have to compile its program first.
const START_LIMIT: Duration = Duration::from_secs(300);

/// Run scenarios against the real engine in virtual time, without Kafka
///
/// A scenario is a TOML file that sends records, makes the handler fail, lets time pass, and states
/// the expected calls, outputs and dead letters. Without a handler command and without --live,
/// responses are scripted and nothing is called.
///
/// Exits with 0 if all scenarios pass, 1 if one fails, and 2 for invalid input.
#[derive(Debug, clap::Args)]
pub(crate) struct TestArgs {
    /// Scenario files, or directories of them [default: `scenarios` beside the topology]
    #[arg(value_name = "FILES", value_hint = clap::ValueHint::AnyPath)]
    scenarios: Vec<PathBuf>,
    /// Call the handler that already runs at the topology's URL. Its side effects are real
    #[arg(long, conflicts_with = "handler")]
    live: bool,
    /// Also write the results to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Output format; `json` prints one object per line
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
    /// Command that starts the handler. It is started again for each scenario
    #[arg(last = true, value_name = "HANDLER_COMMAND")]
    handler: Vec<OsString>,
}

pub(crate) fn run(args: &TestArgs, file: &Path, out: &mut dyn Write) -> Result<ExitCode> {
    // First, so that no error leaves the results of an earlier run.
    let junit = args.junit.as_deref().map(create_junit).transpose()?;
    let topology = Topology::load_pipelines(file, &Process)?;
    let paths = match args.scenarios.as_slice() {
        [] => &[file.with_file_name("scenarios")],
        given => given,
    };
    let scenarios = match scenario::load_all(paths, &topology) {
        Ok(scenarios) => scenarios,
        Err(error) => {
            print_stderr(format_args!("error: {error}"));
            return Ok(ExitCode::from(2));
        }
    };
    if !args.handler.is_empty() {
        for scenario in &scenarios {
            require_local_handler(&scenario.pipeline)?;
        }
    }
    let interrupt = Interrupt::on_signals().context("cannot install signal handlers")?;
    let mut reports = Vec::new();
    // A reader that closes stdout must not turn failed scenarios into exit code 0.
    let mut printed = Ok(());
    let meter = Meter::start(scenarios.len(), "scenarios");
    for scenario in scenarios {
        let report = run_scenario(args, scenario, &interrupt)?;
        meter.add(1);
        printed = printed.and_then(|()| match args.output {
            OutputFormat::Json => json_line(out, &report),
            OutputFormat::Text => write!(out, "{report}"),
        });
        reports.push(report);
    }
    if args.output == OutputFormat::Text {
        printed = printed.and_then(|()| writeln!(out, "{}", scenario::summary(&reports)));
    }
    if let Some(mut junit) = junit {
        let written = junit.write_all(scenario::junit(&reports).as_bytes());
        written.context("cannot write the JUnit file")?;
    }
    let failures = reports.iter().filter_map(|report| report.failure.as_ref());
    match failures.map(|failure| failure.invalid).max() {
        Some(true) => Ok(ExitCode::from(2)),
        Some(false) => Ok(ExitCode::FAILURE),
        None => Ok(printed.map(|()| ExitCode::SUCCESS)?),
    }
}

fn create_junit(path: &Path) -> Result<File, InvalidInput> {
    let invalid = |why: String| {
        let hint = "--junit takes the XML file to write, in a directory that exists";
        InvalidInput(format!(
            "cannot write `{}`: {why}\nhint: {hint}",
            path.display()
        ))
    };
    // As in `--junit scenarios/*.toml`.
    if path.extension().is_some_and(|end| end == "toml") {
        return Err(invalid("it is named like a scenario".to_owned()));
    }
    File::create(path).map_err(|error| invalid(error.to_string()))
}

/// With a handler command, only that process may be called.
fn require_local_handler(pipeline: &Pipeline) -> Result<(), InvalidInput> {
    let mut urls = pipeline
        .handler
        .http()
        .into_iter()
        .flat_map(|http| http.urls());
    match urls.find(|url| loopback_addresses(&url.plain).is_empty()) {
        None => Ok(()),
        Some(url) => Err(InvalidInput(format!(
            "pipeline `{}` calls `{url}`, which is not on this machine\nhint: use a URL on localhost \
             with a handler command, for example through `{{ env = \"…\" }}`; --live calls any URL",
            pipeline.name
        ))),
    }
}

fn run_scenario(args: &TestArgs, scenario: Scenario, interrupt: &Interrupt) -> Result<Report> {
    let mode = if args.live || !args.handler.is_empty() {
        Mode::Live
    } else {
        Mode::Scripted
    };
    let mut handler = Handler::start(&args.handler, &scenario.pipeline)?;
    if matches!(mode, Mode::Live) {
        handler.wait_until_listening(interrupt, START_LIMIT)?;
    }
    // On another thread, so that a signal need not wait for the end of a call.
    let runtime = scenario::runtime().context("cannot start the async runtime")?;
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || drop(sender.send(scenario::run_one(&scenario, mode, &runtime))));
    let mut report = loop {
        interrupt.check()?;
        match receiver.recv_timeout(POLL_INTERVAL) {
            Ok(report) => break report,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => bail!("the scenario has panicked"),
        }
    };
    if let Err(error) = handler.check() {
        report.fail(&error.to_string());
    }
    Ok(report)
}
