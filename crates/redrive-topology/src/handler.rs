//! Parses `[pipeline.NAME.handler]`.

use std::time::Duration;

use crate::code::Code;
use crate::failure::CLASSES;
use crate::filter::Readable;
use crate::handler::batch::BATCH_KEY;
use crate::handler::http::HANDLER_HTTP;
use crate::model::{FailRule, HandlerSpec, HttpHandler, Passthrough};
use crate::parser::{ParseResult, Parser};
use crate::payload::BODY;
use crate::retry::Retry;
use crate::section::{Field, Section};
use crate::setting::{DurationKey, Numbers, Setting, WordKey, duration, number, word};
use crate::shape::{Shape, TableKeys, key, required};
use crate::value::or;
use redrive_core::config::policy::Policy;
use redrive_core::failure::outcome::AFTER_SUCCESS;
use redrive_core::record::class::{Class, Reason, ReasonName};

pub(crate) mod accepted;
mod batch;
pub(crate) mod consumer;
pub(super) mod http;
pub(crate) mod routes;
mod verify;

/// Parses the handler of a pipeline, which must have exactly one.
pub(crate) fn read(parser: &Parser<'_>, pipeline: &Section<'_>) -> ParseResult<HandlerSpec> {
    let section = pipeline.section(parser, "handler", HANDLER);
    section.valid_table?;
    let chosen: Vec<_> = section
        .chosen()
        .into_iter()
        .filter(|field| HANDLER.contains(field.name))
        .collect();
    let [kind] = chosen.as_slice() else {
        let names: Vec<_> = chosen
            .iter()
            .map(|field| format!("`{}`", field.name))
            .collect();
        let place = chosen
            .iter()
            .max_by_key(|field| field.key_at.start)
            .map(|field| field.key_at.clone());
        return Err(match place {
            Some(at) => {
                let message = format!(
                    "`{}` has {} handlers: {}",
                    pipeline.path,
                    names.len(),
                    names.join(", ")
                );
                parser.report_with_hint(Code::TwoHandlers, &at, message, "keep one")
            }
            None => parser.report_with_hint(
                Code::NoHandler,
                &section.key_at,
                format!("`{}` has no handler", pipeline.path),
                format!("add `[{}.handler.http]` with a `url`", pipeline.path),
            ),
        });
    };
    match kind.name {
        "http" => http::read(parser, &section).map(|http| HandlerSpec::Http(Box::new(http))),
        "rust" => rust(parser, &section),
        // The built-in handler only succeeds. `Policy::consumer` makes that a return.
        "consumer" => Ok(HandlerSpec::Passthrough(Passthrough::default())),
        _ => passthrough(parser, &section).map(HandlerSpec::Passthrough),
    }
}

/// Sets the handler's part of `policy`: its timeout, its concurrency and its batch limits.
pub(crate) fn set_limits(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    handler: &HandlerSpec,
    policy: &mut Policy,
) {
    let kind = match handler {
        HandlerSpec::Http(_) => "http",
        HandlerSpec::Rust { .. } => "rust",
        HandlerSpec::Passthrough(_) => return,
    };
    let handlers = pipeline.open_section(parser, "handler");
    let section = handlers.open_section(parser, kind);
    policy.batch = batch::read(parser, &section);
    if let Some(http) = handler.http() {
        policy.handler_timeout = http.timeout;
        policy.concurrency = Some(http.concurrency);
        policy.adaptive_concurrency = http::ADAPTIVE_CONCURRENCY.read(parser, &section);
    }
}

/// Parses the keys of an HTTP handler that depend on the pipeline's other settings.
pub(crate) fn complete_http(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    handler: &mut HttpHandler,
    readable: Readable,
    retry: &Retry,
    policy: &mut Policy,
) {
    let handlers = pipeline.open_section(parser, "handler");
    let section = handlers.open_section(parser, "http");
    handler.routes = routes::read(parser, &section, &handler.url, readable);
    handler.accepted = accepted::read(parser, &section, handler, retry, policy);
}

fn rust(parser: &Parser<'_>, handler: &Section<'_>) -> ParseResult<HandlerSpec> {
    let section = handler.section(parser, "rust", HANDLER_RUST);
    let resolved = section
        .required(parser, "name", "name = \"…\"")
        .and_then(|field| field.resolved(parser))?;
    if resolved.text.is_empty() {
        return Err(parser.report(
            Code::BadName,
            &resolved.at,
            "the handler name must not be empty",
        ));
    }
    Ok(HandlerSpec::Rust {
        name: resolved.text,
    })
}

