//! Writes the drawn settings as the keys of a pipeline.
//!
//! A simulated run has about a hundred records and takes minutes of virtual time. A round has
//! thousands and must take seconds, so delays shrink and rates grow. These settings are not used:
//!
//! | setting | why |
//! |---|---|
//! | `retry.deadline`, `retry.last-tier-repeats`, `retry.unknown`, `retry.crash-limit`, `expires-after`, `order.gap-timeout` | The audit knows each record's fate in advance. They would make it depend on luck or on the machine's speed. |
//! | `handler.http.timeout` | A call that timed out on a busy machine can take effect late, which no order setting prevents. |
//! | `handler.http.verify`, `handler.http.routes` | The handler is one server without a verification endpoint. |
//! | `filter`, `due` | The ledger would report those records as lost, or as copies without an attempt. |
//! | `limits.flood` | Only an operator closes that circuit breaker. |
//! | `order.forget-after` | It must exceed the deadline plus the retention of the DLQ, which outlasts a round. |
//! | `order.stale-output` | It is always set under `latest`, because it makes dropped records countable. |
//! | `memory-budget`, `order.held-bytes`, the engine's thresholds | The drawn values are below what a topology accepts, or have no key. |
//! | `workers.threads`, `workers.drain`, the number of partitions, changes of the topology | The fault schedule is made for three processes with one topology. |
//! | masked tenant names | No check reads the names. |

use std::time::Duration;

use redrive_core::config::limits::{BreakerRule, Rate};
use redrive_core::config::options::{BreakerCounts, CommitOrder, DefaultId};
use redrive_core::config::policy::{
    Equal, First, OrderKey, OrderMode, OrderPolicy, Policy, TombstoneVersion, VersionSource,
};
use redrive_core::config::tenant::{TenantLimit, TenantLimits};
use redrive_core::record::position::WriterId;
use redrive_core::time::format_duration;
use redrive_sim::swarm::tenants::CUSTOMER;
use redrive_sim::versions::VERSION;

use super::Drawn;

/// The simulation's name for it starts with `ce-`, which an output does not keep.
pub(in crate::chaos) const EVENT_ID: &str = "event-id";
pub(in crate::chaos) const OPERATION_ID: &str = redrive_sim::plan::OPERATION_ID;

/// Drawn durations are divided by this.
pub(super) const SPEED: u32 = 10;
/// The lowest rate that a drawn limit leaves to the whole pipeline, in calls per second.
const LOWEST_RATE: u32 = 300;
/// The drawn `max-open` is multiplied by this.
const JOB_SLOTS: u32 = 30;
/// Random failures and outages never use up this many attempts.
const REPEATS: u32 = 200;

/// Lines of TOML with dotted keys.
#[derive(Default)]
struct Keys(String);

impl Keys {
    fn set(&mut self, key: &str, value: impl ToString) {
        self.0 += &format!("{key} = {}\n", value.to_string());
    }

    fn text(&mut self, key: &str, value: impl ToString) {
        self.set(key, format!("'{}'", value.to_string()));
    }

    fn time(&mut self, key: &str, value: Duration) {
        self.text(key, format_duration(value));
    }
}

impl Drawn {
    /// The keys of the pipeline's table. `reloaded` replaces the limits of the tenants.
    pub(in crate::chaos) fn settings(&self, reloaded: Option<&TenantLimits>) -> String {
        let policy = self.policy();
        let mut keys = Keys::default();
        handler(policy, &mut keys);
        identity(policy, &mut keys);
        order(&policy.order, &mut keys);
        retry(policy, &mut keys);
        limits(policy, &mut keys);
        if let Some((limits, all)) = policy.tenants.as_deref().zip(self.plan.tenants()) {
            let count = u32::try_from(all.count).unwrap_or(u32::MAX);
            tenants(reloaded.unwrap_or(limits), count, &mut keys);
        }
        let process = self.plan.process_policy(Duration::ZERO, WriterId(0));
        let commit_order = match process.commit_order {
            CommitOrder::Partition => "partition",
            CommitOrder::Key => "key",
        };
        keys.text("workers.commit-order", commit_order);
        // A window of 1 can take a transaction for each record.
        keys.set("workers.window", policy.flow.window.max(4));
        keys.set("workers.batch", policy.flow.batch);
        keys.time("workers.commit-interval", policy.flow.commit_interval);
        keys.0
    }
}

