//! Parses `[pipeline.NAME.handler]`.

use std::time::Duration;

use crate::code::Code;
use crate::failure::{CLASSES, reason};
use crate::filter::Readable;
use crate::handler::batch::BATCH;
use crate::handler::http::{ADAPTIVE_CONCURRENCY, CONCURRENCY, HANDLER_HTTP_TABLE, TIMEOUT};
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Durations, List, Numbers, Parsed, TEXT};
use crate::model::{Body, FailRule, HandlerSpec, HttpHandler, Passthrough};
use crate::parser::ParseResult;
use crate::retry::Retry;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use redrive_core::config::policy::Policy;
use redrive_core::record::class::{Class, ReasonName};

pub(crate) mod accepted;
mod batch;
pub(crate) mod consumer;
mod credentials;
pub(super) mod http;
pub(crate) mod routes;
mod verify;

/// Parses the handler of a pipeline, which must have exactly one.
pub(crate) fn read(pipeline: &Section<'_>) -> ParseResult<HandlerSpec> {
    let section = HANDLER.section(pipeline);
    section.valid_table?;
    let chosen = chosen(&section);
    let Some(kind) = chosen.iter().max_by_key(|field| field.key_at.start) else {
        let message = format!("`{}` has no handler", pipeline.path);
        let hint = format!("add `[{}.handler.http]` with a `url`", pipeline.path);
        return Err(section.report_key(Code::NoHandler, message, hint));
    };
    if chosen.len() > 1 {
        let names: Vec<_> = chosen.iter().map(|field| field.name).collect();
        let message = format!(
            "`{}` has {} handlers: `{}`",
            pipeline.path,
            names.len(),
            names.join("`, `")
        );
        return Err(kind.report_key(Code::TwoHandlers, message, "keep one"));
    }
    if kind.name == HTTP.name() {
        http::read(&HTTP.section(&section)).map(|http| HandlerSpec::Http(Box::new(http)))
    } else if kind.name == RUST.name() {
        rust(&RUST.section(&section))
    } else if kind.name == CONSUMER.name() {
        // The built-in handler only succeeds. `Policy::consumer` makes that a return.
        Ok(HandlerSpec::Passthrough(Passthrough::default()))
    } else {
        let fail = FAIL.try_read(&PASSTHROUGH.section(&section))?;
        Ok(HandlerSpec::Passthrough(Passthrough { fail }))
    }
}

/// The kinds of handler that the table `handler` has. A valid one has one.
pub(crate) fn chosen<'a>(handlers: &Section<'a>) -> Vec<Field<'a>> {
    let mut fields = handlers.chosen();
    fields.retain(|field| HANDLER_TABLE.contains(field.name));
    fields
}

/// Sets the handler's part of `policy`: its timeout, its concurrency and its batch limits.
pub(crate) fn set_limits(pipeline: &Section<'_>, handler: &HandlerSpec, policy: &mut Policy) {
    let kind = match handler {
        HandlerSpec::Http(_) => HTTP,
        HandlerSpec::Rust { .. } => RUST,
        HandlerSpec::Passthrough(_) => return,
    };
    let section = kind.open(&HANDLER.open(pipeline));
    policy.batch = batch::read(&section);
    let (timeout, concurrency) = match handler.http() {
        Some(http) => (http.timeout, http.concurrency),
        None => (TIMEOUT.read(&section), http::concurrency(&section)),
    };
    policy.handler_timeout = timeout;
    policy.concurrency = Some(concurrency);
    policy.adaptive_concurrency = ADAPTIVE_CONCURRENCY.read(&section);
}

/// Parses the keys of an HTTP handler that depend on the pipeline's other settings.
pub(crate) fn complete_http(
    pipeline: &Section<'_>,
    handler: &mut HttpHandler,
    readable: Readable,
    retry: &Retry,
    policy: &mut Policy,
) {
    let section = HTTP.open(&HANDLER.open(pipeline));
    let mut sharing = credentials::Sharing::new(handler);
    handler.routes = routes::read(&section, &handler.url.plain, readable, &mut sharing);
    if let Some(spec) = &handler.verify {
        let table = http::VERIFY.open(&section);
        if let Some(field) = verify::URL.field(&table) {
            sharing.add(&table, &field, &spec.url.plain);
        }
    }
    handler.shares_credentials_with = sharing.origins();
    handler.accepted = accepted::read(&section, handler, retry, policy);
}

