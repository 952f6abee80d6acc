//! Record data in URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// Encodes bytes as a path segment or query value. Only the unreserved characters of RFC 3986,
/// section 2.3, stay as they are.
pub fn encode(bytes: &[u8]) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    percent_encode(bytes, ESCAPED).to_string()
}
