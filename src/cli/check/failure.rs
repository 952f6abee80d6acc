//! The `redrive check` output for rules, verification, limits, due times and expiry.

use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};

use crate::cli::check::lines::Lines;
use crate::cli::check::{handler, unwrap};
use redrive_core::config::limits::{BreakerPolicy, BreakerRule, ByShare, Fraction, Limits};
use redrive_core::config::options::{BreakerCounts, CommitOrder};
use redrive_core::config::policy::{OrderKey, OrderMode, Policy, UnknownOutcome};
use redrive_core::config::tenant::TenantLimits;
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::failure::rule::{Rule, Stage};
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::text::count::counted;
use redrive_core::time::format_duration;
use redrive_topology::model::{IdBasis, Pipeline, Verify};

pub(super) fn describe(pipeline: &Pipeline, lines: &mut Lines) {
    let policy = &pipeline.policy;
    for (rule, number) in policy.failure.rules.iter().zip(1..) {
        let text = format!("{} ({})", describe_rule(policy, rule), rule_place(rule));
        lines.add(&format!("rule {number}"), text);
    }
    if let Some(place) = code(pipeline) {
        lines.add("code", format!("`{place}` of the response"));
    }
    lines.add("unknown", unknown(policy));
    lines.add_each("verify", pipeline.handler.verify().map(describe_verify));
    if let Some(name) = &policy.due {
        let mut text = format!("at the time in header {}", name.as_str());
        if policy.order.is_strict() {
            text.push_str("; a delayed record holds the later records of its key");
        }
        lines.add("due", text);
    }
    if let Some(age) = policy.failure.expires_after.map(format_duration) {
        lines.add("expires", format!("{age} after the record's timestamp"));
    }
    let crashes = match policy.failure.crash_limit {
        Some(limit) => format!("{limit} starts without progress, then one record at a time"),
        None => "off".to_owned(),
    };
    lines.add("crash-limit", crashes);
    describe_limits(pipeline, lines);
    lines.add_each("warning", warnings(pipeline));
}

fn describe_limits(pipeline: &Pipeline, lines: &mut Lines) {
    let policy = &pipeline.policy;
    let limits = &policy.limits;
    if let Some(rate) = limits.rate {
        let mut text = match &limits.group {
            Some(group) => format!("{rate} for group {group} together"),
            None => format!("{rate} for all workers together"),
        };
        if limits.site_share != Fraction::default() {
            text += &format!(", {} of it at this site", percent(limits.site_share));
        }
        lines.add("rate", text);
    }
    if let (Some(tenants), Some(limits)) = (&pipeline.tenants, &policy.tenants) {
        let limits = tenant_limits(limits);
        lines.add("tenants", format!("named by {}; {limits}", tenants.key));
    }
    if limits.rate.is_some() || limits.shares != Limits::default().shares {
        let ByShare { new, retry, replay } = limits.shares.0;
        let shares = format!("new {new}, retry {retry}, replay {replay}");
        lines.add("shares", shares);
    }
    if let Some(breaker) = limits.breaker {
        lines.add("breaker", describe_breaker(breaker, policy.breaker_counts));
    }
    if let Some(flood) = limits.flood {
        let count = counted(flood.count, "dead letter");
        let period = format_duration(flood.per);
        lines.add("flood", format!("stops at more than {count} in {period}"));
    }
}

fn describe_breaker(breaker: BreakerPolicy, counts: BreakerCounts) -> String {
    let failing = percent(breaker.failing);
    let over = format_duration(breaker.over);
    let every = format_duration(breaker.probe_every);
    let min = breaker.min;
    match counts {
        BreakerCounts::Failures => format!(
            "opens when {failing} of at least {min} calls in {over} fail, probes every {every}"
        ),
        BreakerCounts::Outages if breaker.rule == BreakerRule::Automatic => format!(
            "opens when most keys fail, and closes when they succeed again; probes at least every {every}"
        ),
        BreakerCounts::Outages => format!(
            "opens when {min} calls in a row, or {failing} of at least {min} in {over}, show an outage; probes at least every {every}"
        ),
    }
}

/// Where a rule is declared.
pub(super) fn rule_place(rule: &Rule) -> String {
    match rule.line {
        Some(line) => format!("line {line}"),
        None => "retry.transient-statuses".to_owned(),
    }
}

