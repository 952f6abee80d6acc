//! Compares the name of a tenant with those of the newest source records, to catch a typo.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use crate::client::PipelineClient;
use crate::ranges;
use crate::warning::Warning;
use redrive_core::config::tenant::Tenant;
use redrive_core::redact::{Redaction, Redactor};
use redrive_topology::suggest;

/// How many offsets are read, over all partitions.
const RECENT_OFFSETS: u64 = 10_000;

/// `None` if a recent record has this tenant, or if the records cannot be read or decoded.
pub(super) fn warning(client: &PipelineClient, wanted: &Tenant) -> Option<Warning> {
    let whole = client.logs.bounds(&client.pipeline.source).ok()?;
    let each = RECENT_OFFSETS.checked_div(u64::try_from(whole.len()).ok()?)?;
    let ranges = Vec::from_iter(whole.iter().map(|range| ranges::tail(range, each.max(1))));
    let mut others = BTreeSet::new();
    let mut may_exist = false;
    let read = client.logs.read(&ranges, |_, record| {
        // The first call fails if it has only just fetched the schema.
        let tenant_of = || client.codec().tenant_of(&record);
        match tenant_of().or_else(|_| tenant_of()) {
            Ok(tenant) if tenant != *wanted => {
                others.insert(tenant);
                ControlFlow::Continue(())
            }
            Ok(_) | Err(_) => {
                may_exist = true;
                ControlFlow::Break(())
            }
        }
    });
    let redactor = Redactor::for_tenants(&client.pipeline.policy, Redaction::Masked);
    (read.is_ok() && !may_exist).then(|| Warning::UnknownTenant {
        nearest: nearest(wanted, &others, &redactor),
    })
}

fn nearest(wanted: &Tenant, others: &BTreeSet<Tenant>, redactor: &Redactor) -> Option<String> {
    // Even a masked suggestion would show that a guess is close to a hidden name.
    if redactor.hides_names() || wanted.as_str().is_empty() {
        return None;
    }
    let names = || {
        others
            .iter()
            .map(Tenant::as_str)
            .filter(|name| !name.is_empty())
    };
    let lowercase = wanted.as_str().to_lowercase();
    let name = suggest::nearest(wanted.as_str(), names())
        .or_else(|| names().find(|name| name.to_lowercase().starts_with(&lowercase)))?;
    Some(redactor.name(name).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_similar_name_is_suggested_unless_names_are_masked() {
        let others = BTreeSet::from(["", "acme", "globex-eu"].map(Tenant::from));
        let suggested = |typed: &str, are_masked| {
            let redactor = Redactor::for_names(are_masked, Redaction::Masked);
            nearest(&typed.into(), &others, &redactor)
        };
        for (typed, meant) in [("acne", "acme"), ("ACME", "acme"), ("globex", "globex-eu")] {
            assert_eq!(suggested(typed, false).as_deref(), Some(meant));
            assert_eq!(suggested(typed, true), None);
        }
        for typed in ["initech", "x", ""] {
            assert_eq!(suggested(typed, false), None);
        }
    }
}
