//! `redrive try`: sends one record to the handler and prints what a worker would do next.
//!
//! The record passes through the same codec, engine and handler as in a worker. Only Kafka and the
//! clock are simulated, so this module has no rules of its own about ids, classes or retries.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;

use crate::cli::check::OutputFormat;
use crate::cli::context::json_line;
use crate::cli::output::failure_if;
use crate::cli::pipeline_arg::PipelineArg;
use crate::cli::print_stderr;
use crate::runtime::clock::Clock;
use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_core::record::class::Reason;
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::worker::data_warning::DataWarning;
use redrive_engine::Disposition;
use redrive_ops::error::DlqError;
use redrive_topology::model::{HandlerSpec, Pipeline, Topology, Unwrap};

use self::caller::{CallResult, Caller};
use self::input::{Input, InputArgs, Provenance};
use self::redact::CallRedactor;
use self::report::Report;

mod attempts;
mod caller;
mod input;
mod redact;
mod report;
mod text;

/// Send one record to the handler and show what would happen next. The handler is really called
///
/// Prints the request, the response, the failure class and the next step: an output record, a retry
/// or a dead letter. The handler's side effects are real. A call is repeated only after a rejected
/// token. `verify` is called before and after it where a worker would verify.
///
/// Writes nothing to Kafka and registers no schema. Connects to the brokers only for --offset and
/// --dead-letter.
///
/// Exits with 0 if the record would succeed or be filtered out, 1 if it would be retried or
/// dead-lettered, and 2 for invalid input.
#[derive(Debug, clap::Args)]
pub(crate) struct TryArgs {
    #[command(flatten)]
    input: InputArgs,
    /// Send the record as attempt N, as if the earlier attempts had failed with a transient error
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    attempt: u32,
    /// For a record from Kafka, show bodies and headers, except those masked by `dead-letter.mask`
    #[arg(long)]
    show_values: bool,
    #[command(flatten)]
    pipeline: PipelineArg,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

pub(crate) fn run(args: &TryArgs, topology: &Topology, out: &mut dyn Write) -> Result<ExitCode> {
    let pipeline = args.pipeline.one(topology)?;
    check_supported(args, pipeline)?;
    let clock = Clock::start();
    let input = args.input.read(topology, pipeline, clock)?;
    let mut caller = Caller::new(pipeline.clone(), input.real_topic.clone())?;
    let redaction = match (&input.provenance, args.show_values) {
        #[expect(
            clippy::disallowed_methods,
            reason = "the record is the user's own input"
        )]
        (Provenance::Flags, _) => Redaction::plain(),
        (Provenance::Source(_) | Provenance::DeadLetter(_), true) => Redaction::Masked,
        (Provenance::Source(_) | Provenance::DeadLetter(_), false) => Redaction::Hidden,
    };

    let fate = attempts::run(
        pipeline,
        &input,
        args.attempt,
        clock.now().wall,
        &mut caller,
    )?;

    let rendered = caller.render(&input.record);
    let mask = &pipeline.policy.dead_letters.mask;
    let redactor = Redactor::new(&input.record, (&rendered).into(), mask, redaction);
    let redactor = CallRedactor::new(redactor, &input.record, pipeline, caller.calls());
    let notes = notes(pipeline, &input, args.attempt, redaction, &caller);
    let mut report = Report::new(pipeline, &input, caller.calls(), &fate, &redactor, notes);
    if pipeline.payload.unwrap == Some(Unwrap::Debezium)
        && matches!(report.next, report::Next::Filter)
    {
        let note = "Debezium's heartbeats, messages, schema changes and transaction markers are \
                    always filtered";
        report.notes.push(note.to_owned());
    }
    let has_key = !matches!(&fate.kind, Some(Disposition::DeadLetter(verdict)) if verdict.reason == Reason::NoKey);
    if pipeline.policy.order.is_strict()
        && has_key
        && matches!(report.next, report::Next::DeadLetter { .. })
    {
        let note =
            "the dead letter would stop its key until its case is replayed successfully or closed";
        report.notes.push(note.to_owned());
    }
    if pipeline.tenants.is_some() && !matches!(report.next, report::Next::Filter) {
        let names = Redactor::for_tenants(&pipeline.policy, redaction);
        report.tenant = Some(names.name(caller.tenant().as_str()));
    }
    report.warnings = caller.warnings().take();
    match args.output {
        OutputFormat::Json => json_line(out, &report)?,
        OutputFormat::Text => {
            text::print(out, &report)?;
            for note in &report.notes {
                print_stderr(format_args!("note: {note}"));
            }
            for DataWarning { message, hint, .. } in &report.warnings {
                print_stderr(format_args!("warning: {message}\nhint: {hint}"));
            }
        }
    }
    Ok(failure_if(report.is_failure()))
}

