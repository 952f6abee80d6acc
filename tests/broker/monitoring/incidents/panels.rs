//! Evaluates every query of the shipped dashboards, and reads the panels as Grafana shows them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::truth::{Differences, Figure, Truth};
use crate::monitoring::grafana::{DASHBOARDS, filled, panels};
use crate::monitoring::prometheus::Prometheus;
use crate::monitoring::{between, read};

/// The panels that show a figure, each with the end of the legends that add up to it.
type Places = &'static [(&'static str, &'static str)];

const STOPPED_KEYS: Places = &[
    ("overview/Stopped keys", ""),
    ("pipeline/Stopped keys", "keys"),
    ("dead-letters/Stopped keys", "keys"),
];
const OPEN_CASES: Places = &[
    ("overview/Open dead letters", ""),
    ("dead-letters/Open", ""),
    ("dead-letters/Unresolved cases", "open"),
];
const DUE: Places = &[
    ("overview/Due", ""),
    ("overview/Due records", ""),
    ("pipeline/Due by topic", ""),
];
const READY_WORKERS: Places = &[("overview/Ready", "")];
const ERROR_PERCENT: Places = &[("overview/Errors", "")];

/// These panels can know nothing while the open cases are unknown.
const NEED_CASES: &[&str] = &[
    "dead-letters/Oldest",
    "dead-letters/Oldest case",
    "dead-letters/Dead letters expire in",
    "dead-letters/Deleted dead letters",
];
/// These panels can know nothing while the due records are unknown.
const NEED_OFFSETS: &[&str] = &[
    "overview/Due lag",
    "overview/Waiting",
    "overview/Held",
    "overview/Lost",
    "overview/Caught up in",
    "overview/Time until retention",
    "pipeline/Largest partition backlogs",
    "pipeline/Next due",
];

/// One series of a panel.
#[derive(Debug)]
struct Reading {
    legend: String,
    value: f64,
    /// What the panel shows instead of the value.
    text: Option<String>,
}

pub(super) fn differences(prometheus: &Prometheus, app: &str, truth: &Truth) -> Vec<String> {
    let shown = read_all(prometheus, app);
    let panel = |name: &str| shown.get(name).unwrap_or_else(|| panic!("no panel {name}"));
    let mut found = Vec::new();
    for dashboard in ["overview", "pipeline"] {
        let mut differences = Differences::of(format!("the dashboard {dashboard}"));
        let states = panel(&format!("{dashboard}/State")).iter();
        differences.state(states.filter_map(|state| state.text.as_deref()), truth);
        found.extend(differences.found);
    }

    let mut dashboards = Differences::of("the dashboards");
    let problems = panel("overview/Problems").iter().map(|problem| {
        let kind = problem.legend.rsplit(' ').next().unwrap();
        (kind, problem.text.as_deref().unwrap_or_default())
    });
    let problems = Vec::from_iter(problems);
    if truth.problem.is_some() || !matches!(problems[..], [(_, "none")]) {
        dashboards.equal(
            "overview/Problems",
            &problems,
            &vec![truth.problem.unwrap_or(("", "none"))],
        );
    }
    for (places, expected) in [
        (STOPPED_KEYS, truth.stopped_keys),
        (OPEN_CASES, truth.open_cases),
        (DUE, truth.due),
        (READY_WORKERS, truth.ready_workers),
        (ERROR_PERCENT, truth.error_percent),
    ] {
        for (name, legend) in places {
            let numbers = panel(name)
                .iter()
                .filter(|reading| reading.text.is_none() && reading.legend.ends_with(legend));
            let sum = numbers
                .map(|reading| reading.value)
                .reduce(|sum, value| sum + value);
            dashboards.figure(name, sum, expected);
        }
    }
    for (names, figure) in [(NEED_CASES, truth.open_cases), (NEED_OFFSETS, truth.due)] {
        for name in names {
            if matches!(figure, Figure::Unknown) && !panel(name).is_empty() {
                dashboards.add(&format!("{name} shows {:?}, expected unknown", panel(name)));
            }
        }
    }
    found.extend(dashboards.found);
    found
}

/// The readings of every panel, by `dashboard/title`. A panel without any reads "unknown".
fn read_all(prometheus: &Prometheus, app: &str) -> BTreeMap<String, Vec<Reading>> {
    let mut all = BTreeMap::new();
    for name in DASHBOARDS {
        let file = read(&format!("helm/files/dashboards/{name}.json"));
        let dashboard: Value = serde_json::from_str(&file).unwrap();
        for panel in panels(&dashboard) {
            let title = format!("{name}/{}", panel["title"].as_str().unwrap());
            let defaults = &panel["fieldConfig"]["defaults"];
            assert_eq!(defaults["noValue"], "unknown", "{title}");
            let mut readings = Vec::new();
            for target in panel["targets"].as_array().unwrap() {
                let expr = target["expr"].as_str().unwrap().replace("$app", app);
                let found = prometheus.query(&filled(&expr));
                let format = target["legendFormat"].as_str().unwrap();
                readings.extend(
                    found.iter().map(|(labels, value)| {
                        Reading::new(defaults, legend(format, labels), *value)
                    }),
                );
            }
            all.insert(title, readings);
        }
    }
    all
}

impl Reading {
    fn new(defaults: &Value, legend: String, value: f64) -> Self {
        let mut mappings = defaults["mappings"].as_array().into_iter().flatten();
        let text =
            mappings.find_map(|mapping| mapping["options"][value.to_string()]["text"].as_str());
        let factor = if defaults["unit"] == "percentunit" {
            100.0
        } else {
            1.0
        };
        Self {
            legend,
            value: value * factor,
            text: text.map(str::to_owned),
        }
    }
}

fn legend(format: &str, labels: &Value) -> String {
    between(format, "{{", "}}").fold(format.to_owned(), |legend, name| {
        let value = labels[name].as_str().unwrap_or_default();
        legend.replace(&["{{", name, "}}"].concat(), value)
    })
}
