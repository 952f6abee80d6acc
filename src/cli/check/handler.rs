//! The handler section of `redrive check`: the filter, routes, batches and logins.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cli::check::lines::Lines;
use redrive_core::config::batch::BatchLimits;
use redrive_core::config::policy::Policy;
use redrive_core::record::filter::Filter;
use redrive_core::text::count::counted;
use redrive_core::time::format_duration;
use redrive_topology::model::{HttpHandler, Pipeline, Route};
use redrive_topology::size::format_size;

/// Describes the settings that are in use.
pub(super) fn describe(pipeline: &Pipeline, lines: &mut Lines) {
    if let Some(filter) = &pipeline.filter {
        lines.add("filter", format!("only if {filter}"));
    }
    let http = pipeline.handler.http();
    lines.add_each(
        "route",
        pipeline.handler.routes().iter().map(describe_route),
    );
    if let Some(pointer) = http.and_then(|http| http.body_part.as_ref()) {
        lines.add("sends", format!("only `{pointer}` of the value"));
    }
    lines.add_each("batch", pipeline.policy.batch.map(describe_batch));
    if let Some(http) = http {
        lines.add_each("login", logins(http));
        lines.add_each("proxy", http.login.proxy.as_ref().map(|proxy| &proxy.url));
    }
}

pub(super) fn to_json(pipeline: &Pipeline) -> [(&'static str, Value); 5] {
    let routes = pipeline.handler.routes().iter().map(|route| {
        json!({
            "when": route.when.as_ref().map(ToString::to_string),
            "method": route.method,
            "url": route.url.to_string(),
            "success_statuses": route.success_statuses,
        })
    });
    let batch = pipeline.policy.batch.map(|batch| {
        json!({
            "max_records": batch.max_records,
            "max_bytes": batch.max_bytes,
            "max_wait": format_duration(batch.max_wait),
        })
    });
    let http = pipeline.handler.http();
    let proxy = http.and_then(|http| http.login.proxy.as_ref());
    [
        (
            "filter",
            pipeline.filter.as_ref().map(ToString::to_string).into(),
        ),
        ("routes", routes.collect()),
        ("batch", batch.into()),
        ("logins", http.into_iter().flat_map(logins).collect()),
        ("proxy", proxy.map(|proxy| proxy.url.as_str()).into()),
    ]
}

/// Warnings about the filter and the routes.
pub(super) fn warnings(pipeline: &Pipeline) -> Vec<String> {
    let order = order_warning(&pipeline.policy, pipeline.handler.routes());
    conditions(pipeline)
        .flat_map(operand_warnings)
        .chain(order)
        .collect()
}

/// The filter and the conditions of the routes.
pub(super) fn conditions(pipeline: &Pipeline) -> impl Iterator<Item = &Filter> {
    let routes = pipeline.handler.routes().iter();
    let of_routes = routes.flat_map(|route| &route.when);
    pipeline.filter.iter().chain(of_routes)
}

fn operand_warnings(filter: &Filter) -> Vec<String> {
    let problem = match filter {
        Filter::All(inner) | Filter::Any(inner) => {
            return inner.iter().flat_map(operand_warnings).collect();
        }
        Filter::Not(inner) => return operand_warnings(inner),
        Filter::Compare(_, _, text) if text.is_empty() => "an empty value",
        Filter::Compare(_, _, text) if text.trim() != text || text.contains(['\r', '\n']) => {
            "a value with surrounding whitespace or a line break"
        }
        Filter::Compare(..) | Filter::Tombstone(_) => return Vec::new(),
    };
    vec![format!(
        "a filter compares with {problem}, so it may match all records or none: {filter}"
    )]
}

fn order_warning(policy: &Policy, routes: &[Route]) -> Option<String> {
    let methods = routes.iter().map(|route| route.method);
    let methods: BTreeSet<_> = methods
        .filter(|method| ["PUT", "PATCH", "DELETE"].contains(method))
        .collect();
    let is_ordered = policy.tiers.is_empty() || policy.order.keeps_state();
    (!is_ordered && !methods.is_empty()).then(|| {
        format!(
            "a retried {} can arrive after a later record of its key and undo it: set \
             `order = \"key\"`, which is the default",
            Vec::from_iter(methods).join(" or ")
        )
    })
}

fn describe_route(route: &Route) -> String {
    let mut text = format!("{} {}", route.method, route.url);
    text += &route.when.as_ref().map_or_else(
        || " for all other records".to_owned(),
        |when| format!(" if {when}"),
    );
    for status in &route.success_statuses {
        text += &format!("; {status} is a success");
    }
    text
}

fn describe_batch(batch: BatchLimits) -> String {
    format!(
        "up to {} and {} per call; waits up to {} to fill",
        counted(batch.max_records, "record"),
        format_size(u64::try_from(batch.max_bytes).unwrap_or(u64::MAX)),
        format_duration(batch.max_wait)
    )
}

fn logins(http: &HttpHandler) -> Vec<String> {
    let mut logins = Vec::new();
    if let Some(files) = &http.login.certificate {
        logins.push(format!("client certificate {}", files.cert_file.display()));
    }
    if let Some(client) = &http.login.oauth2 {
        let url = &client.token_url;
        logins.push(format!("OAuth 2.0 client {} at {url}", client.client_id));
    }
    if !http.signing_secrets.is_empty() {
        logins.push("Standard Webhooks signature".to_owned());
    }
    logins
}
