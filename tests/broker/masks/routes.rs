//! Calls every route of the OpenAPI document.

use serde_json::{Map, Value, json};

use super::shop::{JOB, MARKER, Shop, UNMASKED, has_marker, marked, value};
use super::{Transcript, together_or_each};

/// A field of a request body.
type Field = (String, Value);

struct Route {
    /// The method and the path.
    request: String,
    /// The JSON schema of the body.
    schema: Value,
}

pub(super) struct Routes<'a> {
    shop: &'a Shop,
    all: Vec<Route>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(shop: &'a Shop) -> Self {
        let (_, document) = shop
            .admin
            .call("ada", "GET /api/v1/openapi.json", &json!({}));
        let mut all = Vec::new();
        for (path, methods) in document["paths"].as_object().unwrap() {
            let path = path.replace("{pipeline}", &shop.orders.pipeline.name);
            for (method, operation) in methods.as_object().unwrap() {
                let body = &operation["requestBody"]["content"]["application/json"]["schema"];
                let named = body["$ref"]
                    .as_str()
                    .map(|reference| document.pointer(&reference[1..]));
                all.push(Route {
                    request: format!("{} {}", method.to_uppercase(), path.replace("{id}", JOB)),
                    schema: named.flatten().unwrap_or(body).clone(),
                });
            }
        }
        Self { shop, all }
    }

    /// Calls each route without `yes`.
    pub(super) fn read(&self, transcript: &Transcript) {
        for route in &self.all {
            let is_flag = |(name, schema): &(&String, &Value)| {
                schema["type"] == "boolean" && !["unmask", "yes"].contains(&name.as_str())
            };
            let flags = route.fields().filter(is_flag);
            let flags: Vec<Field> = flags.map(|(name, _)| (name.clone(), json!(true))).collect();
            let request = &route.request;
            let base = self.base(route);
            let mut replies = self.call(route, &base, &[], transcript);
            for extras in [flags, filters(route)] {
                if !extras.is_empty() {
                    replies.extend(self.call(route, &base, &extras, transcript));
                }
            }
            if replies.is_empty() {
                transcript.fail(format!("`{request}` lacks a value for a field"));
            }
            if route.has("values") && !replies.iter().any(|text| text.contains(UNMASKED)) {
                transcript.fail(format!("`{request}` has not shown the record: {replies:?}"));
            }
            if route.has("unmask") {
                let body = Value::from_iter(base.into_iter().chain([flag("unmask")]));
                let (_, reply) = self.shop.admin.call("ada", request, &body);
                assert!(has_marker(&reply.to_string()), "{request}: {reply}");
            }
        }
    }

    /// Calls the routes that have `yes`.
    pub(super) fn change(&self, transcript: &Transcript) {
        for route in self.all.iter().filter(|route| route.has("yes")) {
            let base = [self.base(route), vec![flag("yes")]].concat();
            self.call(route, &base, &filters(route), transcript);
        }
    }

    /// Returns the replies to the requests that were valid.
    fn call(
        &self,
        route: &Route,
        base: &[Field],
        extras: &[Field],
        transcript: &Transcript,
    ) -> Vec<String> {
        together_or_each(extras, |extras| {
            let body = Value::from_iter([base, extras].concat());
            let (status, mut reply) = self.shop.admin.call("ada", &route.request, &body);
            // A preview returns the caller's own filter, to be sent again with `yes`.
            if let Some(filter) = reply.get_mut("filter").filter(|filter| filter.is_object()) {
                for (name, sent) in body["filter"].as_object().into_iter().flatten() {
                    assert_eq!(filter[name].take(), *sent);
                }
            }
            transcript.check(&format!("{} {body}", route.request), &reply.to_string());
            // The job has ended, so its controls are conflicts.
            [200, 202, 409].contains(&status).then(|| reply.to_string())
        })
    }

    /// The fields that select a record.
    fn base(&self, route: &Route) -> Vec<Field> {
        let case = self.shop.case(0);
        let source = self.shop.orders.source();
        let filter = match route.request.rsplit('/').take(2).collect::<Vec<_>>()[..] {
            ["resend", _] => json!({ "origin": format!("{source}/0/3-4") }),
            [_, "waiting"] => json!({ "origin": source }),
            _ => json!({ "cases": [case] }),
        };
        let values = json!({
            "as": "wont-fix", "case": case, "filter": filter, "key": marked("held"), "note": "seen",
            "rate": "5/s", "text": marked("broken"), "ticket": "OPS-1", "to": "2",
            "value": value("broken", 1).to_string(),
        });
        route.given(&values)
    }
}

impl Route {
    fn fields(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.schema["properties"]
            .as_object()
            .into_iter()
            .flat_map(Map::iter)
    }

    fn has(&self, field: &str) -> bool {
        self.fields().any(|(name, _)| name == field)
    }

    /// Those of `values` that the body has.
    fn given(&self, values: &Value) -> Vec<Field> {
        let given = |(name, _): (&String, &Value)| Some((name.clone(), values.get(name)?.clone()));
        self.fields().filter_map(given).collect()
    }
}

fn flag(name: &str) -> Field {
    (name.to_owned(), json!(true))
}

/// The further fields of a route that take record data.
fn filters(route: &Route) -> Vec<Field> {
    let filter = json!({
        "detail-matches": MARKER, "event-id": MARKER, "header": [format!("customer={MARKER}")],
        "key": marked("broken"), "operation-id": MARKER, "tenant": MARKER,
    });
    route.given(&json!({ "filter": filter, "tenant": MARKER }))
}
