//! Parses `[pipeline.NAME.retry]`: in-place retries, the retry schedule and the deadline.

use std::time::Duration;

use crate::code::Code;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{DurationKey, Durations, NumberKey, Setting, WordKey, duration, number, word};
use crate::shape::{OFF, Shape, TableKeys, key};
use redrive_core::config::policy::{Guard, InPlace, RetrySchedule, UnknownOutcome};
use redrive_core::failure::rule::{Condition, Rule};
use redrive_core::record::class::Class;
use redrive_core::time::format_duration;

/// The maximum tier delay and deadline. Control headers with longer values are rejected.
const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// Each tier is a topic with as many partitions as the source.
const MAX_TIERS: usize = 32;

/// `last-tier-repeats = "until-deadline"`. With the tiers before it, this stays below the highest
/// attempt that readers accept.
const UNTIL_DEADLINE: u32 = 999_000;

/// The parsed `[pipeline.NAME.retry]` table.
pub(crate) struct Retry {
    pub(crate) in_place: InPlace,
    pub(crate) deadline: ParseResult<Duration>,
    pub(crate) unknown: UnknownOutcome,
    pub(crate) last_tier_repeats: u32,
    transient_statuses: Vec<u16>,
    /// The delays in ascending order, with their file positions.
    pub(crate) tiers: ParseResult<Vec<(Duration, ByteRange)>>,
    pub(crate) crash_limit: Option<u32>,
    /// The position of `unknown`, if the pipeline sets it itself.
    unknown_at: Option<ByteRange>,
    deadline_at: Option<ByteRange>,
    tiers_at: Option<ByteRange>,
}

impl Retry {
    pub(crate) fn read(parser: &Parser<'_>, pipeline: &Section<'_>) -> Self {
        let section = pipeline.section(parser, "retry", RETRY);
        let tiers = section
            .required(parser, TIERS.name(), "tiers = [\"5s\", \"1m\", \"10m\"]")
            .and_then(|field| tiers(parser, &field));

        Self {
            in_place: in_place(parser, &section.section(parser, "in-place", IN_PLACE)),
            deadline_at: DEADLINE.field(&section).map(|field| field.at),
            deadline: DEADLINE.try_read(parser, &section),
            unknown: UNKNOWN.read(parser, &section),
            last_tier_repeats: LAST_TIER_REPEATS.read_with(&section, |field| {
                if field.is_word("until-deadline") {
                    Ok(UNTIL_DEADLINE)
                } else if field.may_be_number() {
                    LAST_TIER_REPEATS.parse(parser, &field)
                } else {
                    Err(field.wrong_type(parser, "a whole number or `\"until-deadline\"`"))
                }
            }),
            transient_statuses: TRANSIENT_STATUSES.read_with(&section, |field| {
                let statuses = field.one_or_more(parser);
                Ok(statuses
                    .iter()
                    .filter_map(|status| TRANSIENT_STATUSES.parse(parser, status).ok())
                    .collect())
            }),
            crash_limit: CRASH_LIMIT.read_with(&section, |field| {
                if field.is_off() {
                    Ok(None)
                } else if field.may_be_number() {
                    CRASH_LIMIT.parse(parser, &field).map(Some)
                } else {
                    Err(field.wrong_type(parser, "a whole number or `\"off\"`"))
                }
            }),
            unknown_at: section.own_field(UNKNOWN.name()).map(|field| field.key_at),
            tiers_at: section.field(TIERS.name()).map(|field| field.at),
            tiers,
        }
    }

    /// The failure rule that `transient-statuses` stands for. It follows the user's own rules.
    pub(crate) fn transient_rule(&self) -> Option<Rule> {
        let status: Vec<_> = self
            .transient_statuses
            .iter()
            .map(|status| *status..=*status)
            .collect();
        let when = (!status.is_empty()).then(|| Condition {
            status,
            ..Condition::default()
        })?;
        Some(Rule {
            when,
            class: Class::Transient,
            reason: None,
            tiers: None,
            line: None,
        })
    }

    /// Reports a `contiguous` guard without a tier.
    pub(crate) fn check_tiers_for(&self, parser: &Parser<'_>, guard: &Guard) {
        if matches!(guard, Guard::Contiguous(_)) {
            let waits = "a record beyond the held-record limit waits in the first tier";
            self.need_tier(
                parser,
                Code::ContiguousNeedsTiers,
                "guard = \"contiguous\"",
                waits,
            );
        }
    }