/// `status 429 or 503 → throttled, tiers 1m 10m`
pub(super) fn describe_rule(policy: &Policy, rule: &Rule) -> String {
    let when = &rule.when;
    let any_of = |name, words: Vec<String>| {
        (!words.is_empty()).then(|| format!("{name} {}", words.join(" or ")))
    };
    let parts = [
        when.stage.map(|stage| format!("stage {}", stage.as_str())),
        when.sent.map(|sent| format!("sent {sent}")),
        any_of("status", when.status.iter().map(describe_status).collect()),
        any_of("code", when.code.clone()),
    ];
    let headers = when
        .headers
        .iter()
        .map(|(name, value)| format!("header {name}: {value}"));
    let parts: Vec<_> = parts.into_iter().flatten().chain(headers).collect();
    let reason = rule
        .reason
        .as_ref()
        .map(|reason| format!(", reason {}", reason.as_str()))
        .unwrap_or_default();
    let tiers = match tiers(policy, rule).as_deref() {
        None => String::new(),
        Some([]) => ", no tier".to_owned(),
        Some(tiers) => format!(", tiers {}", tiers.join(" ")),
    };
    format!("{} → {}{reason}{tiers}", parts.join(", "), rule.class)
}

pub(super) fn to_json(pipeline: &Pipeline) -> Value {
    let policy = &pipeline.policy;
    let rules = policy.failure.rules.iter().map(|rule| {
        let headers = rule
            .when
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), json!(value)));
        json!({
            "line": rule.line,
            "status": rule.when.status.iter().map(describe_status).collect::<Vec<_>>(),
            "code": rule.when.code,
            "stage": rule.when.stage.map(Stage::as_str),
            "sent": rule.when.sent,
            "header": headers.collect::<Map<_, _>>(),
            "class": rule.class.as_str(),
            "reason": rule.reason.as_ref().map(ReasonName::as_str),
            "tiers": tiers(policy, rule),
        })
    });
    json!({
        "rules": rules.collect::<Vec<_>>(),
        "code": code(pipeline),
        "unknown": unknown(policy),
        "verify": pipeline.handler.verify().map(|verify| json!({
            "url": verify.url.to_string(),
            "method": verify.method.as_str(),
            "timeout": format_duration(verify.timeout),
            "applied": verify.applied,
            "not_applied": verify.not_applied,
            "pending": verify.pending,
        })),
        "expires_after": policy.failure.expires_after.map(format_duration),
        "crash_limit": policy.failure.crash_limit,
        "warnings": warnings(pipeline),
    })
}

/// Omits the names of the overrides, which a mask may cover.
fn tenant_limits(limits: &TenantLimits) -> String {
    let or_off = |limit: Option<String>| limit.unwrap_or_else(|| "off".to_owned());
    let rate = or_off(limits.default.rate.map(|rate| rate.to_string()));
    let calls = or_off(limits.default.concurrency.map(|calls| calls.to_string()));
    let scope = if limits.is_partitioned {
        "in the worker that has its partition"
    } else {
        "divided among the workers"
    };
    let overrides = limits.overrides.len();
    format!("each has rate {rate} and concurrency {calls}, {scope}; overrides: {overrides}")
}

pub(super) fn limits_to_json(limits: &Limits) -> Value {
    let ByShare { new, retry, replay } = limits.shares.0;
    json!({
        "rate": limits.rate.map(|rate| rate.to_string()),
        "group": limits.group,
        "site_share": limits.site_share.as_f64(),
        "shares": { "new": new, "retry": retry, "replay": replay },
        "breaker": limits.breaker.map(|breaker| json!({
            "uses_thresholds": breaker.rule == BreakerRule::Thresholds,
            "failing": breaker.failing.as_f64(),
            "over": format_duration(breaker.over),
            "min": breaker.min,
            "probe_every": format_duration(breaker.probe_every),
        })),
        "flood": limits.flood.map(|flood| flood.to_string()),
    })
}

