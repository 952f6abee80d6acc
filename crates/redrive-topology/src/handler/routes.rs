//! Parses `[[pipeline.NAME.handler.http.routes]]`.

use crate::address;
use crate::code::Code;
use crate::filter::FILTER;
use crate::filter::{self, Readable};
use crate::model::{Placeholder, Route};
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{Numbers, Setting, WordKey, number, word};
use crate::shape::{Shape, TableKeys, key, required};
use crate::value::{ResolvedString, or};
use redrive_core::record::filter::TOPIC;

/// `base` is the handler's `url`.
pub(super) fn read(
    parser: &Parser<'_>,
    http: &Section<'_>,
    base: &str,
    readable: Readable,
) -> Vec<Route> {
    let items = or(http.field("routes"), Vec::new(), |field| {
        field.items(parser)
    });
    if let (Some(_), Some(batch)) = (items.first(), http.unless_off("batch")) {
        let message = "a batch is one POST to `url`, so it cannot have `routes`";
        let hint = "remove one of them, or use a pipeline with a `filter` for each endpoint";
        parser.report_with_hint(Code::NoEffect, &batch.key_at, message, hint);
    }
    let mut routes: Vec<Route> = Vec::new();
    for item in &items {
        if routes.iter().any(|route| route.when.is_none()) {
            let message = format!("`{}` is never reached", item.path);
            let hint =
                "an earlier route has no `when`, so it takes every record; move it to the end";
            parser.report_with_hint(Code::NoEffect, &item.at, message, hint);
        }
        routes.extend(route(parser, item, base, readable));
    }
    routes
}

fn route(
    parser: &Parser<'_>,
    field: &Field<'_>,
    base: &str,
    readable: Readable,
) -> ParseResult<Route> {
    let section = field.section(parser, ROUTE)?;
    let when = section.field("when");
    let when = when.map(|field| filter::read(parser, &field, readable));
    let method = METHOD.read(parser, &section);
    let statuses = section.field(SUCCESS_STATUSES.name()).into_iter();
    let statuses = statuses.flat_map(|field| field.one_or_more(parser));
    let success_statuses = statuses.flat_map(|field| SUCCESS_STATUSES.parse::<u16>(parser, &field));
    let success_statuses = success_statuses.collect();

    let field = section.required(parser, "url", "url = \"/users/{key}\"")?;
    let mut url = field.resolved(parser)?;
    if url.text.starts_with('/') {
        url.text.insert_str(0, origin(base));
    }
    let (literals, placeholders) = template(parser, &field, &url, readable)?;
    Ok(Route {
        when: when.transpose()?,
        method,
        url: url.text,
        literals,
        placeholders,
        success_statuses,
    })
}

/// Splits a URL at its placeholders.
fn template(
    parser: &Parser<'_>,
    field: &Field<'_>,
    url: &ResolvedString,
    readable: Readable,
) -> ParseResult<(Vec<String>, Vec<Placeholder>)> {
    const KNOWN: &str = "the placeholders are `{topic}`, `{key}`, `{key:/pointer}`, `{header:NAME}`, \
                         `{json:/pointer}`, `{avro:path}`, `{event-id}` and `{operation-id}`";
    let refuse = |what: &str, hint: &str| {
        let message = format!("`{}` has {what}", field.path);
        parser.report_with_hint(Code::BadUrl, &url.at, message, hint)
    };
    if !url.text.contains("://") && !url.text.starts_with('/') {
        let hint = "start a path with `/`, like `/users/{key}`, or write a whole URL";
        return Err(refuse("no leading `/` and no scheme", hint));
    }
    if origin(&url.text).contains('{') {
        let hint = "a record can fill only the path and the query";
        return Err(refuse("a placeholder in its host", hint));
    }
    let mut literals = Vec::new();
    let mut placeholders = Vec::new();
    let mut rest = url.text.as_str();
    while let Some((literal, after)) = rest.split_once('{') {
        let (name, after) = after
            .split_once('}')
            .ok_or_else(|| refuse("a `{` without a `}`", KNOWN))?;
        placeholders.push(match (name, name.split_once(':')) {
            ("key", _) => Placeholder::Part(readable.key(parser, &url.at)?),
            ("topic", _) => Placeholder::Part(TOPIC),
            ("event-id", _) => Placeholder::EventId,
            ("operation-id", _) => Placeholder::OperationId,
            (_, Some((kind @ ("key" | "header" | "json" | "avro"), text))) => {
                let name = ResolvedString {
                    text: text.to_owned(),
                    ..url.clone()
                };
                Placeholder::Part(readable.part(parser, field, kind, &name)?)
            }
            _ => {
                return Err(refuse(
                    &format!("the unknown placeholder `{{{name}}}`"),
                    KNOWN,
                ));
            }
        });
        literals.push(literal.to_owned());
        rest = after;
    }
    literals.push(rest.to_owned());
    let filled = ResolvedString {
        text: literals.join("_"),
        ..url.clone()
    };
    if filled.text.contains('}') {
        return Err(refuse("a `}` without a `{`", KNOWN));
    }
    address::url(parser, &filled)?;
    Ok((literals, placeholders))
}

/// The scheme, host and port of a URL.
pub(crate) fn origin(url: &str) -> &str {
    let start = url.find("://").map_or(0, |at| at + "://".len());
    let (_, rest) = url.split_at(start);
    let length = rest.find(['/', '?']).unwrap_or(rest.len());
    url.split_at(start + length).0
}

const METHOD: WordKey<&str> = word(
    "method",
    &[
        ("POST", "POST"),
        ("PUT", "PUT"),
        ("PATCH", "PATCH"),
        ("DELETE", "DELETE"),
        ("GET", "GET"),
    ],
    "The HTTP method. GET and DELETE send no body. Default: {default}.",
)
.with_default("POST");

const SUCCESS_STATUSES: Setting<Numbers> = number(
    "success-statuses",
    300..=499,
    "Statuses from {min} to {max} that count as a success without an output.",
)
.with_shape(Shape::OneOrMore(&Shape::Integer));

pub(crate) const ROUTE: TableKeys = TableKeys {
    id: "route",
    keys: &[
        key(
            "when",
            Shape::Table(&FILTER),
            "Which records take this route. Default: every record.",
        ),
        METHOD.key(),
        required(
            "url",
            Shape::Text,
            "A URL or a path, which may have placeholders such as `{topic}`, `{key}`, `{key:/id}`, `{header:NAME}` and `{json:/id}`. A path replaces the path and query of the handler's `url`.",
        ),
        SUCCESS_STATUSES.key(),
    ],
};
