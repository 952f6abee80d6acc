//! What is shipped agrees with its source, and is complete.

use std::collections::BTreeSet;
use std::process::Command;

use super::grafana::{DASHBOARDS, dashboard, panels};
use super::{RULES, alerts_of, between, path, read};

const RESOURCE: &str = "\
# Made from alerts.yaml: see docs/metrics.md.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: redrive
  labels:
    app.kubernetes.io/name: redrive
spec:
";

#[test]
fn the_shipped_files_are_made_from_their_sources() {
    let is = |file: &str, made: String| {
        if std::env::var_os("REDRIVE_REGENERATE").is_some() {
            std::fs::write(path(file), &made).unwrap();
        }
        assert!(
            read(file) == made,
            "{file} differs from its source\nhint: run this test with REDRIVE_REGENERATE=1"
        );
    };
    for name in DASHBOARDS {
        let mut made = dashboard(name);
        made.sort_all_objects();
        is(
            &format!("helm/files/dashboards/{name}.json"),
            format!("{made:#}\n"),
        );
    }
    let rules = read(RULES);
    let lines = rules
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    is(
        "helm/files/prometheusrule.yaml",
        lines.fold(RESOURCE.to_owned(), |text, line| text + "  " + line + "\n"),
    );
}

#[test]
fn every_panel_explains_itself_and_follows_the_variables() {
    let dashboards = DASHBOARDS.map(dashboard);
    assert!(dashboards.iter().flat_map(panels).count() >= 35);
    for panel in dashboards.iter().flat_map(panels) {
        for text in [
            &panel["title"],
            &panel["description"],
            &panel["fieldConfig"]["defaults"]["unit"],
        ] {
            assert!(
                text.as_str().is_some_and(|text| !text.is_empty()),
                "{panel}"
            );
        }
        assert_eq!(panel["datasource"]["uid"], "${datasource}");
        for target in panel["targets"].as_array().unwrap() {
            let expr = target["expr"].as_str().unwrap();
            assert_eq!(
                expr.matches("redrive_").count(),
                expr.matches("{job=~\"$job\"").count(),
                "{expr}"
            );
        }
    }
}

#[test]
fn every_alert_has_a_runbook_whose_commands_exist() {
    let (rules, index, mut commands) = (
        read(RULES),
        read("docs/runbooks/README.md"),
        BTreeSet::new(),
    );
    for (name, rule) in alerts_of(&rules) {
        let page = read(between(rule, "runbook_url: ", "\n").next().expect(name));
        assert!(
            page.starts_with(&format!("# {name}\n")) && index.contains(name),
            "{name}"
        );
        let headings: Vec<_> = between(&page, "\n## ", "\n").collect();
        assert_eq!(
            headings,
            ["What it means", "Look", "Decide", "Act"],
            "{name}"
        );
        let whole_lines = page
            .lines()
            .filter_map(|line| line.strip_prefix("redrive "));
        commands.extend(
            whole_lines
                .chain(between(&page, "`redrive ", "`"))
                .map(str::to_owned),
        );
    }
    assert_eq!(
        path("docs/runbooks").read_dir().unwrap().count(),
        alerts_of(&rules).count() + 1
    );
    assert!(alerts_of(&rules).count() >= 12);
    for command in commands {
        // What stands before `--help` is parsed, and nothing is done.
        let mut redrive = Command::new(env!("CARGO_BIN_EXE_redrive"));
        let told = redrive
            .args(command.split_whitespace())
            .arg("--help")
            .output()
            .unwrap();
        assert!(
            told.status.success(),
            "redrive {command}: {}",
            String::from_utf8_lossy(&told.stderr)
        );
    }
}
