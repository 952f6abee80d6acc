//! Validates app, pipeline, topic and header names.

use crate::code::Code;
use crate::parser::{Place, Read, Reading};
use crate::value::Told;
use redrive_core::position::TopicName;
use redrive_core::record::HeaderName;

/// The longest topic name that Kafka takes (`org.apache.kafka.common.internals.Topic`).
const MAX_TOPIC_LEN: usize = 249;

/// Validates a name that becomes part of topic and group names. Dots are not allowed, because they
/// separate the parts.
pub(crate) fn check_part(reading: &Reading<'_>, at: &Place, kind: &str, name: &str) -> Read<()> {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(inner) {
        return Ok(());
    }
    let message = format!("`{name}` cannot be the name of {kind}");
    let hint = "a letter or digit, then letters, digits, `-` and `_`: it is a part of topic and group names";
    Err(reading.report_with_hint(Code::BadName, at, message, hint))
}

/// Validates a user-supplied topic name.
pub(crate) fn topic(reading: &Reading<'_>, told: &Told) -> Read<TopicName> {
    check_topic(
        reading,
        &told.at,
        &told.text,
        "name a topic as it is called in Kafka",
    )
}

/// Validates a topic name by Kafka's rules.
pub(crate) fn check_topic(
    reading: &Reading<'_>,
    at: &Place,
    name: &str,
    hint: &str,
) -> Read<TopicName> {
    let Some(wrong) = flaw_of_topic(name) else {
        return Ok(TopicName::new(name));
    };
    let message = format!("Kafka refuses the topic name `{name}`: {wrong}");
    Err(reading.report_with_hint(Code::BadTopicName, at, message, hint))
}

/// Returns why `name` is not a valid Kafka topic name, or `None` if it is valid.
pub fn flaw_of_topic(name: &str) -> Option<String> {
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

/// Validates the name of a source record header. `redrive-*` headers are rejected, except for
/// `trusted`.
pub(crate) fn header(
    reading: &Reading<'_>,
    told: &Told,
    trusted: Option<&str>,
) -> Read<HeaderName> {
    if told.text.is_empty() {
        return Err(reading.report(
            Code::BadHeader,
            &told.at,
            "the name of a header is never empty",
        ));
    }
    if told.text.starts_with("redrive-") && trusted != Some(told.text.as_str()) {
        let message = format!("header {told} is redrive's own, and not trusted on a source");
        let hint = "`event-id = { header = \"redrive-event-id\" }` is the one way to trust an upstream redrive";
        return Err(reading.report_with_hint(Code::ReservedHeader, &told.at, message, hint));
    }
    Ok(HeaderName::new(&told.text))
}
