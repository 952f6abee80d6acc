//! Kafka's rules for topic names.

/// The longest topic name that Kafka takes (`org.apache.kafka.common.internals.Topic`).
const MAX_TOPIC_LEN: usize = 249;

/// Returns why `name` is not a valid Kafka topic name, or `None` if it is valid.
pub fn topic_name_error(name: &str) -> Option<String> {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if let Some(bad) = name.chars().find(|c| !legal(*c)) {
        Some(format!("{bad:?} is not a letter, digit, `.`, `_` or `-`"))
    } else if name.len() > MAX_TOPIC_LEN {
        Some(format!(
            "it has {} characters, more than {MAX_TOPIC_LEN}",
            name.len()
        ))
    } else {
        matches!(name, "" | "." | "..").then(|| "it has neither a letter nor a digit".to_owned())
    }
}
