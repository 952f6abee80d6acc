//! Parses the keys of `[pipeline.NAME.order]` that control which records are held, and for how
//! long.

use std::time::Duration;

use crate::code::Code;
use crate::parser::Parser;
use crate::section::Section;
use crate::value::or;
use redrive_core::guard::Version;
use redrive_core::policy::{First, Guard, HeldBounds, OnExhausted, WhileRetrying};

const MILLISECOND: Duration = Duration::from_millis(1);
const YEAR: Duration = Duration::from_secs(366 * 24 * 60 * 60);
/// A larger backlog for one key is no longer an ordering problem.
const MAX_PER_KEY: u64 = 1_000_000;

/// A lower limit would pause a task after only a few records.
const MIN_BYTES: u64 = 1 << 20;
const MAX_BYTES: u64 = 1 << 40;

/// The settings of the `contiguous` guard.
pub(super) struct ContiguousSettings {
    pub(super) gap_timeout: Duration,
    pub(super) first: First,
}

impl ContiguousSettings {
    pub(super) fn read(parser: &Parser<'_>, section: &Section<'_>) -> Self {
        let required = section.required(parser, "gap-timeout", "gap-timeout = \"10m\"");
        let gap_timeout = or(required.ok(), MILLISECOND, |field| {
            field.duration(parser, &(MILLISECOND..=YEAR))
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
    let on_exhausted = or(
        section.field("on-exhausted"),
        OnExhausted::default(),
        |field| {
            field.word(
                parser,
                &[
                    ("continue", OnExhausted::Continue),
                    ("follow", OnExhausted::Follow),
                ],
            )
        },
    );
    let parks = or(section.field("while-retrying"), false, |field| {
        field.word(parser, &[("overtake", false), ("park", true)])
    });
    let per_key = or(
        section.field("held-per-key"),
        HeldBounds::default().per_key,
        |field| field.number(parser, &(1..=MAX_PER_KEY)),
    );
    let bytes = or(
        section.field("held-bytes"),
        HeldBounds::default().bytes,
        |field| {
            let size = field.size(parser, &(MIN_BYTES..=MAX_BYTES))?;
            Ok(usize::try_from(size).unwrap_or(usize::MAX))
        },
    );
    let is_contiguous = matches!(guard, Guard::Contiguous(_));
    if is_contiguous
        && parks
        && let Some(field) = section.field("while-retrying")
    {
        let message = format!(
            "`{}`: `park` cannot be combined with the `contiguous` guard",
            field.path
        );
        let hint = "remove `while-retrying`: the `contiguous` guard already keeps each key in version order";
        parser.report_with_hint(Code::ParkWithContiguous, &field.at, message, hint);
    }
    let ineffective = [
        ("on-exhausted", parks),
        ("held-per-key", parks || is_contiguous),
        ("held-bytes", parks || is_contiguous),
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
        for field in ["gap-timeout", "first"]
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
    (retrying, HeldBounds::new(per_key, bytes))
}
