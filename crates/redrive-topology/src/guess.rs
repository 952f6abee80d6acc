//! Finds the line to write for a key that is unknown, or whose value has the wrong form.
//!
//! It runs only on a file that is already invalid. It replaces hints and drops follow-up problems,
//! and never makes a file valid.

mod line;
mod name;
mod place;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use self::line::Line;
use self::name::{Likeness, Spelling};
use self::place::Place;
use crate::code::Code;
use crate::dead_letter::DEAD_LETTER;
use crate::diagnostic::MAX_SHOWN;
use crate::kafka::{self, property_name};
use crate::parser::Parser;
use crate::secret::holds_secret;
use crate::section::{Field, Section};
use crate::shape::TableKeys;
use crate::variable::{is_private_url, key_text};

/// The number of keys of one unknown table for which a hint has room.
const MAX_LINES: usize = 6;

/// The keys from the top of the file to a value. The key of a list item is its index.
type KeyPath = Vec<String>;

/// What to do about one problem.
struct Advice<'a> {
    hint: String,
    /// The values that the file has once the hint is followed.
    edits: Vec<(KeyPath, Edit<'a>)>,
}

enum Edit<'a> {
    Write(String),
    Move(&'a DeValue<'a>),
}

/// Gives each misfit that `parser` has recorded a hint. Then it calls `read` with the corrected
/// file, and drops the other problems that this no longer has, such as a missing key.
pub(crate) fn advise<'a>(
    root: &'a DeTable<'a>,
    keys: TableKeys,
    parser: &'a Parser<'a>,
    read: impl FnOnce(&Section<'_>),
) {
    if !parser.has_misfits() {
        return;
    }
    let mut misfits = Vec::new();
    for field in Section::root(root, parser).fields() {
        find_misfits(vec![field.name.to_owned()], field, &mut misfits);
    }
    // `"a.b"` and `a.b` have the same path in messages. The quoted key is the misfit.
    misfits.sort_by_key(|(path, field, _)| (field.path.clone(), path.len()));
    misfits.dedup_by_key(|(_, field, _)| field.path.clone());
    misfits.sort_by_key(|(_, field, _)| field.at.start);
    let mut edits = Vec::new();
    for (index, (path, field, code)) in misfits.iter().enumerate() {
        let mut shown = Vec::new();
        if index < 2 * MAX_SHOWN
            && let Some(advice) = advice(root, keys, path, field, *code, &mut shown)
        {
            parser.set_hint(&field.path, &advice.hint);
            edits.extend(advice.edits);
        }
        for (path, leaf) in leaves(path, field) {
            if may_be_secret(&leaf) && !shown.contains(&path) {
                parser.hide(&leaf.at);
            }
        }
    }
    if edits.is_empty() {
        return;
    }
    let mut corrected = DeValue::Table(root.clone());
    for (path, edit) in &edits {
        let value = match edit {
            Edit::Write(text) => DeValue::parse(text).ok().map(Spanned::into_inner),
            Edit::Move(value) => Some(DeValue::clone(value)),
        };
        if let Some(value) = value {
            insert(&mut corrected, path, value);
        }
    }
    if let Some(table) = corrected.as_table() {
        let second = parser.fresh();
        read(&Section::root(table, &second));
        parser.retain_problems_of(&second);
    }
}

fn find_misfits<'a>(path: KeyPath, field: Field<'a>, found: &mut Vec<(KeyPath, Field<'a>, Code)>) {
    if let Some(code) = field.parser.misfit(&field.path) {
        found.push((path, field, code));
        return;
    }
    for (key, child) in field.children() {
        find_misfits(extended(&path, &key), child, found);
    }
}

