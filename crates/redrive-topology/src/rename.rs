//! Parses `renamed-from` and `separate-from`, which relate a pipeline to those that the file no longer has.

use std::collections::BTreeSet;

use crate::code::Code;
use crate::key::{Key, Setting, key};
use crate::kind::Parsed;
use crate::name::check_part;
use crate::parser::{ParseResult, collect_all};
use crate::section::{Field, Section};
use crate::shape::Shape;

/// Parses `renamed-from`, and adds it to `taken`. That has the name of every pipeline in the file, and
/// the earlier names so far.
pub(crate) fn read(
    pipeline: &Section<'_>,
    name: &str,
    taken: &mut BTreeSet<String>,
) -> ParseResult<Option<String>> {
    let Some(field) = RENAMED_FROM.own_field(pipeline) else {
        return Ok(None);
    };
    let old = RENAMED_FROM.parse(&field)?;
    if old == name {
        let message = format!("`{}` is the pipeline's own name", field.path);
        return Err(field.report(Code::NoEffect, message, "remove it"));
    }
    if !taken.insert(old.clone()) {
        let message = format!("another pipeline in the file has the name `{old}`, or had it");
        let hint = "two pipelines cannot share a group and topics: remove the old one, or give it another name";
        return Err(field.report(Code::BadName, message, hint));
    }
    Ok(Some(old))
}

fn pipeline_name(field: &Field<'_>) -> ParseResult<String> {
    let name = field.string()?;
    check_part(field.parser, &field.at, "a pipeline", &name)?;
    Ok(name)
}

pub(crate) const RENAMED_FROM: Key<String> = key(
    "renamed-from",
    &Parsed(Shape::Text, pipeline_name),
    "The first name of a [renamed pipeline](../operations/topology-changes.md#rename-a-pipeline). Its group, topics and ids keep that name. Default: none.",
);

pub(crate) const SEPARATE_FROM: Setting<Vec<String>> = key(
    "separate-from",
    &Parsed(Shape::OneOrMore(&Shape::Text), |field| {
        collect_all(field.one_or_more().iter().map(pipeline_name))
    }),
    "Confirms that a new pipeline starts at `start`, although these pipelines of the app have read its source and are not in the file. Default: {default}.",
)
.with_default("[]");
