//! Parses `[pipeline.NAME.retry]`: in-place retries, the retry schedule and the deadline.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::code::Code;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys, key};
use crate::value::or;
use redrive_core::class::Class;
use redrive_core::policy::{Guard, InPlace, RetrySchedule, UnknownOutcome};
use redrive_core::rule::{Condition, Rule};
use redrive_core::time::format_duration;

const MILLISECOND: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3_600);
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
            .required(parser, "tiers", "tiers = [\"5s\", \"1m\", \"10m\"]")
            .and_then(|field| tiers(parser, &field));
        let (deadline, defaults) = (section.field("deadline"), parser.edition.defaults());
        Self {
            in_place: in_place(parser, &section.section(parser, "in-place", IN_PLACE)),
            deadline_at: deadline.as_ref().map(|field| field.at.clone()),
            deadline: deadline.map_or(Ok(Duration::from_secs(86_400)), |field| {
                field.duration(parser, &(MILLISECOND..=YEAR))
            }),
            unknown: or(section.field("unknown"), defaults.unknown, |field| {
                let words = [
                    ("dead-letter", UnknownOutcome::DeadLetter),
                    ("retry", UnknownOutcome::Retry),
                ];
                field.word(parser, &words)
            }),
            last_tier_repeats: or(section.field("last-tier-repeats"), 1, |field| {
                if field.is_word("until-deadline") {
                    Ok(UNTIL_DEADLINE)
                } else if field.may_be_number() {
                    field.number(parser, &(1..=1_000))
                } else {
                    Err(field.wrong_type(parser, "a whole number or `\"until-deadline\"`"))
                }
            }),
            transient_statuses: or(
                section.field("transient-statuses"),
                defaults.transient_statuses.to_vec(),
                |field| {
                    let statuses = field.one_or_more(parser);
                    Ok(statuses
                        .iter()
                        .filter_map(|status| status.number(parser, &(300..=499)).ok())
                        .collect())
                },
            ),
            crash_limit: or(section.field("crash-limit"), Some(5), |field| {
                if field.is_off() {
                    Ok(None)
                } else if field.may_be_number() {
                    field.number(parser, &(1..=1_000)).map(Some)
                } else {
                    Err(field.wrong_type(parser, "a whole number or `\"off\"`"))
                }
            }),
            unknown_at: section.own_field("unknown").map(|field| field.key_at),
            tiers_at: section.field("tiers").map(|field| field.at),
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
            item.duration(parser, &(MILLISECOND..=YEAR))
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
    let time = |name: &str, default: Duration| {
        or(section.field(name), default, |field| {
            field.duration(parser, &bounds())
        })
    };
    let base = time("base", Duration::from_millis(100));
    let cap = time("cap", Duration::from_secs(2));
    if cap < base {
        let field = section.field("cap").or_else(|| section.field("base"));
        let at = field.map_or_else(|| section.key_at.clone(), |field| field.at);
        let (cap, base) = (format_duration(cap), format_duration(base));
        let message = format!("`cap` is `{cap}`, below `base`, `{base}`");
        let hint = "the first wait is up to twice `base`; none is longer than `cap`";
        parser.report_with_hint(Code::CapBelowBase, &at, message, hint);
    }
    InPlace {
        executions: or(section.field("executions"), 1, |field| {
            field.number(parser, &(1..=100))
        }),
        base,
        cap,
        budget: time("budget", Duration::from_secs(10)),
    }
}

const fn bounds() -> RangeInclusive<Duration> {
    MILLISECOND..=HOUR
}

pub(crate) const RETRY: TableKeys = TableKeys {
    id: "retry",
    keys: &[
        key(
            "tiers",
            Shape::List(&Shape::Duration),
            "The retry schedule: up to 32 increasing delays of 1ms to 365d, each with its own retry topic. With `[]`, a record is retried only in place. Required.",
        ),
        key(
            "last-tier-repeats",
            Shape::AnyOf(&[Shape::Integer, Shape::Words(&["until-deadline"])]),
            "How many times the last tier is used: 1 to 1000, or until `deadline` (at most 999,000 times). With a number, retries can end long before the deadline. Default: `1`.",
        ),
        key(
            "deadline",
            Shape::Duration,
            r#"How long a record can be retried, counted from the first attempt: 1ms to 365d. No retry is scheduled that could end after it. Must be at least the first tier plus the handler's timeout. Default: `"24h"`."#,
        ),
        key(
            "unknown",
            Shape::Words(&["dead-letter", "retry"]),
            r#"What to do when a request was sent and its outcome is unknown. `"retry"` requires an idempotent handler. Not allowed with `verify`, which also overrides a value from `defaults`. Default: `"dead-letter"`; edition 2: `"retry"`."#,
        ),
        key(
            "transient-statuses",
            Shape::OneOrMore(&Shape::Integer),
            "Statuses from 300 to 499 that are retried like 500, unless a failure rule matches. Default: `[]`; edition 2: `[401, 403, 404, 405, 409, 415]`.",
        ),
        key(
            "in-place",
            Shape::Table(&IN_PLACE),
            "Retries with exponential backoff within one attempt, before a tier is used.",
        ),
        key(
            "crash-limit",
            Shape::AnyOf(&[Shape::Integer, OFF]),
            "Poison pill detection: 1 to 1000. After this many [crashes in a row](failure.md#poison-pills), a task handles records one at a time. With a limit above 2, a graceful restart or rebalance directly before them counts as one. A record that crashes the process becomes a dead letter `lethal`. Default: `5`.",
        ),
    ],
};

const IN_PLACE: TableKeys = TableKeys {
    id: "in-place",
    keys: &[
        key(
            "executions",
            Shape::Integer,
            "The maximum number of calls per attempt: 1 to 100. Default: `1`.",
        ),
        key(
            "base",
            Shape::Duration,
            r#"The backoff after call *k* is random, up to `base` × 2^*k*: 1ms to 1h. Default: `"100ms"`."#,
        ),
        key(
            "cap",
            Shape::Duration,
            r#"The maximum backoff: `base` to 1h. Default: `"2s"`."#,
        ),
        key(
            "budget",
            Shape::Duration,
            r#"The time for in-place retries, counted from the start of the attempt: 1ms to 1h. No backoff starts that would end after it. Default: `"10s"`."#,
        ),
    ],
};
