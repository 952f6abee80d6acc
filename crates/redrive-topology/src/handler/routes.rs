//! Parses `[[pipeline.NAME.handler.http.routes]]`.

use crate::address;
use crate::code::Code;
use crate::filter::{self, FILTER_TABLE, Readable};
use crate::handler::batch::BATCH;
use crate::handler::credentials::{self, Sharing};
use crate::key::{Key, Setting, key, required, table};
use crate::kind::{Numbers, OneOrMore};
use crate::model::{Placeholder, Route};
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use crate::value::ResolvedString;
use redrive_core::record::filter::TOPIC;
use redrive_core::text::url::origin;

/// `base` is the handler's `url`.
pub(super) fn read(
    http: &Section<'_>,
    base: &str,
    readable: Readable,
    sharing: &mut Sharing,
) -> Vec<Route> {
    let items = ROUTES.field(http).and_then(|field| field.items().ok());
    routes(http, &items.unwrap_or_default(), base, readable, sharing)
}

fn routes(
    http: &Section<'_>,
    items: &[Field<'_>],
    base: &str,
    readable: Readable,
    sharing: &mut Sharing,
) -> Vec<Route> {
    if let (Some(_), Some(batch)) = (items.first(), BATCH.unless_off(http)) {
        let message = "a batch is one POST to `url`, so it cannot have `routes`";
        let hint = "remove one of them, or use a pipeline with a `filter` for each endpoint";
        batch.report_key(Code::NoEffect, message, hint);
    }
    let mut routes: Vec<Route> = Vec::new();
    for item in items {
        if routes.iter().any(|route| route.when.is_none()) {
            let message = format!("`{}` is never reached", item.path);
            let hint =
                "an earlier route has no `when`, so it takes every record; move it to the end";
            item.report(Code::NoEffect, message, hint);
        }
        routes.extend(route(item, base, readable, sharing));
    }
    routes
}

fn route(
    field: &Field<'_>,
    base: &str,
    readable: Readable,
    sharing: &mut Sharing,
) -> ParseResult<Route> {
    let section = field.section(ROUTE_TABLE)?;
    let when = WHEN.field(&section);
    let when = when.map(|field| filter::read(&field, readable));
    let method = METHOD.read(&section);
    let success_statuses = SUCCESS_STATUSES.read(&section).unwrap_or_default();

    let field = URL.require(&section, "\"/users/{key}\"")?;
    let mut url = field.resolved()?;
    if url.text.starts_with('/') {
        url.text.insert_str(0, origin(base));
    }
    let (literals, placeholders) = template(&field, &url, readable)?;
    sharing.add(&section, &field, &url.text);
    Ok(Route {
        when: when.transpose()?,
        method,
        url: url.as_url(),
        literals,
        placeholders,
        success_statuses,
    })
}

/// Splits a URL at its placeholders.
fn template(
    field: &Field<'_>,
    url: &ResolvedString<'_>,
    readable: Readable,
) -> ParseResult<(Vec<String>, Vec<Placeholder>)> {
    const KNOWN: &str = "the placeholders are `{topic}`, `{key}`, `{key:/pointer}`, `{header:NAME}`, \
                         `{json:/pointer}`, `{avro:path}`, `{event-id}` and `{operation-id}`";
    let refuse = |what: &str, hint: &str| {
        let message = format!("`{}` has {what}", field.path);
        url.report(Code::BadUrl, message, hint)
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
            ("key", _) => Placeholder::Part(readable.key(field.parser, &url.at)?),
            ("topic", _) => Placeholder::Part(TOPIC),
            ("event-id", _) => Placeholder::EventId,
            ("operation-id", _) => Placeholder::OperationId,
            (_, Some((kind @ ("key" | "header" | "json" | "avro"), text))) => {
                let name = ResolvedString {
                    text: text.to_owned(),
                    ..url.clone()
                };
                Placeholder::Part(readable.part(field, kind, &name)?)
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
    address::url(&filled)?;
    Ok((literals, placeholders))
}

pub(super) const ROUTES: Setting = key(
    "routes",
    &Shape::List(&Shape::Table(&ROUTE_TABLE)),
    "Methods and URLs for the records that match a filter. The first match applies; other records go to `url`. Default: {default}.",
)
.with_default("[]");

table!(
    const ROUTE_TABLE: TableKeys = TableKeys::new("route");

    const WHEN: Key = key(
        "when",
        &Shape::Table(&FILTER_TABLE),
        "Which records take this route. Default: every record.",
    );

    const METHOD: Setting<&str> = key(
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

    const URL: Key = required(
        "url",
        &Shape::Text,
        "A URL or a path, which may have placeholders such as `{topic}`, `{key}`, `{key:/id}`, `{header:NAME}` and `{json:/id}`. A path replaces the path and query of the handler's `url`.",
    );

    const SHARE_CREDENTIALS: Key<bool> = credentials::SHARE_CREDENTIALS;

    const SUCCESS_STATUSES: Key<Vec<u16>> = key(
        "success-statuses",
        &OneOrMore(Numbers(300..=499)),
        "Statuses from {min} to {max} that count as a success without an output.",
    );
);
