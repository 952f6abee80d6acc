//! Parses `handler.consumer`, and refuses the settings that cannot work with it.

use crate::code::Code;
use crate::handler::{CONSUMER, HANDLER};
use crate::identity::{IDENTITY, IGNORE_HEADERS};
use crate::key::{Key, required, table};
use crate::name::{TOPIC, TopicRef};
use crate::order::ORDER;
use crate::output::{OUTPUT, OUTPUTS};
use crate::parser::ParseResult;
use crate::retry::{DUE, IN_PLACE, RETRY};
use crate::section::Section;
use crate::shape::{Shape, TableKeys};
use crate::tenants::TENANTS;
use redrive_core::config::policy::{OrderPolicy, OwnConsumer};

/// Returns the consumer and its return topic, or `None` if the pipeline has another handler.
pub(crate) fn read(
    pipeline: &Section<'_>,
    own_group: Option<&str>,
) -> Option<(ParseResult<OwnConsumer>, ParseResult<TopicRef>)> {
    let handlers = HANDLER.open(pipeline);
    handlers
        .chosen()
        .iter()
        .find(|handler| handler.name == CONSUMER.name())?;
    let section = CONSUMER.section(&handlers);
    let group = GROUP.require(&section, "\"…\"");
    let consumer = group.and_then(|field| {
        let resolved = field.resolved()?;
        let message = if resolved.text.is_empty() {
            "the group name must not be empty".to_owned()
        } else if own_group == Some(resolved.text.as_str()) {
            format!("group {resolved} is the pipeline's own group")
        } else {
            return Ok(OwnConsumer {
                group: resolved.text,
                ignored_headers: IGNORE_HEADERS.read(&IDENTITY.open(pipeline)),
            });
        };
        let hint = "name the group of your consumer, which must differ from `<app>.<pipeline>`";
        Err(resolved.report(Code::BadName, message, hint))
    });
    Some((consumer, RETURN_TO.read_required(&section, "\"…\"")))
}

pub(crate) fn check(pipeline: &Section<'_>, order: &OrderPolicy) {
    let results =
        "redrive does not see the consumer's results, and writes only to `return-to`: remove it";
    let unordered = if order.is_strict() {
        "your consumer handles the later records of a key, so redrive cannot stop them: write `order = \"none\"`, or use an HTTP or Rust handler"
    } else {
        "redrive sees only the failures of a key, so it cannot order its other records: write `order = \"none\"`"
    };

    let guarded = if order.keeps_state() {
        ORDER.field(pipeline)
    } else {
        None
    };
    let refused = [
        (guarded, unordered),
        (OUTPUT.field(pipeline), results),
        (OUTPUTS.field(pipeline), results),
        (
            TENANTS.field(pipeline),
            "a returned record takes no capacity that tenants could share: remove it, and set `limits.rate` to return records more slowly",
        ),
        (
            DUE.unless_off(pipeline),
            "write `due = \"off\"`; a failure asks for a delay with the header `redrive-retry-after`",
        ),
        (
            IN_PLACE.own_field(&RETRY.open(pipeline)),
            "only the consumer itself can retry in place: remove it",
        ),
    ];
    for (field, hint) in refused {
        if let Some(field) = field {
            let message = format!("`{}` cannot work with `handler.consumer`", field.path);
            field.report_key(Code::NoEffect, message, hint);
        }
    }
}

table!(
    pub(super) const HANDLER_CONSUMER_TABLE: TableKeys = TableKeys::new("handler-consumer");

    const GROUP: Key = required(
        "group",
        &Shape::Text,
        "The group of your consumer. Failures that name another group are skipped.",
    );

    const RETURN_TO: Key<TopicRef> = required(
        "return-to",
        &TOPIC,
        "The topic to which due records are written. Only that group may read it, with `read_committed`.",
    );
);
