//! Parses the keys of `[pipeline.NAME.order]` that control which records are held, and for how
//! long.

use super::{
    FIRST, GAP_TIMEOUT, GUARD, Guard, HELD_BYTES, HELD_PER_KEY, ON_EXHAUSTED, WHILE_RETRYING,
};
use crate::code::Code;
use crate::parser::ParseResult;
use crate::section::{Field, Section};
use redrive_core::config::policy::{First, HeldBounds, WhileRetrying};
use redrive_core::state::guard::Version;

/// Parses the first version of a key under the `contiguous` guard.
pub(super) fn first(field: &Field<'_>) -> ParseResult<First> {
    if field.is_word("any") {
        return Ok(First::Any);
    }
    if !field.may_be_number() {
        return Err(field.wrong_type("`\"any\"` or a whole number"));
    }
    Ok(First::At(Version(field.number(&(0..=i64::MAX))?)))
}

/// Parses `on-exhausted`, which has one value left.
pub(super) fn on_exhausted(field: &Field<'_>) -> ParseResult<()> {
    if field.is_word("follow") {
        let message = format!("`{}`: `follow` is no longer supported", field.path);
        let hint = "write `order = \"strict\"`, which holds a key's later records until its dead letter is replayed or closed, or remove this key to let them continue";
        return Err(field.report(Code::UnknownWord, message, hint));
    }
    field.word(&[("continue", ())])
}

/// Parses how later records of a key are treated while an earlier one is retrying, and the limits
/// on held records. `default` applies if neither that nor a guard is set.
pub(super) fn read(
    section: &Section<'_>,
    guard: Guard,
    default: WhileRetrying,
) -> (WhileRetrying, HeldBounds) {
    ON_EXHAUSTED.read(section);
    let default = match GUARD.field(section) {
        Some(_) => WhileRetrying::Overtake,
        None => default,
    };
    let retrying = WHILE_RETRYING.read_or(section, default);
    let parks = retrying == WhileRetrying::Park;
    let bounds = read_bounds(section);
    let is_contiguous = guard == Guard::Contiguous;
    if is_contiguous
        && parks
        && let Some(field) = WHILE_RETRYING.field(section)
    {
        let message = format!(
            "`{}`: `park` cannot be combined with the `contiguous` guard",
            field.path
        );
        let hint = "remove `while-retrying`: the `contiguous` guard already keeps each key in version order";
        field.report(Code::ParkWithContiguous, message, hint);
    }
    let ineffective = [
        (ON_EXHAUSTED.name(), parks),
        (HELD_PER_KEY.name(), parks || is_contiguous),
        (HELD_BYTES.name(), parks || is_contiguous),
    ];
    let ineffective = ineffective
        .into_iter()
        .filter(|(_, holds)| !holds)
        .filter_map(|(name, _)| section.own_field(name));
    for field in ineffective {
        let message = format!("`{}` has no effect because no records are held", field.path);
        let hint = "set `while-retrying = \"park\"`, or remove this key";
        field.report_key(Code::NeedsHolding, message, hint);
    }
    if !is_contiguous {
        for field in [GAP_TIMEOUT.name(), FIRST.name()]
            .into_iter()
            .filter_map(|name| section.own_field(name))
        {
            let message = format!(
                "`{}` has no effect without the `contiguous` guard",
                field.path
            );
            let hint = "add `guard = \"contiguous\"`, or remove this key";
            field.report_key(Code::NeedsContiguous, message, hint);
        }
    }
    (retrying, bounds)
}

pub(super) fn read_bounds(section: &Section<'_>) -> HeldBounds {
    let per_key = HELD_PER_KEY.read(section);
    let bytes = usize::try_from(HELD_BYTES.read(section)).unwrap_or(usize::MAX);
    HeldBounds::new(per_key, bytes)
}
