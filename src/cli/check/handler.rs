//! The handler section of `redrive check`: the filter, routes, batches and logins.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::redact_query;
use redrive_core::config::batch::BatchLimits;
use redrive_core::config::policy::Policy;
use redrive_core::record::filter::Filter;
use redrive_core::text::count::counted;
use redrive_core::time::format_duration;
use redrive_topology::model::{HttpHandler, Pipeline, Route};
use redrive_topology::size::format_size;

/// Labelled lines for the settings that are in use.
pub(super) fn describe(pipeline: &Pipeline) -> Vec<(&'static str, String)> {
    let filter = pipeline
        .filter
        .iter()
        .map(|filter| ("filter", format!("only if {filter}")));
    let routes = pipeline
        .handler
        .routes()
        .iter()
        .map(|route| ("route", describe_route(route)));
    let http = pipeline.handler.http();
    let part = http.and_then(|http| http.body_part.as_ref());
    let part = part.map(|pointer| ("sends", format!("only `{pointer}` of the value")));
    let batch = pipeline
        .policy
        .batch
        .map(|batch| ("batch", describe_batch(batch)));
    let logins = http
        .into_iter()
        .flat_map(logins)
        .map(|login| ("login", login));
    let proxy = http
        .and_then(|http| http.login.proxy.as_ref())
        .map(|proxy| ("proxy", proxy.url.clone()));
    filter
        .chain(routes)
        .chain(part)
        .chain(batch)
        .chain(logins)
        .chain(proxy)
        .collect()
}

pub(super) fn to_json(pipeline: &Pipeline) -> [(&'static str, Value); 5] {
    let routes = pipeline.handler.routes().iter().map(|route| {
        json!({
            "when": route.when.as_ref().map(ToString::to_string),
            "method": route.method,
            "url": redact_query(&route.url),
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
    let policy = &pipeline.policy;
    let routes = pipeline.handler.routes();
    let conditions = pipeline
        .filter
        .iter()
        .chain(routes.iter().flat_map(|route| &route.when));
    conditions
        .flat_map(operand_warnings)
        .chain(order_warning(policy, routes))
        .collect()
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
        "a condition compares with {problem}, so it may match all records or none: {filter}"
    )]
}

fn order_warning(policy: &Policy, routes: &[Route]) -> Option<String> {
    let methods = routes.iter().map(|route| route.method);
    let methods: BTreeSet<_> = methods
        .filter(|method| ["PUT", "PATCH", "DELETE"].contains(method))
        .collect();
    let is_ordered = policy.tiers.is_empty() || policy.order.is_guarded() || policy.order.holds();
    (!is_ordered && !methods.is_empty()).then(|| {
        format!(
            "a retried {} can arrive after a later record of its key and undo it: set \
             `order.while-retrying = \"park\"` or an `order.guard`",
            Vec::from_iter(methods).join(" or ")
        )
    })
}

fn describe_route(route: &Route) -> String {
    let mut text = format!("{} {}", route.method, redact_query(&route.url));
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
    let certificate = http.login.certificate.as_ref();
    let certificate =
        certificate.map(|files| format!("client certificate {}", files.cert_file.display()));
    let oauth2 = http.login.oauth2.as_ref().map(|client| {
        format!(
            "OAuth 2.0 client {} at {}",
            client.client_id,
            redact_query(&client.token_url)
        )
    });
    let signs = !http.signing_secrets.is_empty();
    let signature = signs.then(|| "Standard Webhooks signature".to_owned());
    [certificate, oauth2, signature]
        .into_iter()
        .flatten()
        .collect()
}