    /// Reports that `key` needs a tier if there is none. `waits` explains why.
    pub(crate) fn need_tier(&self, parser: &Parser<'_>, code: Code, key: &str, waits: &str) {
        if self.tiers.as_ref().is_ok_and(Vec::is_empty)
            && let Some(at) = &self.tiers_at
        {
            let message = format!("there is no tier, and `{key}` needs one");
            parser.report_with_hint(code, at, message, format!("{waits}: add one"));
        }
    }

    /// Makes unknown outcomes go to verification, overriding `defaults`.
    pub(crate) fn verify_unknown(&mut self, parser: &Parser<'_>) {
        self.unknown = UnknownOutcome::Verify;
        self.need_tier(
            parser,
            Code::NeedsTiers,
            "verify",
            "an operation that is pending waits in the first tier",
        );
        if let Some(at) = &self.unknown_at {
            let message = "`unknown` has no effect when the handler has `verify`";
            let hint =
                "an unknown outcome is verified: remove `unknown`, or write `verify = \"off\"`";
            parser.report_with_hint(Code::UnknownWithVerify, at, message, hint);
        }
    }

    /// Builds the retry schedule, and checks that its first tier fits within the deadline.
    pub(crate) fn ladder(
        &self,
        parser: &Parser<'_>,
        handler_timeout: Duration,
    ) -> ParseResult<RetrySchedule> {
        let tiers = self.tiers.as_ref().map_err(|reported| *reported)?;
        let deadline = self.deadline?;
        if let Some((first, at)) = tiers.first()
            && deadline < first.saturating_add(handler_timeout)
        {
            let [deadline, first, timeout] =
                [deadline, *first, handler_timeout].map(format_duration);
            let and = if handler_timeout.is_zero() {
                String::new()
            } else {
                format!(" and one handler timeout, `{timeout}`")
            };
            let message =
                format!("deadline `{deadline}` is shorter than the first tier, `{first}`{and}");
            let at = self.deadline_at.as_ref().unwrap_or(at);
            let hint = "no record would be retried: lengthen the deadline, or write `tiers = []`";
            return Err(parser.report_with_hint(Code::DeadlineTooShort, at, message, hint));
        }
        let delays = tiers.iter().map(|(delay, _)| *delay).collect();
        Ok(RetrySchedule {
            delays,
            last_tier_repeats: self.last_tier_repeats,
        })
    }
}

/// Parses a list of ascending delays, with their file positions.
pub(super) fn tiers(
    parser: &Parser<'_>,
    field: &Field<'_>,
) -> ParseResult<Vec<(Duration, ByteRange)>> {
    let items = field.items(parser)?;
    if items.len() > MAX_TIERS {
        let message = format!(
            "`{}` has {} tiers, at most {MAX_TIERS}",
            field.path,
            items.len()
        );
        return Err(parser.report(Code::OutOfRange, &field.at, message));
    }
    let read: Vec<ParseResult<(Duration, ByteRange)>> = items
        .iter()
        .map(|item| {
            TIERS
                .parse(parser, item)
                .map(|delay| (delay, item.at.clone()))
        })
        .collect();
    let mut rising: ParseResult<()> = Ok(());
    let mut before: Vec<Duration> = Vec::new();
    for (delay, at) in read.iter().flatten() {
        let label = format_duration(*delay);
        if before.contains(delay) {
            let message = format!("tier `{label}` is listed twice");
            let hint = "a tier is one topic; `last-tier-repeats` repeats the last one";
            rising = Err(parser.report_with_hint(Code::TierRepeated, at, message, hint));
        } else if let Some(longer) = before.last().filter(|last| *last > delay) {
            let message = format!(
                "tier `{label}` comes after the longer tier `{}`",
                format_duration(*longer)
            );
            rising = Err(parser.report_with_hint(
                Code::TierNotRising,
                at,
                message,
                "sort tiers by length",
            ));
        }
        before.push(*delay);
    }
    let read = read.into_iter().collect::<ParseResult<Vec<_>>>()?;
    rising.map(|()| read)
}

