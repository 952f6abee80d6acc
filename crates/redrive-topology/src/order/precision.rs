//! Parses `order.version-precision`.

use super::VERSION_PRECISION;
use crate::code::Code;
use crate::section::Section;
use redrive_core::config::policy::{OrderMode, OrderPolicy};
use redrive_core::state::guard::Precision;

/// An inherited setting applies only to the pipelines that can have timestamps as versions.
pub(super) fn read(order: &Section<'_>, policy: &OrderPolicy) -> Precision {
    let precision = VERSION_PRECISION.read(order);
    if matches!(policy.mode, OrderMode::Latest(_)) && !policy.uses_offsets() {
        return precision;
    }
    if let Some(field) = VERSION_PRECISION.own_field(order) {
        let message = format!("`{}` has no effect here", field.path);
        let hint = "it requires `guard = \"latest\"` and a timestamp as the `version`";
        field.report_key(Code::NoEffect, message, hint);
    }
    Precision::default()
}
