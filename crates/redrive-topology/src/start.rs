//! Parses `start`.

use crate::code::Code;
use crate::key::{Key, key, required, table};
use crate::model::Start;
use crate::parser::{ParseResult, collect_all};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use crate::sources::{self, SourceDraft};
use crate::timestamp::{self, ParsedTimestamp};
use crate::value::ResolvedString;

pub(crate) fn read(
    pipeline: &Section<'_>,
    own_group: Option<&str>,
    source: &SourceDraft,
) -> ParseResult<Start> {
    let field = START.require(pipeline, "\"latest\"")?;
    if let Some(moment) = field.value.as_datetime() {
        return start_at(&field, &moment.to_string());
    }
    if field.is_plain_table() {
        return start_groups(&field, own_group, source);
    }
    let resolved = field.resolved()?;
    match resolved.text.trim().to_ascii_lowercase().as_str() {
        "earliest" => Ok(Start::Earliest),
        "latest" => Ok(Start::Latest),
        text if text.starts_with(|c: char| c.is_ascii_digit()) => start_at(&field, &resolved.text),
        _ => {
            let message = format!("`{}` does not accept {resolved}", field.path);
            let hint =
                "`earliest`, `latest`, a time like `2024-05-01T00:00:00Z`, or `{ group = \"…\" }`";
            Err(field.report(Code::UnknownWord, message, hint))
        }
    }
}

fn start_groups(
    start: &Field<'_>,
    own_group: Option<&str>,
    source: &SourceDraft,
) -> ParseResult<Start> {
    let section = start.section(START_TABLE)?;
    let field = section.required(GROUP.name(), "start = { group = \"…\" }")?;
    let has_sources = source.list().is_some();
    let copier_group = if has_sources {
        own_group.map(sources::group_of)
    } else {
        None
    };
    let group = |item: &Field<'_>| {
        let resolved = item.resolved()?;
        // The copier waits until a start group has no members, and its own worker is one.
        if has_sources && own_group == Some(resolved.text.as_str()) {
            let message = format!("group {resolved} is the pipeline's own group");
            let hint = "to move from `source` to `sources`, give the pipeline a new name";
            return Err(resolved.report(Code::BadName, message, hint));
        }
        let own_group = copier_group.as_deref().or(own_group);
        check_group(&resolved, own_group).map(|()| resolved.text)
    };
    let groups = collect_all(field.one_or_more().iter().map(group))?;
    if groups.is_empty() || (groups.len() > 1 && !has_sources) {
        let message = format!("`{}` has {} groups", field.path, groups.len());
        let hint = "name one group, or with `sources` one or more";
        return Err(field.report(Code::OutOfRange, message, hint));
    }
    Ok(Start::Group(groups))
}

/// Parses a start time. The zone is required, because a wrong guess would skip hours of records.
fn start_at(field: &Field<'_>, text: &str) -> ParseResult<Start> {
    let cause = match timestamp::parse(text) {
        Ok(ParsedTimestamp::Exact(time)) => return Ok(Start::At(time)),
        Ok(ParsedTimestamp::AssumingUtc(_)) => timestamp::NO_ZONE,
        Err(cause) => cause,
    };
    let message = format!("`{}` is not a point in time: {cause}", field.path);
    Err(field.report(
        Code::BadTime,
        message,
        "like `2024-05-01T00:00:00Z` or `\"2024-05-01 UTC\"`",
    ))
}

fn check_group(resolved: &ResolvedString<'_>, own_group: Option<&str>) -> ParseResult<()> {
    if resolved.text.is_empty() {
        return Err(resolved.parser.report(
            Code::BadName,
            &resolved.at,
            "the group name must not be empty",
        ));
    }
    if own_group == Some(resolved.text.as_str()) {
        let message = format!(
            "group {resolved} is the pipeline's own group, which has no offsets when `start` applies"
        );
        return Err(resolved.parser.report(Code::BadName, &resolved.at, message));
    }
    Ok(())
}

pub(crate) const START: Key = key(
    "start",
    &Shape::AnyOf(&[
        Shape::Words(&["earliest", "latest"]),
        Shape::Timestamp,
        Shape::Table(&START_TABLE),
    ]),
    "Where to start if neither the group nor the state topic has an offset. Required.",
);

table!(
    const START_TABLE: TableKeys = TableKeys::new("start");

    const GROUP: Key = required(
        "group",
        &Shape::OneOrMore(&Shape::Text),
        "Starts at the committed offsets of this consumer group. With `sources`, it may be a list.",
    );
);