fn handler(policy: &Policy, keys: &mut Keys) {
    if let Some(concurrency) = policy.concurrency {
        keys.set("handler.http.concurrency", concurrency);
    }
    let adapts = policy.adaptive_concurrency;
    keys.set("handler.http.adaptive-concurrency", adapts);
    if let Some(jobs) = &policy.jobs {
        keys.text("handler.http.accepted.poll", "location");
        keys.text("handler.http.accepted.succeeded.status", "2xx");
        keys.set("handler.http.accepted.max-open", jobs.max_open * JOB_SLOTS);
    }
    if let Some(batch) = policy.batch {
        keys.set("handler.http.batch.max-records", batch.max_records);
        let bytes = format!("{}B", batch.max_bytes);
        keys.text("handler.http.batch.max-bytes", bytes);
        // With a small window, most batches wait this long.
        let wait = (batch.max_wait / SPEED).min(Duration::from_millis(30));
        keys.time("handler.http.batch.max-wait", wait);
    }
}

fn identity(policy: &Policy, keys: &mut Keys) {
    if policy.identity.event_id.is_some() {
        keys.text("identity.event-id.header", EVENT_ID);
    }
    if policy.identity.operation_id.is_some() {
        keys.text("identity.operation-id.header", OPERATION_ID);
    }
    let default_id = match policy.default_id {
        DefaultId::Origin => "origin",
        DefaultId::Unique { .. } => "unique",
        DefaultId::Content { .. } => "content",
    };
    keys.text("identity.default-id", default_id);
}

fn order(order: &OrderPolicy, keys: &mut Keys) {
    if order.key == OrderKey::Partition {
        keys.text("order.key", "partition");
    }
    match &order.mode {
        OrderMode::None => keys.text("order.guard", "none"),
        OrderMode::Key => {}
        OrderMode::Strict => keys.text("order.guard", "strict"),
        OrderMode::Latest(rules) if rules.version == VersionSource::Offset => {
            keys.text("order.guard", "latest");
            keys.text("order.version", "offset");
        }
        OrderMode::Latest(rules) => {
            keys.text("order.guard", "latest");
            keys.text("order.version.header", VERSION);
            let equal = match rules.equal {
                Equal::Conflict => "conflict",
                Equal::Apply => "apply",
                Equal::Drop => "drop",
            };
            keys.text("order.equal", equal);
            if rules.tombstone == TombstoneVersion::Next {
                keys.text("order.tombstone-without-version", "next");
            }
        }
        OrderMode::Contiguous(rules) => {
            keys.text("order.guard", "contiguous");
            keys.text("order.version.header", VERSION);
            keys.text("order.gap-timeout", "1h");
            if let First::At(version) = rules.first {
                keys.set("order.first", version.0);
            }
        }
    }
    if order.is_guarded() && order.parks() {
        keys.text("order.while-retrying", "park");
    }
    if order.holds() && !order.is_strict() {
        keys.set("order.held-per-key", order.held.per_key);
    }
}

fn retry(policy: &Policy, keys: &mut Keys) {
    let delays = &policy.schedule.delays;
    let first = delays.first().copied().unwrap_or_default() / SPEED;
    let first = first.clamp(Duration::from_millis(50), Duration::from_millis(200));
    // The drawn tiers grow faster, so a round would end with a long wait for a few records.
    let tiers = (1..).zip(delays).map(|(n, _)| format_duration(first * n));
    let tiers: Vec<_> = tiers.collect();
    keys.set("retry.tiers", format!("{tiers:?}"));
    keys.set("retry.last-tier-repeats", REPEATS);
    let in_place = &policy.in_place;
    keys.set("retry.in-place.executions", in_place.executions);
    keys.time("retry.in-place.base", in_place.base / SPEED);
    keys.time("retry.in-place.cap", in_place.cap / SPEED);
    keys.time("retry.in-place.budget", in_place.budget / SPEED);
    let rules = policy.failure.rules.iter().map(|rule| {
        let statuses: Vec<_> = rule.when.status.iter().cloned().flatten().collect();
        let used = rule.tiers.iter().flatten();
        let used: Vec<_> = used.filter_map(|tier| tiers.get(tier.index())).collect();
        let class = rule.class.as_str();
        format!("{{ status = {statuses:?}, class = '{class}', tiers = {used:?} }}")
    });
    let rules: Vec<_> = rules.collect();
    keys.set("failure", format!("[{}]", rules.join(", ")));
}

