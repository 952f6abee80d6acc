//! Debezium's change events: the headers that describe them, and the placeholder for a column whose
//! value the database did not log.

use crate::record::HeaderName;

pub const OP: HeaderName = HeaderName::from_static("cdc-op");
pub const TABLE: HeaderName = HeaderName::from_static("cdc-table");
pub const SCHEMA: HeaderName = HeaderName::from_static("cdc-schema");
pub const DATABASE: HeaderName = HeaderName::from_static("cdc-database");
/// `true` if columns are left out of the row, so that a route can merge it instead of replacing it.
pub const PARTIAL: HeaderName = HeaderName::from_static("cdc-partial");
/// The columns that are left out of the row, separated by commas.
pub const UNAVAILABLE: HeaderName = HeaderName::from_static("cdc-unavailable");
/// The headers that `unwrap = "debezium"` sets.
pub const HEADERS: [HeaderName; 6] = [OP, TABLE, SCHEMA, DATABASE, PARTIAL, UNAVAILABLE];

/// The reason of a partial row that follows a failed record of its key.
pub const PARTIAL_ROW: &str = "partial-row";

/// The field that exposes Debezium's `source` block to the pointers for ids and versions.
pub const SOURCE_FIELD: &str = "__source";

/// The key field in which Debezium's topic router keeps the name of the original topic.
pub const ORIGINAL_TOPIC: &str = "__dbz__physicalTableIdentifier";

/// The default of the connector's `unavailable.value.placeholder`.
pub(crate) const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// The placeholder as text, in base64, in hex, and as the name-based UUID that stands in a `uuid[]`.
const PLACEHOLDER_ENCODINGS: [&str; 4] = [
    PLACEHOLDER,
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
];

/// Whether the JSON text of a column is the placeholder.
pub fn is_unavailable(column: &str) -> bool {
    let is_text = |json| {
        strip_delimiters(json, '"', '"').is_some_and(|text| PLACEHOLDER_ENCODINGS.contains(&text))
    };
    // An `hstore` is a map, or a string with the JSON of that map.
    let is_hstore = |json, quote: &str| {
        let is_placeholder = |part: &str| {
            let text = part.trim_ascii().strip_prefix(quote);
            text.and_then(|text| text.strip_suffix(quote)) == Some(PLACEHOLDER)
        };
        let entry = strip_delimiters(json, '{', '}').and_then(|entry| entry.split_once(':'));
        entry.is_some_and(|(key, value)| is_placeholder(key) && is_placeholder(value))
    };
    if let Some(items) = strip_delimiters(column, '[', ']') {
        // An array of numbers has one item for each byte of the placeholder.
        let numbers = items.split(',').map(str::trim_ascii);
        let bytes = numbers.map(|number| {
            number
                .strip_suffix(".0")
                .unwrap_or(number)
                .parse::<u8>()
                .ok()
        });
        return is_text(items) || bytes.eq(PLACEHOLDER.bytes().map(Some));
    }
    is_text(column)
        || is_hstore(column, "\"")
        || strip_delimiters(column, '"', '"').is_some_and(|text| is_hstore(text, "\\\""))
}

fn strip_delimiters(json: &str, opens: char, closes: char) -> Option<&str> {
    json.trim_ascii().strip_prefix(opens)?.strip_suffix(closes)
}