fn in_place(parser: &Parser<'_>, section: &Section<'_>) -> InPlace {
    let base = BASE.read(parser, section);
    let cap = CAP.read(parser, section);
    if cap < base {
        let field = section
            .field(CAP.name())
            .or_else(|| section.field(BASE.name()));
        let at = field.map_or_else(|| section.key_at.clone(), |field| field.at);
        let cap = format_duration(cap);
        let base = format_duration(base);
        let message = format!("`cap` is `{cap}`, below `base`, `{base}`");
        let hint = "the first wait is up to twice `base`; none is longer than `cap`";
        parser.report_with_hint(Code::CapBelowBase, &at, message, hint);
    }
    InPlace {
        executions: EXECUTIONS.read(parser, section),
        base,
        cap,
        budget: BUDGET.read(parser, section),
    }
}

const TIERS: Setting<Durations> = duration(
    "tiers",
    Duration::from_millis(1)..=YEAR,
    "The retry schedule: up to 32 increasing delays of {min} to {max}, each with its own retry topic. With `[]`, a record is retried only in place. Required.",
)
.with_shape(Shape::List(&Shape::Duration));

const LAST_TIER_REPEATS: NumberKey<u32> = number(
    "last-tier-repeats",
    1..=1_000,
    "How many times the last tier is used: {min} to {max}, or until `deadline` (at most 999,000 times). With a number, retries can end long before the deadline. Default: {default}.",
)
.with_shape(Shape::AnyOf(&[Shape::Integer, Shape::Words(&["until-deadline"])]))
.with_default(1);

const DEADLINE: DurationKey = duration(
    "deadline",
    Duration::from_millis(1)..=YEAR,
    "How long a record can be retried, counted from the first attempt: {min} to {max}. No retry is scheduled that could end after it. Must be at least the first tier plus the handler's timeout. Default: {default}.",
)
.with_default(Duration::from_hours(24));

const UNKNOWN: WordKey<UnknownOutcome> = word(
    "unknown",
    &[
        ("dead-letter", UnknownOutcome::DeadLetter),
        ("retry", UnknownOutcome::Retry),
    ],
    r#"What to do when a request was sent and its outcome is unknown. `"retry"` requires an idempotent handler. Not allowed with `verify`, which also overrides a value from `defaults`. Default: {default}."#,
)
.with_default(UnknownOutcome::Retry);

const TRANSIENT_STATUSES: NumberKey<&[u16]> = number(
    "transient-statuses",
    300..=499,
    "Statuses from {min} to {max} that are retried like 500, unless a failure rule matches. Default: {default}.",
)
.with_shape(Shape::OneOrMore(&Shape::Integer))
.with_default(&[401, 403, 404, 405, 409, 415]);

const CRASH_LIMIT: NumberKey<u32> = number(
    "crash-limit",
    1..=1_000,
    "Poison pill detection: {min} to {max}. After this many [crashes in a row](failure.md#poison-pills), a task handles records one at a time. With a limit above 2, a graceful restart or rebalance directly before them counts as one. A record that crashes the process becomes a dead letter `lethal`. Default: {default}.",
)
.with_shape(Shape::AnyOf(&[Shape::Integer, OFF]))
.with_default(5);

pub(crate) const RETRY: TableKeys = TableKeys {
    id: "retry",
    keys: &[
        TIERS.key(),
        LAST_TIER_REPEATS.key(),
        DEADLINE.key(),
        UNKNOWN.key(),
        TRANSIENT_STATUSES.key(),
        key(
            "in-place",
            Shape::Table(&IN_PLACE),
            "Retries with exponential backoff within one attempt, before a tier is used.",
        ),
        CRASH_LIMIT.key(),
    ],
};

const EXECUTIONS: NumberKey<u32> = number(
    "executions",
    1..=100,
    "The maximum number of calls per attempt: {min} to {max}. Default: {default}.",
)
.with_default(1);

const BASE: DurationKey = duration(
    "base",
    Duration::from_millis(1)..=Duration::from_hours(1),
    "The backoff after call *k* is random, up to `base` × 2^*k*: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_millis(100));

const CAP: DurationKey = duration(
    "cap",
    Duration::from_millis(1)..=Duration::from_hours(1),
    "The maximum backoff: `base` to {max}. Default: {default}.",
)
.with_default(Duration::from_secs(2));

const BUDGET: DurationKey = duration(
    "budget",
    Duration::from_millis(1)..=Duration::from_hours(1),
    "The time for in-place retries, counted from the start of the attempt: {min} to {max}. No backoff starts that would end after it. Default: {default}.",
)
.with_default(Duration::from_secs(10));

const IN_PLACE: TableKeys = TableKeys {
    id: "in-place",
    keys: &[EXECUTIONS.key(), BASE.key(), CAP.key(), BUDGET.key()],
};
