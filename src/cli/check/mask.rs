//! Describes the entries of `dead-letter.mask`.

use crate::cli::check::lines::Lines;
use redrive_core::record::HeaderName;
use redrive_core::record::mask::Mask;

pub(super) fn describe(mask: &Mask, lines: &mut Lines) {
    for name in mask.headers.iter().map(HeaderName::as_str) {
        lines.add("mask", format!("header or field `{name}`, at any depth"));
    }
    for path in &mask.pointers {
        lines.add("mask", format!("field `{}` of the value", path.as_str()));
    }
}
