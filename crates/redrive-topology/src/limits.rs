//! Parses `[pipeline.NAME.limits]`: the rate limit and its shares, the circuit breaker and the dead
//! letter flood limit.

use std::ops::RangeInclusive;
use std::time::Duration;

use toml::de::DeValue;

use crate::code::Code;
use crate::key::{Key, Setting, key, table};
use crate::kind::{Durations, Numbers, OrWord, Parsed, Shaped};
use crate::name::check_part;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::rate;
use crate::section::{Field, Section};
use crate::shape::{OFF, Shape, TableKeys};
use redrive_core::config::limits::{
    BreakerPolicy, BreakerRule, ByShare, Fraction, Limits, Rate, Shares,
};
use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::Policy;

/// Limiter state is kept in memory, so a period longer than a day could not be enforced across
/// restarts.
const TIMES: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(86_400);

/// A pipeline's settings for the rate limit group that it belongs to.
pub(crate) struct RateGroupMember {
    pipeline: String,
    group: String,
    rate: Rate,
    site_share: Fraction,
    at: ByteRange,
}

pub(crate) fn read(pipeline: &Section<'_>, policy: &mut Policy) -> Option<RateGroupMember> {
    let section = LIMITS.section(pipeline);
    let rate = RATE.read(&section);
    let group = GROUP.read(&section);
    let site_share = SITE_SHARE.try_read(&section);
    let group_field = GROUP.field(&section).filter(names_group);
    if let (Some(field), None) = (group_field, RATE.unless_off(&section)) {
        let message = format!(
            "`{}` is in a group, and has no `rate` to share",
            pipeline.path
        );
        let hint = "set the group's total rate in each of its pipelines, like `rate = \"900/s\"`";
        field.report_key(Code::NeedsRate, message, hint);
    }
    if let (Some(field), None) = (SITE_SHARE.own_field(&section), RATE.field(&section)) {
        let message = format!("`{}` has no effect without a `rate`", field.path);
        field.report_key(
            Code::NeedsRate,
            message,
            "set `rate` to the total for all sites, or remove this key",
        );
    }
    let weights = SHARES.section(&section);
    let shares = Shares(ByShare::from_fn(|share| {
        let weight = weights.field(share.as_str());
        let weight = weight.and_then(|field| SHARES.parse(&field).ok());
        weight.unwrap_or(*Shares::default().0.of(share))
    }));
    let table = BREAKER.section_unless_off(&section);
    policy.breaker_counts = table
        .as_ref()
        .map_or(COUNTS.default(), |table| COUNTS.read(table));
    let breaker = table.map(|table| breaker(&table, policy.breaker_counts));
    let member = group
        .clone()
        .zip(rate)
        .zip(site_share.ok())
        .map(|((group, rate), site_share)| RateGroupMember {
            pipeline: pipeline.path.clone(),
            group,
            rate,
            site_share,
            at: section.key_at.clone(),
        });
    policy.limits = Limits {
        rate,
        group,
        site_share: site_share.unwrap_or_default(),
        shares,
        breaker,
        flood: FLOOD.read(&section),
    };
    member
}

/// Reports each pipeline whose settings differ from those of the first pipeline in its group.
pub(crate) fn check_groups(parser: &Parser<'_>, members: &[&RateGroupMember]) {
    for member in members {
        let Some(first) = members.iter().find(|first| first.group == member.group) else {
            continue;
        };
        let differs = |key: &str, here: String, there: String| {
            let message = format!(
                "group `{}` has `{key}` `{here}` in `{}` and `{there}` in `{}`",
                member.group, member.pipeline, first.pipeline
            );
            let hint = "it applies to the whole group: set the same value in each of its pipelines";
            parser.report_with_hint(Code::GroupDiffers, &member.at, message, hint);
        };
        let across = |one: Rate, other: Rate| other.per.saturating_mul(one.count);
        if across(member.rate, first.rate) != across(first.rate, member.rate) {
            differs(RATE.name(), member.rate.to_string(), first.rate.to_string());
        }
        if member.site_share != first.site_share {
            differs(
                SITE_SHARE.name(),
                member.site_share.as_f64().to_string(),
                first.site_share.as_f64().to_string(),
            );
        }
    }
}

/// Any other spelling of `off` is the name of a group.
fn names_group(field: &Field<'_>) -> bool {
    field.value.as_str() != Some("off")
}

fn group(field: &Field<'_>) -> ParseResult<Option<String>> {
    if !names_group(field) {
        return Ok(None);
    }
    let name = field.string()?;
    check_part(field.parser, &field.at, "a group", &name).map(|()| Some(name))
}

fn breaker(section: &Section<'_>, counts: BreakerCounts) -> BreakerPolicy {
    let thresholds = [FAILING.name(), OVER.name(), MIN.name()];
    let has_thresholds = thresholds.iter().any(|name| section.field(name).is_some());
    BreakerPolicy {
        rule: if has_thresholds || counts == BreakerCounts::Failures {
            BreakerRule::Thresholds
        } else {
            BreakerRule::Automatic
        },
        failing: FAILING.read(section),
        over: OVER.read(section),
        min: MIN.read(section),
        probe_every: PROBE_EVERY.read(section),
    }
}

pub(crate) const RATE_OR_OFF: OrWord<Parsed<Rate>> = OrWord(Parsed(Shape::Rate, rate), "off");

