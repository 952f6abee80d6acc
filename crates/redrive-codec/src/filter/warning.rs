//! Warns if a filter excludes a record that it was probably meant to keep.

use crate::frame::SchemaName;
use redrive_core::record::filter::{Comparison, Filter, RecordPart, TopicRecord, ValueView, parts};
use redrive_core::record::pointer::Pointer;
use redrive_core::worker::data_warning::{DataWarningKind, DataWarnings};

/// Warns if an excluded record's schema has no field that the exclusion depends on.
/// `schema_without` names the schema if it lacks a field.
pub(crate) fn of_missing_fields(
    filter: &Filter,
    record: TopicRecord<'_>,
    schema_without: impl Fn(&Pointer) -> Option<SchemaName>,
    warnings: &DataWarnings,
) {
    let missing = parts(filter).into_iter().filter_map(|part| {
        let RecordPart::Field(place) = part else {
            return None;
        };
        Some((part, (place.as_str(), schema_without(place)?)))
    });
    for (part, (place, schema)) in decisive(filter, record, missing.collect()) {
        warnings.raise(DataWarningKind::FilterFieldMissing, (place, schema), || {
            let message =
                format!("the filter excludes records of schema `{schema}`, which has no {part}");
            let hint = "a record is read with its own schema, without the defaults of later \
                        versions; to keep such records, exclude the unwanted values with `not`";
            (message, hint.to_owned())
        });
    }
}

/// Warns of the causes that an excluded record shows without its schema.
pub(crate) fn of_record(filter: &Filter, record: TopicRecord<'_>, warnings: &DataWarnings) {
    of_notations(filter, record, warnings);
    if matches!(record.view.value, ValueView::Tombstone) {
        of_tombstone(filter, record, warnings);
    }
}

/// Warns if a delete is excluded only because it has no fields.
fn of_tombstone(filter: &Filter, record: TopicRecord<'_>, warnings: &DataWarnings) {
    let is_known = |part: &RecordPart| !matches!(part, RecordPart::Field(_));
    if record.matches_known(filter, &is_known).is_none() {
        warnings.raise(DataWarningKind::FilterTombstone, (), || {
            let message =
                "the filter excludes tombstones, because they lack the fields that it reads";
            let hint = "to keep deletes, write `any = [{ tombstone = true }, {…}]`; to drop them \
                        without this warning, add `tombstone = false`";
            (message.to_owned(), hint.to_owned())
        });
    }
}

/// Warns if a record is excluded although a part has the wanted value in another notation.
pub(crate) fn of_notations(filter: &Filter, record: TopicRecord<'_>, warnings: &DataWarnings) {
    for (part, notation) in decisive(filter, record, near_misses(filter, record)) {
        let part = part.to_string();
        warnings.raise(DataWarningKind::FilterNotation, &part, || {
            let message = format!(
                "the filter excludes records in which {part} has the wanted value {notation}"
            );
            let hint = "a filter compares text: add the producer's notation to the filter's \
                        values, or have the producer write plain text";
            (message, hint.to_owned())
        });
    }
}

/// All of `doubts`, unless the filter excludes the record whatever these parts hold.
fn decisive<'a, T>(
    filter: &Filter,
    record: TopicRecord<'_>,
    mut doubts: Vec<(&'a RecordPart, T)>,
) -> Vec<(&'a RecordPart, T)> {
    let is_known = |part: &RecordPart| doubts.iter().all(|(doubted, _)| *doubted != part);
    if !doubts.is_empty() && record.matches_known(filter, &is_known) == Some(false) {
        doubts.clear();
    }
    doubts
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
