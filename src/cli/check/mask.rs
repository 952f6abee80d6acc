//! Describes the entries of `dead-letter.mask`.

use redrive_core::record::mask::Mask;

/// One line for each entry, with its label.
pub(super) fn describe(mask: &Mask) -> impl Iterator<Item = (&'static str, String)> {
    let names = mask.headers.iter().map(|name| name.as_str()).map(|name| {
        if looks_like_a_pattern(name) {
            ("warning", format!("mask `{name}` is taken as one literal name; write one name or path per entry, without patterns"))
        } else {
            ("mask", format!("header or field `{name}`, at any depth"))
        }
    });
    names.chain(
        mask.pointers
            .iter()
            .map(|path| ("mask", format!("field `{}` of the value", path.as_str()))),
    )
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
    use redrive_core::record::HeaderName;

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
            assert_eq!(
                describe(&mask).map(|(label, _)| label).collect::<Vec<_>>(),
                [label; 4]
            );
        }
    }
}
