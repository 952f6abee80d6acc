//! The `redrive check` output for rules, verification, limits, due times and expiry.

use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};

use crate::cli::check::{handler, redact_query, unwrap};
use redrive_core::config::limits::{BreakerRule, ByShare, Fraction, Limits};
use redrive_core::config::options::{BreakerCounts, CommitOrder};
use redrive_core::config::policy::{Guard, OrderKey, Policy, UnknownOutcome};
use redrive_core::config::tenant::TenantLimits;
use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::failure::rule::{Rule, Stage};
use redrive_core::record::class::{Class, ReasonName};
use redrive_core::text::count::counted;
use redrive_core::time::format_duration;
use redrive_topology::model::{HandlerSpec, IdBasis, Pipeline, Verify};

/// Labelled lines of text output.
pub(super) fn lines(pipeline: &Pipeline) -> Vec<(String, String)> {
    let policy = &pipeline.policy;
    let rules = policy.failure.rules.iter().zip(1..).map(|(rule, number)| {
        (
            format!("rule {number}"),
            format!("{} ({})", describe_rule(policy, rule), rule_place(rule)),
        )
    });
    let Limits {
        rate,
        group,
        site_share,
        shares,
        breaker,
        flood,
    } = &policy.limits;
    let ByShare { new, retry, replay } = shares.0;
    let rate = rate.map(|rate| {
        let scope = group.as_ref().map_or_else(
            || "all workers".to_owned(),
            |group| format!("group {group}"),
        );
        let site = (*site_share != Fraction::default())
            .then(|| format!(", {} of it at this site", percent(*site_share)));
        format!("{rate} for {scope} together{}", site.unwrap_or_default())
    });
    let divides = rate.is_some() || *shares != Limits::default().shares;
    let breaker = breaker.map(|breaker| {
        let failing = percent(breaker.failing);
        let over = format_duration(breaker.over);
        let every = format_duration(breaker.probe_every);
        let min = breaker.min;
        match pipeline.policy.breaker_counts {
            BreakerCounts::Failures => format!("opens when {failing} of at least {min} calls in {over} fail, probes every {every}"),
            BreakerCounts::Outages if breaker.rule == BreakerRule::Automatic => format!(
                "opens when at least {min} calls in a row show an outage, and closes at any success; probes at least every {every}"
            ),
            BreakerCounts::Outages => format!(
                "opens when {min} calls in a row, or {failing} of at least {min} in {over}, show an outage; probes at least every {every}"
            ),
        }
    });
    let crashes = policy
        .failure
        .crash_limit
        .map(|limit| format!("{limit} starts without progress, then one record at a time"));
    let others = [
        (
            "code",
            code(pipeline).map(|place| format!("`{place}` of the response")),
        ),
        ("unknown", Some(unknown(policy).to_owned())),
        ("verify", pipeline.handler.verify().map(describe_verify)),
        (
            "due",
            policy.due.as_ref().map(|name| {
                let holds = if policy.order.is_strict {
                    "; a delayed record holds the later records of its key"
                } else {
                    ""
                };
                format!("at the time in header {}{holds}", name.as_str())
            }),
        ),
        (
            "expires",
            policy
                .failure
                .expires_after
                .map(|age| format!("{} after the record's timestamp", format_duration(age))),
        ),
        (
            "crash-limit",
            Some(crashes.unwrap_or_else(|| "off".to_owned())),
        ),
        ("rate", rate),
        (
            "tenants",
            pipeline
                .tenants
                .as_ref()
                .zip(policy.tenants.as_deref())
                .map(|(tenants, limits)| {
                    format!("named by {}; {}", tenants.key, tenant_limits(limits))
                }),
        ),
        (
            "shares",
            divides.then(|| format!("new {new}, retry {retry}, replay {replay}")),
        ),
        ("breaker", breaker),
        (
            "flood",
            flood.map(|flood| {
                format!(
                    "stops at more than {} in {}",
                    counted(flood.count, "dead letter"),
                    format_duration(flood.per)
                )
            }),
        ),
    ];
    let others = others
        .into_iter()
        .filter_map(|(label, what)| Some((label.to_owned(), what?)));
    let warnings = warnings(pipeline)
        .into_iter()
        .map(|warning| ("warning".to_owned(), warning));
    rules.chain(others).chain(warnings).collect()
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
        any_of("status", when.status.iter().map(status).collect()),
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
            "status": rule.when.status.iter().map(status).collect::<Vec<_>>(),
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
            "url": redact_query(&verify.url),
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
    let mut warnings = Vec::new();
    if policy.due.is_some() && matches!(policy.order.guard, Guard::Contiguous(_)) {
        warnings.push(
            "a version that waits for its `due` time does not hold a gap open, so later versions may become dead letters \
             `version-gap`: keep `gap-timeout` longer than any such wait".to_owned(),
        );
    }
    if policy.due.is_some() && matches!(policy.order.guard, Guard::Latest(_)) {
        warnings.push(
            "a later record of a key cancels one that waits for its `due` time, which is then dropped as stale: \
             to deliver both, set `order.guard = \"strict\"`"
                .to_owned(),
        );
    }
    if policy.sources.is_some() && matches!(policy.order.guard, Guard::Contiguous(_)) {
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
             and the next owner then calls for the same key while it still runs; raise `drain` above `timeout`"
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
    if matches!(&pipeline.handler, HandlerSpec::Http(http) if has_placeholder(&http.url)) {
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
    if policy.unknown != UnknownOutcome::Retry && matches!(pipeline.handler, HandlerSpec::Http(_)) {
        let causes = (300..600)
            .map(Cause::status)
            .chain([Cause::TimedOut, Cause::Cut]);
        let repeated = causes.filter_map(|cause| {
            let failure = Failure {
                cause,
                detail: String::new(),
                retry_after: None,
            };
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

fn describe_verify(
    Verify {
        url,
        method,
        timeout,
        applied,
        not_applied,
        pending,
    }: &Verify,
) -> String {
    let method = method.as_str();
    let url = redact_query(url);
    let timeout = format_duration(*timeout);
    format!(
        "{method} {url}, timeout {timeout}; applied {applied:?}, not-applied {not_applied:?}, pending {pending:?}"
    )
}

fn code(pipeline: &Pipeline) -> Option<&str> {
    let HandlerSpec::Http(http) = &pipeline.handler else {
        return None;
    };
    Some(http.code.as_ref()?.as_str())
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

fn status(range: &RangeInclusive<u16>) -> String {
    if range.start() == range.end() {
        range.start().to_string()
    } else {
        format!("{}xx", range.start() / 100)
    }
}

fn percent(part: Fraction) -> String {
    format!("{}%", (part.as_f64() * 1e8).round() / 1e6)
}
