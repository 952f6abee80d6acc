//! Parses `[pipeline.NAME.dead-letter]`.

use std::time::Duration;

use crate::code::Code;
use crate::field_source::any_pointer;
use crate::key::{Key, Setting, key, table};
use crate::kind::{CENTURY, Durations, Numbers, Parsed, SWITCH, TEXT};
use crate::name::header;
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use redrive_core::config::policy::DeadLetterPolicy;
use redrive_core::record::HeaderName;
use redrive_core::record::mask::Mask;

pub(crate) fn read(pipeline: &Section<'_>) -> DeadLetterPolicy {
    let section = DEAD_LETTER.section(pipeline);
    let retention = RETENTION.read(&section);
    DeadLetterPolicy {
        retention: retention.unwrap_or(DeadLetterPolicy::default().retention),
        open_cases_expire: retention.is_some(),
        owner: OWNER.read(&section),
        runbook: RUNBOOK.read(&section),
        mask: MASK.read(&section),
        allow_edit: ALLOW_EDIT.read(&section),
        max_replays: MAX_REPLAYS.read(&section),
    }
}

/// With one of these, an entry also masks the name that follows it.
const PREFIXES: [&str; 5] = ["header.", "header:", "headers.", "value.", "value:"];

/// An entry is a JSON pointer, a JSONPath, or the name of a header or field.
fn mask(field: &Field<'_>) -> ParseResult<Mask> {
    let mut mask = Mask::default();
    for item in &field.items()? {
        let Ok(resolved) = item.resolved() else {
            continue;
        };
        if resolved.text.starts_with('/') {
            mask.pointers.extend(any_pointer(item, &resolved));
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

                    resolved.report(Code::BadPointer, message, hint);
                }
            }
        } else if looks_like_a_pattern(&resolved.text) {
            let message = format!(
                "`{}`: {resolved} is a pattern or a list, and would mask nothing",
                item.path
            );
            let hint = "write one name or path per entry; for a name with such characters, write `$..['name']`";
            resolved.report(Code::BadPointer, message, hint);
        } else {
            mask.headers.extend(header(&resolved, None));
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
    Ok(mask)
}

/// Whether a name is probably a glob, a regular expression or a list. `*` is supported only as a
/// whole step.
fn looks_like_a_pattern(name: &str) -> bool {
    name.contains([',', '\\', '{', '(', '|', '^', '?', '+'])
        || name
            .split(['.', '/', '[', ']'])
            .any(|step| step != "*" && step.contains('*'))
}

/// The steps of a JSONPath after its `$`: `.name`, `['name']`, `[0]` and `[*]`. `None` for filters,
/// slices and inner `..`.
pub(crate) fn json_path_steps(mut path: &str) -> Option<Vec<&str>> {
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

pub(crate) const DEAD_LETTER: Key = key(
    "dead-letter",
    &Shape::Table(&DEAD_LETTER_TABLE),
    "Settings of the dead letter topic (DLQ).",
);

table!(
    const DEAD_LETTER_TABLE: TableKeys = TableKeys::new("dead-letter");

    const RETENTION: Key<Duration> = key(
        "retention",
        &Durations(Duration::from_mins(1)..=CENTURY),
        "Deletes every dead letter at this age, even if its case is open: at least {min}. Default: [open cases never expire](../operations/platform.md#retention), and other dead letters are kept for 14 days.",
    );

    const OWNER: Key<String> = key(
        "owner",
        &TEXT,
        "The responsible team, shown with each case.",
    );

    const RUNBOOK: Key<String> = key(
        "runbook",
        &TEXT,
        "A link to the team's runbook, shown with each case.",
    );

    const MASK: Setting<Mask> = key(
        "mask",
        &Parsed(Shape::List(&Shape::Text), mask),
        r#"Data that is [never displayed](../operations/dead-letters.md#values-and-masks): header and field names such as `"card"`, or paths such as `"/items/*/card"` and `"$.card.number"`. Default: {default}."#,
    )
    .with_default("[]");

    pub(crate) const ALLOW_EDIT: Setting<bool> = key(
        "allow-edit",
        &SWITCH,
        "Allows `redrive dlq edit` to replay a dead letter with a corrected value. Default: {default}.",
    )
    .with_default("false");

    pub(crate) const MAX_REPLAYS: Setting<u32> = key(
        "max-replays",
        &Numbers(0..=1_000),
        "The maximum number of replays per record: {min} to {max}. Default: {default}.",
    )
    .with_default("3");
);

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
