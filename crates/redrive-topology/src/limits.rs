//! Parses `[pipeline.NAME.limits]`: the rate limit and its shares, the circuit breaker and the dead
//! letter flood limit.

use std::ops::RangeInclusive;
use std::time::Duration;

use toml::de::DeValue;

use crate::code::Code;
use crate::name::check_part;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::rate;
use crate::section::{Field, Section};
use crate::setting::{
    CustomKey, DurationKey, NumberKey, Numbers, Setting, WordKey, custom, duration, number, word,
};
use crate::shape::{OFF, Shape, TableKeys, key};
use crate::value::or;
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

pub(crate) fn read(
    parser: &Parser<'_>,
    pipeline: &Section<'_>,
    policy: &mut Policy,
) -> Option<RateGroupMember> {
    let section = pipeline.section(parser, "limits", LIMITS);
    let [rate, flood] = ["rate", "flood"].map(|name| {
        or(section.unless_off(name), None, |field| {
            rate(parser, &field).map(Some)
        })
    });
    // Any other spelling of `off` is the name of a group.
    let group_field = section
        .field("group")
        .filter(|field| field.value.as_str() != Some("off"));
    let group = or(group_field.clone(), None, |field| {
        let name = field.string(parser)?;
        check_part(parser, &field.at, "a group", &name).map(|()| Some(name))
    });
    let site_share = section
        .field("site-share")
        .map_or(Ok(Fraction::default()), |field| fraction(parser, &field));
    if let (Some(field), None) = (group_field, section.unless_off("rate")) {
        let message = format!(
            "`{}` is in a group, and has no `rate` to share",
            pipeline.path
        );
        let hint = "set the group's total rate in each of its pipelines, like `rate = \"900/s\"`";
        parser.report_with_hint(Code::NeedsRate, &field.key_at, message, hint);
    }
    if let (Some(field), None) = (section.own_field("site-share"), section.field("rate")) {
        let message = format!("`{}` has no effect without a `rate`", field.path);
        parser.report_with_hint(
            Code::NeedsRate,
            &field.key_at,
            message,
            "set `rate` to the total for all sites, or remove this key",
        );
    }
    let weights = section.section(parser, WEIGHTS.name(), SHARES);
    let shares = Shares(ByShare::from_fn(|share| {
        or(
            weights.field(share.as_str()),
            *Shares::default().0.of(share),
            |field| WEIGHTS.parse(parser, &field),
        )
    }));
    let table = match section.field("breaker") {
        None => Some(section.open_section(parser, "breaker")),
        Some(_) => section.section_unless_off(parser, "breaker", BREAKER),
    };
    policy.breaker_counts = table
        .as_ref()
        .map_or(COUNTS.default(), |table| COUNTS.read(parser, table));
    let breaker = table.and_then(|table| breaker(parser, &table, policy.breaker_counts));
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
        flood,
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
            differs("rate", member.rate.to_string(), first.rate.to_string());
        }
        if member.site_share != first.site_share {
            differs(
                "site-share",
                member.site_share.as_f64().to_string(),
                first.site_share.as_f64().to_string(),
            );
        }
    }
}

fn breaker(
    parser: &Parser<'_>,
    section: &Section<'_>,
    counts: BreakerCounts,
) -> Option<BreakerPolicy> {
    let thresholds = [FAILING.name(), OVER.name(), MIN.name()];
    let has_thresholds = thresholds.iter().any(|name| section.field(name).is_some());
    let failing = Fraction::new(FAILING.default())?;
    Some(BreakerPolicy {
        rule: if has_thresholds || counts == BreakerCounts::Failures {
            BreakerRule::Thresholds
        } else {
            BreakerRule::Automatic
        },
        failing: or(section.field(FAILING.name()), failing, |field| {
            fraction(parser, &field)
        }),
        over: OVER.read(parser, section),
        min: MIN.read(parser, section),
        probe_every: PROBE_EVERY.read(parser, section),
    })
}

pub(crate) fn rate(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Rate> {
    if !field.value.is_str() && !field.is_reference() {
        return Err(field.wrong_type(parser, "a rate like `\"900/s\"`"));
    }
    let resolved = field.resolved(parser)?;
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
            parser.report_with_hint(Code::BadRate, &resolved.at, message, hint)
        })
}

