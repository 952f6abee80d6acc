//! Applies a pipeline's filter. A value is converted to JSON only if the result depends on it.

use crate::document::{DecodeError, SchemaResolver};
use crate::frame::{RecordParts, Side};
use crate::registry::Awaited;
use redrive_core::record::filter::{Filter, RecordView, ValueView};

/// Whether the key and the headers alone exclude a record.
pub(super) fn excludes_undecoded(filter: &Filter, parts: RecordParts<'_>) -> bool {
    filter.matches_undecoded_key(&parts.view()) == Some(false)
}

/// Whether the filter excludes a record whose value, if it has one, is valid.
pub(super) fn excludes(
    filter: &Filter,
    resolver: &mut SchemaResolver,
    parts: RecordParts<'_>,
    awaited: &mut Awaited,
) -> Result<bool, DecodeError> {
    let view = parts.view();
    if let Some(matches) = filter.matches_undecoded_key(&view) {
        return Ok(!matches);
    }
    let key = if filter.reads_key_field() {
        resolver.key_json(parts, awaited)?
    } else {
        None
    };
    let view = RecordView {
        key: key.as_deref().or(view.key),
        ..view
    };
    if let Some(matches) = filter.matches(&view) {
        return Ok(!matches);
    }
    let Some(document) = resolver.open(Side::Value, parts, awaited)? else {
        return Ok(false);
    };
    let json = document.to_json()?;
    let value = ValueView::Json(&json);
    Ok(filter.matches(&RecordView { value, ..view }) == Some(false))
}
