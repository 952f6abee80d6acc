//! Parses `[pipeline.NAME]`.

use std::collections::BTreeMap;
use std::time::Duration;

use toml::de::DeValue;

use crate::code::Code;
use crate::dead_letter;
use crate::failure::Rules;
use crate::field_source::source;
use crate::field_source::{AVRO_KEY, HEADER_KEY, JSON_KEY};
use crate::filter::{self, Readable};
use crate::handler;
use crate::keys;
use crate::limits::{self, RateGroupMember};
use crate::model::{Format, HandlerSpec, Pipeline, Protocol, Start};
use crate::name::{check_part, header, topic};
use crate::order::OrderSection;
use crate::order::precision;
use crate::order::strict;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::payload::unwrap;
use crate::payload::{self, HasRegistry};
use crate::retry::Retry;
use crate::section::{Field, Section};
use crate::setting::{Durations, Setting, WordKey, duration, word};
use crate::shape::OFF;
use crate::shape::{Shape, TableKeys, key, required};
use crate::sources::{self, SourceDraft, SourceKind};
use crate::timestamp;
use crate::timestamp::ParsedTimestamp;
use crate::topics::{self, CENTURY, PipelineTopics, TopicRef};
use crate::value::{ResolvedString, or};
use crate::workers;
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::{
    FailurePolicy, IdentityPolicy, OrderPolicy, Outputs, OwnConsumer, Policy,
};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;

/// A possibly incomplete pipeline, with the file positions of its topics.
pub(crate) struct PipelineDraft {
    pub(crate) name: String,
    pub(crate) source: SourceDraft,
    pub(crate) outputs: Vec<TopicRef>,
    /// Whether the only output is the `return-to` of a consumer.
    pub(crate) has_consumer: bool,
    pub(crate) stale_output: Option<TopicRef>,
    pub(crate) own: Vec<TopicRef>,
    pub(crate) member: Option<RateGroupMember>,
    pub(crate) pipeline: ParseResult<Pipeline>,
}

impl PipelineDraft {
    /// Whether the pipeline reads a topic that it does not write itself.
    pub(crate) fn reads(&self, topic: &TopicName) -> bool {
        let is_listed = match &self.source.kind {
            Ok(SourceKind::One(source)) => source == topic,
            Ok(SourceKind::Many(list)) => list.contains(topic.as_str()),
            Err(_) => false,
        };
        is_listed && self.written().all(|(_, own)| own.name != *topic)
    }

