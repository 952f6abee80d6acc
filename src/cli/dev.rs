//! `redrive dev`: runs a topology on a temporary local Kafka broker, with records from stdin.
//!
//! Every process and file belongs to a value that cleans up on drop, so each exit path is a return.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::num::NonZeroU32;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::builder::NonEmptyStringValueParser;

use crate::cli::file_flag::FileFlag;
use crate::cli::log::LogArgs;
use crate::cli::output::failure_if;
use crate::cli::pipeline_arg::PipelineArg;
use crate::cli::{pipeline_of, print_stderr};
use crate::source_topic;
use redrive_core::record::position::TopicName;
use redrive_ops::http::operations::generated_token::GeneratedToken;
use redrive_topology::environment::Process;
use redrive_topology::local::{LocalAddresses, LocalTopology};
use redrive_topology::model::{AdminListen, HandlerSpec, Pipeline, Topology};

mod broker;
mod command;
pub(super) mod handler;
mod input;
pub(super) mod interrupt;
mod outcome;
mod process_group;
mod session;
mod source;
mod tracker;
mod workers;

use broker::Broker;
use handler::Handler;
use interrupt::{Interrupt, Interrupted};
use session::Session;
use source::Source;
use workers::Workers;

/// Run the topology on a temporary local Kafka broker, with records from stdin
///
/// Needs Java 17 or later and Maven, or Docker. The first start downloads Kafka. The brokers in the
/// topology file are never contacted, and all data is deleted on exit.
///
/// Each line of stdin is the value of one record for the source topic of PIPELINE, and each committed
/// outcome is printed to stdout.
/// A line that starts with / is a redrive command, such as `/dlq ls` or `/help`. Piped input waits
/// for the outcomes of earlier records before each command and at its end.
#[derive(Debug, clap::Args)]
#[command(mut_arg("log_level", |arg| arg.default_value("warn").help(
    "Log level: error, warn, info, debug or trace. `log.level` in the topology is ignored"
)))]
pub(crate) struct DevArgs {
    #[command(flatten)]
    pipeline: PipelineArg,
    /// Topic that receives the records, for a pipeline with `sources`. Optional if `sources` is
    /// exactly one name
    #[arg(long, value_name = "TOPIC")]
    source_topic: Option<String>,
    /// Split each line into key and value at the first occurrence of this text. A line without it
    /// has no key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Partition count of the source and output topics, up to 100
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    partitions: u32,
    #[command(flatten)]
    log: LogArgs,
    /// Command that starts the handler. It is stopped on exit
    #[arg(last = true, value_name = "HANDLER_COMMAND")]
    handler: Vec<OsString>,
}

/// Invalid input (exit code 2). The text includes a hint.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct InvalidInput(pub(super) String);

pub(crate) fn run(args: &DevArgs, file: &Path, out: &mut dyn Write) -> Result<ExitCode> {
    let local = LocalTopology::load(file, &Process)?;
    match run_locally(args, &local, out) {
        // Ctrl-C is the normal end of an interactive session, but leaves a script unfinished.
        Err(error) if error.is::<Interrupted>() => Ok(failure_if(!io::stdin().is_terminal())),
        Err(error) if error.is::<InvalidInput>() => {
            print_stderr(format_args!("error: {error}"));
            Ok(ExitCode::from(2))
        }
        result => result,
    }
}

