//! Record data in URLs, and the parts of a URL that may be printed.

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

/// The scheme, host and port of a URL, and a login if it has one.
pub fn origin(url: &str) -> &str {
    let start = url.find("://").map_or(0, |at| at + "://".len());
    let (_, rest) = url.split_at(start);
    let length = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    url.split_at(start + length).0
}

/// A URL with `***` for everything but its scheme, host and port. The path of a webhook is its secret.
pub fn host_only(url: &str) -> String {
    let (origin, rest) = url.split_at(origin(url).len());
    // A password may contain a `/`, so the host is not known.
    if url.contains('@') {
        return "***".to_owned();
    }
    match rest {
        "" | "/" => url.to_owned(),
        _ => format!("{origin}/***"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_is_left() {
        for (url, shown) in [
            ("https://h:1/hooks/secret?a=b", "https://h:1/***"),
            ("https://h?secret", "https://h/***"),
            ("https://h#secret", "https://h/***"),
            ("https://ada:se/cret@h/", "***"),
            ("https://h/", "https://h/"),
        ] {
            assert_eq!(host_only(url), shown);
        }
    }
}