    /// Returns the user topics that the pipeline writes, each with its role.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&'static str, &TopicRef)> {
        let role = if self.has_consumer {
            "return-to"
        } else {
            "output"
        };
        let outputs = self.outputs.iter().map(move |topic| (role, topic));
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
    parser: &Parser<'_>,
    field: &Field<'_>,
    defaults: &Section<'_>,
    app: ParseResult<&str>,
    protocol: Option<Protocol>,
    registry: HasRegistry,
) -> ParseResult<PipelineDraft> {
    let section = field
        .section(parser, keys::PIPELINE)?
        .with_defaults(defaults);
    let name = field.name.to_owned();
    let named = check_part(parser, &field.key_at, "a pipeline", &name);
    let group = app.and_then(|app| named.map(|()| format!("{app}.{name}")));

    let mut ends = Endpoints::read(parser, &section, group.as_deref().ok());
    let decode = payload::DECODE.try_read(parser, &section);
    let output = ends.output.as_ref().map(|output| &output.name);
    let payload = payload::read(parser, &section, decode, output, registry);
    let order = OrderSection::read(parser, &section, decode);
    let retry = read_retry(parser, &section, &ends, &order.policy);
    let rules = Rules::read(parser, &section, &retry);
    // The steps below set its other parts.
    let mut policy = base_policy(parser, &section, &ends, &order.policy, &retry, &rules);
    policy.name.clone_from(&name);
    let scope = group.as_deref().unwrap_or_default();
    (policy.identity, policy.default_id) = identity(parser, &section, decode, scope);
    let member = limits::read(parser, &section, &mut policy);
    if let Ok(handler) = &ends.handler {
        handler::set_limits(parser, &section, handler, &mut policy);
    }
    let workers = workers::read(parser, &section, protocol, &mut policy);
    let readable = Readable::of(decode, payload.as_ref().ok());
    let filter = section.field("filter");
    let filter = filter.and_then(|field| filter::read(parser, &field, readable).ok());
    let tenants = crate::tenants::read(parser, &section, readable, &mut policy);
    if let Ok(HandlerSpec::Http(http)) = &mut ends.handler {
        let readable = readable.for_routes(payload.as_ref().ok());
        handler::complete_http(parser, &section, http, readable, &retry, &mut policy);
    }
    let mut own = Vec::new();
    let topics = topics::read(
        parser,
        &section,
        group.as_deref().map_err(|reported| *reported),
        retry.tiers.as_deref().map_err(|reported| *reported),
        &policy.dead_letters,
        &ends.source,
        &mut own,
    );
    let schedule = retry.ladder(parser, policy.handler_timeout);

    let pipeline = group.and_then(|group| {
        decode?;
        policy.schedule = schedule?;
        policy.deadline = retry.deadline?;
        let topics = topics?;
        ends.connect(&topics, &group, &mut policy)?;
        let mut pipeline = Pipeline {
            app: app?.to_owned(),
            name: name.clone(),
            group,
            source: policy.source.clone(),
            start: ends.start.clone()?,
            payload: payload?,
            filter,
            tenants,
            handler: ends.handler.clone()?,
            policy,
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
        };
        complete(parser, &mut pipeline, &order, &rules);
        Ok(pipeline)
    });
    let named_outputs = ends.named_outputs.into_iter().map(|(_, topic)| topic);
    Ok(PipelineDraft {
        name,
        source: ends.source,
        outputs: ends.output.into_iter().chain(named_outputs).collect(),
        has_consumer: ends.consumer.is_some(),
        stale_output: order.stale_output,
        own,
        member,
        pipeline,
    })
}

/// Where the records of a pipeline come from, what handles them, and where the results go.
struct Endpoints {
    source: SourceDraft,
    start: ParseResult<Start>,
    handler: ParseResult<HandlerSpec>,
    consumer: Option<ParseResult<OwnConsumer>>,
    output: Option<TopicRef>,
    named_outputs: Vec<(String, TopicRef)>,
}

impl Endpoints {
    fn read(parser: &Parser<'_>, section: &Section<'_>, group: Option<&str>) -> Self {
        let handler = handler::read(parser, section);
        let consumer = handler
            .as_ref()
            .ok()
            .and_then(|_| handler::consumer::read(parser, section, group));
        let (consumer, return_to) = consumer.unzip();
        let mut source = SourceDraft::read(parser, section);
        if consumer.is_some() {
            // Only the copier can bring the next failure of a record to the task that has returned it.
            source.make_list();
        }
        let start = section.required(parser, "start", "start = \"latest\"");
        let start = start.and_then(|field| read_start(parser, &field, group, &source));
        let (output, named_outputs) = match return_to {
            Some(topic) => (topic.ok(), Vec::new()),
            None => (
                or(section.field("output"), None, |field| {
                    named_topic(parser, &field).map(Some)
                }),
                outputs(parser, section, &handler),
            ),
        };
        Self {
            source,
            start,
            handler,
            consumer,
            output,
            named_outputs,
        }
    }

    /// Gives `policy` the topics that the engine reads and writes.
    fn connect(
        &self,
        topics: &PipelineTopics,
        group: &str,
        policy: &mut Policy,
    ) -> ParseResult<()> {
        policy.consumer = self.consumer.clone().transpose()?;
        match self.source.kind.clone()? {
            SourceKind::One(topic) => policy.source = topic,
            SourceKind::Many(list) => {
                let sources = sources::settings(list, &topics.input, group, policy);
                policy.sources = Some(sources.into());
                policy.source = topics.input.name.clone();
            }
        }
        policy.control = topics.control.name.clone();
        policy.replay = topics.replay.name.clone();
        let tiers = topics.tiers.iter();
        policy.tiers = tiers.map(|tier| tier.topic.name.clone()).collect();
        let named = self.named_outputs.iter();
        let named = named.map(|(name, topic)| (name.clone(), topic.name.clone()));
        policy.outputs = Outputs {
            main: self.output.as_ref().map(|output| output.name.clone()),
            named: BTreeMap::from_iter(named).into_iter().collect(),
        };
        Ok(())
    }
}

