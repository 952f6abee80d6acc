//! Parses `[pipeline.NAME.retry]`: in-place retries, the retry schedule and the deadline. Also `due` and
//! `expires-after`.

use std::time::Duration;

use crate::code::Code;
use crate::key::{Key, Kind, Setting, key, required, table};
use crate::kind::{CENTURY, Durations, List, Numbers, OneOrMore, OrWord, Parsed};
use crate::name::header;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys};
use redrive_core::config::policy::{InPlace, OrderMode, RetrySchedule, UnknownOutcome};
use redrive_core::failure::rule::{Condition, Rule};
use redrive_core::record::HeaderName;
use redrive_core::record::class::Class;
use redrive_core::time::format_duration;

/// The maximum tier delay and deadline. Control headers with longer values are rejected.
const YEAR: Duration = Duration::from_secs(365 * 86_400);
const DELAYS: Durations = Durations(Duration::from_millis(1)..=YEAR);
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
    pub(crate) fn read(pipeline: &Section<'_>) -> Self {
        let section = RETRY.section(pipeline);
        let listed = TIERS.require(&section, "[\"5s\", \"1m\", \"10m\"]");
        let tiers = listed.and_then(|field| tiers(&field));
        Self {
            in_place: in_place(&IN_PLACE.section(&section)),
            deadline_at: DEADLINE.field(&section).map(|field| field.at),
            deadline: DEADLINE.try_read(&section),
            unknown: UNKNOWN.read(&section),
            last_tier_repeats: LAST_TIER_REPEATS.read(&section).unwrap_or(UNTIL_DEADLINE),
            transient_statuses: TRANSIENT_STATUSES.read(&section),
            crash_limit: CRASH_LIMIT.read(&section),
            unknown_at: UNKNOWN.own_field(&section).map(|field| field.key_at),
            tiers_at: TIERS.field(&section).map(|field| field.at),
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

    /// Parses `due`, whose records wait in the tiers.
    pub(crate) fn due(&self, pipeline: &Section<'_>) -> Option<HeaderName> {
        let field = DUE.unless_off(pipeline)?;
        let waits = "a record that is not due yet waits in the tiers";
        self.need_tier(field.parser, Code::NeedsTiers, DUE.name(), waits);
        let section = field.section(DUE_TABLE).ok()?;
        let name = section.required(DUE_HEADER.name(), "due = { header = \"deliver-at\" }");
        name.and_then(|field| DUE_HEADER.parse(&field)).ok()
    }

    /// Reports a `contiguous` guard without a tier.
    pub(crate) fn check_tiers_for(&self, parser: &Parser<'_>, mode: &OrderMode) {
        if mode.is_contiguous() {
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
pub(super) fn tiers(field: &Field<'_>) -> ParseResult<Vec<(Duration, ByteRange)>> {
    let items = field.items()?;
    if items.len() > MAX_TIERS {
        let message = format!(
            "`{}` has {} tiers, at most {MAX_TIERS}",
            field.path,
            items.len()
        );
        return Err(field.parser.report(Code::OutOfRange, &field.at, message));
    }
    let read: Vec<ParseResult<_>> = items
        .iter()
        .map(|item| Ok((DELAYS.parse(item)?, item.at.clone())))
        .collect();
    let mut rising: ParseResult<()> = Ok(());
    let mut before: Vec<Duration> = Vec::new();
    for (delay, at) in read.iter().flatten() {
        let label = format_duration(*delay);
        if before.contains(delay) {
            let message = format!("tier `{label}` is listed twice");
            let hint = "a tier is one topic; `last-tier-repeats` repeats the last one";
            rising = Err(field
                .parser
                .report_with_hint(Code::TierRepeated, at, message, hint));
        } else if let Some(longer) = before.last().filter(|last| *last > delay) {
            let message = format!(
                "tier `{label}` comes after the longer tier `{}`",
                format_duration(*longer)
            );
            rising = Err(field.parser.report_with_hint(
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

fn in_place(section: &Section<'_>) -> InPlace {
    let base = BASE.read(section);
    let cap = CAP.read(section);
    if cap < base {
        let field = CAP.field(section).or_else(|| BASE.field(section));
        let at = field.map_or_else(|| section.key_at.clone(), |field| field.at);
        let cap = format_duration(cap);
        let base = format_duration(base);
        let message = format!("`cap` is `{cap}`, below `base`, `{base}`");
        let hint = "the first wait is up to twice `base`; none is longer than `cap`";
        section
            .parser
            .report_with_hint(Code::CapBelowBase, &at, message, hint);
    }
    InPlace {
        executions: EXECUTIONS.read(section),
        base,
        cap,
        budget: BUDGET.read(section),
    }
}

/// A count, or a keyword, which is parsed as `None`.
struct CountOr(&'static str);

const COUNTS: Numbers<u32> = Numbers(1..=1_000);

impl Kind for CountOr {
    type Value = Option<u32>;

    fn shape(&'static self) -> Shape {
        Shape::OrWord(&Shape::Integer, &self.0)
    }

    fn range(&self) -> Option<[String; 2]> {
        COUNTS.range()
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<Option<u32>> {
        if !field.is_word(self.0) && !field.may_be_number() {
            return Err(field.wrong_type(&format!("a whole number or `\"{}\"`", self.0)));
        }
        OrWord(COUNTS, self.0).parse(field)
    }
}

pub(crate) const RETRY: Key = key(
    "retry",
    &Shape::Table(&RETRY_TABLE),
    "The retry schedule, the deadline and in-place retries. Required.",
);

table!(
    const RETRY_TABLE: TableKeys = TableKeys::new("retry");

    const TIERS: Key<Vec<Duration>> = key(
        "tiers",
        &List(DELAYS),
        "The retry schedule: up to 32 increasing delays of {min} to {max}, each with its own retry topic. With `[]`, a record is retried only in place. Required.",
    );

    const LAST_TIER_REPEATS: Setting<Option<u32>> = key(
        "last-tier-repeats",
        &CountOr("until-deadline"),
        "How many times the last tier is used: {min} to {max}, or until `deadline` (at most 999,000 times). With a number, retries can end long before the deadline, except during an outage of the handler. Default: {default}.",
    )
    .with_default("1");

    const DEADLINE: Setting<Duration> = key(
        "deadline",
        &DELAYS,
        "How long a record can be retried, counted from the first attempt: {min} to {max}. No retry is scheduled that could end after it. Must be at least the first tier plus the handler's timeout. Default: {default}.",
    )
    .with_default("24h");

    const UNKNOWN: Setting<UnknownOutcome> = key(
        "unknown",
        &[
            ("dead-letter", UnknownOutcome::DeadLetter),
            ("retry", UnknownOutcome::Retry),
        ],
        r#"What to do when a request was sent and its outcome is unknown. `"retry"` requires an idempotent handler. Not allowed with `verify`, which also overrides a value from `defaults`. Default: {default}."#,
    )
    .with_default("retry");

    const TRANSIENT_STATUSES: Setting<Vec<u16>> = key(
        "transient-statuses",
        &OneOrMore(Numbers(300..=499)),
        "Statuses from {min} to {max} that are retried like 500, unless a failure rule matches. Default: {default}.",
    )
    .with_default("[401, 403, 404, 405, 409, 415]");

    pub(crate) const IN_PLACE: Key = key(
        "in-place",
        &Shape::Table(&IN_PLACE_TABLE),
        "Retries with exponential backoff within one attempt, before a tier is used.",
    );

    const CRASH_LIMIT: Setting<Option<u32>> = key(
        "crash-limit",
        &CountOr("off"),
        "Poison pill detection: {min} to {max}. After this many [crashes in a row](failure.md#poison-pills), a task handles records one at a time. With a limit above 2, a graceful restart or rebalance directly before them counts as one. A record that crashes the process becomes a dead letter `lethal`. Default: {default}.",
    )
    .with_default("5");
);

table!(
    const IN_PLACE_TABLE: TableKeys = TableKeys::new("in-place");

    const EXECUTIONS: Setting<u32> = key(
        "executions",
        &Numbers(1..=100),
        "The maximum number of calls per attempt: {min} to {max}. Default: {default}.",
    )
    .with_default("1");

    const BASE: Setting<Duration> = key(
        "base",
        &Durations(Duration::from_millis(1)..=Duration::from_hours(1)),
        "The backoff after call *k* is random, up to `base` × 2^*k*: {min} to {max}. Default: {default}.",
    )
    .with_default("100ms");

    const CAP: Setting<Duration> = key(
        "cap",
        &Durations(Duration::from_millis(1)..=Duration::from_hours(1)),
        "The maximum backoff: `base` to {max}. Default: {default}.",
    )
    .with_default("2s");

    const BUDGET: Setting<Duration> = key(
        "budget",
        &Durations(Duration::from_millis(1)..=Duration::from_hours(1)),
        "The time for in-place retries, counted from the start of the attempt: {min} to {max}. No backoff starts that would end after it. Default: {default}.",
    )
    .with_default("10s");
);

pub(crate) const EXPIRES_AFTER: Setting<Option<Duration>> = key(
    "expires-after",
    &OrWord(Durations(Duration::from_millis(1)..=CENTURY), "off"),
    "A record that is older than this when it would be handled becomes a dead letter `expired`. Age counts from the source record's timestamp, even with `due` and in a replay without `--ignore-expiry`. Default: {default}.",
)
.with_default("off");

pub(crate) const DUE: Setting = key(
    "due",
    &Shape::AnyOf(&[Shape::Table(&DUE_TABLE), OFF]),
    "Delayed delivery: the record waits in the tiers until the time in this header, as text: epoch milliseconds, epoch seconds of ten digits, or RFC 3339. A missing or past time means no delay. With any other number below 13 digits, except 0, the record waits, unless `assume` has `small-due-time-is-past`. An invalid time, or one more than 366 days ahead, makes a dead letter `bad-control-header`. Default: {default}.",
)
.with_default("off");

table!(
    const DUE_TABLE: TableKeys = TableKeys::new("due");

    const DUE_HEADER: Key<HeaderName> = required(
        "header",
        &Parsed(Shape::Text, |field| header(&field.resolved()?, None)),
        "The header with the due time, in epoch seconds, epoch milliseconds or RFC 3339.",
    );
);