/// Warnings about settings that are valid but probably unintended.
fn warnings(pipeline: &Pipeline) -> Vec<String> {
    let policy = &pipeline.policy;
    let http = pipeline.handler.http();
    let mut warnings = Vec::new();
    if policy.due.is_some() && policy.order.mode.is_contiguous() {
        warnings.push(
            "a version that waits for its `due` time does not hold a gap open, so later versions may become dead letters \
             `version-gap`: keep `gap-timeout` longer than any such wait".to_owned(),
        );
    }
    if policy.due.is_some() && matches!(policy.order.mode, OrderMode::Latest(_)) {
        warnings.push(
            "a later record of a key cancels one that waits for its `due` time, which is then dropped as stale: \
             to deliver both, set `order = \"key\"` or `order = \"strict\"`"
                .to_owned(),
        );
    }
    if policy.sources.is_some() && policy.order.mode.is_contiguous() {
        warnings.push(
            "a version that is not copied from its source topic yet does not hold a gap open, so later versions may become \
             dead letters `version-gap`: keep `gap-timeout` longer than the copier can be behind"
                .to_owned(),
        );
    }
    if policy.handler_timeout > policy.flow.drain {
        let [timeout, drain] = [policy.handler_timeout, policy.flow.drain].map(format_duration);
        warnings.push(format!(
            "`timeout` ({timeout}) is longer than `workers.drain` ({drain}): a shutdown or rebalance can abandon a running call, \
             and the next owner then calls for the same key while it still runs; remove `drain`, so that it follows `timeout`"
        ));
    }
    if policy.topics_take_turns()
        && policy.commit_order == CommitOrder::Partition
        && policy.order.key != OrderKey::Partition
    {
        warnings.push(
            "with `workers.commit-order = \"partition\"`, a slow call for one source topic delays the other topics: \
             set it to `\"key\"`"
                .to_owned(),
        );
    }
    if http.is_some_and(|http| has_placeholder(&http.url.plain)) {
        warnings.push(
            "the handler's `url` is sent as it is written, because placeholders such as `{key}` work only in `routes`: \
             move its path to `routes = [{ url = \"/users/{key}\" }]`"
                .to_owned(),
        );
    }
    if pipeline.id_basis() == IdBasis::Position
        && pipeline
            .handler
            .verify()
            .is_some_and(Verify::has_id_in_path)
    {
        warnings.push(
            "default operation ids contain `/`, and some servers answer 404 to any `%2F` in a path: \
             set `identity.operation-id`, or put `{operation-id}` into the query of `verify.url`"
                .to_owned(),
        );
    }
    if policy.unknown != UnknownOutcome::Retry && http.is_some() {
        let causes = (300..600)
            .map(Cause::status)
            .chain([Cause::TimedOut, Cause::Cut]);
        let repeated = causes.filter_map(|cause| {
            let failure = Failure::new(cause, "");
            let built_in = classify(&[], &failure).verdict;
            let ruled = classify(&policy.failure.rules, &failure);
            let repeats = built_in.class == Class::Unknown
                && matches!(ruled.verdict.class, Class::Transient | Class::Throttled);
            if repeats {
                ruled
                    .rule
                    .map(|place| format!("{} (rule {})", built_in.reason, place + 1))
            } else {
                None
            }
        });
        let repeated = repeated.collect::<Vec<_>>().join(", ");
        if !repeated.is_empty() {
            warnings.push(format!(
                "work that may already be done is repeated after {repeated}: unless the handler is idempotent, leave these class `unknown`"
            ));
        }
    }
    warnings.extend(handler::warnings(pipeline));
    warnings.extend(unwrap::warnings(pipeline));
    warnings
}

/// JSON in a query has braces too, but no letter follows them.
fn has_placeholder(url: &str) -> bool {
    let mut after_braces = url.split('{').skip(1);
    after_braces.any(|rest| rest.starts_with(char::is_alphabetic) && rest.contains('}'))
}

fn describe_verify(verify: &Verify) -> String {
    format!(
        "{} {}, timeout {}; applied {:?}, not-applied {:?}, pending {:?}",
        verify.method.as_str(),
        verify.url,
        format_duration(verify.timeout),
        verify.applied,
        verify.not_applied,
        verify.pending
    )
}

fn code(pipeline: &Pipeline) -> Option<&str> {
    Some(pipeline.handler.http()?.code.as_ref()?.as_str())
}

const fn unknown(policy: &Policy) -> &'static str {
    match policy.unknown {
        UnknownOutcome::DeadLetter => "dead-letter",
        UnknownOutcome::Retry => "retry",
        UnknownOutcome::Verify => "verify",
    }
}

fn tiers(policy: &Policy, rule: &Rule) -> Option<Vec<String>> {
    Some(
        rule.tiers
            .as_ref()?
            .iter()
            .filter_map(|tier| policy.schedule.delay(*tier))
            .map(format_duration)
            .collect(),
    )
}

/// `429`, or `5xx` for a range.
pub(super) fn describe_status(range: &RangeInclusive<u16>) -> String {
    if range.start() == range.end() {
        range.start().to_string()
    } else {
        format!("{}xx", range.start() / 100)
    }
}

fn percent(part: Fraction) -> String {
    format!("{}%", (part.as_f64() * 1e8).round() / 1e6)
}
