//! Checks the tables of keys, and renders them into `docs/reference/topology.md`.
//!
//! In that page, `<!-- keys: ID -->` precedes a generated table, whose first row names the columns.
//! The keys of a table without such a comment are listed in the type of its parent key.

use std::collections::BTreeMap;
use std::fs;

use crate::compile::TOP_TABLE;
use crate::shape::Shape::{
    self, AnyOf, Boolean, Choice, ClientProperties, Duration, Edition, Fraction, Integer, List,
    Literal, Map, OneOrMore, OpenTable, OrWord, Rate, Recursive, Size, Table, TableWithTiers, Text,
    Timestamp, Words,
};
use crate::shape::{Entry, TableKeys};
use crate::value::REFERENCE_TABLE;

/// The anchor of the section that has each table, by id.
type Anchors<'a> = BTreeMap<&'a str, String>;

/// Every table that `shape` can contain, once for each use.
fn tables_in(shape: &Shape) -> Vec<TableKeys> {
    match shape {
        Table(table) | Choice(table) | TableWithTiers(table) | OpenTable(table, _) => {
            let inner = table.keys.iter().flat_map(|key| tables_in(&key.shape()));
            inner.chain([**table]).collect()
        }
        Map(item) => tables_in(item),
        List(item) | OneOrMore(item) | OrWord(item, _) => tables_in(&item.describe()),
        AnyOf(shapes) => shapes.iter().flat_map(tables_in).collect(),
        Text | Integer | Boolean | Duration | Size | Rate | Fraction | Timestamp | Words(_)
        | Literal(_) | Edition | ClientProperties | Recursive(_) => Vec::new(),
    }
}

fn all_tables() -> Vec<TableKeys> {
    tables_in(&AnyOf(&[Table(&TOP_TABLE), Table(&REFERENCE_TABLE)]))
}

fn marked_id(line: &str) -> Option<&str> {
    line.strip_prefix("<!-- keys: ")?.strip_suffix(" -->")
}

fn anchors(page: &str) -> Anchors<'_> {
    let mut anchors = Anchors::new();
    for section in page.split("\n### ") {
        let heading = section.lines().next().unwrap().to_lowercase();
        let anchor = heading.replace(['`', '.'], "").replace(' ', "-");
        anchors.extend(
            section
                .lines()
                .filter_map(marked_id)
                .map(|id| (id, anchor.clone())),
        );
    }
    anchors
}

fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}

fn type_of(shape: &Shape, anchors: &Anchors<'_>) -> String {
    let inner = |shape: &Shape| type_of(shape, anchors);
    let link = |id: &str| Some(format!("[table](#{})", anchors.get(id)?));
    match shape {
        Text => "string".to_owned(),
        Integer => "number".to_owned(),
        Boolean => "boolean".to_owned(),
        Duration => "duration".to_owned(),
        Size => "size".to_owned(),
        Rate => "rate".to_owned(),
        Fraction => "fraction".to_owned(),
        Timestamp => "timestamp".to_owned(),
        Literal(name) => (*name).to_owned(),
        Edition => "`2`".to_owned(),
        ClientProperties => "table".to_owned(),
        Words(words) => join(words.words().iter().map(|word| format!("`{word:?}`")), ", "),
        Table(table) => {
            link(table.id).unwrap_or_else(|| format!("{{ `{}` }}", table.joined_names()))
        }
        Recursive(id) => link(id).unwrap(),
        Choice(table) => join(table.names().map(|name| format!("{{ `{name}` }}")), ", "),
        TableWithTiers(table) | OpenTable(table, _) => {
            format!("{{ `{}`, … }}", table.joined_names())
        }
        Map(item) => format!("table of {}", plural(&inner(item))),
        List(item) => format!("list of {}", plural(&inner(&item.describe()))),
        OneOrMore(item) => format!("{}, or a list", inner(&item.describe())),
        OrWord(value, word) => format!("{} or {}", inner(&value.describe()), inner(&Words(*word))),
        AnyOf(shapes) => join(shapes.iter().map(inner), " or "),
    }
}

fn plural(name: &str) -> String {
    match name.split_once(']') {
        Some((text, target)) => format!("{text}s]{target}"),
        None => format!("{name}s"),
    }
}

fn meaning_and_default(key: &Entry) -> (String, String) {
    let text = key.description();
    let text = text.trim_end_matches('.');
    let (meaning, default) = if key.is_required {
        (text, "required".to_owned())
    } else if let Some((meaning, default)) = text.rsplit_once(". Default: ") {
        (meaning, default.to_owned())
    } else if let Some((meaning, condition)) = text.rsplit_once(". Required") {
        (meaning, format!("required{condition}"))
    } else {
        (text, String::new())
    };
    (meaning.to_owned(), default)
}

