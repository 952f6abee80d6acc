//! Parses `order.version-precision`.

use crate::code::Code;
use crate::parser::Parser;
use crate::section::Section;
use crate::value::or;
use redrive_core::guard::Precision;
use redrive_core::policy::{Guard, OrderPolicy};

const KEY: &str = "version-precision";

/// An inherited setting applies only to the pipelines that can have timestamps as versions.
pub(crate) fn read(parser: &Parser<'_>, pipeline: &Section<'_>, policy: &OrderPolicy) -> Precision {
    let order = pipeline.open_section(parser, "order");
    let words = [
        ("milliseconds", Precision::Milliseconds),
        ("microseconds", Precision::Microseconds),
    ];
    let precision = or(order.field(KEY), Precision::default(), |field| {
        field.word(parser, &words)
    });
    if matches!(policy.guard, Guard::Latest(_)) && !policy.uses_offsets() {
        return precision;
    }
    if let Some(field) = order.own_field(KEY) {
        let message = format!("`{}` has no effect here", field.path);
        let hint = "it requires `guard = \"latest\"` and a timestamp as the `version`";
        parser.report_with_hint(Code::NoEffect, &field.key_at, message, hint);
    }
    Precision::default()
}
