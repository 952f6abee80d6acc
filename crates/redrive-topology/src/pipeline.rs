//! Parses `[pipeline.NAME]`.

use std::collections::{BTreeMap, BTreeSet};

use crate::failure::{self, Rules};
use crate::filter::{self, Readable};
use crate::limits::{self, RateGroupMember};
use crate::model::{HandlerSpec, Pipeline, Protocol, Start};
use crate::name::{TopicRef, check_part};
use crate::order::{self, OrderSection, expiry, strict};
use crate::parser::{ParseResult, Parser};
use crate::payload::{self, HasRegistry, unwrap};
use crate::retry::{self, EXPIRES_AFTER, Retry};
use crate::section::{Field, Section};
use crate::shape::TableKeys;
use crate::sources::{self, SourceDraft, SourceKind};
use crate::topics::{self, PipelineTopics};
use crate::{dead_letter, handler, identity, output, rename, start, tenants, workers};
use redrive_core::config::policy::{
    FailurePolicy, OrderPolicy, Outputs, OwnConsumer, Policy, WhileRetrying,
};
use redrive_core::record::position::TopicName;

/// A possibly incomplete pipeline, with the file positions of its topics.
pub(crate) struct PipelineDraft {
    pub(crate) name: String,
    /// The name in its group and default topic names.
    pub(crate) stored_name: String,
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
/// protocol-specific checks are skipped. `taken` has the names that `renamed-from` must not have.
pub(crate) fn read(
    field: &Field<'_>,
    defaults: &Section<'_>,
    app: ParseResult<&str>,
    protocol: Option<Protocol>,
    registry: HasRegistry,
    taken: &mut BTreeSet<String>,
) -> ParseResult<PipelineDraft> {
    let section = field.section(PIPELINE_TABLE)?.with_defaults(defaults);
    let name = field.name.to_owned();
    let named = check_part(field.parser, &field.key_at, "a pipeline", &name);
    let renamed_from = rename::read(&section, &name, taken);
    let named = named.and(renamed_from.clone().map(drop));
    let renamed_from = renamed_from.unwrap_or_default();
    let stored_name = renamed_from.as_ref().unwrap_or(&name).clone();
    let group = app.and_then(|app| named.map(|()| format!("{app}.{stored_name}")));
    let separate_from = rename::SEPARATE_FROM.read(&section);

    let mut ends = Endpoints::read(&section, group.as_deref().ok());
    let decode = payload::DECODE.try_read(&section);
    let output = ends.output.as_ref().map(|output| &output.name);
    let payload = payload::read(&section, decode, output, registry);
    let order = OrderSection::read(&section, decode, ends.while_retrying(&section));
    let retry = read_retry(&section, &ends, &order.policy);
    let rules = Rules::read(&section, &retry);
    // The steps below set its other parts. Keep their order: the window depends on the handler's
    // limits, and tenants and routes check the commit order of `workers`.
    let mut policy = base_policy(&section, &ends, &order, &retry, &rules);
    policy.name.clone_from(&name);
    policy.renamed_from = renamed_from;
    let scope = group.as_deref().unwrap_or_default();
    (policy.identity, policy.default_id) = identity::read(&section, decode, scope);
    let member = limits::read(&section, &mut policy);
    if let Ok(handler) = &ends.handler {
        handler::set_limits(&section, handler, &mut policy);
    }
    let workers = workers::read(&section, protocol, &mut policy);
    let readable = Readable::of(decode, payload.as_ref().ok());
    let filter = filter::FILTER.read_with(&section, |field| filter::read(field, readable));
    let tenants = tenants::read(&section, readable, &mut policy);
    if let Ok(HandlerSpec::Http(http)) = &mut ends.handler {
        let readable = readable.for_routes(payload.as_ref().ok());
        handler::complete_http(&section, http, readable, &retry, &mut policy);
    }
    let mut own = Vec::new();
    let topics = topics::read(
        &section,
        group.as_deref().map_err(|reported| *reported),
        retry.tiers.as_deref().map_err(|reported| *reported),
        &policy.dead_letters,
        &ends.source,
        &mut own,
    );
    let schedule = retry.ladder(field.parser, policy.handler_timeout);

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
            separate_from,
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
        complete(field.parser, &mut pipeline, &order, &rules);
        Ok(pipeline)
    });
    let named_outputs = ends.named_outputs.into_iter().map(|(_, topic)| topic);
    Ok(PipelineDraft {
        name,
        stored_name,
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
    fn read(section: &Section<'_>, group: Option<&str>) -> Self {
        let handler = handler::read(section);
        let consumer = handler
            .as_ref()
            .ok()
            .and_then(|_| handler::consumer::read(section, group));
        let (consumer, return_to) = consumer.unzip();
        let mut source = SourceDraft::read(section);
        if consumer.is_some() {
            // Only the copier can bring the next failure of a record to the task that has returned it.
            source.make_list();
        }
        let start = start::read(section, group, &source);
        let (output, named_outputs) = match return_to {
            Some(topic) => (topic.ok(), Vec::new()),
            None => (
                output::OUTPUT.read(section),
                output::named(section, &handler),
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

    /// What later records of a key do by default. A consumer has no order, and is refused if it asks
    /// for one.
    fn while_retrying(&self, section: &Section<'_>) -> WhileRetrying {
        let asks_for_order = order::ORDER
            .field(section)
            .is_some_and(|field| field.is_word("key"));
        if self.consumer.is_some() && !asks_for_order {
            WhileRetrying::Overtake
        } else {
            WhileRetrying::Park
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
fn read_retry(section: &Section<'_>, ends: &Endpoints, order: &OrderPolicy) -> Retry {
    let mut retry = Retry::read(section);
    retry.check_tiers_for(section.parser, &order.mode);
    if ends.consumer.is_some() {
        handler::consumer::check(section, order);
        retry.in_place.executions = 1;
    }
    if ends
        .handler
        .as_ref()
        .is_ok_and(|handler| handler.verify().is_some())
    {
        retry.verify_unknown(section.parser);
    }
    if order.is_strict() {
        strict::check_pipeline(section);
    }
    retry
}

/// The policy with its order and its treatment of failures.
fn base_policy(
    section: &Section<'_>,
    ends: &Endpoints,
    order: &OrderSection,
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
        expires_after: EXPIRES_AFTER.read(section),
        crash_limit: retry.crash_limit,
    };
    Policy {
        order: order.policy.clone(),
        version_precision: order.precision,
        in_place: retry.in_place,
        unknown: retry.unknown,
        failure,
        due: retry.due(section),
        dead_letters: dead_letter::read(section),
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
        pipeline.policy.order.forget_after = expiry::after_dead_letters(pipeline);
    }
    rules.check(parser, pipeline);
}

/// Each key is declared in the module that parses it.
pub(crate) const PIPELINE_TABLE: TableKeys = TableKeys {
    id: "pipeline",
    keys: &[
        sources::SOURCE.entry,
        sources::SOURCES.entry,
        sources::EXCLUDE_SOURCES.entry,
        start::START.entry,
        rename::RENAMED_FROM.entry,
        rename::SEPARATE_FROM.entry,
        output::OUTPUT.entry,
        output::OUTPUTS.entry,
        filter::FILTER.entry,
        payload::DECODE.entry,
        payload::DECODE_KEY.entry,
        unwrap::UNWRAP.entry,
        unwrap::NULL_MEANS_UNCHANGED.entry,
        unwrap::NULL_MEANS_NULL.entry,
        payload::ASSUME.entry,
        payload::DECODE_SCHEMAS.entry,
        payload::SCHEMA_VALIDATION.entry,
        payload::AVRO_ROOT_BYTES.entry,
        payload::AVRO_UNION_NAMES.entry,
        payload::ENCODE.entry,
        payload::ENCODE_SCHEMA.entry,
        payload::SUBJECT.entry,
        payload::SUBJECT_STRATEGY.entry,
        handler::HANDLER.entry,
        identity::IDENTITY.entry,
        order::ORDER.entry,
        retry::RETRY.entry,
        failure::FAILURE.entry,
        limits::LIMITS.entry,
        tenants::TENANTS.entry,
        retry::DUE.entry,
        EXPIRES_AFTER.entry,
        dead_letter::DEAD_LETTER.entry,
        topics::TOPICS.entry,
        workers::WORKERS.entry,
    ],
};

/// The keys of a pipeline that `[defaults]` can have.
pub(crate) const DEFAULTS_TABLE: TableKeys = TableKeys {
    id: "defaults",
    keys: &[
        start::START.entry,
        payload::DECODE.entry,
        payload::DECODE_KEY.entry,
        unwrap::UNWRAP.entry,
        handler::HANDLER.entry,
        identity::IDENTITY.entry,
        order::ORDER.entry,
        retry::RETRY.entry,
        failure::FAILURE.entry,
        limits::LIMITS.entry,
        retry::DUE.entry,
        EXPIRES_AFTER.entry,
        dead_letter::DEAD_LETTER.entry,
        topics::TOPICS.entry,
        workers::WORKERS.entry,
    ],
};
