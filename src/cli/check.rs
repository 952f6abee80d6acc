//! `redrive check`: compiles and summarizes a topology file without a broker.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cli::check::footprint::TopicSummary;
use crate::cli::check::lines::Lines;
use crate::cli::per_pipeline::PerPipeline;
use crate::cli::pipeline_arg::{PipelineArg, all_by_default};
use crate::cli::progress;
use redrive_core::config::policy::Policy;
use redrive_core::failure::classify::Classified;
use redrive_core::record::class::{Class, Reason, Verdict};
use redrive_core::record::position::TopicName;
use redrive_core::retry::{self, Step};
use redrive_core::state::guard::Precision;
use redrive_core::text::count::counted;
use redrive_core::time::{Timestamp, format_duration};
use redrive_topology::diagnostic::Diagnostics;
use redrive_topology::environment::{Environment, Process};
use redrive_topology::model::{Cleanup, HandlerSpec, OwnTopic, Pipeline, Start, Topology};
use redrive_topology::size::format_size;

mod consumer;
mod explain;
mod failure;
mod footprint;
mod handler;
mod identity;
mod jobs;
mod lines;
mod login;
mod mask;
mod order;
mod payload;
mod sources;
mod unwrap;

/// Validate a topology file, and print its errors or a summary
#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("pipeline_name", all_by_default))]
pub(crate) struct CheckArgs {
    /// Explain the class, rule and retry schedule for a call result, e.g. 'status=429
    /// retry-after=90'
    ///
    /// Describe a response with status=N or success, plus code=, header.NAME= and retry-after=.
    /// Describe a missing response with timeout, cut or sent=false. Describe a failure that the
    /// handler classifies with class=, and its reason with code=. Use stage=verify for a verify
    /// call and stage=decode for a decoding failure. Add poll for the poll of a job. attempt=N and elapsed=TIME set the record's
    /// retry progress.
    #[arg(long, value_name = "PARTS")]
    explain: Option<explain::ExplainQuery>,
    #[command(flatten)]
    pipeline: PipelineArg,
    /// Partition count of the source topic, for counting the internal partitions. Repeat it as
    /// PIPELINE=N if the sources differ
    #[arg(
        long,
        value_name = "N",
        value_delimiter = ',',
        conflicts_with = "explain"
    )]
    partitions: Vec<PerPipeline>,
    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

/// A command's output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text
    Text,
    /// Machine-readable JSON
    Json,
}

