//! Parses `unwrap`, and applies what it implies to the other settings of a pipeline.

use crate::code::Code;
use crate::handler::{BODY, HANDLER};
use crate::key::{Setting, key};
use crate::kind::{OneOrMore, Parsed};
use crate::model::{Body, Format, HandlerSpec, Payload, Pipeline, Unwrap};
use crate::parser::ParseResult;
use crate::payload::{DECODE_KEY, without_effect};
use crate::section::{Field, Section};
use crate::shape::Shape;
use redrive_core::record::mask::Mask;
use redrive_core::record::{HeaderName, cdc};

/// Parses `unwrap`. It gives the handler JSON, and keys the format of values by default.
pub(crate) fn read(
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    payload: &mut ParseResult<Payload>,
) -> Option<Unwrap> {
    let unwrap = UNWRAP.read(pipeline)?;
    let field = UNWRAP.field(pipeline)?;
    let values = values.ok()?;
    let payload = payload.as_mut().ok()?;
    if !matches!(values, Format::Json | Format::Avro) {
        let message = format!(
            "`{}` needs JSON or Avro, but the values of `{}` are {}",
            field.path,
            pipeline.path,
            values.as_str()
        );
        let hint = "set `decode = \"json\"` or `decode = \"avro\"`, or `unwrap = \"off\"`";
        field.report(Code::NeedsDecode, message, hint);
    }
    let handler = HANDLER.open(pipeline);
    for kind in handler.chosen() {
        let body = BODY.field(&handler.open_section(kind.name));
        if let Some(body) = body.filter(|body| body.is_word("raw")) {
            let message = format!("`{}` asks for bytes, but `unwrap` sends JSON", body.path);
            body.report(Code::NoEffect, message, "remove one of the two");
        }
    }
    payload.body = Body::Json;
    if DECODE_KEY.field(pipeline).is_none() {
        payload.decode_key = values;
    }
    Some(unwrap)
}

const ENVELOPES: [(&str, Option<Unwrap>); 3] = [
    (Unwrap::Connect.as_str(), Some(Unwrap::Connect)),
    (Unwrap::Debezium.as_str(), Some(Unwrap::Debezium)),
    ("off", None),
];

fn envelope(field: &Field<'_>) -> ParseResult<Option<Unwrap>> {
    if field.is_word("true") || field.is_word("false") {
        let message = format!("`{}` takes the kind of envelope, not a boolean", field.path);
        let hint = "write \"debezium\" for change events, \"connect\" for other records of Kafka \
                    Connect, or \"off\"";
        return Err(field.report(Code::WrongType, message, hint));
    }
    field.word(&ENVELOPES)
}

/// Parses `null-means-unchanged`.
pub(crate) fn null_means_unchanged(pipeline: &Section<'_>, unwrap: Option<Unwrap>) -> Vec<String> {
    if unwrap != Some(Unwrap::Debezium) {
        let field = NULL_MEANS_UNCHANGED.field(pipeline);
        let listed = field.filter(|field| !field.one_or_more().is_empty());
        without_effect(listed, "`unwrap = \"debezium\"`");
    }
    NULL_MEANS_UNCHANGED.read(pipeline)
}

/// Parses `null-means-null`.
pub(crate) fn null_means_null(pipeline: &Section<'_>, unwrap: Option<Unwrap>) -> Vec<String> {
    if unwrap.is_none() {
        let field = NULL_MEANS_NULL.field(pipeline);
        let listed = field.filter(|field| !field.one_or_more().is_empty());
        without_effect(listed, "`unwrap`");
    }
    NULL_MEANS_NULL.read(pipeline)
}

fn column(item: &Field<'_>) -> ParseResult<String> {
    let name = item.string()?;
    if name.is_empty() || name.starts_with('/') || name.ends_with('.') {
        let message = format!("`{}` is not the name of a column", item.path);
        let hint = "write `\"embedding\"`, or `\"items.embedding\"` for one table";
        return Err(item.report(Code::BadName, message, hint));
    }
    Ok(name)
}

