//! Validates app, pipeline, topic and header names.

use crate::code::Code;
use crate::kind::Parsed;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::shape::Shape;
use crate::value::ResolvedString;
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;
use redrive_core::text::topic_name::topic_name_error;

/// Validates a name that becomes part of topic and group names. Dots are not allowed, because they
/// separate the parts.
pub(crate) fn check_part(
    parser: &Parser<'_>,
    at: &ByteRange,
    kind: &str,
    name: &str,
) -> ParseResult<()> {
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(inner) {
        return Ok(());
    }
    let message = format!("`{name}` cannot be the name of {kind}");
    let hint = "a letter or digit, then letters, digits, `-` and `_`: it is a part of topic and group names";
    Err(parser.report_with_hint(Code::BadName, at, message, hint))
}

/// A topic name and its position in the file.
pub(crate) struct TopicRef {
    pub(crate) name: TopicName,
    pub(crate) at: ByteRange,
}

/// A user-supplied topic name.
pub(crate) const TOPIC: Parsed<TopicRef> = Parsed(Shape::Text, |field| {
    let hint = "use the topic's exact name in Kafka";
    Ok(TopicRef {
        name: check_topic(field.parser, &field.at, &field.string()?, hint)?,
        at: field.at.clone(),
    })
});

/// Validates a topic name by Kafka's rules.
pub(crate) fn check_topic(
    parser: &Parser<'_>,
    at: &ByteRange,
    name: &str,
    hint: &str,
) -> ParseResult<TopicName> {
    let Some(wrong) = topic_name_error(name) else {
        return Ok(TopicName::new(name));
    };
    let message = format!("Kafka refuses the topic name `{name}`: {wrong}");
    Err(parser.report_with_hint(Code::BadTopicName, at, message, hint))
}

/// Validates the name of a source record header. `redrive-*` headers are rejected, except for
/// `trusted`.
pub(crate) fn header(
    resolved: &ResolvedString<'_>,
    trusted: Option<&str>,
) -> ParseResult<HeaderName> {
    if resolved.text.is_empty() {
        return Err(resolved.parser.report(
            Code::BadHeader,
            &resolved.at,
            "the header name must not be empty",
        ));
    }
    if resolved.text.starts_with("redrive-") && trusted != Some(resolved.text.as_str()) {
        let message =
            format!("header {resolved} is reserved by redrive, and not trusted on a source topic");
        let hint = "`event-id = { header = \"redrive-event-id\" }` is the one way to trust an upstream redrive";
        return Err(resolved.report(Code::ReservedHeader, message, hint));
    }
    Ok(HeaderName::new(&resolved.text))
}