/// Parses `retry`, and checks it and the handler against the order.
fn read_retry(
    parser: &Parser<'_>,
    section: &Section<'_>,
    ends: &Endpoints,
    order: &OrderPolicy,
) -> Retry {
    let mut retry = Retry::read(parser, section);
    retry.check_tiers_for(parser, &order.guard);
    if ends.consumer.is_some() {
        handler::consumer::check(parser, section, order);
        retry.in_place.executions = 1;
    }
    if ends
        .handler
        .as_ref()
        .is_ok_and(|handler| handler.verify().is_some())
    {
        retry.verify_unknown(parser);
    }
    if order.is_strict {
        strict::check_pipeline(parser, section);
    }
    retry
}

/// The policy with its order and its treatment of failures.
fn base_policy(
    parser: &Parser<'_>,
    section: &Section<'_>,
    ends: &Endpoints,
    order: &OrderPolicy,
    retry: &Retry,
    rules: &Rules,
) -> Policy {
    let transient = if matches!(ends.handler, Ok(HandlerSpec::Passthrough(_))) {
        None
    } else {
        retry.transient_rule()
    };
    let own_rules = rules.list.iter().map(|placed| placed.rule.clone());
    let failure = FailurePolicy {
        rules: own_rules.chain(transient).collect(),
        expires_after: or(section.unless_off(EXPIRES_AFTER.name()), None, |field| {
            EXPIRES_AFTER.parse(parser, &field).map(Some)
        }),
        crash_limit: retry.crash_limit,
    };
    Policy {
        order: order.clone(),
        version_precision: precision::read(parser, section, order),
        in_place: retry.in_place,
        unknown: retry.unknown,
        failure,
        due: or(section.unless_off("due"), None, |field| {
            due(parser, &field, retry).map(Some)
        }),
        dead_letters: dead_letter::read(parser, section),
        ..Policy::default()
    }
}

/// Applies and checks the settings that need the whole pipeline.
fn complete(parser: &Parser<'_>, pipeline: &mut Pipeline, order: &OrderSection, rules: &Rules) {
    if let Some(unwrap) = pipeline.payload.unwrap {
        unwrap::apply(unwrap, pipeline);
    }
    if let Some(forget) = &order.forget {
        forget.check(parser, pipeline);
    } else if order.has_default_expiry {
        pipeline.policy.order.forget_after = crate::order::expiry::after_dead_letters(pipeline);
    }
    rules.check(parser, pipeline);
}

fn due(parser: &Parser<'_>, field: &Field<'_>, retry: &Retry) -> ParseResult<HeaderName> {
    retry.need_tier(
        parser,
        Code::NeedsTiers,
        "due",
        "a record that is not due yet waits in the tiers",
    );
    let name = field.section(parser, DUE)?.required(
        parser,
        "header",
        "due = { header = \"deliver-at\" }",
    )?;
    header(parser, &name.resolved(parser)?, None)
}

pub(crate) fn named_topic(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<TopicRef> {
    let resolved = field.resolved(parser)?;
    topic(parser, &resolved).map(|name| TopicRef {
        name,
        at: resolved.at,
    })
}

fn outputs(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    handler: &ParseResult<HandlerSpec>,
) -> Vec<(String, TopicRef)> {
    let section = pipeline.open_section(parser, "outputs");
    if section.is_present() && matches!(handler, Ok(HandlerSpec::Passthrough(_))) {
        let message = format!("`{}` needs an HTTP or Rust handler", section.path);
        let hint = "the passthrough handler has one output: `output = \"…\"`";
        parser.report_with_hint(Code::OutputsNeedRust, &section.key_at, message, hint);
    }
    let named = |field: Field<'_>| {
        let topic = named_topic(parser, &field)?;
        check_part(parser, &field.key_at, "an output", field.name)
            .map(|()| (field.name.to_owned(), topic))
    };
    section
        .fields()
        .into_iter()
        .filter_map(|field| ParseResult::ok(named(field)))
        .collect()
}