fn render_table(table: TableKeys, header: &str, anchors: &Anchors<'_>) -> String {
    let columns: Vec<_> = header.trim_matches('|').split('|').map(str::trim).collect();
    let mut text = format!("{header}\n|{}\n", "---|".repeat(columns.len()));
    for key in table.keys {
        let (meaning, default) = meaning_and_default(key);
        let cells = columns.iter().map(|column| match *column {
            "key" => format!("`{}`", key.name),
            "type" => type_of(&key.shape(), anchors),
            "default" => default.clone(),
            "meaning" => format!("{meaning}."),
            other => panic!("unknown column `{other}`"),
        });
        text += &format!("| {} |\n", join(cells, " | "));
    }
    text
}

fn render_page(page: &str) -> String {
    let tables = all_tables();
    let anchors = anchors(page);
    let mut text = String::new();
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        if let Some(id) = marked_id(line) {
            let table = tables.iter().find(|table| table.id == id).expect(id);
            text += &render_table(*table, lines.next().unwrap(), &anchors);
            while lines.next_if(|row| row.starts_with('|')).is_some() {}
        }
    }
    text
}

#[test]
fn the_key_tables_of_the_manual_are_current() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/topology.md"
    );
    let generated = render_page(&fs::read_to_string(path).unwrap());
    if std::env::var_os("REDRIVE_DOCS_RECORD").is_some_and(|value| value == "1") {
        fs::write(path, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == generated,
        "docs/reference/topology.md is outdated\nhint: run this test with REDRIVE_DOCS_RECORD=1"
    );
    for name in all_tables().into_iter().flat_map(TableKeys::names) {
        assert!(
            generated.contains(&format!("`{name}`")),
            "`{name}` is missing"
        );
    }
}

#[test]
fn the_schema_has_descriptions_without_links_to_the_manual() {
    let schema = crate::schema::json_schema().to_string();
    assert!(schema.contains("for HTTP and Rust handlers."));
    assert!(!schema.contains(".md#"));
}

#[test]
fn different_tables_have_different_ids() {
    let mut seen = BTreeMap::new();
    for table in all_tables() {
        let names = table.joined_names();
        assert_eq!(*seen.entry(table.id).or_insert(names.clone()), names);
    }
}

#[test]
fn every_placeholder_of_a_description_is_filled() {
    for key in all_tables().iter().flat_map(|table| table.keys) {
        let text = key.description();
        for unfilled in ["{min}", "{max}", "{default}", "Default: ``"] {
            assert!(!text.contains(unfilled), "`{}`: {text}", key.name);
        }
    }
}

#[test]
fn every_default_is_valid_and_is_in_its_description() {
    for key in all_tables().iter().flat_map(|table| table.keys) {
        if let Some(default) = key.default {
            assert!(key.kind.accepts(default), "`{}`", key.name);
            assert!(key.template.contains("{default}"), "`{}`", key.name);
        }
    }
}

#[test]
fn the_defaults_of_the_core_types_are_those_of_the_keys() {
    use redrive_core::config::policy::{DeadLetterPolicy, HeldBounds};

    use crate::dead_letter::{ALLOW_EDIT, MAX_REPLAYS};
    use crate::order::{HELD_BYTES, HELD_PER_KEY};

    let policy = DeadLetterPolicy::default();
    let held = HeldBounds::default();
    assert_eq!(ALLOW_EDIT.default(), policy.allow_edit);
    assert_eq!(MAX_REPLAYS.default(), policy.max_replays);
    assert_eq!(HELD_PER_KEY.default(), held.per_key);
    assert_eq!(Ok(HELD_BYTES.default()), u64::try_from(held.bytes));
    let weight = redrive_core::config::tenant::TenantLimit::default().weight;
    assert_eq!(crate::tenants::WEIGHT.default(), weight);
}

#[test]
fn the_default_policy_is_that_of_a_file_with_only_the_required_keys() {
    use redrive_core::config::options::DefaultId;
    use redrive_core::config::policy::Policy;

    let text = "edition = 2\napp = 'shop'\nkafka.bootstrap = 'k:1'\n[pipeline.p]\nsource = 'in'\n\
                start = 'latest'\nhandler.passthrough = {}\nretry = { tiers = [], crash-limit = 'off' }";
    let topology = crate::model::Topology::compile(text, "f", &crate::environment::Process);
    let compiled = topology
        .unwrap()
        .for_unnamed_instance()
        .pipelines
        .remove(0)
        .policy;
    let default = Policy::default();
    assert!(matches!(default.default_id, DefaultId::Unique { .. }));
    let named = Policy {
        name: compiled.name.clone(),
        source: compiled.source.clone(),
        control: compiled.control.clone(),
        replay: compiled.replay.clone(),
        default_id: DefaultId::Unique {
            scope: "shop.p".to_owned(),
        },
        ..default
    };
    assert_eq!(named, compiled);
}
