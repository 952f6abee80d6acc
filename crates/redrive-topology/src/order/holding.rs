//! Parses the keys of `[pipeline.NAME.order]` that control which records are held, and for how
//! long.

use std::time::Duration;

use crate::code::Code;
use crate::parser::Parser;
use crate::section::Section;
use crate::setting::{
    Durations, NumberKey, Setting, SizeKey, WordKey, days, duration, number, size, word,
};
use crate::value::or;
use redrive_core::config::policy::{First, Guard, HeldBounds, OnExhausted, WhileRetrying};
use redrive_core::state::guard::Version;

const MILLISECOND: Duration = Duration::from_millis(1);

/// The settings of the `contiguous` guard.
pub(super) struct ContiguousSettings {
    pub(super) gap_timeout: Duration,
    pub(super) first: First,
}

impl ContiguousSettings {
    pub(super) fn read(parser: &Parser<'_>, section: &Section<'_>) -> Self {
        let required = section.required(parser, GAP_TIMEOUT.name(), "gap-timeout = \"10m\"");
        let gap_timeout = or(required.ok(), MILLISECOND, |field| {
            GAP_TIMEOUT.parse(parser, &field)
        });
        let first = or(section.field("first"), First::Any, |field| {
            if field.is_word("any") {
                return Ok(First::Any);
            }
            if !field.may_be_number() {
                return Err(field.wrong_type(parser, "`\"any\"` or a whole number"));
            }
            field
                .number::<i64>(parser, &(0..=i64::MAX.unsigned_abs()))
                .map(|first| First::At(Version(first)))
        });
        Self { gap_timeout, first }
    }
}

/// Parses how later records of a key are treated while an earlier one is retrying, and the limits
/// on held records.
pub(super) fn read(
    parser: &Parser<'_>,
    section: &Section<'_>,
    guard: &Guard,
) -> (WhileRetrying, HeldBounds) {
    let on_exhausted = ON_EXHAUSTED.read(parser, section);
    let parks = WHILE_RETRYING.read(parser, section);
    let bounds = read_bounds(parser, section);
    let is_contiguous = matches!(guard, Guard::Contiguous(_));
    if is_contiguous
        && parks
        && let Some(field) = section.field(WHILE_RETRYING.name())
    {
        let message = format!(
            "`{}`: `park` cannot be combined with the `contiguous` guard",
            field.path
        );
        let hint = "remove `while-retrying`: the `contiguous` guard already keeps each key in version order";
        parser.report_with_hint(Code::ParkWithContiguous, &field.at, message, hint);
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
        let hint = "add `while-retrying = \"park\"`, or remove this key";
        parser.report_with_hint(Code::NeedsHolding, &field.key_at, message, hint);
    }
    if !is_contiguous {
        for field in [GAP_TIMEOUT.name(), "first"]
            .into_iter()
            .filter_map(|name| section.own_field(name))
        {
            let message = format!(
                "`{}` has no effect without the `contiguous` guard",
                field.path
            );
            let hint = "add `guard = \"contiguous\"`, or remove this key";
            parser.report_with_hint(Code::NeedsContiguous, &field.key_at, message, hint);
        }
    }
    let retrying = if parks && !is_contiguous {
        WhileRetrying::Park(on_exhausted)
    } else {
        WhileRetrying::Overtake
    };
    (retrying, bounds)
}

pub(super) fn read_bounds(parser: &Parser<'_>, section: &Section<'_>) -> HeldBounds {
    let per_key = HELD_PER_KEY.read(parser, section);
    let bytes = usize::try_from(HELD_BYTES.read(parser, section)).unwrap_or(usize::MAX);
    HeldBounds::new(per_key, bytes)
}

pub(crate) const GAP_TIMEOUT: Setting<Durations> = duration(
    "gap-timeout",
    Duration::from_millis(1)..=days(366),
    r#"How long a held version waits for earlier ones before it becomes a dead letter `version-gap`: {min} to {max}. Only time in which the task is processing counts. Required with `"contiguous"`."#,
);

pub(crate) const WHILE_RETRYING: WordKey<bool> = word(
    "while-retrying",
    &[("overtake", false), ("park", true)],
    r#"While a record waits in a tier, later records of its key are handled (`"overtake"`) or held in arrival order (`"park"`). `"park"` cannot be combined with `"contiguous"`. Default: {default}."#,
)
.with_default(false);

pub(crate) const ON_EXHAUSTED: WordKey<OnExhausted> = word(
    "on-exhausted",
    &[
        ("continue", OnExhausted::Continue),
        ("follow", OnExhausted::Follow),
    ],
    r#"When a record becomes a dead letter, the records parked behind it are handled (`"continue"`) or become dead letters `predecessor-dead` (`"follow"`). Default: {default}."#,
)
.with_default(OnExhausted::Continue);

/// A larger backlog for one key is no longer an ordering problem.
pub(crate) const HELD_PER_KEY: NumberKey<usize> = number(
    "held-per-key",
    1..=1_000_000,
    "The maximum number of held records per key: {min} to {max}. See [limits on held records](#limits-on-held-records). Default: {default}.",
)
.with_default(10_000);

/// A limit below the minimum would pause a task after only a few records.
pub(crate) const HELD_BYTES: SizeKey = size(
    "held-bytes",
    1 << 20..=1 << 40,
    "The memory for held records per worker, shared equally by its tasks: {min} to {max}. Other held records are read back from the state topic on release. Default: {default}.",
)
.with_default(64 << 20);
