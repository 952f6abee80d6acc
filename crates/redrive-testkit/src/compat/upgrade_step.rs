//! Applies the documented upgrade steps to a topology, with the block of `docs/guide/upgrade.md`.

use toml::de::DeTable;
use toml::{Table, Value, toml};

const PAGE: &str = include_str!("../../../../docs/guide/upgrade.md");

/// Returns a current topology with the ids and the behaviour of `text`. A text that needs a step loses its
/// comments and layout, so edit it first.
pub fn upgraded(text: &str) -> String {
    with_edition_2(&with_former_statuses(text))
}

/// Writes the statuses that were the defaults of `verify` and `accepted` up to 0.5.0.
fn with_former_statuses(text: &str) -> String {
    let mut topology: Table = text.parse().unwrap();
    let before = topology.clone();
    for (_, pipeline) in topology["pipeline"].as_table_mut().unwrap().iter_mut() {
        let pipeline = pipeline.as_table_mut().unwrap();
        if find(pipeline, "handler.http.verify").is_some_and(Value::is_table) {
            fill(pipeline, toml! { handler.http.verify.not-applied = 404 });
        }
        if find(pipeline, "handler.http.accepted").is_some_and(Value::is_table)
            && find(pipeline, "handler.http.accepted.succeeded").is_none()
        {
            let step = "handler.http.accepted.succeeded.status = ['2xx', 303]";
            fill(pipeline, step.parse().unwrap());
        }
    }
    if topology == before {
        return text.to_owned();
    }
    let pipelines = topology.remove("pipeline").unwrap();
    let in_order = pipeline_names(text).into_iter();
    let texts = in_order.map(|name| pipeline_text(&name, pipelines[&name].clone()));
    format!("{topology}\n{}", Vec::from_iter(texts).join("\n"))
}

fn with_edition_2(text: &str) -> String {
    let mut topology: Table = text.parse().unwrap();
    let edition = topology.remove("edition");
    if edition == Some(2.into()) || edition == Some("2".into()) {
        return text.to_owned();
    }
    let mut pipelines = topology.remove("pipeline").unwrap();

    let mut block = documented_block();
    let handlers = find(&topology, "defaults.handler").and_then(Value::as_table);
    let has_other_handler = handlers.is_some_and(|kinds| kinds.keys().any(|kind| kind != "http"));
    let mut own_http_keys = Table::new();
    if has_other_handler {
        let defaults = block["defaults"].as_table_mut().unwrap();
        own_http_keys.insert("handler".into(), defaults.remove("handler").unwrap());
    }
    fill(&mut topology, block);
    let defaults = topology["defaults"].as_table_mut().unwrap();
    count_all_failures(defaults);

    let mut texts = vec![topology.to_string()];
    let defaults = topology["defaults"].as_table().unwrap();
    for name in pipeline_names(text) {
        let pipeline = pipelines[&name].as_table_mut().unwrap();
        if find(pipeline, "handler.http").is_some() {
            fill(pipeline, own_http_keys.clone());
        }
        if find(defaults, "limits.breaker.counts").is_none() {
            count_all_failures(pipeline);
        }
        if needs_key_order(pipeline, defaults) {
            fill(pipeline, toml! { workers.commit-order = "key" });
        }
        texts.push(pipeline_text(&name, pipeline.clone().into()));
    }
    texts.join("\n")
}

/// A `Table` sorts its keys, so each pipeline is written separately to keep their order.
fn pipeline_text(name: &str, pipeline: Value) -> String {
    let named = Table::from_iter([(name.to_owned(), pipeline)]);
    Table::from_iter([("pipeline".to_owned(), named.into())]).to_string()
}

fn documented_block() -> Table {
    let block = PAGE.split("```").find_map(|part| part.strip_prefix("toml"));
    block.unwrap().parse().unwrap()
}

/// In the order of the file.
fn pipeline_names(text: &str) -> Vec<String> {
    let topology = DeTable::parse(text).unwrap().into_inner();
    let pipelines = topology.get("pipeline").unwrap().get_ref();
    let mut names: Vec<_> = pipelines.as_table().unwrap().keys().collect();
    names.sort_by_key(|name| name.span().start);
    names
        .iter()
        .map(|name| name.get_ref().to_string())
        .collect()
}

fn count_all_failures(settings: &mut Table) {
    if find(settings, "limits.breaker").is_some_and(Value::is_table) {
        fill(settings, toml! { limits.breaker.counts = "failures" });
    }
}

fn needs_key_order(pipeline: &Table, defaults: &Table) -> bool {
    let accepted = "handler.http.accepted";
    let accepted = find(pipeline, accepted).or(find(defaults, accepted));
    pipeline.contains_key("tenants") || accepted.is_some_and(Value::is_table)
}

fn find<'a>(table: &'a Table, path: &str) -> Option<&'a Value> {
    match path.split_once('.') {
        Some((key, rest)) => find(table.get(key)?.as_table()?, rest),
        None => table.get(path),
    }
}

/// Adds the keys of `additions` that `table` lacks, at any depth.
fn fill(table: &mut Table, additions: Table) {
    for (key, addition) in additions {
        match (table.get_mut(&key), addition) {
            (Some(Value::Table(inner)), Value::Table(additions)) => fill(inner, additions),
            (Some(_), _) => {}
            (None, addition) => drop(table.insert(key, addition)),
        }
    }
}
