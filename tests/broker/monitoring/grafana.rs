//! Generates Grafana's JSON from the sources in `helm/dashboards`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::read;

pub(super) const DASHBOARDS: [&str; 3] = ["overview", "pipeline", "dead-letters"];

/// Each variable narrows the choices of the later ones.
pub(super) const VARIABLES: [&str; 4] = ["job", "namespace", "app", "pipeline"];

/// The columns of Grafana's grid.
const WIDTH: usize = 24;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Dashboard {
    title: String,
    description: String,
    pipelines: Pipelines,
    row: Vec<Row>,
}

#[derive(Clone, Copy, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Pipelines {
    One,
    Many,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    title: String,
    panel: Vec<Panel>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Panel {
    title: String,
    description: String,
    unit: String,
    #[serde(default, rename = "type")]
    kind: Kind,
    empty: Option<String>,
    orange: Option<u32>,
    red: Option<u32>,
    /// The queries, keyed by legend.
    query: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Lines,
    Stat,
    /// Shows each legend in the colour of the state that it ends with.
    State,
}

/// Generates the dashboard called `name`.
pub(super) fn dashboard(name: &str) -> Value {
    let file = format!("helm/dashboards/{name}.toml");
    let source: Dashboard =
        toml::from_str(&read(&file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    let mut panels = Vec::new();
    let mut y = 0;
    for row in &source.row {
        panels.push(json!({
            "id": panels.len() + 1, "type": "row", "title": row.title, "collapsed": false, "panels": [],
            "gridPos": { "x": 0, "y": y, "w": WIDTH, "h": 1 },
        }));
        let width = WIDTH / row.panel.len();
        let height = if row.panel.iter().any(|panel| panel.kind == Kind::Lines) {
            8
        } else {
            4
        };
        for (place, panel) in row.panel.iter().enumerate() {
            let at = json!({ "x": place * width, "y": y + 1, "w": width, "h": height });
            panels.push(panel.json(panels.len() + 1, &at));
        }
        y += 1 + height;
    }
    json!({
        "uid": format!("redrive-{name}"), "title": source.title, "description": source.description,
        "tags": ["redrive"], "schemaVersion": 39, "graphTooltip": 1,
        "refresh": "30s", "time": { "from": "now-1h", "to": "now" },
        "links": [{ "type": "dashboards", "tags": ["redrive"], "includeVars": false, "keepTime": true }],
        "templating": { "list": variables(source.pipelines) },
        "panels": panels,
    })
}

/// The panels of a dashboard, without the headings of its rows.
pub(super) fn panels(dashboard: &Value) -> impl Iterator<Item = &Value> {
    dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|panel| panel["type"] != "row")
}

fn datasource() -> Value {
    json!({ "type": "prometheus", "uid": "${datasource}" })
}

fn matchers(variables: &[&str]) -> String {
    variables
        .iter()
        .map(|name| format!("{name}=~\"${name}\""))
        .collect::<Vec<_>>()
        .join(", ")
}

fn variables(pipelines: Pipelines) -> Vec<Value> {
    let mut all =
        vec![json!({ "name": "datasource", "type": "datasource", "query": "prometheus" })];
    for (place, name) in VARIABLES.into_iter().enumerate() {
        let many = pipelines == Pipelines::Many || matches!(name, "job" | "namespace");
        let query = format!(
            "label_values(redrive_pipeline_state{{{}}}, {name})",
            matchers(&VARIABLES[..place])
        );
        all.push(json!({
            "name": name, "type": "query", "datasource": datasource(), "query": query, "refresh": 2, "sort": 1,
            // `.*` also matches where there is no such label.
            "multi": many, "includeAll": many, "allValue": ".*",
            "current": if many { json!({ "text": "All", "value": "$__all" }) } else { json!({}) },
        }));
    }
    all
}

impl Panel {
    fn json(&self, id: usize, at: &Value) -> Value {
        let lines = self.kind == Kind::Lines;
        let targets = self.query.iter().zip('A'..).map(|((legend, query), id)| {
            let expr = query
                .replace("<process>", &matchers(&VARIABLES[..3]))
                .replace("<pipeline>", &matchers(&VARIABLES))
                .replace("<place>", "namespace, app, pipeline, lane, partition");
            json!({ "refId": id, "expr": expr, "legendFormat": legend, "range": lines, "instant": !lines })
        });
        let mut defaults = json!({ "unit": self.unit, "color": { "mode": "palette-classic" } });
        if let Some(empty) = &self.empty {
            defaults["noValue"] = json!(empty);
        }
        let stat = |text, colour| {
            let last = json!({ "calcs": ["lastNotNull"] });
            json!({ "textMode": text, "colorMode": colour, "graphMode": "none", "reduceOptions": last })
        };
        let mut overrides = Vec::new();
        let options = match self.kind {
            Kind::Lines => {
                defaults["custom"] = json!({ "fillOpacity": 10, "axisSoftMin": 0 });
                json!({
                    "legend": { "showLegend": true, "displayMode": "list", "placement": "bottom" },
                    "tooltip": { "mode": "multi", "sort": "desc" },
                })
            }
            Kind::Stat => {
                let mut steps = vec![json!({ "color": "text", "value": null })];
                steps.extend(
                    self.orange
                        .map(|from| json!({ "color": "orange", "value": from })),
                );
                steps.extend(
                    self.red
                        .map(|from| json!({ "color": "red", "value": from })),
                );
                defaults["color"] = json!({ "mode": "thresholds" });
                defaults["thresholds"] = json!({ "mode": "absolute", "steps": steps });
                stat("value", "value")
            }
            Kind::State => {
                let fixed = |colour| json!({ "mode": "fixed", "fixedColor": colour });
                defaults["color"] = fixed("red");
                for (states, colour) in [
                    ("OK|WAITING", "green"),
                    ("BEHIND|PAUSED|DEAD_LETTERS", "orange"),
                ] {
                    overrides.push(json!({
                        "matcher": { "id": "byRegexp", "options": format!("/({states})$/") },
                        "properties": [{ "id": "color", "value": fixed(colour) }],
                    }));
                }
                stat("name", "background")
            }
        };
        json!({
            "id": id, "gridPos": at, "type": if lines { "timeseries" } else { "stat" },
            "title": self.title, "description": self.description,
            "datasource": datasource(), "targets": targets.collect::<Vec<_>>(),
            "fieldConfig": { "defaults": defaults, "overrides": overrides }, "options": options,
        })
    }
}
