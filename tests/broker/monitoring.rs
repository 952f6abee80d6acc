//! Metrics, dashboards, alerts and runbooks, held against real processes, a real Prometheus and its `promtool`.

use std::path::{Path, PathBuf};

mod alerts;
mod files;
mod grafana;
mod prometheus;
mod run;
mod scraped;

const RULES: &str = "helm/files/alerts.yaml";

/// A file of the project.
fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}

fn read(file: &str) -> String {
    std::fs::read_to_string(path(file)).unwrap_or_else(|error| panic!("read {file}: {error}"))
}

/// Everything in a text that stands between these two.
fn between<'a>(text: &'a str, open: &'a str, close: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(open)
        .skip(1)
        .filter_map(move |rest| Some(rest.split_once(close)?.0))
}

/// Name and text of each alert of a rule file.
fn alerts_of(rules: &str) -> impl Iterator<Item = (&str, &str)> {
    rules
        .split("- alert: ")
        .skip(1)
        .map(|rule| rule.split_once('\n').unwrap())
}