/// Parses `0.5` or `"50%"`, or `"0.5"` as given by an environment variable.
fn fraction(parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Fraction> {
    parse_fraction(parser, field, Fraction::new)
}

/// Parses a fraction, and validates and converts it with `checked`.
pub(super) fn parse_fraction<T>(
    parser: &Parser<'_>,
    field: &Field<'_>,
    checked: impl FnOnce(f64) -> Option<T>,
) -> ParseResult<T> {
    let (text, shown) = match field.value {
        DeValue::Float(number) => (number.as_str().to_owned(), format!("`{number}`")),
        DeValue::Integer(number) => (number.to_string(), format!("`{number}`")),
        DeValue::String(_) | DeValue::Table(_) => field
            .resolved(parser)
            .map(|resolved| (resolved.text.trim().to_owned(), resolved.to_string()))?,
        DeValue::Boolean(_) | DeValue::Datetime(_) | DeValue::Array(_) => {
            return Err(field.wrong_type(parser, "a fraction like `0.5` or `\"50%\"`"));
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
        parser.report_with_hint(
            Code::OutOfRange,
            &field.at,
            message,
            "like `0.5` or `\"50%\"`",
        )
    })
}

const WEIGHTS: Setting<Numbers> = number(
    "shares",
    1..=10_000,
    "Weights of {min} to {max} that divide the calls when demand exceeds the limit. An unused share goes to the others. Default: 70, 20, 10.",
)
.with_shape(Shape::Table(&SHARES));

pub(crate) const LIMITS: TableKeys = TableKeys {
    id: "limits",
    keys: &[
        key(
            "rate",
            Shape::AnyOf(&[Shape::Rate, OFF]),
            r#"The rate limit for calls and verifications, across all processes. Each worker's part is proportional to its tasks, so a hot partition cannot use another worker's spare rate. Default: `"off"`."#,
        ),
        key(
            "group",
            Shape::AnyOf(&[Shape::Text, OFF]),
            r#"Pipelines in this file with the same group name share one rate limit. They must have the same `rate` and `site-share`. Default: `"off"`."#,
        ),
        key(
            "site-share",
            Shape::Fraction,
            "This deployment's fraction of `rate`, if several deployments call the same service. Default: `1`.",
        ),
        WEIGHTS.key(),
        key(
            "breaker",
            Shape::AnyOf(&[Shape::Table(&BREAKER), OFF]),
            "The circuit breaker. `{}` turns it on with its defaults. Default: `{}`.",
        ),
        key(
            "flood",
            Shape::AnyOf(&[Shape::Rate, OFF]),
            r#"A higher rate of dead letters opens the circuit breaker. Each worker's part is proportional to its tasks, and at least 5 dead letters. Default: `"off"`."#,
        ),
    ],
};

const SHARES: TableKeys = TableKeys {
    id: "shares",
    keys: &[
        key("new", Shape::Integer, "The weight of new records."),
        key("retry", Shape::Integer, "The weight of retries."),
        key("replay", Shape::Integer, "The weight of replays."),
    ],
};

const FAILING: CustomKey<f64> = custom(
    "failing",
    Shape::Fraction,
    |fraction| format!("\"{}%\"", fraction * 100.0),
    "A worker's circuit breaker opens when this fraction of its calls fails. Default: {default}.",
)
.with_default(0.5);

const OVER: DurationKey = duration(
    "over",
    TIMES,
    "The time window for `failing`: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_secs(30));

const MIN: NumberKey<u32> = number(
    "min",
    1..=1_000_000,
    "The minimum number of calls in that window: {min} to {max}. Default: {default}.",
)
.with_default(20);

const PROBE_EVERY: DurationKey = duration(
    "probe-every",
    TIMES,
    "The longest interval at which an open circuit breaker lets one record through: {min} to {max}. Default: {default}.",
)
.with_default(Duration::from_secs(5));

const COUNTS: WordKey<BreakerCounts> = word(
    "counts",
    &[
        ("failures", BreakerCounts::Failures),
        ("outages", BreakerCounts::Outages),
    ],
    "Which calls count as failed: all transient, throttled and unknown ones, or only [signs of an outage](backpressure.md#which-failures-count). A change needs a restart. Default: {default}.",
)
.with_default(BreakerCounts::Outages);

const BREAKER: TableKeys = TableKeys {
    id: "breaker",
    keys: &[
        FAILING.key(),
        OVER.key(),
        MIN.key(),
        PROBE_EVERY.key(),
        COUNTS.key(),
    ],
};
