//! Applies a pipeline's filter. A value is converted to JSON only if the result depends on it.

use crate::document::SchemaResolver;
use crate::frame::{RecordParts, Side};
use crate::registry::Awaited;
use crate::unwrap::debezium;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::filter::{Filter, RecordPart, RecordView, TOPIC, TopicRecord, ValueView};
use redrive_core::record::pointer::Pointer;

pub(super) mod doubt;

/// Whether a pipeline takes a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Selection {
    Kept,
    Excluded,
    /// Only another topology can say.
    Unsettled(Unsettled),
}

/// Whether the topic, the key and the headers alone exclude a record.
pub(super) fn excludes_undecoded(filter: &Filter, record: TopicRecord<'_>) -> bool {
    record.passes_undecoded_key(filter) == Some(false)
}

/// The same with `unwrap`, where only the topic and the record's own headers are known yet.
pub(super) fn excludes_wrapped(filter: &Filter, record: TopicRecord<'_>) -> bool {
    let is_known = |part: &RecordPart| matches!(part, RecordPart::Header(name) if !debezium::is_reserved(name));
    record.matches_without_value(filter, &is_known) == Some(false)
}

/// The same for a record that could not be copied. Its copy may also lack the headers and the key.
pub(super) fn excludes_not_copied(
    filter: &Filter,
    resolver: &SchemaResolver,
    record: TopicRecord<'_>,
) -> bool {
    let has_key = record.view.key.is_some() && resolver.unwrap.is_none();
    let is_known = |part: &RecordPart| *part == TOPIC || has_key && *part == RecordPart::Key;
    record.matches_without_value(filter, &is_known) == Some(false)
}

/// Applies the filter to a record whose value, if it has one, is valid.
pub(super) fn select(
    filter: &Filter,
    resolver: &mut SchemaResolver,
    (topic, parts): (&str, RecordParts<'_>),
    awaited: &mut Awaited,
) -> Result<Selection, DecodeError> {
    let view = parts.view();
    let by_raw_key = TopicRecord { topic, view }.passes_undecoded_key(filter);
    let key = if by_raw_key.is_none() && filter.reads_key_field() {
        resolver.key_json(parts, awaited)?
    } else {
        None
    };
    let view = RecordView {
        key: key.as_deref().or(view.key),
        ..view
    };
    let record = TopicRecord { topic, view };
    if let Some(passes) = by_raw_key.or_else(|| record.passes(filter, &|_| true)) {
        return Ok(if passes {
            Selection::Kept
        } else {
            doubt::about_mismatch(filter, record, |_| None, resolver)
        });
    }
    let Some(document) = resolver.open(Side::Value, parts, awaited)? else {
        return Ok(Selection::Kept);
    };
    let json = document.to_json()?;
    let value = ValueView::Json(&json);
    let view = RecordView { value, ..view };
    let record = TopicRecord { topic, view };
    if record.matches(filter) != Some(false) {
        return Ok(Selection::Kept);
    }
    let schema_without = |place: &Pointer| document.schema_without(place);
    Ok(doubt::about_mismatch(
        filter,
        record,
        schema_without,
        resolver,
    ))
}