fn limits(policy: &Policy, keys: &mut Keys) {
    if let Some(rate) = policy.limits.rate {
        keys.text("limits.rate", scaled(rate, LOWEST_RATE));
    }
    let Some(breaker) = policy.limits.breaker else {
        return keys.text("limits.breaker", "off");
    };
    let counts = match policy.breaker_counts {
        BreakerCounts::Failures => "failures",
        BreakerCounts::Outages => "outages",
    };
    keys.text("limits.breaker.counts", counts);
    keys.time("limits.breaker.probe-every", breaker.probe_every / SPEED);
    if breaker.rule == BreakerRule::Thresholds {
        keys.set("limits.breaker.failing", breaker.failing.as_f64());
        keys.time("limits.breaker.over", breaker.over / SPEED);
        keys.set("limits.breaker.min", breaker.min);
    }
}

fn tenants(limits: &TenantLimits, count: u32, keys: &mut Keys) {
    keys.text("tenants.key.header", CUSTOMER);
    keys.set("tenants.partitioned", limits.is_partitioned);
    let set_limit = |keys: &mut Keys, table: &str, limit: &TenantLimit| {
        let off = || "'off'".to_owned();
        let rate = limit
            .rate
            .map(|rate| scaled(rate, LOWEST_RATE.div_ceil(count)));
        let rate = rate.map_or_else(off, |rate| format!("'{rate}'"));
        keys.set(&format!("{table}.rate"), rate);
        let concurrency = limit
            .concurrency
            .map_or_else(off, |limit| limit.to_string());
        keys.set(&format!("{table}.concurrency"), concurrency);
    };
    set_limit(keys, "tenants", &limits.default);
    for (name, limit) in &limits.overrides {
        let table = format!("tenants.overrides.{name}");
        set_limit(keys, &table, limit);
        keys.set(&format!("{table}.weight"), limit.weight);
    }
}

const fn scaled(rate: Rate, factor: u32) -> Rate {
    Rate {
        count: rate.count * factor,
        ..rate
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use redrive_core::config::policy::OrderMode;
    use redrive_topology::environment::Process;
    use redrive_topology::model::Topology;

    use crate::chaos::Mode;
    use crate::chaos::drawn::{Drawn, FIRST_SEED};
    use crate::chaos::stage::topology;

    #[test]
    fn the_default_order_is_drawn_most_often() {
        let mut counts = HashMap::<_, usize>::new();
        for seed in FIRST_SEED..FIRST_SEED + 300 {
            let mode = std::mem::discriminant(&Drawn::new(seed).policy().order.mode);
            *counts.entry(mode).or_default() += 1;
        }
        let default = counts.remove(&std::mem::discriminant(&OrderMode::default()));
        assert!(
            default > counts.values().copied().max(),
            "{default:?} {counts:?}"
        );
    }

    #[test]
    fn every_seed_gives_a_valid_topology_with_the_drawn_order_tenants_and_batches() {
        for seed in FIRST_SEED..FIRST_SEED + 300 {
            let mode = Mode::Drawn(seed);
            let url = "http://127.0.0.1:8080";
            let text = topology("orders", mode, "127.0.0.1:9092", url);
            let compiled = Topology::compile(&text, "soak.toml", &Process)
                .unwrap_or_else(|problems| panic!("seed {seed}: {problems}\n{text}"));
            // It panics on a setting that the ledger cannot follow.
            crate::readback::rules(&compiled.pipelines[0]);
            let drawn = Drawn::new(seed);
            let sources = &compiled.pipelines[0].policy.sources;
            assert_eq!(sources.is_some(), drawn.has_sources(), "seed {seed}");
            let [real, simulated] = [&compiled.pipelines[0].policy, drawn.policy()].map(|policy| {
                let order = &policy.order;
                (
                    (std::mem::discriminant(&order.mode), order.uses_offsets()),
                    (order.key.clone(), order.parks()),
                    policy
                        .tenants
                        .as_ref()
                        .map(|tenants| tenants.default.concurrency),
                    policy
                        .batch
                        .map(|batch| (batch.max_records, batch.max_bytes)),
                    policy.limits.breaker.map(|_| policy.breaker_counts),
                    policy.limits.rate.is_some(),
                    policy.jobs.is_some(),
                    std::mem::discriminant(&policy.default_id),
                )
            });
            assert_eq!(real, simulated, "seed {seed}");
        }
    }
}
