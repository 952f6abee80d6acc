//! The command line: one file per subcommand.
//!
//! Owns arguments, what is printed, and exit codes: 0 fine; 1 failed, differences found, or needs a person; 2 bad input
//! or configuration; 3 fatal client error. stdout is data, stderr is talk.

use std::fmt;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::cli::file_flag::FileFlag;
use crate::runtime::{Ended, RunError};
use redrive_core::control::LONGEST_NAME;
use redrive_kafka::admin::AdminError;
use redrive_kafka::ops::control_client::DeskError;
use redrive_ops::dlq::DlqError;
use redrive_topology::environment::Process;
use redrive_topology::model::{Pipeline, Topology};
use redrive_topology::timestamp;
use redrive_topology::timestamp::Moment;

mod args;
mod canary;
mod check;
mod context;
mod dlq;
mod escaped;
mod file_flag;
#[cfg(feature = "broker-tests")]
#[doc(hidden)]
pub mod fuzz;
mod lag;
mod log;
mod page;
mod pause;
mod pending;
mod response;
mod resume;
mod run;
mod status;
mod table;
mod topics;
mod trace;
mod version;
mod versions;

/// Exactly-once retries, delays and dead letters for Kafka
#[derive(Debug, Parser)]
#[command(name = "redrive", version, arg_required_else_help = true)]
struct Cli {
    /// The topology file
    #[arg(
        short = 'f',
        long = "file",
        value_name = "FILE",
        env = "REDRIVE_TOPOLOGY",
        global = true
    )]
    file: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(check::CheckArgs),
    Topics(topics::TopicsArgs),
    Run(run::RunArgs),
    Canary(canary::CanaryArgs),
    Lag(lag::LagArgs),
    /// Show the state of pipelines with their workers, pauses, breakers and rates. Exit code 1 where a person is needed
    Status(lag::report::SurveyArgs),
    Page(page::PageArgs),
    /// Call the handler of a pipeline no more until it is resumed, across restarts. Only says what it would ask until --yes is given
    Pause(pause::RequestArgs),
    /// Lift a pause and close open breakers. Only says what it would ask until --yes is given
    Resume(resume::ResumeArgs),
    Dlq(dlq::DlqArgs),
    Pending(pending::PendingArgs),
    Trace(trace::TraceArgs),
    Resend(Box<dlq::replay::ResendArgs>),
    Answer(response::AnswerArgs),
    Versions(versions::VersionsArgs),
    Version(version::VersionArgs),
}

/// What was typed cannot be done as it stands: exit code 2.
#[derive(Debug, thiserror::Error)]
enum BadInput {
    /// No topology file was named.
    #[error("no topology file is named\nhint: -f FILE, or REDRIVE_TOPOLOGY")]
    NoFile,
    /// What is ordered at fail points cannot be done.
    #[cfg(feature = "fail-points")]
    #[error(transparent)]
    FailPoint(#[from] redrive_kafka::fail_point::BadOrder),
    /// No pipeline has this name.
    #[error("there is no pipeline `{name}`\nhint: there are `{known}`")]
    NoPipeline {
        /// The name.
        name: String,
        /// Those that there are.
        known: String,
    },
    /// It is not said which pipeline is meant.
    #[error("which pipeline is not said\nhint: there are `{known}`")]
    WhichPipeline {
        /// Those that there are.
        known: String,
    },
    /// A range that cannot be one of this pipeline.
    #[error("range `{text}`: {why}")]
    Range {
        /// The range.
        text: String,
        /// What is wrong.
        why: String,
    },
    /// Nobody asks.
    #[error("no operator name\nhint: pass --by NAME, or set $USER")]
    Nobody,
    /// A name that no worker takes.
    #[error("`{flag}` takes 1 to {LONGEST_NAME} bytes without control characters")]
    Name {
        /// Which.
        flag: &'static str,
    },
    /// Text that is no id of a request.
    #[error("`{text}` is no id of a request\nhint: ids look like `3-18bcfe56800-00000000000000ab`")]
    NoRequest {
        /// The text.
        text: String,
    },
    /// A pipeline is to grow that keeps nothing of keys.
    #[error(
        "pipeline `{name}` has no state of keys to move\nhint: `redrive topics apply` lets its topics follow the source"
    )]
    NothingToMove {
        /// The pipeline.
        name: String,
    },
    /// What is known of keys is asked of a pipeline that keeps nothing of them.
    #[error(
        "pipeline `{name}` keeps nothing of keys\nhint: `guard` or `while-retrying = \"park\"` under [pipeline.{name}.order]"
    )]
    NoVersions {
        /// The pipeline.
        name: String,
    },
    /// A list of which it is not said what is to be in it.
    #[error("which keys are to be listed is not said\nhint: --held")]
    WhichKeys,
    /// Versions are to be skipped where none are counted.
    #[error(
        "pipeline `{name}` counts no versions\nhint: only under `guard = \"contiguous\"` does a key wait for one"
    )]
    NotCounted {
        /// The pipeline.
        name: String,
    },
    /// It is not known which task has a key.
    #[error("{what}\nhint: {hint}")]
    WhichTask {
        /// What is known of the key.
        what: String,
        /// What to do.
        hint: String,
    },
    /// Text that is no base64.
    #[error("`{text}` is no base64\nhint: leave --base64 out where the key is text")]
    NoBase64 {
        /// The text.
        text: String,
    },
    /// The log filter cannot be read.
    #[error("`{filter}` is no log level: {why}\nhint: error, warn, info, debug or trace")]
    LogLevel {
        /// The filter.
        filter: String,
        /// What is wrong.
        why: String,
    },
}

