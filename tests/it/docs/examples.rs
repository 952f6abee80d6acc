//! Compiles the TOML blocks of the docs and validates them against the JSON Schema.
//!
//! A block that sets `app` must be a whole topology. Any other block is a fragment, which is first
//! completed with the required keys.

use std::collections::BTreeMap;
use std::path::Path;

use redrive_topology::environment::{Environment, Unreadable};
use redrive_topology::model::Topology;
use toml::{Table, Value, toml};

use super::{assert_none, pages, project, project_with};
use crate::schema::violations;

const PAGES: [&str; 4] = ["README.md", "CONTRIBUTING.md", "docs", "helm/README.md"];

/// Supplies every file, and every environment variable that has no default.
#[derive(Default)]
struct Samples(BTreeMap<String, &'static str>);

impl Samples {
    /// Chooses a value for each variable in `value` that suits the key which refers to it.
    fn collect(&mut self, key: &str, value: &Value) {
        if let (Some(Value::String(name)), None) = (value.get("env"), value.get("default")) {
            let sample = match key {
                "bootstrap" => "localhost:9092",
                "url" | "urls" | "endpoint" => "http://localhost:8080",
                "listen" | "admin-listen" => "127.0.0.1:9400",
                "concurrency" | "threads" | "replication" | "min-isr" => "1",
                "rate" => "100/s",
                _ => "sample",
            };
            self.0.insert(name.clone(), sample);
        }
        for (key, inner) in value.as_table().into_iter().flatten() {
            self.collect(key, inner);
        }
        for item in value.as_array().into_iter().flatten() {
            self.collect(key, item);
        }
    }
}

impl Environment for Samples {
    fn variable(&self, name: &str) -> Result<String, Unreadable> {
        let sample = self.0.get(name).map(|sample| (*sample).to_owned());
        sample.ok_or_else(|| Unreadable {
            why: "it is not set".to_owned(),
        })
    }

    fn file(&self, path: &Path) -> Result<String, Unreadable> {
        let text = match path.extension().and_then(|extension| extension.to_str()) {
            Some("avsc") => r#"{"type": "record", "name": "Sample", "fields": []}"#,
            Some("pem" | "crt") => "-----BEGIN CERTIFICATE-----",
            Some("key") => "-----BEGIN PRIVATE KEY-----",
            Some("whsec") => "whsec_bWFkZS11cC1tYWRlLXVwLW1hZGUtdXAtbWFkZS11cA==",
            Some(_) | None => "sample",
        };
        Ok(text.to_owned())
    }
}

/// Adds the keys of `base` that `table` lacks, at any depth.
fn fill(table: &mut Table, base: Table) {
    for (key, value) in base {
        match (table.get_mut(&key), value) {
            (Some(Value::Table(inner)), Value::Table(base)) => fill(inner, base),
            (Some(_), _) => {}
            (None, value) => drop(table.insert(key, value)),
        }
    }
}

/// Turns a fragment into a whole topology.
fn complete(mut topology: Table) -> Table {
    let base = toml! {
        edition = 2
        app = "shop"
        kafka.bootstrap = "localhost:9092"
        schema-registry.urls = "http://localhost:8081"
        defaults.retry.tiers = ["5s", "1m", "10m"]
    };
    fill(&mut topology, base);
    let handlers = topology["defaults"].get("handler");
    if handlers.is_none_or(|handlers| handlers.get("http").is_some()) {
        fill(
            &mut topology,
            toml! { defaults.handler.http.url = "http://localhost:8080" },
        );
    }
    let pipelines = topology
        .entry("pipeline")
        .or_insert(toml! { orders = {} }.into());
    for (name, pipeline) in pipelines.as_table_mut().into_iter().flatten() {
        if let Some(pipeline) = pipeline.as_table_mut() {
            if !pipeline.contains_key("sources") {
                pipeline.entry("source").or_insert(name.as_str().into());
            }
            pipeline.entry("start").or_insert("latest".into());
        }
    }
    topology
}

fn block_problems(block: &str) -> Vec<String> {
    let topology = match block.parse::<Table>() {
        Ok(whole) if whole.contains_key("app") => whole,
        // `scenarios::the_examples_of_the_reference_are_valid` and the guide's tests run these.
        Ok(scenario) if scenario.contains_key("steps") => return Vec::new(),
        Ok(fragment) => complete(fragment),
        Err(error) => return vec![format!("invalid TOML: {}", error.message())],
    };
    let mut samples = Samples::default();
    samples.collect("", &topology.clone().into());
    match Topology::compile(&topology.to_string(), "example", &samples) {
        Ok(_) => violations(&topology),
        Err(diagnostics) => diagnostics
            .iter()
            .map(|found| found.message.clone())
            .collect(),
    }
}

fn problems(root: &Path) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, page) in pages(root, &PAGES) {
        for block in page.toml_blocks {
            let located = |problem| format!("{}:{}: {problem}", path.display(), block.line);
            problems.extend(block_problems(&block.text).into_iter().map(located));
        }
    }
    problems
}

#[test]
fn every_toml_block_compiles() {
    assert_none(&problems(project()));
}

#[test]
fn invalid_blocks_are_reported_with_their_lines() {
    let page = r#"
```toml
[pipeline.orders.retry]
tier = ["5s"]
```
1. In a list:
   ```toml
   edition = 2
   app = "shop"
   kafka.bootstrap = { env = "BROKERS" }
   ```
```toml
[pipeline.orders]
decode = "avro"
handler.http.token = { file = "/run/secrets/token" }
```"#;
    let root = project_with(&[("docs/runbooks/a.md", page)]);
    assert_eq!(
        problems(root.path()),
        [
            "docs/runbooks/a.md:2: unknown key `tier` in `pipeline.orders.retry`",
            "docs/runbooks/a.md:7: no pipeline",
        ]
    );
    assert!(block_problems("tiers = […]")[0].starts_with("invalid TOML"));
}
