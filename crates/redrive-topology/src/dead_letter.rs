//! Parses `[pipeline.NAME.dead-letter]`.

use std::time::Duration;

use crate::code::Code;
use crate::field_source::any_pointer;
use crate::name::header;
use crate::parser::Parser;
use crate::section::{Field, Section};
use crate::setting::{DurationKey, NumberKey, SwitchKey, days, duration, number, switch};
use crate::shape::{Shape, TableKeys, key};
use crate::topics::CENTURY;
use crate::value::or;
use redrive_core::config::policy::DeadLetterPolicy;
use redrive_core::record::HeaderName;
use redrive_core::record::mask::Mask;

pub(crate) fn read(parser: &Parser<'_>, pipeline: &Section<'_>) -> DeadLetterPolicy {
    let section = pipeline.section(parser, "dead-letter", DEAD_LETTER);
    let text = |name| {
        or(section.field(name), None, |field| {
            field.string(parser).map(Some)
        })
    };
    DeadLetterPolicy {
        retention: RETENTION.read(parser, &section),
        owner: text("owner"),
        runbook: text("runbook"),
        mask: or(section.field("mask"), Mask::default(), |field| {
            field.items(parser).map(|items| mask(parser, &items))
        }),
        allow_edit: ALLOW_EDIT.read(parser, &section),
        max_replays: MAX_REPLAYS.read(parser, &section),
    }
}

/// With one of these, an entry also masks the name that follows it.
const PREFIXES: [&str; 5] = ["header.", "header:", "headers.", "value.", "value:"];

/// An entry is a JSON pointer, a JSONPath, or the name of a header or field.
fn mask(parser: &Parser<'_>, items: &[Field<'_>]) -> Mask {
    let mut mask = Mask::default();
    for (item, resolved) in items
        .iter()
        .filter_map(|item| Some((item, item.resolved(parser).ok()?)))
    {
        if resolved.text.starts_with('/') {
            mask.pointers.extend(any_pointer(parser, item, &resolved));
        } else if let Some(path) = resolved.text.strip_prefix("$..").and_then(json_path_steps) {
            mask.headers.push(HeaderName::new(&path.join(".")));
        } else if let Some(path) = resolved
            .text
            .strip_prefix('$')
            .filter(|path| path.starts_with(['.', '[']))
        {
            let escaped = |step: &str| format!("/{}", step.replace('~', "~0").replace('/', "~1"));
            let pointer = json_path_steps(path)
                .map(|steps| steps.into_iter().map(escaped).collect::<String>());
            match pointer.and_then(|pointer| pointer.parse().ok()) {
                Some(pointer) => mask.pointers.push(pointer),
                None => {
                    let message =
                        format!("`{}`: the JSONPath {resolved} is not supported", item.path);
                    let hint = "write a name like `card`, or a path like `/items/*/card` or `$.items[*].card`";
                    let _reported =
                        parser.report_with_hint(Code::BadPointer, &resolved.at, message, hint);
                }
            }
        } else {
            mask.headers.extend(header(parser, &resolved, None));
            let unprefixed = PREFIXES
                .iter()
                .find_map(|prefix| resolved.text.strip_prefix(prefix))
                .map(str::trim);
            mask.headers.extend(
                unprefixed
                    .filter(|name| !name.is_empty())
                    .map(HeaderName::new),
            );
        }
    }
    mask
}

/// The steps of a JSONPath after its `$`: `.name`, `['name']`, `[0]` and `[*]`. `None` for filters,
/// slices and inner `..`.
fn json_path_steps(mut path: &str) -> Option<Vec<&str>> {
    let mut steps = Vec::new();
    while !path.is_empty() {
        let (step, rest) = if let Some(bracketed) = path.strip_prefix('[') {
            let (inside, rest) = bracketed.split_once(']')?;
            let unquoted = |quote| {
                inside
                    .strip_prefix(quote)?
                    .strip_suffix(quote)
                    .filter(|name| !name.contains(quote))
            };
            let is_index = inside == "*" || inside.parse::<usize>().is_ok();
            (
                unquoted('\'')
                    .or(unquoted('"'))
                    .or(is_index.then_some(inside))?,
                rest,
            )
        } else {
            let dotted = path.strip_prefix('.').unwrap_or(path);
            dotted.split_at(dotted.find(['.', '[']).unwrap_or(dotted.len()))
        };
        steps.push(Some(step).filter(|step| !step.is_empty())?);
        path = rest;
    }
    Some(steps).filter(|steps| !steps.is_empty())
}

pub(crate) const RETENTION: DurationKey = duration(
    "retention",
    Duration::from_mins(1)..=CENTURY,
    "The retention of the DLQ: at least {min}. Default: {default}.",
)
.with_default(days(14));

pub(crate) const ALLOW_EDIT: SwitchKey = switch(
    "allow-edit",
    "Allows `redrive dlq edit` to replay a dead letter with a corrected value. Default: {default}.",
)
.with_default(false);

pub(crate) const MAX_REPLAYS: NumberKey<u32> = number(
    "max-replays",
    0..=1_000,
    "The maximum number of replays per record: {min} to {max}. Default: {default}.",
)
.with_default(3);

pub(crate) const DEAD_LETTER: TableKeys = TableKeys {
    id: "dead-letter",
    keys: &[
        RETENTION.key(),
        key(
            "owner",
            Shape::Text,
            "The responsible team, shown with each case.",
        ),
        key(
            "runbook",
            Shape::Text,
            "A link to the team's runbook, shown with each case.",
        ),
        key(
            "mask",
            Shape::List(&Shape::Text),
            r#"Data that is [never displayed](../operations/dead-letters.md#values-and-masks): header and field names such as `"card"`, or paths such as `"/items/*/card"` and `"$.card.number"`. Default: `[]`."#,
        ),
        ALLOW_EDIT.key(),
        MAX_REPLAYS.key(),
    ],
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_path_is_split_into_steps_unless_it_selects_by_a_condition() {
        assert_eq!(
            json_path_steps(".items[*].card"),
            Some(vec!["items", "*", "card"])
        );
        assert_eq!(
            json_path_steps("['a.b'][0][\"c\"]"),
            Some(vec!["a.b", "0", "c"])
        );
        for path in [
            ".items[?(@.card)]",
            ".items[0:2]",
            ".a..b",
            ".a.",
            "['a','b']",
            "[0",
        ] {
            assert_eq!(json_path_steps(path), None, "{path}");
        }
    }
}
