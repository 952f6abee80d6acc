//! Compares the OpenAPI document and the JSON Schema of topologies with those of the releases.
//!
//! Facts name fields by their path, so a schema can be renamed or inlined.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use redrive_testkit::compat::facts::{Facts, assert_kept};
use redrive_testkit::compat::release::Release;
use redrive_testkit::repository_path;
use serde_json::Value;

const REQUIRED: &str = " is required";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Input,
    Output,
}

struct Walk<'a> {
    document: &'a Value,
    direction: Direction,
    /// The references that lead to the current schema. A filter contains filters.
    references: Vec<&'a str>,
    facts: BTreeSet<String>,
}

impl<'a> Walk<'a> {
    fn facts(document: &'a Value, direction: Direction, schema: &'a Value) -> BTreeSet<String> {
        let mut walk = Self {
            document,
            direction,
            references: Vec::new(),
            facts: BTreeSet::new(),
        };
        walk.visit("$", schema);
        walk.facts
    }

    fn visit(&mut self, path: &str, schema: &'a Value) {
        if !schema.is_object() {
            return;
        }
        self.note(path, schema);
        if let Some(reference) = schema["$ref"].as_str()
            && !self.references.contains(&reference)
        {
            self.references.push(reference);
            self.visit(path, resolve(self.document, schema));
            self.references.pop();
        }
        for keyword in ["allOf", "anyOf", "oneOf"] {
            items(&schema[keyword]).for_each(|part| self.visit(path, part));
        }
        for (name, field) in fields(&schema["properties"]) {
            self.visit(&format!("{path}.{name}"), field);
        }
        for (index, item) in items(&schema["prefixItems"]).enumerate() {
            self.visit(&format!("{path}[{index}]"), item);
        }
        self.visit(&format!("{path}[]"), &schema["items"]);
        self.visit(&format!("{path}.*"), &schema["additionalProperties"]);
    }

    fn note(&mut self, path: &str, schema: &Value) {
        let facts = &mut self.facts;
        let is_input = self.direction == Direction::Input;
        facts.insert(path.to_owned());
        let types = items(&schema["type"]).chain([&schema["type"]]);
        // A response may stop being null.
        let types = types
            .filter_map(Value::as_str)
            .filter(|kind| is_input || *kind != "null");
        facts.extend(types.map(|kind| format!("{path}: {kind}")));
        let words = items(&schema["enum"]).chain(schema.get("const"));
        facts.extend(words.map(|word| format!("{path} = {word}")));
        let default = schema.get("default").filter(|_| is_input);
        facts.extend(default.map(|value| format!("{path} defaults to {value}")));
        let rule = if is_input { REQUIRED } else { " is present" };
        let required = items(&schema["required"]).filter_map(Value::as_str);
        facts.extend(required.map(|name| format!("{path}.{name}{rule}")));
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let reference = value["$ref"].as_str();
    reference.map_or(value, |it| document.pointer(&it[1..]).expect(it))
}

fn read(file: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

/// The documents of this name. Releases before 0.3.0 have none in their baselines.
fn released(name: &str) -> impl Iterator<Item = Value> {
    let releases = Release::WITH_INTERFACES
        .into_iter()
        .filter(|it| *it >= Release::V0_3);
    releases.map(move |release| read(&release.baseline().join(name)))
}

fn of_routes(document: &Value) -> Facts {
    let mut all = Facts::new();
    for (path, methods) in fields(&document["paths"]) {
        for (method, operation) in fields(methods) {
            let route = format!("{} {path}", method.to_uppercase());
            let mut add = |part: &str, direction, body: &Value| {
                for (media, content) in fields(&resolve(document, body)["content"]) {
                    let facts = Walk::facts(document, direction, &content["schema"]);
                    all.insert(format!("{route} {part} {media}"), facts);
                }
            };
            add("request", Direction::Input, &operation["requestBody"]);
            for (status, response) in fields(&operation["responses"]) {
                add(status, Direction::Output, response);
            }
            let facts = ["operationId", "x-role"].map(|it| format!("{it} = {}", operation[it]));
            all.insert(route, facts.into());
        }
    }
    all
}

/// Like [`assert_kept`], but a released input may require fewer fields, and must not require more.
fn assert_compatible(mut released: Facts, current: &Facts) {
    for (subject, facts) in &mut released {
        for fact in current.get(subject).into_iter().flatten() {
            let field = fact.strip_suffix(REQUIRED);
            if let Some((parent, _)) = field.and_then(|it| it.rsplit_once('.')) {
                let is_new = facts.contains(parent) && !facts.contains(fact);
                assert!(!is_new, "{subject}: {fact}, but was not in the release");
            }
        }
        facts.retain(|fact| !fact.ends_with(REQUIRED));
    }
    assert_kept(&released, current);
}

/// A unit test of `redrive-ops` checks that the document is current, and the broker test `admin_api` that the
/// responses match it.
#[test]
fn released_api_routes_keep_their_roles_statuses_and_fields() {
    let current = of_routes(&read(&repository_path("docs/openapi.json")));
    for document in released("openapi.json") {
        assert_compatible(of_routes(&document), &current);
    }
}

#[test]
fn released_topology_keys_keep_their_types_and_words() {
    let of_keys = |schema: &Value| {
        let facts = Walk::facts(schema, Direction::Input, schema);
        Facts::from([("topology".to_owned(), facts)])
    };
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    let output = command.arg("schema").output().unwrap();
    let current = of_keys(&serde_json::from_slice(&output.stdout).unwrap());
    for schema in released("topology-schema.json") {
        assert_compatible(of_keys(&schema), &current);
    }
}
