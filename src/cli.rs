//! The command line: one file per subcommand.
//!
//! This module owns the arguments, the output and the exit codes: 0 success; 1 failed, differences
//! found, or needs attention; 2 invalid input or configuration; 3 fatal client error. Data goes to
//! stdout and diagnostics go to stderr.

use std::io;
use std::iter;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

#[cfg(feature = "fail-points")]
use crate::cli::fail_points::arm_fail_points;
use crate::cli::file_flag::FileFlag;
use crate::cli::notes::print_stderr;
use crate::cli::progress::Progress;
use crate::runtime::{Ended, RunError};
use redrive_core::operator::control::LONGEST_NAME;
use redrive_ops::failure::FailureKind;
use redrive_telemetry::event::acl_hint;
use redrive_topology::diagnostic::Diagnostics;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use redrive_topology::timestamp;
use redrive_topology::timestamp::ParsedTimestamp;

mod acls;
mod args;
mod canary;
mod check;
mod completions;
mod context;
mod dev;
mod dlq;
mod doctor;
mod each_pipeline;
mod escaped;
#[cfg(feature = "fail-points")]
mod fail_points;
mod failover;
mod fields;
mod file_flag;
mod help;
mod init;
mod lag;
mod log;
mod manifest;
mod notes;
mod output;
mod page;
mod pause;
mod pending;
mod per_pipeline;
mod pipeline_arg;
mod progress;
mod repair;
mod response;
mod resume;
mod run;
mod schema;
mod sign_in;
mod status;
mod table;
mod tenants;
mod test;
mod topics;
mod trace;
mod try_record;
mod value_file;
mod version;
mod versions;
mod write_header;

/// Exactly-once retries, delays and dead letters for Kafka
#[derive(Debug, Parser)]
#[command(name = "redrive", version, arg_required_else_help = true, help_template = help::template())]
struct Cli {
    /// Path to the topology file
    #[arg(
        short = 'f',
        long = "file",
        value_name = "FILE",
        value_hint = clap::ValueHint::FilePath,
        env = "REDRIVE_TOPOLOGY",
        global = true
    )]
    file: Option<PathBuf>,
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    Init(init::InitArgs),
    Try(Box<try_record::TryArgs>),
    Test(test::TestArgs),
    Dev(dev::DevArgs),
    Check(check::CheckArgs),
    Topics(topics::TopicsArgs),
    Acls(acls::AclsArgs),
    Run(run::RunArgs),
    Doctor(doctor::DoctorArgs),
    Canary(canary::CanaryArgs),
    Lag(lag::LagArgs),
    /// Show what is wrong and who is affected, and each pipeline's state. Exits with 1 for a
    /// critical problem
    Status(status::StatusArgs),
    Page(page::PageArgs),
    SignIn(sign_in::SignInArgs),
    /// Pause handler calls until the pipeline is resumed, even across restarts. Dry run without
    /// --yes
    Pause(pause::PauseArgs),
    /// Resume a paused pipeline and close open circuit breakers. Dry run without --yes
    Resume(resume::ResumeArgs),
    Dlq(dlq::DlqArgs),
    Pending(pending::PendingArgs),
    Trace(trace::TraceArgs),
    Resend(Box<dlq::replay::ResendArgs>),
    Answer(response::AnswerArgs),
    Versions(versions::VersionsArgs),
    Failover(failover::FailoverArgs),
    /// Handle the records of a torn transaction again, which unblocks its tasks. Dry run without --yes.
    /// Exits with 1 if a task is still torn
    Repair(pause::PipelineRequestArgs),
    Schema(schema::SchemaArgs),
    Completions(completions::CompletionsArgs),
    Version(version::VersionArgs),
}