fn check_supported(args: &TryArgs, pipeline: &Pipeline) -> Result<(), DlqError> {
    if let HandlerSpec::Rust { name } = &pipeline.handler {
        return Err(DlqError::Input(format!(
            "pipeline `{}` uses the Rust handler `{name}`, which this binary does not contain\n\
             hint: call the handler in a unit test, with a record from `Delivery::builder()`",
            pipeline.name
        )));
    }
    let most = pipeline.policy.schedule.most_attempts();
    if args.attempt > most {
        return Err(DlqError::Input(format!(
            "pipeline `{}` has no attempt {}\nhint: its retry schedule ends with --attempt {most}",
            pipeline.name, args.attempt
        )));
    }
    Ok(())
}

/// How this run differs from a worker's, and what to do about it.
fn notes(
    pipeline: &Pipeline,
    input: &Input,
    attempt: u32,
    redaction: Redaction,
    caller: &Caller,
) -> Vec<String> {
    let policy = &pipeline.policy;
    let was_called = !caller.calls().is_empty();
    let is_from_flags = matches!(input.provenance, Provenance::Flags);
    let was_unreachable = caller.calls().iter().any(|call| {
        matches!(&call.result, CallResult::Handled(Outcome::Failed(failure)) if failure.cause == Cause::NotSent)
    });
    let is_failure = policy.consumer.is_some()
        && attempt == 1
        && !matches!(input.provenance, Provenance::DeadLetter(_));
    let notes = [
        (
            is_failure,
            "the record is read as a failure of your consumer, without the state of earlier returns; \
             another group's failure is filtered",
        ),
        (
            is_failure && !pipeline.tiers.is_empty(),
            "--attempt 2 shows the returned record",
        ),
        (
            was_unreachable,
            "the request did not reach the handler; start it, or check `handler.http.url` and any \
             `ca-file`, `cert-file` or `proxy` that it needs",
        ),
        (
            policy.order.is_strict(),
            "earlier records of the key were not consulted; a worker might hold this record behind them",
        ),
        (
            policy.order.is_guarded(),
            "guard state and held records were not consulted; a worker might instead hold this \
             record, drop it as stale or duplicate, or dead-letter it for its version",
        ),
        (
            was_called && is_from_flags && policy.identity != Default::default(),
            "the topology reads ids from the record; an id that a real record also has gives the \
             same Idempotency-Key",
        ),
        (
            !was_called && is_from_flags && pipeline.payload.decode.has_schema(),
            "the value must be encoded as it is in Kafka; pass such bytes with --value-file",
        ),
        (
            was_called && matches!(input.provenance, Provenance::DeadLetter(_)),
            "the case is unchanged; a replay sends the record again with the same Idempotency-Key",
        ),
        (
            was_called && redaction == Redaction::Hidden,
            "bodies and header values are hidden; --show-values shows them, and calls the handler again",
        ),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies);
    notes.map(|(_, note)| note.to_owned()).collect()
}