/// Checks a topology file. The exit code is 0 if it compiles and 2 otherwise.
///
/// # Errors
/// Fails if stdout or stderr cannot be written, or the named pipeline does not exist.
pub(crate) fn run(file: &Path, args: &CheckArgs) -> anyhow::Result<ExitCode> {
    // Compile errors are reported below, with or without `--explain`.
    if let Some(question) = &args.explain
        && let Ok(topology) = Topology::load(file, &Process)
    {
        let pipelines = args.pipeline.or_all(&topology)?;
        explain::print(question, pipelines, args.output, &mut progress::stdout())?;
        return Ok(ExitCode::SUCCESS);
    }
    let verdict = check(
        file,
        args.output,
        &args.pipeline,
        &args.partitions,
        &Process,
        &mut progress::stdout(),
        &mut progress::stderr(),
    )?;
    Ok(match verdict {
        CheckResult::Valid => ExitCode::SUCCESS,
        CheckResult::Invalid => ExitCode::from(2),
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckResult {
    Valid,
    Invalid,
}

fn check(
    file: &Path,
    output: OutputFormat,
    pipeline: &PipelineArg,
    partitions: &[PerPipeline],
    environment: &dyn Environment,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> anyhow::Result<CheckResult> {
    let mut compiled = Topology::load(file, environment)
        .and_then(|topology| payload::checked(file, topology))
        .and_then(|topology| login::checked(file, topology));
    if let Ok(topology) = &mut compiled {
        topology.pipelines = pipeline.or_all(topology)?.to_vec();
    }
    match (compiled, output) {
        (Ok(topology), OutputFormat::Text) => {
            let topics = TopicSummary::of(&topology, partitions)?.to_text();
            write!(stdout, "{}{topics}", describe_topology(&topology))?;
            Ok(CheckResult::Valid)
        }
        (Ok(topology), OutputFormat::Json) => {
            let topics = TopicSummary::of(&topology, partitions)?;
            writeln!(stdout, "{:#}", to_json(file, &topology, &topics))?;
            Ok(CheckResult::Valid)
        }
        (Err(diagnostics), output) => {
            if output == OutputFormat::Json {
                writeln!(stdout, "{:#}", problems_to_json(file, &diagnostics))?;
            }
            writeln!(stderr, "{diagnostics}")?;
            Ok(CheckResult::Invalid)
        }
    }
}

/// A pipeline's retry schedule, assuming that handler calls take no time.
struct RetryTimeline {
    /// The waits before the second, third, … attempt.
    waits: Vec<Duration>,
    attempts: u32,
    executions: u32,
    /// From the first attempt to the last.
    longest_wait: Duration,
    /// The final dead letter reason. The deadline can expire before the schedule ends.
    ended_by: Reason,
}

impl RetryTimeline {
    fn of(pipeline: &Pipeline) -> Self {
        let policy = &pipeline.policy;
        let class = Class::Transient;
        let reason = Reason::Connect;
        let failure = Classified {
            verdict: Verdict { class, reason },
            rule: None,
            retry_after: None,
        };
        let at = |elapsed| Timestamp::from_millis(0).plus(elapsed);
        let deadline = Some(at(policy.deadline));
        let mut waits = Vec::new();
        let mut longest_wait = Duration::ZERO;
        let mut attempts = 1;
        let ended_by = loop {
            match retry::after_attempt(policy, &failure, attempts, at(longest_wait), deadline) {
                Step::Tier { wait, .. } => {
                    waits.push(wait);
                    longest_wait += wait;
                    attempts += 1;
                }
                Step::DeadLetter(reason) => break reason,
            }
        };
        let executions = attempts.saturating_mul(policy.in_place.executions);
        Self {
            waits,
            attempts,
            executions,
            longest_wait,
            ended_by,
        }
    }

    fn describe(&self, policy: &Policy, lines: &mut Lines) {
        let deadline = policy.deadline;
        let ends_early = self.ended_by == Reason::Exhausted
            && !self.waits.is_empty()
            && self.longest_wait < deadline / 2;
        let steps = self.steps();
        let reason = &self.ended_by;
        lines.add("retries", format!("{steps}, then dead letter ({reason})"));
        let attempts = counted(self.attempts, "attempt");
        let executions = counted(self.executions, "call");
        let wait = format_all_units(self.longest_wait);
        let deadline = format_duration(deadline);
        let most = format!("{attempts}, {executions}; {wait} of waiting, deadline {deadline}");
        lines.add("at most", most);
        if ends_early {
            let cost = if policy.order.holds() {
                ", while the later records of the key wait"
            } else {
                ""
            };
            let note = format!(
                "retries end after {wait}; `last-tier-repeats = \"until-deadline\"` continues them for {deadline}{cost}"
            );
            lines.add("note", note);
        }
    }

    /// `5s → 1m → 10m ×3`
    fn steps(&self) -> String {
        if self.waits.is_empty() {
            return "no tier".to_owned();
        }
        let steps = self.waits.chunk_by(PartialEq::eq).filter_map(|run| {
            let wait = format_duration(*run.first()?);
            Some(match run.len() {
                1 => wait,
                times => format!("{wait} ×{times}"),
            })
        });
        steps.collect::<Vec<_>>().join(" → ")
    }
}

fn describe_topology(topology: &Topology) -> String {
    let mut text = format!(
        "app {}, brokers {}, probes and metrics at {}\n",
        topology.app,
        topology.kafka.bootstrap.join(" "),
        topology.http.listen
    );
    if let Some(bytes) = topology.memory_budget {
        text.push_str(&format!(
            "memory budget {} per process\n",
            format_size(bytes)
        ));
    }
    text.extend(
        topology
            .schema_registry
            .as_deref()
            .map(payload::describe_registry),
    );
    for pipeline in &topology.pipelines {
        text.push_str(&format!("\n{}\n", describe_pipeline(pipeline)));
    }
    text
}

fn describe_pipeline(pipeline: &Pipeline) -> Lines {
    let policy = &pipeline.policy;
    let mut lines = Lines::new(&pipeline.name);
    let start = start(pipeline);
    lines.add("group", format!("{}, starts at {start}", pipeline.group));
    lines.add_each("first name", policy.renamed_from.as_ref());
    let mut handler = describe_handler(pipeline);
    if policy.adaptive_concurrency {
        handler.push_str(" at most (adaptive)");
    }
    lines.add("handler", handler);
    handler::describe(pipeline, &mut lines);
    jobs::describe(pipeline, &mut lines);
    sources::describe(pipeline, &mut lines);
    payload::describe(&pipeline.payload, &mut lines);
    let kept = |topic: &OwnTopic, is_trimmed: bool| {
        own_topic(topic)
            + if is_trimmed {
                ", longer if unfinished"
            } else {
                ""
            }
    };
    let follows_source = pipeline.topics.inherited.retention;
    for tier in &pipeline.tiers {
        lines.add(&tier.label, kept(&tier.topic, follows_source));
    }
    let keeps_cases = !policy.dead_letters.open_cases_expire;
    lines.add("dlq", kept(&pipeline.dead_letter, keeps_cases));
    mask::describe(&policy.dead_letters.mask, &mut lines);
    lines.add("replay", kept(&pipeline.replay, follows_source));
    lines.add("state", own_topic(&pipeline.state));
    consumer::describe(pipeline, &mut lines);
    if policy.consumer.is_none() {
        lines.add_each("output", pipeline.output());
    }
    for (name, output) in &policy.outputs.named {
        lines.add("output", format!("{output} ({name})"));
    }
    lines.add_each("stale-output", policy.order.stale_output());
    lines.add("order", order::describe(&policy.order));
    if policy.version_precision == Precision::Microseconds {
        lines.add("versions", "timestamps are compared in microseconds");
    }
    lines.add_each("forgets", order::describe_expiry(&policy.order));
    lines.add_each("warning", order::warning(&policy.order));
    lines.add("ids", identity::describe(pipeline.id_basis()));
    RetryTimeline::of(pipeline).describe(policy, &mut lines);
    failure::describe(pipeline, &mut lines);
    lines
}

fn start(pipeline: &Pipeline) -> String {
    match &pipeline.start {
        Start::Earliest => "earliest".to_owned(),
        Start::Latest => "latest".to_owned(),
        Start::At(time) => format!("{time} ms since 1970"),
        Start::Group(groups) => match groups.as_slice() {
            [group] => format!("the offsets of group {group}"),
            _ => format!("the offsets of groups {}", groups.join(", ")),
        },
    }
}

fn describe_handler(pipeline: &Pipeline) -> String {
    if let Some(text) = consumer::describe_handler(pipeline) {
        return text;
    }
    let handler = match &pipeline.handler {
        HandlerSpec::Http(http) => format!("POST {}", http.url),
        HandlerSpec::Passthrough(passthrough) => {
            format!("passthrough, failure rules: {}", passthrough.fail.len())
        }
        HandlerSpec::Rust { name } => format!("{name}, written in Rust"),
    };
    let Some(concurrency) = pipeline.policy.concurrency else {
        return handler;
    };
    let timeout = format_duration(pipeline.policy.handler_timeout);
    format!("{handler}, timeout {timeout}, {concurrency} at a time")
}

fn own_topic(topic: &OwnTopic) -> String {
    match topic.cleanup {
        Cleanup::Delete(retention) => {
            format!("{}, kept {}", topic.name, format_all_units(retention))
        }
        Cleanup::Compact => format!("{}, compacted", topic.name),
        Cleanup::CompactDelete(retention) => {
            format!(
                "{}, compacted, kept {}",
                topic.name,
                format_all_units(retention)
            )
        }
    }
}

/// Formats a duration with all its units, e.g. `7d 5s`.
fn format_all_units(time: Duration) -> String {
    const UNITS: [u64; 5] = [86_400_000, 3_600_000, 60_000, 1_000, 1];
    let mut rest = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let mut words = Vec::new();
    for unit in UNITS {
        let whole = rest - rest % unit;
        if whole > 0 {
            // `whole` is below the next larger unit, so it is formatted in this unit.
            words.push(format_duration(Duration::from_millis(whole)));
        }
        rest -= whole;
    }
    if words.is_empty() {
        format_duration(time)
    } else {
        words.join(" ")
    }
}

fn to_json(file: &Path, topology: &Topology, topics: &TopicSummary) -> Value {
    let properties = topology
        .kafka
        .properties
        .iter()
        .map(|(name, value)| (name.clone(), value.to_string().into()));
    json!({
        "file": file.display().to_string(),
        "valid": true,
        "edition": 2,
        "app": topology.app,
        "bootstrap": topology.kafka.bootstrap,
        "properties": Value::Object(properties.collect()),
        "memory_budget_bytes": topology.memory_budget,
        "listen": topology.http.listen.to_string(),
        "schema_registry": topology.schema_registry.as_ref().map(|registry| Vec::from_iter(registry.urls.iter().map(ToString::to_string))),
        "footprint": topics.to_json(),
        "pipelines": topology.pipelines.iter().map(pipeline_to_json).collect::<Vec<_>>(),
    })
}

fn pipeline_to_json(pipeline: &Pipeline) -> Value {
    let timeline = RetryTimeline::of(pipeline);
    let retention = |topic: &OwnTopic| match topic.cleanup {
        Cleanup::Delete(retention) | Cleanup::CompactDelete(retention) => {
            Some(format_duration(retention))
        }
        Cleanup::Compact => None,
    };
    let source = json!({ "lane": "source", "topic": pipeline.source.as_str() });
    let tiers = pipeline.tiers.iter().map(|tier| {
        json!({
            "lane": tier.label,
            "topic": tier.topic.name.as_str(),
            "delay": format_duration(tier.delay),
            "retention": retention(&tier.topic),
        })
    });
    let outputs = pipeline
        .policy
        .outputs
        .named
        .iter()
        .map(|(name, topic)| (name.clone(), topic.as_str().into()));
    let mut value = json!({
        "name": pipeline.name,
        "group": pipeline.group,
        "start": start(pipeline),
        "handler": describe_handler(pipeline),
        "decode": pipeline.payload.decode.as_str(),
        "payload": payload::to_json(&pipeline.payload),
        "lanes": std::iter::once(source).chain(tiers).collect::<Vec<_>>(),
        "dead_letter": {
            "topic": pipeline.dead_letter.name.as_str(),
            "retention": retention(&pipeline.dead_letter),
        },
        "state": { "topic": pipeline.state.name.as_str() },
        "replay": { "topic": pipeline.replay.name.as_str(), "retention": retention(&pipeline.replay) },
        "control": { "topic": pipeline.control.name.as_str(), "retention": retention(&pipeline.control) },
        "cases": { "topic": pipeline.cases.name.as_str(), "retention": retention(&pipeline.cases) },
        "output": pipeline.output().map(|topic| topic.as_str()),
        "outputs": Value::Object(outputs.collect()),
        "stale_output": pipeline.policy.order.stale_output().map(TopicName::as_str),
        "order": order::to_json(&pipeline.policy.order),
        "ids": identity::to_json(pipeline.id_basis()),
        "due": pipeline.policy.due.as_ref().map(|name| json!({ "header": name.as_str() })),
        "failure": failure::to_json(pipeline),
        "limits": failure::limits_to_json(&pipeline.policy.limits),
        "ladder": {
            "waits": timeline.waits.iter().copied().map(format_duration).collect::<Vec<_>>(),
            "attempts": timeline.attempts,
            "executions": timeline.executions,
            "longest_wait": format_duration(timeline.longest_wait),
            "deadline": format_duration(pipeline.policy.deadline),
            "ended_by": timeline.ended_by.to_string(),
        },
    });
    if let Some(fields) = value.as_object_mut() {
        fields.extend(sources::to_json(pipeline).map(|sources| ("sources".to_owned(), sources)));
        fields
            .extend(consumer::to_json(pipeline).map(|consumer| ("consumer".to_owned(), consumer)));
        if let Some(unwrap) = pipeline.payload.unwrap {
            fields.insert("unwrap".to_owned(), unwrap.as_str().into());
        }
        if let Some(pointer) = pipeline
            .handler
            .http()
            .and_then(|http| http.body_part.as_ref())
        {
            fields.insert("body_part".to_owned(), pointer.as_str().into());
        }
        if pipeline.policy.version_precision == Precision::Microseconds {
            fields.insert("version_precision".to_owned(), "microseconds".into());
        }
        fields.extend(jobs::to_json(pipeline).map(|value| ("accepted".to_owned(), value)));
        fields.extend(handler::to_json(pipeline).map(|(name, value)| (name.to_owned(), value)));
    }
    value
}

fn problems_to_json(file: &Path, diagnostics: &Diagnostics) -> Value {
    let problem = |diagnostic: &redrive_topology::diagnostic::Diagnostic| {
        json!({
            "code": diagnostic.code.as_str(),
            "line": diagnostic.line,
            "column": diagnostic.column,
            "message": diagnostic.message,
            "hint": diagnostic.hint,
        })
    };
    json!({
        "file": file.display().to_string(),
        "valid": false,
        "diagnostics": diagnostics.iter().map(problem).collect::<Vec<_>>(),
        "truncated": diagnostics.is_truncated(),
    })
}

#[cfg(test)]
mod tests;
