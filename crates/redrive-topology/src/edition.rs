//! Checks `edition`, the version of the file's format.

use crate::code::Code;
use crate::key::{Key, required};
use crate::section::Section;
use crate::shape::Shape;

/// Up to version 0.5.0, a file without the key had edition 1. Accepting it would silently change
/// its idempotency keys.
const UPGRADE_HINT: &str = "in a new file, write `edition = 2` as the first line; a running deployment must first \
    follow the upgrade step in docs/guide/upgrade.md, whose settings keep its idempotency keys and behaviour";

/// Reports a file whose top-level key `edition` is not 2.
pub(crate) fn check(top: &Section<'_>) {
    let Some(field) = EDITION.field(top) else {
        let message = "missing key `edition`";
        top.report_key(Code::MissingKey, message, UPGRADE_HINT);
        return;
    };
    // Cargo spells its editions as strings, and users copy that.
    let number = field
        .value
        .as_integer()
        .map(|number| number.as_str())
        .or(field.value.as_str());
    let (message, hint) = match number {
        Some("2") => return,
        Some("1") => ("edition 1 is no longer supported", UPGRADE_HINT),
        Some(_) | None => (
            "this version of redrive reads only edition 2",
            "write `edition = 2`, or upgrade redrive",
        ),
    };
    field.report(Code::OutOfRange, message, hint);
}

pub(crate) const EDITION: Key = required(
    "edition",
    &Shape::Edition,
    "The version of the file's format. A deployment that has run without it needs an [upgrade step](../guide/upgrade.md#a-file-without-the-edition).",
);
