//! `redrive trace`: prints the timeline and the verdict of each record with a key or an id.

use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::process::ExitCode;

use anyhow::Result;
use serde::Serialize;

use crate::cli::context::{DlqCommonArgs, DlqContext, pipeline_name, time};
use crate::cli::dlq::show::print_timeline;
use crate::cli::file_flag::FileFlag;
use crate::cli::lag::report::reports;
use crate::cli::output::{enclosed, prefixed};
use crate::cli::print_stderr;
use crate::cli::table::escape_control;
use crate::source_topic::reads;
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::case::CaseId;
use redrive_core::record::position::Origin;
use redrive_core::record::unique_id;
use redrive_core::redact::Redacted;
use redrive_ops::dlq::details::TimelineEntry;
use redrive_ops::dlq::filter::time_of;
use redrive_ops::error::DlqError;
use redrive_ops::lag::task_list::named;
use redrive_ops::search::{
    self, Coverage, TopicCoverage, TraceRequest, TraceSubject, TracedRecord, Verdict,
};
use redrive_ops::sources::parse_source_topic;
use redrive_telemetry::blocked::BlockedBy;
use redrive_topology::model::{Pipeline, Topology};

/// Find records by key or id, and show what happened to each
#[derive(Debug, clap::Args)]
pub(crate) struct TraceArgs {
    /// Pipeline name (same as --pipeline). Can be omitted before a search term
    #[arg(value_name = "PIPELINE")]
    first: Option<String>,
    /// A key, an operation id, the `redrive-event-id` header, e.g. orders/3/17-9f86d081884c7d65, or an
    /// origin, e.g. orders/3/17
    #[arg(value_name = "VALUE", group = "subject")]
    second: Option<String>,
    /// Find the records with this key, as text or as base64:…
    #[arg(long, group = "subject", allow_hyphen_values = true)]
    key: Option<String>,
    /// Find the records with this operation id (`Idempotency-Key`)
    #[arg(long, value_name = "ID", group = "subject")]
    operation_id: Option<String>,
    /// Only records of this source topic: a name, or a glob like 'db.public.*'
    #[arg(long, value_name = "TOPIC")]
    source_topic: Option<String>,
    /// Only records of this tenant; '' for records without one
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Start reading at this age (2h) or time ('2026-05-01 03:00', UTC unless it has an offset)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show at most this many records, the newest
    #[arg(long, value_name = "COUNT", default_value = "20")]
    limit: NonZeroUsize,
    #[command(flatten)]
    common: DlqCommonArgs,
}

/// One line of JSON output. Only the last line of a record has the verdict.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    entry: &'a TimelineEntry,
    origin: Option<&'a str>,
    source_topic: &'a str,
    tenant: Option<&'a Redacted>,
    verdict: Option<Verdict>,
    verdict_detail: Option<&'a str>,
}

/// The exit code is 1 if no record is found.
pub(crate) fn run(
    args: &TraceArgs,
    topology: &Topology,
    file: FileFlag<'_>,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let (pipeline, subject) = args.pipeline_and_subject()?;
    let chosen = pipeline.cloned();
    args.common
        .for_each(topology, chosen.as_slice(), file, out, |context, out| {
            run_in(args, subject.clone(), topology, context, out)
        })
}