fn run_locally(args: &DevArgs, local: &LocalTopology, out: &mut dyn Write) -> Result<ExitCode> {
    let written = local.topology();
    let selected = select_pipeline(written, args.pipeline.name(written)?)?;
    let topic = source_topic::select(
        selected,
        args.source_topic.as_deref(),
        source_topic::BY_FLAG,
    )
    .map_err(InvalidInput)?;
    reject_rust_handlers(written)?;
    let interrupt = Interrupt::on_signals().context("cannot install signal handlers")?;
    // The handler starts first, so that a mistyped command fails immediately.
    // Only a consumer has to wait for the broker.
    let (server, consumer) = match selected.policy.consumer {
        Some(_) => ([].as_slice(), args.handler.as_slice()),
        None => (args.handler.as_slice(), [].as_slice()),
    };
    let mut handler = Handler::start(server, selected)?;

    let listener = reserve(written.http.listen.port())?;
    let admin_listener = match written.http.admin_listen {
        AdminListen::Off => None,
        AdminListen::IfFree(address) | AdminListen::At(address) => Some(reserve(address.port())?),
    };
    print_stderr(format_args!("starting a temporary Kafka broker"));
    let broker = Broker::create()?;
    let addresses = LocalAddresses {
        broker: broker.start(&interrupt)?,
        listen: listener.local_addr()?,
        admin_listen: admin_listener
            .as_ref()
            .map(TcpListener::local_addr)
            .transpose()?,
    };
    let file = broker.directory().join("topology.toml");
    std::fs::write(&file, local.to_toml(addresses))
        .with_context(|| format!("cannot write `{}`", file.display()))?;
    let topology = Topology::load(&file, &Process)
        .map_err(|diagnostics| anyhow::anyhow!("the local topology is invalid\n{diagnostics}"))?;
    drop(args.log.without_failed_calls().start(&topology)?);
    let partitions = NonZeroU32::new(args.partitions).unwrap_or(NonZeroU32::MIN);
    broker::create_topics(&topology, &topic, partitions)?;
    handler.start_consumer(consumer, addresses.broker)?;
    handler.wait_until_listening(&interrupt, Duration::MAX)?;

    let pipeline = pipeline_of(&topology, Some(&selected.name))?;
    let source = Source::open(&topology, pipeline, topic, partitions)?;
    drop((listener, admin_listener));
    let workers = Workers::start(&topology)?;
    let mut session = Session::new(&topology, workers, handler, interrupt, out);
    let result = session.wait_until_running().and_then(|()| {
        if let Some(topic) = pipeline.policy.return_to() {
            print_stderr(format_args!(
                "Your consumer:     each line is one of its failures, and returns through `{topic}`"
            ));
        }
        print_overview(&topology, source.topic(), addresses, &file);
        session.process_input(source, args.key_separator.clone(), &file)
    });
    let stopped = session.stop();
    result.and_then(|code| stopped.map(|()| code))
}

fn select_pipeline<'a>(topology: &'a Topology, name: Option<&str>) -> Result<&'a Pipeline> {
    if name.is_none() && topology.pipelines.len() > 1 {
        let flag = |pipeline: &Pipeline| format!("--pipeline {}", pipeline.name);
        let flags: Vec<_> = topology.pipelines.iter().map(flag).collect();
        anyhow::bail!(InvalidInput(format!(
            "this topology has {} pipelines\nhint: select the one that receives stdin: {}",
            flags.len(),
            flags.join(" or ")
        )));
    }
    Ok(pipeline_of(topology, name)?)
}

fn reject_rust_handlers(topology: &Topology) -> Result<(), InvalidInput> {
    let is_rust = |pipeline: &&Pipeline| matches!(pipeline.handler, HandlerSpec::Rust { .. });
    topology
        .pipelines
        .iter()
        .find(is_rust)
        .map_or(Ok(()), |pipeline| {
            Err(InvalidInput(format!(
                "pipeline `{}` has a Rust handler, which only your own binary contains\n\
             hint: `redrive dev` runs `handler.http`, `handler.consumer` and `handler.passthrough`",
                pipeline.name
            )))
        })
}

/// Binds `port` on the loopback interface, or a free port if that fails.
fn reserve(port: u16) -> Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .context("cannot listen on 127.0.0.1")
}

fn print_overview(topology: &Topology, topic: &TopicName, addresses: LocalAddresses, file: &Path) {
    // The admin port has everything that the other port shows.
    let console = addresses.admin_listen.and_then(|address| {
        // If there is no token, the process has logged why.
        Some(GeneratedToken::fetch(address).ok()?.link(address))
    });
    let console = console.unwrap_or_else(|| format!("http://{}/", addresses.listen));
    print_stderr(format_args!("Web UI:            {console}"));
    print_stderr(format_args!("Kafka broker:      {}", addresses.broker));
    if topology.schema_registry.is_some() {
        print_stderr(format_args!(
            "Schema registry:   the one in your topology file, not a temporary one"
        ));
    }
    print_stderr(format_args!(
        "Another terminal:  redrive{} dlq ls",
        FileFlag(Some(file))
    ));
    print_stderr(format_args!(
        "Ready. Each line becomes a record in `{topic}`. Type /help for commands, or press Ctrl-C to stop."
    ));
}