/// Adds the values that the hint repeats to `shown`.
fn advice<'a>(
    root: &DeTable<'_>,
    keys: TableKeys,
    path: &[String],
    field: &Field<'a>,
    code: Code,
    shown: &mut Vec<KeyPath>,
) -> Option<Advice<'a>> {
    if let Some(advice) = unnamed_pipeline(path, field) {
        return Some(advice);
    }
    let (_, table) = path.split_last()?;
    let places = place::all(root, keys, table);
    // The keys of a reference are not places.
    if !places.iter().any(|place| place.is_in(table)) {
        return None;
    }
    let special = quoted_path(root, &places, table, field)
        .or_else(|| dead_letter_switch(&places, table, &leaves(path, field)));
    if special.is_some() {
        return special;
    }
    let whole = [(path.to_vec(), field.clone())];
    if !field.is_plain_table() {
        let least = if code == Code::WrongType {
            Likeness::Synonym
        } else {
            Likeness::NearElsewhere
        };
        return lines(root, &places, table, &whole, least, shown);
    }
    let leaves = leaves(path, field);
    let spelling = Spelling::of(path, table);
    let renamed = spelling.matches(&places, Likeness::NearElsewhere);
    let renamed: Vec<_> = renamed
        .into_iter()
        .filter(|place| place.path != path)
        .collect();
    let moved = |place: &&Place| Advice {
        hint: format!("did you mean `{}`?", place.shown_from(table)),
        edits: vec![(place.path.clone(), Edit::Move(field.value))],
    };
    let fitting = renamed.iter().find(|place| place.takes_keys_of(field));
    if let Some(place) = fitting
        && place.is_choice()
        && Line::with_value(place, field, None).is_some()
    {
        let only = std::slice::from_ref(*place);
        return lines(root, only, table, &whole, Likeness::NearElsewhere, shown);
    }
    fitting
        .map(moved)
        .or_else(|| lines(root, &places, table, &leaves, Likeness::Elsewhere, shown))
        .or_else(|| renamed.first().map(moved))
}

/// The advice for `[[pipeline]]`, and for a key directly in `[pipeline]`.
fn unnamed_pipeline<'a>(path: &[String], field: &Field<'a>) -> Option<Advice<'a>> {
    const RULE: &str = "each pipeline is a table with its name";
    let (top, first) = match path {
        [top] if top.trim_end_matches('s') == "pipeline" => (top, field.value.as_array()?.first()),
        [top, _] if top == "pipeline" => (top, None),
        _ => return None,
    };
    let Some(first) = first.map(Spanned::get_ref).filter(|first| first.is_table()) else {
        return Some(Advice {
            hint: format!("{RULE}, like `[pipeline.orders]`"),
            edits: Vec::new(),
        });
    };
    let name = first.as_table()?.get("name");
    let name = name.and_then(|name| name.get_ref().as_str());
    let table = vec!["pipeline".to_owned(), name.unwrap_or("NAME").to_owned()];
    let header = joined(&table);
    let remark = name.map_or("", |_| ", and remove `name`");
    Some(Advice {
        hint: format!("write `[{header}]` instead of `[[{top}]]`{remark}: {RULE}"),
        edits: vec![(table, Edit::Move(first))],
    })
}

/// The advice for a declared path that is written as one quoted key.
fn quoted_path<'a>(
    root: &DeTable<'_>,
    places: &[Place],
    table: &[String],
    field: &Field<'a>,
) -> Option<Advice<'a>> {
    let (tables, key) = field.name.rsplit_once('.')?;
    let mut nested = table.to_vec();
    nested.extend(tables.split('.').map(str::to_owned));
    let is_meant = |place: &&Place| place.is_in(&nested) && place::is_key(key, place.entry.name);
    let place = places.iter().find(is_meant)?;
    let name = field.name;
    let mut hint =
        format!("a quoted key is one key: write `{name}` without the quotes, or nest it");
    let mut edits = Vec::new();
    if place::lookup(root, &place.path).is_some() {
        hint.push_str(&format!(", and merge it with the other `{key}`"));
    } else {
        edits.push((place.path.clone(), Edit::Move(field.value)));
    }
    Some(Advice { hint, edits })
}

/// The advice for `dlq = true` and `dead-letter.enabled = false`.
fn dead_letter_switch<'a>(
    places: &[Place],
    table: &[String],
    values: &[(KeyPath, Field<'_>)],
) -> Option<Advice<'a>> {
    let [(path, field)] = values else { return None };
    line::switch(field)?;
    let matches = Spelling::of_switch(path, table).matches(places, Likeness::Elsewhere);
    let is_meant = |place: &&Place| place.entry.name == DEAD_LETTER.name();
    matches.iter().any(is_meant).then(|| Advice {
        hint: "dead letters are always on: remove the key".to_owned(),
        edits: Vec::new(),
    })
}