fn run_in(
    args: &TraceArgs,
    subject: TraceSubject,
    topology: &Topology,
    context: &DlqContext,
    out: &mut dyn Write,
) -> Result<ExitCode> {
    let since = args.since.as_deref();
    let since = since.map(|text| time_of("since", text, context.client.now()));
    let request = TraceRequest {
        subject,
        source_topic: parse_source_topic(args.source_topic.as_deref())?,
        tenant: args.tenant.as_deref().map(Tenant::from),
        since: since.transpose()?,
        limit: args.limit.get(),
    };
    let trace = search::trace(&context.client, &request)?;
    context.warn();
    print_coverage(&trace.coverage);
    let (what, flag, text) = match &request.subject {
        TraceSubject::EventId(id) if Origin::read(id).is_some() => ("event id", "origin", id),
        TraceSubject::EventId(id) => ("event id", "event-id", id),
        TraceSubject::OperationId(id) => ("operation id", "operation-id", id),
        TraceSubject::Key(key) => ("key", "key", key),
        TraceSubject::Any(text) => ("key, event id or operation id", "key", text),
    };
    let redactor = context.client.redactor();
    if trace.records.is_empty() {
        if matches!(request.subject, TraceSubject::EventId(_)) && text.parse::<CaseId>().is_ok() {
            let show = context.command("dlq show", std::slice::from_ref(text));
            return Err(DlqError::NotFound(format!(
                "nothing matches: that is a case id, not an event id\nhint: {show}"
            ))
            .into());
        }
        let pipeline = context.client.pipeline();
        // The error repeats a part of the id, so a masked one is left out.
        let id = (matches!(request.subject, TraceSubject::EventId(_))
            && redactor.condition(flag, text).to_string() == *text)
            .then_some(text.as_str());
        if let Some(topic) = unread_topic(pipeline, args.source_topic.as_deref(), id) {
            return Err(DlqError::NotFound(format!(
                "nothing matches: pipeline `{}` does not read the source topic `{}`\n\
                 hint: `redrive topics plan{}` lists the topics that it reads",
                pipeline.name,
                topic.escape_debug(),
                context.file_flag,
            ))
            .into());
        }
        let range = prefixed(" since ", request.since.map(|at| at.to_rfc3339()));
        let topic = enclosed(" of `", args.source_topic.as_ref(), "`");
        let shown = redactor.condition(flag, text);
        let what = format!("record{topic}{range} has the {what} `{shown}`");
        if let TraceSubject::EventId(_) = request.subject
            && let Some(key) = redactor.suggested_argument("key", text)
        {
            let by_key = context.command("trace", &[key.into()]);
            let message = format!("nothing matches: no {what}\nhint: if that is a key: {by_key}");
            return Err(DlqError::NotFound(message).into());
        }
        return Err(context.nothing(&what, "dlq ls --state any"));
    }
    for (index, record) in trace.records.iter().enumerate() {
        if context.is_json() {
            print_json(out, record, context)?;
        } else {
            out.write_all(if index > 0 { b"\n" } else { b"" })?;
            if let Some(tenant) = &record.tenant {
                writeln!(out, "tenant: {}", escape_control(tenant.as_str()))?;
            }
            print_timeline(out, &record.timeline)?;
            writeln!(out, "verdict: {}", escape_control(&record.detail))?;
        }
    }
    if trace.has_older {
        print_stderr(format_args!(
            "older records also match\nhint: raise --limit"
        ));
    }
    let has = |verdict| trace.records.iter().any(|record| record.verdict == verdict);
    if has(Verdict::NotYetHandled) {
        print_unsettled(topology, context.client.pipeline());
    }
    let next = [
        (Verdict::Dead, "dlq ls --state any"),
        (Verdict::Waiting, "pending ls"),
    ];
    if let Some((verdict, command)) = next.into_iter().find(|(verdict, _)| has(*verdict)) {
        let typed = if matches!(request.subject, TraceSubject::Any(_)) {
            None
        } else {
            redactor.suggested_argument(flag, text)
        };
        // An origin is never masked, and selects the record whatever has matched.
        let mut records = trace.records.iter().rev();
        let newest = records.find(|record| record.verdict == verdict);
        let by_origin = newest
            .and_then(|record| redactor.suggested_argument("origin", record.origin.as_ref()?));
        let topic = args.source_topic.as_ref();
        let topic = topic.and_then(|topic| redactor.suggested_argument("source-topic", topic));
        let words = typed.or(by_origin).into_iter().chain(topic);
        context.next(out, command, &Vec::from_iter(words.map(String::from)))?;
    }
    Ok(ExitCode::SUCCESS)
}