fn rate(field: &Field<'_>) -> ParseResult<Rate> {
    let resolved = field.resolved_as("a rate like `\"900/s\"`")?;
    let within = |rate: Rate| {
        TIMES
            .contains(&rate.per)
            .then_some(rate)
            .ok_or("the period for a whole count is longer than 1d")
    };
    rate::parse(&resolved.text)
        .and_then(within)
        .map_err(|cause| {
            let message = format!("`{}`: {resolved} is not a rate: {cause}", field.path);
            let hint = "like `\"900/s\"`, `\"100/min\"` or `\"100/5m\"`";
            resolved.report(Code::BadRate, message, hint)
        })
}

/// `0.5` or `"50%"`, or `"0.5"` as given by an environment variable.
const FRACTION: Parsed<Fraction> = Parsed(Shape::Fraction, |field| {
    parse_fraction(field, Fraction::new)
});

/// Parses a fraction, and validates and converts it with `checked`.
pub(super) fn parse_fraction<T>(
    field: &Field<'_>,
    checked: impl FnOnce(f64) -> Option<T>,
) -> ParseResult<T> {
    let (text, shown) = match field.value {
        DeValue::Float(number) => (number.as_str().to_owned(), format!("`{number}`")),
        DeValue::Integer(number) => (number.to_string(), format!("`{number}`")),
        DeValue::String(_) | DeValue::Table(_) => field
            .resolved()
            .map(|resolved| (resolved.text.trim().to_owned(), resolved.to_string()))?,
        DeValue::Boolean(_) | DeValue::Datetime(_) | DeValue::Array(_) => {
            return Err(field.wrong_type("a fraction like `0.5` or `\"50%\"`"));
        }
    };
    // Use an exponent instead of dividing, so that `33.3%` equals `0.333` exactly.
    let number = text.strip_suffix('%').map_or_else(
        || text.parse(),
        |percent| format!("{}e-2", percent.trim_end()).parse(),
    );
    number.ok().and_then(checked).ok_or_else(|| {
        let message = format!(
            "`{}`: {shown} is not a fraction above 0 and up to 1",
            field.path
        );
        field.report(Code::OutOfRange, message, "like `0.5` or `\"50%\"`")
    })
}

pub(crate) const LIMITS: Key = key(
    "limits",
    &Shape::Table(&LIMITS_TABLE),
    "The rate limit, the circuit breaker and the dead letter flood limit.",
);

table!(
    const LIMITS_TABLE: TableKeys = TableKeys::new("limits");

    const RATE: Setting<Option<Rate>> = key(
        "rate",
        &RATE_OR_OFF,
        "The rate limit for calls and verifications, across all processes. Each worker's part is proportional to its tasks, so a hot partition cannot use another worker's spare rate. Default: {default}.",
    )
    .with_default("off");

    const GROUP: Setting<Option<String>> = key(
        "group",
        &Parsed(Shape::AnyOf(&[Shape::Text, OFF]), group),
        "Pipelines in this file with the same group name share one rate limit. They must have the same `rate` and `site-share`. Default: {default}.",
    )
    .with_default("off");

    const SITE_SHARE: Setting<Fraction> = key(
        "site-share",
        &FRACTION,
        "This deployment's fraction of `rate`, if several deployments call the same service. Default: {default}.",
    )
    .with_default("1");

    const SHARES: Key<u32> = key(
        "shares",
        &Shaped(Numbers(1..=10_000), Shape::Table(&SHARES_TABLE)),
        "Weights of {min} to {max} that divide the calls when demand exceeds the limit. An unused share goes to the others. Default: 70, 20, 10.",
    );

    const BREAKER: Setting = key(
        "breaker",
        &Shape::AnyOf(&[Shape::Table(&BREAKER_TABLE), OFF]),
        "The circuit breaker. `{}` turns it on with its defaults. Default: {default}.",
    )
    .with_default("{}");

    const FLOOD: Setting<Option<Rate>> = key(
        "flood",
        &RATE_OR_OFF,
        "A higher rate of dead letters opens the circuit breaker. Each worker's part is proportional to its tasks, and at least 5 dead letters. Default: {default}.",
    )
    .with_default("off");
);

// These only describe the keys. The parser of `shares` reads the weights together.
table!(
    const SHARES_TABLE: TableKeys = TableKeys::new("shares");

    const NEW: Key = key("new", &Shape::Integer, "The weight of new records.");

    const RETRY: Key = key("retry", &Shape::Integer, "The weight of retries.");

    const REPLAY: Key = key("replay", &Shape::Integer, "The weight of replays.");
);

table!(
    const BREAKER_TABLE: TableKeys = TableKeys::new("breaker");

    const FAILING: Setting<Fraction> = key(
        "failing",
        &FRACTION,
        "A worker's circuit breaker opens when this fraction of its calls fails. Default: {default}.",
    )
    .with_default("50%");

    const OVER: Setting<Duration> = key(
        "over",
        &Durations(TIMES),
        "The period over which `failing` is measured: {min} to {max}. Default: {default}.",
    )
    .with_default("30s");

    const MIN: Setting<u32> = key(
        "min",
        &Numbers(1..=1_000_000),
        "The minimum number of calls in that period: {min} to {max}. Default: {default}.",
    )
    .with_default("20");

    const PROBE_EVERY: Setting<Duration> = key(
        "probe-every",
        &Durations(TIMES),
        "The longest interval at which an open circuit breaker lets one record through: {min} to {max}. Default: {default}.",
    )
    .with_default("5s");

    const COUNTS: Setting<BreakerCounts> = key(
        "counts",
        &[
            ("failures", BreakerCounts::Failures),
            ("outages", BreakerCounts::Outages),
        ],
        "Which calls count as failed: all transient, throttled and unknown ones, or only [signs of an outage](backpressure.md#which-failures-count). A change needs a restart. Default: {default}.",
    )
    .with_default("outages");
);
