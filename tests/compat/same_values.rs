//! Compares what a release decoded from a record with what is decoded today. Both are `Debug` output.

use std::sync::LazyLock;

use regex_lite::Regex;

/// The types, fields and variants that a release printed under another name, with today's name.
const RENAMED: [(&str, &str); 20] = [
    ("Accused", "CrashedOnce"),
    ("Copied", "ReplayRecord"),
    ("Custody", "RecoveryInfo"),
    ("Founding", "InitialPartitionCount"),
    ("Gate", "Barrier"),
    ("Lethal", "CrashedTwice"),
    ("Life", "RetryState"),
    ("Obeyed", "Applied"),
    ("Story", "CaseChangeInfo"),
    ("Waiting", "TierRecord"),
    ("charge:", "crash_evidence:"),
    ("compliance:", "decision:"),
    ("custody:", "recovery:"),
    ("doubt:", "in_doubt_count:"),
    ("doubt_held:", "in_doubt_held_end:"),
    ("founding:", "initial_partitions:"),
    ("going:", "resume:"),
    ("place:", "position:"),
    ("withdraws:", "has_withdrawals:"),
    ("words:", "message:"),
];

/// Whether `current` has every value of `released` in the same place. A struct may have gained fields, and further
/// values may follow at the end, which the release had no reader for.
pub(crate) fn has_same_values(released: &str, current: &str) -> bool {
    let current = tokens(current);
    let mut rest = current.as_slice();
    for expected in tokens(released) {
        loop {
            let Some((&found, following)) = rest.split_first() else {
                return false;
            };
            rest = following;
            if found == expected || RENAMED.contains(&(expected, found)) {
                break;
            }
            if !is_field_name(found) {
                return false;
            }
            rest = after_field_value(rest);
        }
    }
    true
}

/// String literals, words, field names with their colon, and punctuation other than commas.
fn tokens(text: &str) -> Vec<&str> {
    static TOKEN: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#""(?:\\.|[^"\\])*"|\w+:?|[^\s,]"#).unwrap());
    TOKEN.find_iter(text).map(|token| token.as_str()).collect()
}

fn is_field_name(token: &str) -> bool {
    token.starts_with(char::is_lowercase) && token.ends_with(':')
}

/// Skips to the next field of the same struct, or to its closing brace.
fn after_field_value<'a>(tokens: &'a [&'a str]) -> &'a [&'a str] {
    let mut depth = 0;
    for (index, &token) in tokens.iter().enumerate() {
        if depth == 0 && (token == "}" || is_field_name(token)) {
            return &tokens[index..];
        }
        match token {
            "{" | "[" | "(" => depth += 1,
            "}" | "]" | ")" => depth -= 1,
            _ => {}
        }
    }
    &[]
}

#[test]
fn only_added_fields_and_listed_names_may_differ() {
    let released = r#"Gate { going: On, paused: false, keys: [b"a, b"] }"#;
    for current in [
        r#"Barrier { resume: On, paused: false, keys: [b"a, b"] }"#,
        r#"Gate { going: On, new: Some(New { paused: true }), paused: false, keys: [b"a, b"], last: 1 } More"#,
    ] {
        assert!(has_same_values(released, current), "{current}");
    }
    for current in [
        r#"Gate { going: Stale, paused: false, keys: [b"a, b"] }"#,
        r#"Gate { going: On, paused: true, new: false, keys: [b"a, b"] }"#,
        r#"Gate { going: On, keys: [b"a, b"] }"#,
        r#"Gate { going: On, paused: false, keys: [b"a b"] }"#,
        r#"Gate { going: On, paused: false, keys: [b"a, b", b"c"] }"#,
        r#"Other { going: On, paused: false, keys: [b"a, b"] }"#,
        "Gate { going: On",
    ] {
        assert!(!has_same_values(released, current), "{current}");
    }
}
