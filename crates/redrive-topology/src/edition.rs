//! Parses `edition`, which selects the defaults of each [`Setting`](crate::setting::Setting).

use crate::code::Code;
use crate::model::Edition;
use crate::parser::Parser;
use crate::section::Section;

/// Reads the top-level key `edition`.
pub(crate) fn read(parser: &Parser<'_>, top: &Section<'_>) -> Edition {
    let Some(field) = top.field("edition") else {
        return Edition::One;
    };
    // Cargo spells its editions as strings, and users copy that.
    let number = field
        .value
        .as_integer()
        .map(|number| number.as_str())
        .or(field.value.as_str());
    match number {
        Some("1") => Edition::One,
        Some("2") => Edition::Two,
        Some(_) | None => {
            let message = "this version of redrive has editions 1 and 2";
            parser.report_with_hint(
                Code::OutOfRange,
                &field.at,
                message,
                "write `edition = 2`, or upgrade redrive",
            );
            Edition::One
        }
    }
}