/// Invalid command-line input (exit code 2).
#[derive(Debug, thiserror::Error)]
enum BadInput {
    #[error("no topology file given\nhint: pass -f FILE, or set REDRIVE_TOPOLOGY")]
    NoFile,
    #[error(
        "`init` does not take -f; nothing was written\nhint: pass a directory as DIR, and `init` writes DIR/topology.toml"
    )]
    InitWithFile,
    #[cfg(feature = "fail-points")]
    #[error(transparent)]
    FailPoint(Box<dyn std::error::Error + Send + Sync>),
    #[error("there is no pipeline `{name}`\nhint: available pipelines: `{known}`")]
    NoPipeline { name: String, known: String },
    #[error("cannot tell which pipeline is meant\nhint: name exactly one of `{known}`")]
    WhichPipeline { known: String },
    #[error("range `{text}`: {why}")]
    Range { text: String, why: String },
    #[error("no operator name\nhint: pass --by NAME, or set $USER")]
    Nobody,
    /// A name that workers would reject.
    #[error("`{flag}` takes 1 to {LONGEST_NAME} bytes without control characters")]
    Name { flag: &'static str },
    #[error("`{text}` is not a request id\nhint: ids look like `3-18bcfe56800-00000000000000ab`")]
    NoRequest { text: String },
    /// `versions` was run on a pipeline without per-key state.
    #[error(
        "pipeline `{name}` has no per-key state\nhint: its `order` is `\"none\"`; `redrive trace --key KEY` shows the records of a key"
    )]
    NoVersions { name: String },
    /// `versions ls` was run without `--held`.
    #[error("no keys selected\nhint: pass --held")]
    WhichKeys,
    /// A flag's value does not fit the topology or the other flags.
    #[error("{what}\nhint: {hint}")]
    Flag { what: String, hint: String },
    #[error("`{filter}` is not a valid log level: {why}\nhint: error, warn, info, debug or trace")]
    LogLevel { filter: String, why: String },
}

/// Runs the `redrive` command with the arguments of this process, and returns its exit code.
///
/// The `redrive` binary calls this. It knows no Rust handlers: to run those, call
/// [`run`](crate::run()).
pub fn run_cli() -> ExitCode {
    let matches = ignoring_case(Cli::command()).get_matches();
    let Cli { file, command } =
        Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    note_assumed_zones(&matches);
    crate::runtime::open_files::raise_limit();
    // Only the flag is refused: a shell may export REDRIVE_TOPOLOGY for the other commands.
    if matches!(command, CliCommand::Init(_))
        && matches.value_source("file") == Some(ValueSource::CommandLine)
    {
        return report_error(&BadInput::InitWithFile.into());
    }
    let is_server = matches!(
        command,
        CliCommand::Run(_) | CliCommand::Page(_) | CliCommand::Dev(_)
    );
    let _progress = (!is_server).then(|| Progress::start(command_name(&matches)));
    match dispatch(file.as_deref(), &command) {
        Ok(code) => code,
        Err(error) => report_error(&error),
    }
}

/// Like `dlq groups`.
fn command_name(matches: &ArgMatches) -> String {
    let path = iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    Vec::from_iter(path.map(|(name, _)| name)).join(" ")
}

/// Lets every flag with a list of values, such as `--output`, take them in any letter case.
fn ignoring_case(command: clap::Command) -> clap::Command {
    let relax = |arg: clap::Arg| {
        let has_list = arg.get_action().takes_values() && !arg.get_possible_values().is_empty();
        arg.ignore_case(has_list)
    };
    command.mut_args(relax).mut_subcommands(ignoring_case)
}

/// Prints how a `--since` or `--until` without a time zone is read, whichever command has it.
fn note_assumed_zones(matches: &ArgMatches) {
    for flag in ["since", "until"] {
        if let Ok(Some(text)) = matches.try_get_one::<String>(flag)
            && let Ok(ParsedTimestamp::AssumingUtc(time)) = timestamp::parse(text)
        {
            print_stderr(format_args!(
                "note: --{flag} has no time zone; assuming UTC: {}",
                time.to_rfc3339()
            ));
        }
    }
    if let Some((_, inner)) = matches.subcommand() {
        note_assumed_zones(inner);
    }
}

