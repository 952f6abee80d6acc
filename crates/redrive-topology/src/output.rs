//! Parses `output` and `outputs`.

use crate::code::Code;
use crate::key::{Key, Kind, key};
use crate::model::HandlerSpec;
use crate::name::{TOPIC, TopicRef, check_part};
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use crate::shape::Shape;

/// Returns the valid entries of `outputs`.
pub(crate) fn named(
    pipeline: &Section<'_>,
    handler: &ParseResult<HandlerSpec>,
) -> Vec<(String, TopicRef)> {
    let section = OUTPUTS.section(pipeline);
    if section.is_present() && matches!(handler, Ok(HandlerSpec::Passthrough(_))) {
        let message = format!("`{}` needs an HTTP or Rust handler", section.path);
        let hint = "the passthrough handler has one output: `output = \"…\"`";
        section.report_key(Code::OutputsNeedRust, message, hint);
    }
    let named = |field: Field<'_>| {
        let topic = TOPIC.parse(&field)?;
        check_part(pipeline.parser, &field.key_at, "an output", field.name)
            .map(|()| (field.name.to_owned(), topic))
    };
    section.fields().into_iter().flat_map(named).collect()
}

pub(crate) const OUTPUT: Key<TopicRef> = key(
    "output",
    &TOPIC,
    "The topic for the handler's results. Without it, results are discarded.",
);

pub(crate) const OUTPUTS: Key = key(
    "outputs",
    &Shape::Map(&Shape::Text),
    "Additional output topics by name, for [HTTP](http-handler.md#several-outputs) and [Rust](rust-handler.md) handlers. Default: empty.",
);