/// Allows for partial rows, forwards the `cdc-*` headers, and extends the mask to every place where
/// a column can be.
pub(crate) fn apply(unwrap: Unwrap, pipeline: &mut Pipeline) {
    pipeline.policy.partial_rows = unwrap == Unwrap::Debezium;
    if let (Unwrap::Debezium, HandlerSpec::Http(http)) = (unwrap, &mut pipeline.handler) {
        add_missing(&mut http.forward_headers, cdc::HEADERS);
    }
    let rows: &[&str] = match unwrap {
        Unwrap::Connect => &["", "/payload"],
        Unwrap::Debezium => &["", "/before", "/after", "/payload/before", "/payload/after"],
    };
    let mask = &mut pipeline.policy.dead_letters.mask;
    extend_mask(mask, rows);
    // A MongoDB update repeats its fields there under names like `items.0.card`, which no path matches.
    if unwrap == Unwrap::Debezium && !mask.is_empty() {
        add_missing(
            &mut mask.headers,
            [HeaderName::from_static("updatedFields")],
        );
    }
}

/// `rows` are the places of a row. An entry that starts at one of them applies at all of them.
fn extend_mask(mask: &mut Mask, rows: &[&str]) {
    let Mask { pointers, headers } = mask.clone();
    for pointer in &pointers {
        for column in rows.iter().filter_map(|row| below(row, pointer.as_str())) {
            let places = rows.iter().map(|row| format!("{row}{column}"));
            add_missing(
                &mut mask.pointers,
                places.filter_map(|place| place.parse().ok()),
            );
        }
    }
    // A name matches at any depth, so `after.card` only needs `card` beside it.
    for name in &headers {
        let path = format!("/{}", name.as_str().replace('.', "/"));
        let envelopes = rows.iter().filter(|row| !row.is_empty());
        let columns = envelopes.filter_map(|row| below(row, &path));
        let names = columns.map(|column| HeaderName::new(column.trim_start_matches('/')));
        add_missing(&mut mask.headers, names);
    }
    // Tools show a change event without its `payload` wrapper.
    let unwrapped = pointers
        .iter()
        .filter_map(|pointer| below("/payload", pointer.as_str()));
    add_missing(
        &mut mask.pointers,
        unwrapped.filter_map(|place| place.parse().ok()),
    );
}

/// The rest of a mask's `path` after `prefix`. A path that ends there covers every column.
fn below<'a>(prefix: &str, mut path: &'a str) -> Option<&'a str> {
    for wanted in prefix.split('/').skip(1) {
        let steps = path.strip_prefix('/')?;
        let (step, rest) = steps.split_at(steps.find('/').unwrap_or(steps.len()));
        path = (step == "*" || step.eq_ignore_ascii_case(wanted)).then_some(rest)?;
    }
    Some(if path.is_empty() { "/*" } else { path })
}

fn add_missing<T: PartialEq>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>) {
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

pub(crate) const UNWRAP: Setting<Option<Unwrap>> = key(
    "unwrap",
    &Parsed(Shape::Words(&ENVELOPES), envelope),
    "[Removes the envelope](unwrap.md) of Kafka Connect or Debezium, so that the handler receives the row as JSON. Default: {default}.",
)
.with_default("off");

pub(crate) const NULL_MEANS_UNCHANGED: Setting<Vec<String>> = key(
    "null-means-unchanged",
    &OneOrMore(Parsed(Shape::Text, column)),
    "Columns, as `column` or `table.column`, in which the null of a Debezium update [stands for an unchanged value](unwrap.md#columns-without-a-placeholder). Default: {default}.",
)
.with_default("[]");

pub(crate) const NULL_MEANS_NULL: Setting<Vec<String>> = key(
    "null-means-null",
    &OneOrMore(Parsed(Shape::Text, column)),
    "Columns, as `column`, `table.column` or `*` for all others, in which that null [is the new value](unwrap.md#columns-without-a-placeholder). Default: {default}.",
)
.with_default("[]");
