//! The wait for deferred records, which cannot move to another task.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use redrive_core::config::tenant::{TOP_TENANTS, Tenant};
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::state::repartition::{StateSnapshot, deferrals_in};
use redrive_topology::model::Pipeline;

/// Names the tenants with the most records, and the commands that remove the obstacle.
pub(super) fn wait(snapshot: &StateSnapshot, pipeline: &Pipeline) -> Option<String> {
    snapshot.task_with_deferrals()?;
    let mut tenants: BTreeMap<Tenant, (u64, bool)> = BTreeMap::new();
    for task in deferrals_in(snapshot, &pipeline.source) {
        for (tenant, count) in task.records.counts() {
            tenants.entry(tenant.clone()).or_default().0 += count;
        }
        for tenant in task.paused {
            tenants.entry(tenant).or_default().1 = true;
        }
    }
    // A new task takes over the pauses.
    if !tenants.is_empty() && tenants.values().all(|(count, _)| *count == 0) {
        return None;
    }
    let name = &pipeline.name;
    if pipeline.policy.tenants.is_none() {
        return Some(format!(
            "pipeline `{name}` has deferred records\n\
             hint: run the workers until none is deferred; `redrive lag {name}` shows what they wait \
             for\n\
             hint: if they cannot be handled, make the records dead letters with `redrive pending \
             cancel --pipeline {name} --lane deferred --yes`"
        ));
    }
    let mut tenants = Vec::from_iter(tenants);
    tenants.sort_by_key(|(_, status)| Reverse(*status));
    let redactor = Redactor::for_tenants(&pipeline.policy, Redaction::Masked);
    let line = |(tenant, (count, is_paused)): &(Tenant, (u64, bool))| {
        let name = redactor.name(tenant.as_str());
        let paused = if *is_paused { ", paused" } else { "" };
        format!(
            "\n  `{}`: {count} deferred{paused}",
            name.as_str().escape_debug()
        )
    };
    let listed: String = tenants.iter().take(TOP_TENANTS).map(line).collect();
    let more = tenants
        .len()
        .checked_sub(TOP_TENANTS)
        .filter(|count| *count > 0)
        .map(|more| format!("\n  and {more} more"))
        .unwrap_or_default();
    let tenant = format!("--pipeline {name} --tenant NAME");
    Some(format!(
        "pipeline `{name}` has deferred records{listed}{more}\n\
         hint: run the workers, resume each paused tenant with `redrive resume {name} --tenant NAME \
         --yes`, and wait until `redrive status` shows no deferred records\n\
         hint: if a tenant cannot catch up, first make its records dead letters with `redrive pending \
         cancel {tenant} --yes`, and again with `--lane deferred`\n\
         hint: to replay those later, run `redrive dlq reopen {tenant} --reason cancelled --yes`, then \
         `redrive dlq replay` with the same flags"
    ))
}