impl TraceArgs {
    fn pipeline_and_subject(&self) -> Result<(Option<&String>, TraceSubject), DlqError> {
        let subject = self
            .second
            .as_deref()
            .map(subject_of)
            .or_else(|| self.key.clone().map(TraceSubject::Key))
            .or_else(|| self.operation_id.clone().map(TraceSubject::OperationId));
        let problem = match (&self.first, subject) {
            (Some(id), None) => return Ok((None, subject_of(id))),
            (None, None) => "nothing to search for",
            (Some(word), Some(_)) if pipeline_name(word).is_err() => "more than one search term",
            (pipeline, Some(subject)) => return Ok((pipeline.as_ref(), subject)),
        };
        Err(DlqError::Input(format!(
            "{problem}\nhint: pass one of a value, --key KEY and --operation-id ID"
        )))
    }
}

/// An id that names a position is found without reading the whole source.
fn subject_of(text: &str) -> TraceSubject {
    let is_position = Origin::read(text).is_some() || text.parse::<CaseId>().is_ok();
    if is_position || unique_id::origin_in(text).is_some() {
        TraceSubject::EventId(text.to_owned())
    } else {
        TraceSubject::Any(text.to_owned())
    }
}

/// The topic that `--source-topic` or an event id names, if the pipeline does not read it.
fn unread_topic(pipeline: &Pipeline, selected: Option<&str>, id: Option<&str>) -> Option<String> {
    // A default event id is an origin with a hash after it.
    let origin =
        id.and_then(|id| Origin::read(id).or_else(|| Origin::read(id.rsplit_once('-')?.0)));
    // A position in the input topic also finds a record.
    let origin = origin.filter(|origin| origin.topic != pipeline.source);
    let name = selected.filter(|pattern| !pattern.contains('*'));
    let mut topics = name
        .into_iter()
        .chain(origin.as_ref().map(|origin| origin.topic.as_str()));
    topics
        .find(|topic| !reads(pipeline, topic))
        .map(str::to_owned)
}

/// Only the workers know why a record waits for another topology. The verdict holds without them.
fn print_unsettled(topology: &Topology, pipeline: &Pipeline) {
    let reports = reports(topology, std::slice::from_ref(pipeline));
    let lag = reports.ok().and_then(|mut reports| reports.next());
    let pipelines = lag.iter().flat_map(|lag| &lag.pipelines);
    for blocked in pipelines.flat_map(|pipeline| &pipeline.blocked) {
        if blocked.by == BlockedBy::Topology.as_str() {
            let (tasks, why) = (named(&blocked.tasks), escape_control(&blocked.why));
            print_stderr(format_args!("note: {tasks}: {why}"));
        }
    }
}

fn print_coverage(coverage: &Coverage) {
    let offsets: u64 = coverage.topics.iter().map(|topic| topic.read).sum();
    let since = coverage
        .since
        .map_or("the oldest retained record".to_owned(), time);
    print_stderr(format_args!(
        "searched {offsets} offsets of {} topics, from {since} to {}",
        coverage.topics.len(),
        time(coverage.until)
    ));
    for TopicCoverage { topic, error, .. } in coverage.incomplete() {
        let error = error.as_deref().unwrap_or_default();
        print_stderr(format_args!("warning: cannot read `{topic}`: {error}"));
    }
}

fn print_json(out: &mut dyn Write, record: &TracedRecord, context: &DlqContext) -> io::Result<()> {
    for (number, entry) in (1..).zip(&record.timeline) {
        let is_last = number == record.timeline.len();
        let line = Line {
            entry,
            origin: record.origin.as_deref(),
            source_topic: &record.source_topic,
            tenant: record.tenant.as_ref(),
            verdict: is_last.then_some(record.verdict),
            verdict_detail: is_last.then_some(&record.detail),
        };
        context.json_row(out, &line)?;
    }
    Ok(())
}