fn read_start(
    parser: &Parser<'_>,
    field: &Field<'_>,
    own_group: Option<&str>,
    source: &SourceDraft,
) -> ParseResult<Start> {
    match field.value {
        DeValue::Datetime(moment) => start_at(parser, field, &field.at, &moment.to_string()),
        DeValue::Table(_) if !field.is_reference() => {
            start_groups(parser, field, own_group, source)
        }
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Array(_)
        | DeValue::Table(_) => {
            let resolved = field.resolved(parser)?;
            match resolved.text.trim().to_ascii_lowercase().as_str() {
                "earliest" => Ok(Start::Earliest),
                "latest" => Ok(Start::Latest),
                text if text.starts_with(|c: char| c.is_ascii_digit()) => {
                    start_at(parser, field, &resolved.at, &resolved.text)
                }
                _ => {
                    let message = format!("`{}` does not accept {resolved}", field.path);
                    let hint = "`earliest`, `latest`, a time like `2024-05-01T00:00:00Z`, or `{ group = \"…\" }`";
                    Err(parser.report_with_hint(Code::UnknownWord, &resolved.at, message, hint))
                }
            }
        }
    }
}

fn start_groups(
    parser: &Parser<'_>,
    start: &Field<'_>,
    own_group: Option<&str>,
    source: &SourceDraft,
) -> ParseResult<Start> {
    let section = start.section(parser, START)?;
    let field = section.required(parser, "group", "start = { group = \"…\" }")?;
    let has_sources = source.list().is_some();
    let copier_group = if has_sources {
        own_group.map(sources::group_of)
    } else {
        None
    };
    let group = |item: &Field<'_>| {
        let resolved = item.resolved(parser)?;
        // The copier waits until a start group has no members, and its own worker is one.
        if has_sources && own_group == Some(resolved.text.as_str()) {
            let message = format!("group {resolved} is the pipeline's own group");
            let hint = "to move from `source` to `sources`, give the pipeline a new name";
            return Err(parser.report_with_hint(Code::BadName, &resolved.at, message, hint));
        }
        let own_group = copier_group.as_deref().or(own_group);
        check_group(parser, &resolved, own_group).map(|()| resolved.text)
    };
    let groups: Vec<_> = field.one_or_more(parser).iter().map(group).collect();
    let groups: Vec<String> = groups.into_iter().collect::<ParseResult<_>>()?;
    if groups.is_empty() || groups.len() > 1 && !has_sources {
        let message = format!("`{}` has {} groups", field.path, groups.len());
        let hint = "name one group, or with `sources` one or more";
        return Err(parser.report_with_hint(Code::OutOfRange, &field.at, message, hint));
    }
    Ok(Start::Group(groups))
}

/// Parses a start time. The zone is required, because a wrong guess would skip hours of records.
fn start_at(
    parser: &Parser<'_>,
    field: &Field<'_>,
    at: &ByteRange,
    text: &str,
) -> ParseResult<Start> {
    let cause = match timestamp::parse(text) {
        Ok(ParsedTimestamp::Exact(time)) => return Ok(Start::At(time)),
        Ok(ParsedTimestamp::AssumingUtc(_)) => "it has no time zone; add `UTC` or an offset",
        Err(cause) => cause,
    };
    let message = format!("`{}` is not a point in time: {cause}", field.path);
    Err(parser.report_with_hint(
        Code::BadTime,
        at,
        message,
        "like `2024-05-01T00:00:00Z` or `\"2024-05-01 UTC\"`",
    ))
}

fn check_group(
    parser: &Parser<'_>,
    resolved: &ResolvedString,
    own_group: Option<&str>,
) -> ParseResult<()> {
    if resolved.text.is_empty() {
        return Err(parser.report(
            Code::BadName,
            &resolved.at,
            "the group name must not be empty",
        ));
    }
    if own_group == Some(resolved.text.as_str()) {
        let message = format!(
            "group {resolved} is the pipeline's own group, which has no offsets when `start` applies"
        );
        return Err(parser.report(Code::BadName, &resolved.at, message));
    }
    Ok(())
}