fn rust(section: &Section<'_>) -> ParseResult<HandlerSpec> {
    let field = NAME.require(section, "\"…\"")?;
    let name = NAME.parse(&field)?;
    if name.is_empty() {
        let message = "the handler name must not be empty";
        return Err(field.parser.report(Code::BadName, &field.at, message));
    }
    Ok(HandlerSpec::Rust { name })
}

fn fail_rule(rule: &Field<'_>) -> ParseResult<FailRule> {
    let section = rule.section(FAIL_TABLE)?;
    Ok(FailRule {
        key_prefix: KEY_PREFIX.read(&section).into_bytes(),
        attempts: ATTEMPTS.read(&section),
        class: CLASS.read(&section),
        after: AFTER.read(&section),
        reason: REASON.read_required(&section, "\"flaky\"")?,
    })
}

const BODIES: [(&str, Body); 2] = [("raw", Body::Raw), ("json", Body::Json)];

pub(crate) const HANDLER: Key = key(
    "handler",
    &Shape::Table(&HANDLER_TABLE),
    "The handler that processes each record: exactly one of `http`, `passthrough`, `rust` and `consumer`. Required.",
);

table!(
    const HANDLER_TABLE: TableKeys = TableKeys::new("handler");

    pub(crate) const HTTP: Key = key(
        "http",
        &Shape::Table(&HANDLER_HTTP_TABLE),
        "Sends each record to an [HTTP endpoint](http-handler.md).",
    );

    const PASSTHROUGH: Key = key(
        "passthrough",
        &Shape::Table(&HANDLER_PASSTHROUGH_TABLE),
        "Returns the record's value as the result, for tests and demos.",
    );

    const RUST: Key = key(
        "rust",
        &Shape::Table(&HANDLER_RUST_TABLE),
        "Calls a [Rust handler](rust-handler.md).",
    );

    const CONSUMER: Key = key(
        "consumer",
        &Shape::Table(&consumer::HANDLER_CONSUMER_TABLE),
        "Retries the failures of [your own consumer](consumers.md).",
    );
);

table!(
    const HANDLER_PASSTHROUGH_TABLE: TableKeys = TableKeys::new("handler-passthrough");

    const FAIL: Setting<Vec<FailRule>> = key(
        "fail",
        &List(Parsed(Shape::Table(&FAIL_TABLE), fail_rule)),
        "Injects failures. The first matching rule applies. Default: {default}.",
    )
    .with_default("[]");

    pub(crate) const BODY: Setting<Body> = key(
        "body",
        &BODIES,
        "Whether the handler receives the value's bytes or the [decoded value as JSON](payloads.md#json-for-the-handler). Default: {default}.",
    )
    .with_default("raw");
);

table!(
    const FAIL_TABLE: TableKeys = TableKeys::new("fail");

    const KEY_PREFIX: Setting<String> = key(
        "key-prefix",
        &Parsed(Shape::Text, |field| field.operand()),
        "Matches records whose key starts with this. An empty prefix matches all. Default: {default}.",
    )
    .with_default("");

    const ATTEMPTS: Key<u32> = key(
        "attempts",
        &Numbers(1..=1_000_000),
        "Fails up to and including this attempt. Default: all.",
    );

    const CLASS: Setting<Class> =
        key("class", &CLASSES, "The failure class. Default: {default}.").with_default("transient");

    const REASON: Key<ReasonName> = required(
        "reason",
        &Parsed(Shape::Text, reason),
        "The failure reason: 1 to 64 characters from `a-z`, `0-9` and `-`.",
    );

    const AFTER: Setting<Duration> = key(
        "after",
        &Durations(Duration::ZERO..=Duration::from_hours(1)),
        "The delay before the failure: {min} to {max}. Default: {default}.",
    )
    .with_default("0ms");
);

const HANDLER_RUST_TABLE: TableKeys = TableKeys {
    id: "handler-rust",
    keys: &[
        NAME.entry,
        TIMEOUT.entry,
        CONCURRENCY.entry,
        ADAPTIVE_CONCURRENCY.entry,
        BATCH.entry,
        BODY.entry,
    ],
};

const NAME: Key<String> = key(
    "name",
    &TEXT,
    "The name under which the program registers the handler. Required.",
);