fn passthrough(parser: &Parser<'_>, handler: &Section<'_>) -> ParseResult<Passthrough> {
    let section = handler.section(parser, "passthrough", HANDLER_PASSTHROUGH);
    let rules = or(section.field("fail"), Vec::new(), |field| {
        field.items(parser)
    });
    let rules: Vec<ParseResult<FailRule>> =
        rules.iter().map(|rule| fail_rule(parser, rule)).collect();
    Ok(Passthrough {
        fail: rules.into_iter().collect::<ParseResult<_>>()?,
    })
}

fn fail_rule(parser: &Parser<'_>, rule: &Field<'_>) -> ParseResult<FailRule> {
    let section = rule.section(parser, FAIL)?;
    let key_prefix = or(section.field("key-prefix"), String::new(), |field| {
        field.operand(parser)
    });
    let attempts = or(section.field(ATTEMPTS.name()), None, |field| {
        ATTEMPTS.parse(parser, &field).map(Some)
    });
    let class = CLASS.read(parser, &section);
    let after = AFTER.read(parser, &section);
    let reason = section
        .required(parser, "reason", "reason = \"flaky\"")
        .and_then(|field| reason(parser, &field));
    Ok(FailRule {
        key_prefix: key_prefix.into_bytes(),
        attempts,
        class,
        reason: reason?,
        after,
    })
}

/// Parses a user-defined failure reason.
pub(super) fn reason(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<ReasonName> {
    let resolved = field.resolved(parser)?;
    match resolved.text.parse() {
        Ok(Reason::Named(name)) if !AFTER_SUCCESS.contains(&name) => Ok(name),
        Ok(_) => {
            let message = format!("reason {resolved} is reserved by redrive");
            Err(parser.report(Code::BadReason, &resolved.at, message))
        }
        Err(error) => {
            let hint = "use 1 to 64 of `a-z`, `0-9` and `-`, starting with a letter";
            Err(parser.report_with_hint(Code::BadReason, &resolved.at, error.to_string(), hint))
        }
    }
}

pub(crate) const HANDLER: TableKeys = TableKeys {
    id: "handler",
    keys: &[
        key(
            "http",
            Shape::Table(&HANDLER_HTTP),
            "Sends each record to an [HTTP endpoint](http-handler.md).",
        ),
        key(
            "passthrough",
            Shape::Table(&HANDLER_PASSTHROUGH),
            "Returns the record's value as the result, for tests and demos.",
        ),
        key(
            "rust",
            Shape::Table(&HANDLER_RUST),
            "Calls a [Rust handler](rust-handler.md).",
        ),
        key(
            "consumer",
            Shape::Table(&consumer::HANDLER_CONSUMER),
            "Retries the failures of [your own consumer](consumers.md).",
        ),
    ],
};

const HANDLER_PASSTHROUGH: TableKeys = TableKeys {
    id: "handler-passthrough",
    keys: &[
        key(
            "fail",
            Shape::List(&Shape::Table(&FAIL)),
            "Injects failures. The first matching rule applies. Default: `[]`.",
        ),
        BODY.key(),
    ],
};

const ATTEMPTS: Setting<Numbers> = number(
    "attempts",
    1..=1_000_000,
    "Fails up to and including this attempt. Default: all.",
);

const AFTER: DurationKey = duration(
    "after",
    Duration::ZERO..=Duration::from_hours(1),
    "The delay before the failure: {min} to {max}. Default: {default}.",
)
.with_default(Duration::ZERO);

const CLASS: WordKey<Class> = word("class", &CLASSES, "The failure class. Default: {default}.")
    .with_default(Class::Transient);

const FAIL: TableKeys = TableKeys {
    id: "fail",
    keys: &[
        key(
            "key-prefix",
            Shape::Text,
            r#"Matches records whose key starts with this. An empty prefix matches all. Default: `""`."#,
        ),
        ATTEMPTS.key(),
        CLASS.key(),
        required(
            "reason",
            Shape::Text,
            "The failure reason: 1 to 64 characters from `a-z`, `0-9` and `-`.",
        ),
        AFTER.key(),
    ],
};

const HANDLER_RUST: TableKeys = TableKeys {
    id: "handler-rust",
    keys: &[
        key(
            "name",
            Shape::Text,
            "The name under which the program registers the handler. Required.",
        ),
        BATCH_KEY,
        BODY.key(),
    ],
};
