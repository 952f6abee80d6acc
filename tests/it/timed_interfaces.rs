//! The benchmark `interfaces` times each command and API route, or gives a reason why it does not.

use serde_json::Value;

const ROWS: &str = include_str!("../../tools/bench/interfaces.toml");

/// Whether the `field` of a row starts with `name`, or `[untimed]` lists `name`.
fn is_listed(name: &str, field: &str) -> bool {
    let rows: toml::Table = ROWS.parse().unwrap();
    let has_row = ['"', ' '].map(|end| ROWS.contains(&format!("{field} = \"{name}{end}")));
    has_row.contains(&true) || rows["untimed"].get(name).is_some()
}

#[test]
fn each_command_is_timed_or_has_a_reason() {
    let usages = include_str!("../../docs/reference/cli.md").split("```text\nredrive ");
    let commands: Vec<_> = usages
        .skip(1)
        .filter_map(|usage| usage.lines().next()?.split_once(" [OPTIONS]"))
        .filter(|(_, arguments)| !arguments.contains("<COMMAND>"))
        .map(|(command, _)| command)
        .collect();
    assert!(commands.contains(&"dlq jobs show"), "{commands:?}");
    for command in commands {
        assert!(is_listed(command, "run"), "`{command}` has no row");
    }
}

#[test]
fn each_route_is_timed_or_has_a_reason() {
    let api: Value = serde_json::from_str(include_str!("../../docs/openapi.json")).unwrap();
    for path in api["paths"].as_object().unwrap().keys() {
        let route = path.trim_start_matches("/api/v1/pipelines/{pipeline}/");
        assert!(is_listed(route, "send"), "`{route}` has no row");
    }
}