fn identity(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    group: &str,
) -> (IdentityPolicy, DefaultId) {
    let section = pipeline.section(parser, "identity", IDENTITY);
    let read = |key: &str, trusted: Option<&str>| {
        or(section.field(key), None, |field| {
            source(parser, &field, IDENTITY_SOURCE, values, trusted).map(Some)
        })
    };
    let kind = DEFAULT_ID.read(parser, &section);
    // `redrive-event-id` is the only header of an upstream redrive that can be trusted.
    let policy = IdentityPolicy {
        event_id: read("event-id", Some("redrive-event-id")),
        operation_id: read("operation-id", None),
    };
    let ignored = ignored_headers(parser, &section);
    let scope = group.to_owned();
    let default_id = match kind {
        IdKind::Origin => DefaultId::Origin,
        IdKind::Unique => DefaultId::Unique { scope },
        IdKind::Content => DefaultId::Content { scope, ignored },
    };
    (policy, default_id)
}

pub(crate) fn ignored_headers(parser: &Parser<'_>, identity: &Section<'_>) -> Vec<String> {
    or(identity.field("ignore-headers"), Vec::new(), |field| {
        let items = field.items(parser)?;
        items.iter().map(|item| item.string(parser)).collect()
    })
}

pub(crate) const START: TableKeys = TableKeys {
    id: "start",
    keys: &[required(
        "group",
        Shape::OneOrMore(&Shape::Text),
        "Starts at the committed offsets of this consumer group. With `sources`, it may be a list.",
    )],
};

pub(crate) const DUE: TableKeys = TableKeys {
    id: "due",
    keys: &[required(
        "header",
        Shape::Text,
        "The header with the due time, in epoch seconds, epoch milliseconds or RFC 3339.",
    )],
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdKind {
    Origin,
    Unique,
    Content,
}

const DEFAULT_ID: WordKey<IdKind> = word(
    "default-id",
    &[("origin", IdKind::Origin), ("unique", IdKind::Unique), ("content", IdKind::Content)],
    r#"`"origin"` is `topic/partition/offset`. `"unique"` adds a [hash of the record](http-handler.md#idempotency-keys). `"content"` is only a hash, and [survives a mirror](ids.md). Default: {default}."#,
)
.with_default(IdKind::Unique);

pub(crate) const IDENTITY: TableKeys = TableKeys {
    id: "identity",
    keys: &[
        key(
            "event-id",
            Shape::Choice(&IDENTITY_SOURCE),
            "The header, JSON pointer or [Avro path](payloads.md#places) of the id that identifies the record. A record without a value there gets the default id. Default: the default id.",
        ),
        key(
            "operation-id",
            Shape::Choice(&IDENTITY_SOURCE),
            "The location of the id that identifies the business operation. It is the idempotency key of every attempt. A record without a value there becomes a dead letter `no-operation-id`. Default: the event id.",
        ),
        DEFAULT_ID.key(),
        key(
            "ignore-headers",
            Shape::List(&Shape::Text),
            r#"With `default-id = "content"`, further headers that [do not change the id](ids.md#content-ids), such as one that a mirror adds. With `handler.consumer`, those that [do not tell failures apart](consumers.md#how-failures-are-matched). Default: `[]`."#,
        ),
    ],
};

const IDENTITY_SOURCE: TableKeys = TableKeys {
    id: "identity-source",
    keys: &[HEADER_KEY, JSON_KEY, AVRO_KEY],
};

pub(crate) const EXPIRES_AFTER: Setting<Durations> = duration(
    "expires-after",
    Duration::from_millis(1)..=CENTURY,
    r#"A record that is older than this when its turn comes becomes a dead letter `expired`. Age counts from the source record's timestamp, even with `due` and in a replay without `--ignore-expiry`. Default: `"off"`."#,
)
.with_shape(Shape::AnyOf(&[Shape::Duration, OFF]));
