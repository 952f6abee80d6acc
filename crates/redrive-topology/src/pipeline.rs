//! Parses `[pipeline.NAME]`.

use std::collections::BTreeMap;
use std::time::Duration;

use toml::de::DeValue;

use crate::code::Code;
use crate::dead_letter;
use crate::failure::Rules;
use crate::handler;
use crate::keys;
use crate::limits::{self, Member};
use crate::model::{Format, HandlerSpec, Pipeline, PipelineSettings, Protocol, Start};
use crate::name::{check_part, header, topic};
use crate::order::Order;
use crate::parser::{Place, Read, Reading};
use crate::payload::{self, HasRegistry};
use crate::retry::Retry;
use crate::section::{Field, Section};
use crate::source::source;
use crate::timestamp;
use crate::timestamp::Moment;
use crate::topics::{self, CENTURY, Named};
use crate::value::{Told, or};
use crate::workers::{self, StaticMembership};
use redrive_core::options::{DefaultId, Options};
use redrive_core::policy::{FailurePolicy, IdentityPolicy, Outputs, Policy};
use redrive_core::position::TopicName;
use redrive_core::record::HeaderName;

/// A possibly incomplete pipeline, with the file positions of its topics.
pub(crate) struct Draft {
    pub(crate) name: String,
    pub(crate) source: Read<Named>,
    pub(crate) outputs: Vec<Named>,
    pub(crate) stale_output: Option<Named>,
    pub(crate) own: Vec<Named>,
    pub(crate) member: Option<Member>,
    pub(crate) pipeline: Read<Pipeline>,
    pub(crate) settings: PipelineSettings,
}

impl Draft {
    /// Returns the user topics that the pipeline writes, each with its role.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&'static str, &Named)> {
        let outputs = self.outputs.iter().map(|topic| ("output", topic));
        outputs.chain(
            self.stale_output
                .iter()
                .map(|topic| ("stale output", topic)),
        )
    }
}