/// The advice for the values of one misfit in `table`.
fn lines<'a>(
    root: &DeTable<'_>,
    places: &[Place],
    table: &[String],
    values: &[(KeyPath, Field<'_>)],
    least: Likeness,
    shown: &mut Vec<KeyPath>,
) -> Option<Advice<'a>> {
    let mut parts = Vec::new();
    let mut edits: Vec<(KeyPath, Edit<'a>)> = Vec::new();
    let mut unknown = Vec::new();
    for (path, field) in values.iter().take(MAX_LINES) {
        let spelling = Spelling::of(path, table);
        let mut matches = spelling.matches(places, least);
        matches.retain(|place| edits.iter().all(|(taken, _)| *taken != place.path));
        let own = |place: &&Place| Line::with_value(place, field, spelling.unit);
        let line = matches.iter().find_map(own);
        let property = spelling.property();
        let line = line
            .or_else(|| matches.iter().find_map(|place| Line::with_example(place)))
            .or_else(|| Line::of_property(property.as_deref()?, field));
        match line {
            Some(line) if line.is_set(root, path) => {
                parts.push(format!("`{}` is already set", joined(&line.path)));
            }
            Some(line) => {
                let mut hint = line.hint(root, field.parser);
                if line.repeats_value {
                    shown.push(path.clone());
                    // A synonym has won, but the guess may also be a key in the wrong table.
                    let is_namesake =
                        |line: &Line| line.path.last().is_some_and(|key| spelling.ends_with(key));
                    if !is_namesake(&line)
                        && let Some(other) = matches.iter().filter_map(own).find(is_namesake)
                        && !other.is_set(root, path)
                    {
                        hint = format!("{hint}, or {}", other.hint(root, field.parser));
                    }
                }
                parts.push(hint);
                edits.push((line.path, Edit::Write(line.value)));
            }
            None => match property.as_deref().and_then(property_hint) {
                Some(hint) => parts.push(format!("`{}`: {hint}", field.name)),
                None => unknown.push(field.name),
            },
        }
    }
    if parts.is_empty() {
        return None;
    }
    if !unknown.is_empty() {
        parts.push(format!("no key is like `{}`", unknown.join("`, `")));
    }
    let hint = parts.join("; ");
    Some(Advice { hint, edits })
}

/// The hint for a client property that a topology cannot set.
fn property_hint(name: &str) -> Option<String> {
    if let Some(guarantee) = kafka::guarantee_of(name) {
        return Some(format!("leave it out, because {guarantee}"));
    }
    property_name::java_hint(name).map(str::to_owned)
}

/// The values in `field` that are not tables.
fn leaves<'a>(path: &[String], field: &Field<'a>) -> Vec<(KeyPath, Field<'a>)> {
    if !field.is_plain_table() {
        return vec![(path.to_vec(), field.clone())];
    }
    let children = field.children().into_iter();
    let mut found: Vec<_> = children
        .flat_map(|(key, child)| leaves(&extended(path, &key), &child))
        .collect();
    found.sort_by_key(|(_, leaf)| leaf.at.start);
    found
}

fn may_be_secret(field: &Field<'_>) -> bool {
    let is_secret = |text: &str| holds_secret(field.name) || is_private_url(text);
    match field.value.as_str() {
        Some(text) => is_secret(text),
        None if field.is_reference() => field.children().len() > 1 && holds_secret(field.name),
        None => {
            let mut children = field.children().into_iter();
            holds_secret(field.name) || children.any(|(_, child)| may_be_secret(&child))
        }
    }
}

/// Sets the value at `path`, and replaces the values on the way that are not tables.
fn insert<'a>(target: &mut DeValue<'a>, path: &[String], value: DeValue<'a>) {
    let Some((key, rest)) = path.split_first() else {
        *target = value;
        return;
    };
    if let (DeValue::Array(items), Ok(index)) = (&mut *target, key.parse::<usize>()) {
        if let Some(item) = items.get_mut(index) {
            insert(item.get_mut(), rest, value);
        }
        return;
    }
    if !target.is_table() {
        *target = DeValue::Table(DeTable::new());
    }
    if let DeValue::Table(table) = target {
        let written = table.keys().find(|name| place::is_key(name.get_ref(), key));
        let name = written.cloned();
        let name = name.unwrap_or_else(|| Spanned::new(0..0, key.clone().into()));
        let empty = Spanned::new(0..0, DeValue::Table(DeTable::new()));
        insert(table.entry(name).or_insert(empty).get_mut(), rest, value);
    }
}

fn extended(path: &[String], key: &str) -> KeyPath {
    [path, &[key.to_owned()]].concat()
}

fn joined(path: &[String]) -> String {
    let keys: Vec<_> = path.iter().map(|key| key_text(key)).collect();
    keys.join(".")
}
