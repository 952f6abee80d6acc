//! Describes the entries of `dead-letter.mask`.

use crate::cli::check::lines::Lines;
use redrive_core::record::HeaderName;
use redrive_core::record::mask::Mask;

pub(super) fn describe(mask: &Mask, lines: &mut Lines) {
    for name in mask.headers.iter().map(HeaderName::as_str) {
        if looks_like_a_pattern(name) {
            lines.add("warning", format!("mask `{name}` is taken as one literal name; write one name or path per entry, without patterns"));
        } else {
            lines.add("mask", format!("header or field `{name}`, at any depth"));
        }
    }
    for path in &mask.pointers {
        lines.add("mask", format!("field `{}` of the value", path.as_str()));
    }
}

/// Whether a name is probably a glob, a regular expression or a list. `*` is supported only as a
/// whole step.
fn looks_like_a_pattern(name: &str) -> bool {
    name.contains([',', '\\', '{', '(', '|', '^', '?', '+'])
        || name
            .split(['.', '/', '[', ']'])
            .any(|step| step != "*" && step.contains('*'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_warned_of_and_names_are_explained() {
        for (label, names) in [
            ("warning", ["*card*", "card, phone", r"\d{16}", "Bearer *"]),
            (
                "mask",
                ["card", "x-api-key", "items[*].card", "items.*.card"],
            ),
        ] {
            let mask = Mask {
                pointers: Vec::new(),
                headers: names.map(HeaderName::new).to_vec(),
            };
            let mut lines = Lines::new("p");
            describe(&mask, &mut lines);
            let text = lines.to_string();
            assert_eq!(text.matches(&format!("\n  {label} ")).count(), 4, "{text}");
        }
    }
}