/// Parses one pipeline. If `app` is invalid, its topics get no names. If `protocol` is `None`,
/// protocol-specific checks are skipped.
pub(crate) fn read(
    reading: &Reading<'_>,
    field: &Field<'_>,
    defaults: &Section<'_>,
    app: Read<&str>,
    protocol: Option<Protocol>,
    registry: HasRegistry,
) -> Read<Draft> {
    let section = field
        .section(reading, keys::PIPELINE)?
        .with_defaults(defaults);
    let name = field.name.to_owned();
    let named = check_part(reading, &field.key_at, "a pipeline", &name);
    let group = app.and_then(|app| named.map(|()| format!("{app}.{name}")));

    let source = section.required(reading, "source", "source = \"…\"");
    let source = source.and_then(|field| named_topic(reading, &field));
    let start = section.required(reading, "start", "start = \"latest\"");
    let start = start.and_then(|field| read_start(reading, &field, group.as_deref().ok()));
    let output = or(section.field("output"), None, |field| {
        named_topic(reading, &field).map(Some)
    });
    let handler = handler::read(reading, &section);
    let named_outputs = outputs(reading, &section, &handler);
    let decode = payload::format(reading, &section, "decode");
    let payload = payload::read(
        reading,
        &section,
        decode,
        output.as_ref().map(|output| &output.name),
        registry,
    );
    let (identity, default_id) = identity(
        reading,
        &section,
        decode,
        group.as_deref().unwrap_or_default(),
    );
    let order = Order::read(reading, &section, decode);
    let mut retry = Retry::read(reading, &section);
    retry.check_tiers_for(reading, &order.policy.guard);
    if handler
        .as_ref()
        .is_ok_and(|handler| handler.verify().is_some())
    {
        retry.verify_unknown(reading);
    }
    let rules = Rules::read(reading, &section, &retry);
    let transient = retry
        .transient_rule()
        .filter(|_| !matches!(handler, Ok(HandlerSpec::Passthrough(_))));
    let own_rules = rules
        .list
        .iter()
        .map(|placed| (placed.rule.clone(), reading.line(&placed.at)));
    let (all_rules, rule_lines) = own_rules.chain(transient.map(|rule| (rule, 0))).unzip();
    let failure = FailurePolicy {
        rules: all_rules,
        expires_after: or(section.unless_off("expires-after"), None, |field| {
            field
                .duration(reading, &(Duration::from_millis(1)..=CENTURY))
                .map(Some)
        }),
        crash_limit: retry.crash_limit,
    };
    let due = or(section.unless_off("due"), None, |field| {
        due(reading, &field, &retry).map(Some)
    });
    let (limits, breaker_counts, member) = limits::read(reading, &section);
    let (workers, flow, static_membership) = workers::read(reading, &section, protocol);
    let (http, adaptive_concurrency) = match handler {
        Ok(HandlerSpec::Http(_)) => handler::http::options(reading, &section),
        Ok(HandlerSpec::Passthrough(_) | HandlerSpec::Rust { .. }) | Err(_) => Default::default(),
    };
    let settings = PipelineSettings {
        engine: Options::default()
            .with_adaptive_concurrency(adaptive_concurrency)
            .with_breaker_counts(breaker_counts)
            .with_default_id(default_id),
        http,
        static_needs_name: static_membership == StaticMembership::IfNamed,
        skips_schema_validation: payload::skips_validation(reading, &section, decode, &payload),
    };
    let dead_letters = dead_letter::read(reading, &section);
    let mut own = Vec::new();
    let topics = topics::read(
        reading,
        &section,
        group.as_deref().map_err(|reported| *reported),
        retry.tiers.as_deref().map_err(|reported| *reported),
        &dead_letters,
        &mut own,
    );
    let handler_timeout = handler.as_ref().map_or(Duration::ZERO, handler::timeout);
    let ladder = retry.ladder(reading, handler_timeout);

    let output_topic = output.as_ref().map(|output| output.name.clone());
    let outputs: BTreeMap<String, TopicName> = named_outputs
        .iter()
        .map(|(name, topic)| (name.clone(), topic.name.clone()))
        .collect();
    let source_topic = source
        .as_ref()
        .map(|source| source.name.clone())
        .map_err(|reported| *reported);
    let pipeline = (|| {
        let (handler, source, topics) = (handler?, source_topic?, topics?);
        let policy = Policy {
            name: name.clone(),
            source: source.clone(),
            control: topics.control.name.clone(),
            replay: topics.replay.name.clone(),
            dead_letters,
            draining: Vec::new(),
            tiers: topics
                .tiers
                .iter()
                .map(|tier| tier.topic.name.clone())
                .collect(),
            outputs: Outputs {
                main: output_topic.clone(),
                named: outputs
                    .iter()
                    .map(|(name, topic)| (name.clone(), topic.clone()))
                    .collect(),
            },
            identity,
            order: order.policy,
            in_place: retry.in_place,
            ladder: ladder?,
            deadline: retry.deadline?,
            unknown: retry.unknown,
            handler_timeout,
            concurrency: handler::concurrency(&handler),
            failure,
            limits,
            due,
            flow,
        };
        Ok(Pipeline {
            name: name.clone(),
            group: group?,
            source,
            start: start?,
            output: output_topic,
            outputs,
            decode: decode?,
            payload: payload?,
            handler,
            policy,
            rule_lines,
            tiers: topics.tiers,
            retired: topics.retired,
            drained: Vec::new(),
            dead_letter: topics.dead_letter,
            state: topics.state,
            control: topics.control,
            replay: topics.replay,
            cases: topics.cases,
            topics: topics.settings,
            workers,
        })
    })();
    if let (Some(forget), Ok(pipeline)) = (&order.forget, &pipeline) {
        forget.check(reading, pipeline);
    }
    if let Ok(pipeline) = &pipeline {
        rules.check(reading, pipeline);
    }
    let outputs = output
        .into_iter()
        .chain(named_outputs.into_iter().map(|(_, topic)| topic))
        .collect();
    Ok(Draft {
        name,
        source,
        outputs,
        stale_output: order.stale_output,
        own,
        member,
        pipeline,
        settings,
    })
}

fn due(reading: &Reading<'_>, field: &Field<'_>, retry: &Retry) -> Read<HeaderName> {
    retry.need_tier(
        reading,
        Code::NeedsTiers,
        "due",
        "a record that is not due yet waits in the tiers",
    );
    let name = field.section(reading, keys::DUE)?.required(
        reading,
        "header",
        "due = { header = \"deliver-at\" }",
    )?;
    header(reading, &name.told(reading)?, None)
}

fn named_topic(reading: &Reading<'_>, field: &Field<'_>) -> Read<Named> {
    let told = field.told(reading)?;
    topic(reading, &told).map(|name| Named { name, at: told.at })
}

