//! Keeps a filter from excluding a record that it was probably meant to keep.

use crate::document::SchemaResolver;
use crate::filter::Selection;
use crate::frame::SchemaName;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::filter::{Comparison, Filter, RecordPart, TopicRecord, parts};
use redrive_core::record::pointer::Pointer;
use redrive_topology::model::Assumption;

/// What becomes of a record that does not match the filter. `schema_without` names the record's schema
/// if it lacks a field.
pub(crate) fn about_mismatch(
    filter: &Filter,
    record: TopicRecord<'_>,
    schema_without: impl Fn(&Pointer) -> Option<SchemaName>,
    resolver: &SchemaResolver,
) -> Selection {
    if !resolver.assumes(Assumption::MissingFieldIsNoMatch)
        && let Some(why) = missing_field(filter, record, schema_without)
    {
        return Selection::Unsettled(why);
    }
    if !resolver.assumes(Assumption::OtherNotationIsNoMatch)
        && let Some(why) = other_notation(filter, record)
    {
        return Selection::Unsettled(why);
    }
    Selection::Excluded
}

/// A record is read with its own schema, without the defaults of later versions.
fn missing_field(
    filter: &Filter,
    record: TopicRecord<'_>,
    schema_without: impl Fn(&Pointer) -> Option<SchemaName>,
) -> Option<Unsettled> {
    let missing = parts(filter).into_iter().filter_map(|part| {
        let RecordPart::Field(place) = part else {
            return None;
        };
        Some((part, schema_without(place)?))
    });
    let (part, schema) = decisive(filter, record, missing.collect())?;
    Some(Unsettled::new(
        &format!("the filter would exclude records of schema `{schema}`, which has no {part}"),
        &format!(
            "to keep them, exclude the unwanted values with `filter.not`; to exclude them, add {}",
            Assumption::MissingFieldIsNoMatch.line()
        ),
    ))
}

fn other_notation(filter: &Filter, record: TopicRecord<'_>) -> Option<Unsettled> {
    let (part, notation) = decisive(filter, record, near_misses(filter, record))?;
    Some(Unsettled::new(
        &format!(
            "the filter would exclude records in which {part} has the wanted value {notation}"
        ),
        &format!(
            "to keep them, add that notation to the values in `filter`; to exclude them, add {}",
            Assumption::OtherNotationIsNoMatch.line()
        ),
    ))
}

/// The first of `doubts`, unless the filter excludes the record whatever these parts hold.
fn decisive<'a, T>(
    filter: &Filter,
    record: TopicRecord<'_>,
    doubts: Vec<(&'a RecordPart, T)>,
) -> Option<(&'a RecordPart, T)> {
    let is_known = |part: &RecordPart| doubts.iter().all(|(doubted, _)| *doubted != part);
    if doubts.is_empty() || record.passes(filter, &is_known) == Some(false) {
        return None;
    }
    doubts.into_iter().next()
}

fn near_misses<'a>(
    filter: &'a Filter,
    record: TopicRecord<'_>,
) -> Vec<(&'a RecordPart, &'static str)> {
    match filter {
        // Reading a field takes a parse, and only a number has several notations there.
        Filter::Compare(RecordPart::Field(_) | RecordPart::KeyField(_), _, wanted)
            if wanted.parse::<f64>().is_err() =>
        {
            Vec::new()
        }
        Filter::Compare(part, comparison, wanted) => {
            let found = record.read(part);
            let notation = found.and_then(|found| notation(&found, *comparison, wanted));
            Vec::from_iter(notation.map(|notation| (part, notation)))
        }
        Filter::All(inner) | Filter::Any(inner) => {
            let misses = inner.iter().flat_map(|filter| near_misses(filter, record));
            misses.collect()
        }
        // Under `not`, a miss keeps the record.
        Filter::Tombstone(_) | Filter::Not(_) => Vec::new(),
    }
}

/// How `found` differs, if the comparison fails only for its notation.
fn notation(found: &[u8], comparison: Comparison, wanted: &str) -> Option<&'static str> {
    let holds = |found: &[u8]| match comparison {
        Comparison::Exact => found == wanted.as_bytes(),
        Comparison::Prefix => found.starts_with(wanted.as_bytes()),
        Comparison::Suffix => found.ends_with(wanted.as_bytes()),
    };
    if holds(found) {
        None
    } else if matches!(found, [b'"', inner @ .., b'"'] if holds(inner)) {
        Some("in JSON quotes")
    } else if comparison != Comparison::Exact {
        None
    } else if big_endian(found).is_some_and(|number| wanted.parse() == Ok(number)) {
        Some("as a binary integer")
    } else {
        let found = str::from_utf8(found).ok()?;
        // Integers that differ as text are different codes, such as `05` and `5`.
        let has_float = [found, wanted]
            .iter()
            .any(|numeral| numeral.contains(['.', 'e', 'E']));
        let is_equal = found.parse::<f64>().ok()? == wanted.parse::<f64>().ok()?;
        (has_float && is_equal).then_some("in another notation of that number")
    }
}

/// The number that Kafka's `IntegerSerializer` or `LongSerializer` has written.
fn big_endian(bytes: &[u8]) -> Option<i64> {
    let int = bytes
        .try_into()
        .map(|array| i32::from_be_bytes(array).into());
    int.or_else(|_| bytes.try_into().map(i64::from_be_bytes))
        .ok()
}