fn dispatch(file: Option<&Path>, command: &CliCommand) -> anyhow::Result<ExitCode> {
    let named = || file.ok_or(BadInput::NoFile);
    let topology = || anyhow::Ok(Topology::load(named()?, &Process)?);
    let flag = FileFlag(file);
    let out = &mut escaped::Escaped(progress::stdout());
    match command {
        CliCommand::Version(args) => version::run(*args, out),
        CliCommand::Init(args) => init::run(args, out),
        CliCommand::Schema(args) => schema::run(args, out),
        CliCommand::Completions(args) => completions::run(args, out),
        CliCommand::Test(args) => test::run(args, named()?, out),
        CliCommand::Dev(args) => dev::run(args, named()?, out),
        CliCommand::Try(args) => try_record::run(args, &topology()?, out),
        CliCommand::Check(args) => check::run(named()?, args),
        CliCommand::Topics(args) => topics::run(args, &topology()?, out),
        CliCommand::Acls(args) => acls::run(args, &topology()?, out),
        CliCommand::Lag(args) => lag::run(args, &topology()?, flag, out),
        CliCommand::Page(args) => page::run(args, &topology()?),
        CliCommand::SignIn(args) => sign_in::run(args, file, out),
        CliCommand::Status(args) => status::run(args, &topology()?, flag, out),
        CliCommand::Pause(args) => pause::run(args, &topology()?, flag, out),
        CliCommand::Resume(args) => resume::run(args, &topology()?, flag, out),
        CliCommand::Answer(args) => response::run(args, &topology()?, flag, out),
        CliCommand::Versions(args) => versions::run(args, &topology()?, flag, out),
        CliCommand::Dlq(args) => dlq::run(args, &topology()?, flag, out),
        CliCommand::Pending(args) => pending::run(args, &topology()?, flag, out),
        CliCommand::Trace(args) => trace::run(args, &topology()?, flag, out),
        CliCommand::Resend(args) => dlq::replay::resend(args, &topology()?, flag, out),
        CliCommand::Failover(args) => failover::run(args, &topology()?, out),
        CliCommand::Repair(args) => repair::run(args, &topology()?, flag, out),
        CliCommand::Run(args) => run::run(args, named()?),
        CliCommand::Doctor(args) => doctor::run(args, &topology()?, out),
        CliCommand::Canary(args) => canary::run(args, &topology()?, out),
    }
}

/// Finds a pipeline by name. The name is optional if the topology has only one pipeline.
fn pipeline_of<'a>(topology: &'a Topology, name: Option<&str>) -> Result<&'a Pipeline, BadInput> {
    let pipelines = &topology.pipelines;
    let known = || {
        pipelines
            .iter()
            .map(|pipeline| pipeline.name.as_str())
            .collect::<Vec<_>>()
            .join("`, `")
    };
    match (name, pipelines.as_slice()) {
        (None, [only]) => Ok(only),
        (None, _) => Err(BadInput::WhichPipeline { known: known() }),
        (Some(name), _) => {
            let found = pipelines.iter().find(|pipeline| pipeline.name == name);
            found.ok_or_else(|| BadInput::NoPipeline {
                name: name.to_owned(),
                known: known(),
            })
        }
    }
}

/// The named pipeline, or else all of them.
fn pipelines_of<'a>(
    topology: &'a Topology,
    name: Option<&str>,
) -> Result<&'a [Pipeline], BadInput> {
    match name {
        Some(_) => pipeline_of(topology, name).map(std::slice::from_ref),
        None => Ok(&topology.pipelines),
    }
}

/// Prints the error and returns its exit code.
fn report_error(error: &anyhow::Error) -> ExitCode {
    if error
        .downcast_ref::<io::Error>()
        .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    {
        // The reader closed stdout, as `head` does.
        return ExitCode::SUCCESS;
    }
    if let Some(diagnostics) = error.downcast_ref::<Diagnostics>() {
        print_stderr(format_args!("{diagnostics}"));
        return ExitCode::from(2);
    }
    print_stderr(format_args!("error: {}", format_error(error)));
    ExitCode::from(code(error))
}

/// Maps an error to its exit code.
fn code(error: &anyhow::Error) -> u8 {
    if let Some(error) = error.downcast_ref::<RunError>() {
        return error.ended.code();
    }
    match error.chain().find_map(FailureKind::of) {
        Some(kind) => Ended::of(kind).code(),
        None if error.is::<BadInput>() || error.is::<dev::InvalidInput>() => 2,
        None => 1,
    }
}

/// Formats an error and its causes on one line, with their hints below.
fn format_error(error: &anyhow::Error) -> String {
    let mut line = String::new();
    let mut hints = String::new();
    for cause in error.chain() {
        let text = cause.to_string();
        let (what, more) = text.split_once('\n').unwrap_or((&text, ""));
        // Some errors already include their cause.
        if !line.contains(what) {
            line.push_str(if line.is_empty() { "" } else { ": " });
            line.push_str(what);
        }
        if !more.is_empty() && !hints.contains(more) {
            hints.push('\n');
            hints.push_str(more);
        }
    }
    if let Some(hint) = acl_hint(&line)
        && !hints.contains("redrive acls")
    {
        hints.push_str(&format!("\nhint: {hint}"));
    }
    line + &hints
}

#[cfg(test)]
mod tests;