fn outputs(
    reading: &Reading<'_>,
    pipeline: &Section<'_>,
    handler: &Read<HandlerSpec>,
) -> Vec<(String, Named)> {
    let section = pipeline.open_section(reading, "outputs");
    if let (true, Ok(HandlerSpec::Http(_) | HandlerSpec::Passthrough(_))) =
        (section.is_present(), handler)
    {
        let message = format!("`{}` is for handlers written in Rust", section.path);
        let hint = "other handlers have one output: `output = \"…\"`";
        reading.report_with_hint(Code::OutputsNeedRust, &section.key_at, message, hint);
    }
    let named = |field: Field<'_>| {
        let topic = named_topic(reading, &field)?;
        check_part(reading, &field.key_at, "an output", field.name)
            .map(|()| (field.name.to_owned(), topic))
    };
    section
        .fields()
        .into_iter()
        .filter_map(|field| Read::ok(named(field)))
        .collect()
}

fn read_start(reading: &Reading<'_>, field: &Field<'_>, own_group: Option<&str>) -> Read<Start> {
    match field.value {
        DeValue::Datetime(moment) => start_at(reading, field, &field.at, &moment.to_string()),
        DeValue::Table(_) if !field.is_reference() => {
            let section = field.section(reading, keys::START)?;
            let told = section
                .required(reading, "group", "start = { group = \"…\" }")?
                .told(reading)?;
            check_group(reading, &told, own_group).map(|()| Start::Group(told.text))
        }
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Array(_)
        | DeValue::Table(_) => {
            let told = field.told(reading)?;
            match told.text.trim().to_ascii_lowercase().as_str() {
                "earliest" => Ok(Start::Earliest),
                "latest" => Ok(Start::Latest),
                text if text.starts_with(|c: char| c.is_ascii_digit()) => {
                    start_at(reading, field, &told.at, &told.text)
                }
                _ => {
                    let message = format!("`{}` does not accept {told}", field.path);
                    let hint = "`earliest`, `latest`, a time like `2024-05-01T00:00:00Z`, or `{ group = \"…\" }`";
                    Err(reading.report_with_hint(Code::UnknownWord, &told.at, message, hint))
                }
            }
        }
    }
}

/// Parses a start time. The zone is required, because a wrong guess would skip hours of records.
fn start_at(reading: &Reading<'_>, field: &Field<'_>, at: &Place, text: &str) -> Read<Start> {
    let cause = match timestamp::parse(text) {
        Ok(Moment::Exact(time)) => return Ok(Start::At(time)),
        Ok(Moment::AssumingUtc(_)) => "it has no time zone; add `UTC` or an offset",
        Err(cause) => cause,
    };
    let message = format!("`{}` is not a point in time: {cause}", field.path);
    Err(reading.report_with_hint(
        Code::BadTime,
        at,
        message,
        "like `2024-05-01T00:00:00Z` or `\"2024-05-01 UTC\"`",
    ))
}

fn check_group(reading: &Reading<'_>, told: &Told, own_group: Option<&str>) -> Read<()> {
    if told.text.is_empty() {
        return Err(reading.report(
            Code::BadName,
            &told.at,
            "the name of a group is never empty",
        ));
    }
    if own_group == Some(told.text.as_str()) {
        let message = format!(
            "group {told} is the pipeline's own: it would start where it has nothing committed"
        );
        return Err(reading.report(Code::BadName, &told.at, message));
    }
    Ok(())
}

fn identity(
    reading: &Reading<'_>,
    pipeline: &Section<'_>,
    values: Read<Format>,
    group: &str,
) -> (IdentityPolicy, DefaultId) {
    let section = pipeline.section(reading, "identity", keys::IDENTITY);
    let read = |key: &str, trusted: Option<&str>| {
        or(section.field(key), None, |field| {
            source(reading, &field, keys::IDENTITY_SOURCE, values, trusted).map(Some)
        })
    };
    let is_unique = or(
        section.field("default-id"),
        reading.edition.defaults().unique_ids,
        |field| field.word(reading, &[("origin", false), ("unique", true)]),
    );
    // `redrive-event-id` is the only header of an upstream redrive that can be trusted.
    let policy = IdentityPolicy {
        event_id: read("event-id", Some("redrive-event-id")),
        operation_id: read("operation-id", None),
    };
    (
        policy,
        if is_unique {
            DefaultId::Unique {
                scope: group.to_owned(),
            }
        } else {
            DefaultId::Origin
        },
    )
}
