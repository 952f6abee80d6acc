//! Parses `handler.consumer`, and refuses the settings that cannot work with it.

use crate::code::Code;
use crate::parser::{ParseResult, Parser};
use crate::pipeline::ignored_headers;
use crate::pipeline::named_topic;
use crate::section::Section;
use crate::shape::{Shape, TableKeys, required};
use crate::topics::TopicRef;
use redrive_core::config::policy::{OrderPolicy, OwnConsumer};

/// Returns the consumer and its return topic, or `None` if the pipeline has another handler.
pub(crate) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    own_group: Option<&str>,
) -> Option<(ParseResult<OwnConsumer>, ParseResult<TopicRef>)> {
    let handlers = pipeline.open_section(parser, "handler");
    handlers
        .chosen()
        .iter()
        .find(|handler| handler.name == "consumer")?;
    let section = handlers.section(parser, "consumer", HANDLER_CONSUMER);
    let group = section.required(parser, "group", "group = \"…\"");
    let consumer = group.and_then(|field| {
        let resolved = field.resolved(parser)?;
        let message = if resolved.text.is_empty() {
            "the group name must not be empty".to_owned()
        } else if own_group == Some(resolved.text.as_str()) {
            format!("group {resolved} is the pipeline's own group")
        } else {
            return Ok(OwnConsumer {
                group: resolved.text,
                ignored_headers: ignored_headers(
                    parser,
                    &pipeline.open_section(parser, "identity"),
                ),
            });
        };
        let hint = "name the group of your consumer, which must differ from `<app>.<pipeline>`";
        Err(parser.report_with_hint(Code::BadName, &resolved.at, message, hint))
    });
    let return_to = section.required(parser, "return-to", "return-to = \"…\"");
    Some((
        consumer,
        return_to.and_then(|field| named_topic(parser, &field)),
    ))
}

pub(crate) fn check(parser: &Parser<'_>, pipeline: &Section<'_>, order: &OrderPolicy) {
    let results =
        "redrive does not see the consumer's results, and writes only to `return-to`: remove it";
    let unordered = if order.is_strict {
        "your consumer handles the later records of a key, so redrive cannot stop them: write `guard = \"none\"`, or use an HTTP or Rust handler"
    } else {
        "redrive sees only the failures of a key, so it can neither guard nor park its other records: write `guard = \"none\"` and `while-retrying = \"overtake\"`"
    };
    let order_field = pipeline.field("order");
    let guarded = if order.keeps_state() {
        order_field
    } else {
        None
    };
    let refused = [
        (guarded, unordered),
        (pipeline.field("output"), results),
        (pipeline.field("outputs"), results),
        (
            pipeline.field("tenants"),
            "a return takes no capacity that tenants could share: remove it, and set `limits.rate` to slow the returns",
        ),
        (
            pipeline.unless_off("due"),
            "write `due = \"off\"`; a failure asks for a delay with the header `redrive-retry-after`",
        ),
        (
            pipeline.open_section(parser, "retry").own_field("in-place"),
            "only the consumer itself can retry in place: remove it",
        ),
    ];
    for (field, hint) in refused {
        if let Some(field) = field {
            let message = format!("`{}` cannot work with `handler.consumer`", field.path);
            parser.report_with_hint(Code::NoEffect, &field.key_at, message, hint);
        }
    }
}

pub(crate) const HANDLER_CONSUMER: TableKeys = TableKeys {
    id: "handler-consumer",
    keys: &[
        required(
            "group",
            Shape::Text,
            "The group of your consumer. Failures that name another group are skipped.",
        ),
        required(
            "return-to",
            Shape::Text,
            "The topic to which due records are written. Only that group may read it, with `read_committed`.",
        ),
    ],
};