/// Does what the command line of this process asks for, and says with which code it ends.
pub fn main() -> ExitCode {
    let matches = ignoring_case(Cli::command()).get_matches();
    let Cli { file, command } =
        Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    note_assumed_zones(&matches);
    match carry_out(file.as_deref(), &command) {
        Ok(code) => code,
        Err(error) => told(&error),
    }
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
            && let Ok(Moment::AssumingUtc(time)) = timestamp::parse(text)
        {
            talk(format_args!(
                "note: --{flag} has no time zone; assuming UTC: {}",
                time.to_rfc3339()
            ));
        }
    }
    if let Some((_, inner)) = matches.subcommand() {
        note_assumed_zones(inner);
    }
}

fn carry_out(file: Option<&Path>, command: &Command) -> anyhow::Result<ExitCode> {
    let named = || file.ok_or(BadInput::NoFile);
    let out = &mut escaped::Escaped(io::stdout());
    match command {
        Command::Version(args) => version::run(*args, out),
        Command::Check(args) => check::run(named()?, args),
        Command::Topics(args) => compiled(named()?, |topology| topics::run(args, topology, out)),
        Command::Lag(args) => compiled(named()?, |topology| {
            lag::run(args, topology, FileFlag(file), out)
        }),
        Command::Page(args) => compiled(named()?, |topology| page::run(args, topology)),
        Command::Status(args) => compiled(named()?, |topology| {
            status::run(args, topology, FileFlag(file), out)
        }),
        Command::Pause(args) => compiled(named()?, |topology| {
            pause::run(args, topology, FileFlag(file), out)
        }),
        Command::Resume(args) => compiled(named()?, |topology| {
            resume::run(args, topology, FileFlag(file), out)
        }),
        Command::Answer(args) => compiled(named()?, |topology| {
            response::run(args, topology, FileFlag(file), out)
        }),
        Command::Versions(args) => compiled(named()?, |topology| {
            versions::run(args, topology, FileFlag(file), out)
        }),
        Command::Dlq(args) => compiled(named()?, |topology| {
            dlq::run(args, topology, FileFlag(file), out)
        }),
        Command::Pending(args) => compiled(named()?, |topology| {
            pending::run(args, topology, FileFlag(file), out)
        }),
        Command::Trace(args) => compiled(named()?, |topology| {
            trace::run(args, topology, FileFlag(file), out)
        }),
        Command::Resend(args) => compiled(named()?, |topology| {
            dlq::replay::resend(args, topology, FileFlag(file), out)
        }),
        Command::Run(args) => run::run(args, named()?),
        Command::Canary(args) => compiled(named()?, |topology| canary::run(args, topology, out)),
    }
}

/// The pipeline that is meant; it need not be named where there is one.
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

/// Does something with a topology, or tells everything that is wrong with its file.
fn compiled(
    file: &Path,
    then: impl FnOnce(&Topology) -> anyhow::Result<ExitCode>,
) -> anyhow::Result<ExitCode> {
    match Topology::load(file, &Process) {
        Ok(topology) => then(&topology),
        Err(diagnostics) => {
            talk(format_args!("{diagnostics}"));
            Ok(ExitCode::from(2))
        }
    }
}

/// A line on stderr. Whether anybody reads it changes nothing of what is done.
fn talk(words: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{words}");
}

/// Tells people what went wrong, and the code that says so to scripts.
fn told(error: &anyhow::Error) -> ExitCode {
    if error
        .downcast_ref::<io::Error>()
        .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    {
        // Whoever read stdout has seen enough.
        return ExitCode::SUCCESS;
    }
    talk(format_args!("error: {}", in_words(error)));
    ExitCode::from(code(error))
}

/// The code that says to scripts what kind of error it was.
fn code(error: &anyhow::Error) -> u8 {
    if let Some(error) = error.downcast_ref::<RunError>() {
        return error.ended.code();
    }
    let desk = match error.downcast_ref::<DlqError>() {
        Some(DlqError::Input(_)) => return 2,
        Some(DlqError::Refused(_) | DlqError::NotFound(_)) => return 1,
        Some(DlqError::Kafka(error)) => Some(error),
        None => error.downcast_ref::<DeskError>(),
    };
    match desk
        .map(Ended::from)
        .or_else(|| error.downcast_ref::<AdminError>().map(Ended::from))
    {
        Some(ended) => ended.code(),
        None if error.is::<BadInput>() => 2,
        None => 1,
    }
}

/// An error and its causes on one line, their hints below.
fn in_words(error: &anyhow::Error) -> String {
    let (mut line, mut hints) = (String::new(), String::new());
    for cause in error.chain() {
        let text = cause.to_string();
        let (what, more) = text.split_once('\n').unwrap_or((&text, ""));
        // Some errors already say what lies behind them.
        if !line.contains(what) {
            line.push_str(if line.is_empty() { "" } else { ": " });
            line.push_str(what);
        }
        if !more.is_empty() && !hints.contains(more) {
            hints.push('\n');
            hints.push_str(more);
        }
    }
    line + &hints
}

#[cfg(test)]
mod tests;
