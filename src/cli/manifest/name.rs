//! Derives Kubernetes and Terraform names from Kafka's, which allow more characters.
//!
//! A name that loses information gets a checksum, so that it stays unique. These names must never
//! change: both tools would delete the resource with the old name.

/// The longest name of a Kubernetes object.
const MAX_LENGTH: usize = 253;
/// Leaves room for the checksum.
const MAX_STEM_LENGTH: usize = 200;

/// Returns whether this is a DNS subdomain (RFC 1123).
pub(in crate::cli) fn is_kubernetes_name(text: &str) -> bool {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_label = |label: &str| {
        label.starts_with(is_edge)
            && label.ends_with(is_edge)
            && label.chars().all(|c| is_edge(c) || c == '-')
    };
    text.len() <= MAX_LENGTH && text.split('.').all(is_label)
}

pub(in crate::cli) fn kubernetes(text: &str) -> String {
    if is_kubernetes_name(text) {
        text.to_owned()
    } else {
        with_checksum(text, "-").to_ascii_lowercase()
    }
}

pub(in crate::cli) fn terraform(text: &str) -> String {
    let is_kept = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let name = if text.chars().all(is_kept) && text.starts_with(|c: char| c.is_ascii_alphanumeric())
    {
        text.replace('.', "_")
    } else {
        with_checksum(text, "_")
    };
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        format!("_{name}")
    } else {
        name
    }
}

/// Joins the runs of letters and digits, and the 32-bit FNV-1a hash of the whole text.
fn with_checksum(text: &str, separator: &str) -> String {
    let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    let stem: String = text.chars().take(MAX_STEM_LENGTH).collect();
    let hash = format!("{hash:08x}");
    let words = stem.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<_> = words
        .filter(|word| !word.is_empty())
        .chain([hash.as_str()])
        .collect();
    words.join(separator)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn similar_topics_get_valid_and_distinct_names() {
        let long = "A".repeat(249);
        let topics = [
            "a.b", "a_b", "A.b", "a..b", "a-.b", "_", "1a", "_1a", "-a", &long,
        ];
        let objects = BTreeSet::from(topics.map(kubernetes));
        let labels = BTreeSet::from(topics.map(terraform));
        assert_eq!([objects.len(), labels.len()], [topics.len(); 2]);
        assert!(
            objects.iter().all(|name| is_kubernetes_name(name)),
            "{objects:?}"
        );
        for label in labels {
            assert!(label.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_'));
            assert!(!label.contains('.'), "{label}");
        }
    }

    #[test]
    fn the_checksum_is_fnv_1a() {
        assert_eq!(with_checksum("foobar", "-"), "foobar-bf9cf968");
    }
}
