//! Parses `order.version-precision`.

use crate::code::Code;
use crate::parser::Parser;
use crate::section::Section;
use crate::setting::{WordKey, word};
use redrive_core::config::policy::{Guard, OrderPolicy};
use redrive_core::state::guard::Precision;

/// An inherited setting applies only to the pipelines that can have timestamps as versions.
pub(crate) fn read(parser: &Parser<'_>, pipeline: &Section<'_>, policy: &OrderPolicy) -> Precision {
    let order = pipeline.open_section(parser, "order");
    let precision = VERSION_PRECISION.read(parser, &order);
    if matches!(policy.guard, Guard::Latest(_)) && !policy.uses_offsets() {
        return precision;
    }
    if let Some(field) = order.own_field(VERSION_PRECISION.name()) {
        let message = format!("`{}` has no effect here", field.path);
        let hint = "it requires `guard = \"latest\"` and a timestamp as the `version`";
        parser.report_with_hint(Code::NoEffect, &field.key_at, message, hint);
    }
    Precision::default()
}

pub(crate) const VERSION_PRECISION: WordKey<Precision> = word(
    "version-precision",
    &[
        ("milliseconds", Precision::Milliseconds),
        ("microseconds", Precision::Microseconds),
    ],
    r#"The precision of versions that are timestamps, with `guard = "latest"`. Read [how to change it](../operations/topology-changes.md#change-the-precision-of-versions) first. Default: {default}."#,
)
.with_default(Precision::Milliseconds);
