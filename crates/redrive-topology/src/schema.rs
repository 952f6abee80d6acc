//! Generates the JSON Schema of a topology file, for editors.
//!
//! The schema checks key names, types and keywords, and accepts the same spellings as the compiler.
//! Only the compiler checks ranges, the exact syntax of values, and rules that involve several
//! keys.

use serde_json::{Map, Value, json};

use crate::compile::TOP_TABLE;
use crate::kafka::property_name;

use crate::shape::{Shape, TableKeys};
use crate::value::REFERENCE_TABLE;

/// Returns the schema. It uses draft 7, which Taplo supports.
pub fn json_schema() -> Value {
    let mut definitions = Definitions::default();
    let mut schema = definitions.table(&TOP_TABLE);
    let mut reference = definitions.table(&REFERENCE_TABLE);
    reference.extend([
        entry(
            "oneOf",
            json!([{ "required": ["env"] }, { "required": ["file"] }]),
        ),
        entry("dependencies", json!({ "default": ["env"] })),
    ]);
    definitions.add(&REFERENCE_TABLE, reference);
    schema.extend([
        entry("$schema", "http://json-schema.org/draft-07/schema#"),
        entry("title", "redrive topology"),
        entry("definitions", definitions.0),
    ]);
    schema.into()
}

type Object = Map<String, Value>;

/// The schemas of the nested tables, by id.
#[derive(Default)]
struct Definitions(Object);

impl Definitions {
    /// Stores the schema of a table and returns a `$ref` to it.
    fn add(&mut self, table: &TableKeys, schema: Object) -> Value {
        self.0.insert(table.id.to_owned(), schema.into());
        json!({ "$ref": location(table) })
    }

    fn table(&mut self, table: &TableKeys) -> Object {
        let mut properties = Object::new();
        let mut patterns = Object::new();
        for key in table.keys {
            // Draft 7 ignores the siblings of `$ref`, so a reference is wrapped to keep the
            // description.
            let value = self.value(&key.shape());
            let mut schema = match value.as_object() {
                Some(schema) if !schema.contains_key("$ref") => schema.clone(),
                Some(_) | None => Object::from_iter([entry("allOf", vec![value])]),
            };
            schema.extend([entry("description", without_links(&key.description()))]);
            properties.insert(key.name.to_owned(), schema.into());
            // As patterns, the spellings with underscores are valid but not offered as completions.
            if let Some(pattern) = underscore_pattern(key.name) {
                let target = format!("{}/properties/{}", location(table), key.name);
                patterns.insert(pattern, json!({ "$ref": target }));
            }
        }
        let mut schema = Object::from_iter([
            entry("type", "object"),
            entry("properties", properties),
            entry("additionalProperties", false),
        ]);
        if !patterns.is_empty() {
            schema.extend([entry("patternProperties", patterns)]);
        }
        let required = table.keys.iter().filter(|key| key.is_required);
        let required: Vec<_> = required.map(|key| key.name).collect();
        if !required.is_empty() {
            schema.extend([entry("required", required)]);
        }
        schema
    }

    fn value(&mut self, shape: &Shape) -> Value {
        let mut distinct = Vec::new();
        for alternative in self.alternatives(shape) {
            if !distinct.contains(&alternative) {
                distinct.push(alternative);
            }
        }
        match <[Value; 1]>::try_from(distinct) {
            Ok([only]) => only,
            Err(several) => json!({ "anyOf": several }),
        }
    }

    /// Returns schemas of which a value must match at least one.
    fn alternatives(&mut self, shape: &Shape) -> Vec<Value> {
        let reference = json!({ "$ref": location(&REFERENCE_TABLE) });
        let string = |pattern: &str| json!({ "type": "string", "pattern": pattern });
        match shape {
            Shape::Text => vec![json!({ "type": "string" }), reference],
            Shape::Integer => vec![
                json!({ "type": "integer" }),
                string(r"^\s*[+-]?[0-9]+\s*$"),
                reference,
            ],
            Shape::Boolean => vec![
                json!({ "type": "boolean" }),
                string(&word_pattern(&[
                    "true", "yes", "on", "1", "false", "no", "off", "0",
                ])),
                reference,
            ],
            // A number, then a unit.
            Shape::Duration | Shape::Size => vec![string("[0-9].*[A-Za-z]"), reference],
            Shape::Rate => vec![string("[0-9].*(/| per )"), reference],
            Shape::Fraction => vec![
                json!({ "type": "number", "minimum": 0, "maximum": 1 }),
                string(r"^\s*[+.0-9]"),
                reference,
            ],
            // Editors validate a TOML date-time as a string.
            Shape::Timestamp => vec![string(r"^\s*[0-9]"), reference],
            // Editors offer the `enum` as completions. The pattern allows the other spellings.
            Shape::Words(words) => vec![
                json!({ "enum": words.words() }),
                string(&word_pattern(&words.words())),
                reference,
            ],
            Shape::Literal(json_type) => vec![json!({ "type": json_type })],
            Shape::Edition => vec![json!({ "enum": [2] }), string("^2$")],
            Shape::Table(table) => {
                let schema = self.table(table);
                vec![self.add(table, schema)]
            }
            Shape::Recursive(id) => vec![json!({ "$ref": format!("#/definitions/{id}") })],
            Shape::Choice(table) => {
                let mut schema = self.table(table);
                schema.extend([entry("minProperties", 1), entry("maxProperties", 1)]);
                vec![self.add(table, schema)]
            }
            Shape::TableWithTiers(table) => {
                let mut schema = self.table(table);
                let tiers = json!({ r"^retry\.[0-9]+(d|h|m|s|ms)$": self.value(&Shape::Text) });
                schema.extend([entry("patternProperties", tiers)]);
                vec![self.add(table, schema)]
            }
            Shape::OpenTable(table, item) => {
                let mut schema = self.table(table);
                schema.extend([entry("additionalProperties", self.value(item))]);
                vec![self.add(table, schema)]
            }
            Shape::Map(item) => {
                vec![json!({ "type": "object", "additionalProperties": self.value(item) })]
            }
            Shape::ClientProperties => {
                let scalar = Shape::AnyOf(&[
                    Shape::Text,
                    Shape::Literal("integer"),
                    Shape::Literal("boolean"),
                ]);
                let names: Vec<_> = property_name::KNOWN.lines().collect();
                vec![json!({
                    "type": "object",
                    "additionalProperties": self.value(&scalar),
                    // A plugin adds properties of its own.
                    "if": { "required": ["plugin.library.paths"] },
                    "else": { "propertyNames": { "enum": names } },
                })]
            }
            Shape::List(item) => {
                vec![json!({ "type": "array", "items": self.value(&item.describe()) })]
            }
            Shape::OneOrMore(item) => [
                self.alternatives(&Shape::List(*item)),
                self.alternatives(&item.describe()),
            ]
            .concat(),
            Shape::OrWord(value, word) => [
                self.alternatives(&value.describe()),
                self.alternatives(&Shape::Words(*word)),
            ]
            .concat(),
            Shape::AnyOf(shapes) => shapes
                .iter()
                .flat_map(|shape| self.alternatives(shape))
                .collect(),
        }
    }
}

fn entry(keyword: &str, value: impl Into<Value>) -> (String, Value) {
    (keyword.to_owned(), value.into())
}

/// Replaces each `[text](target)` with its text. The targets are relative to the manual.
fn without_links(markdown: &str) -> String {
    let replaced = markdown.split_once("](").and_then(|(left, right)| {
        let (before, text) = left.rsplit_once('[')?;
        let (_, after) = right.split_once(')')?;
        Some(format!("{before}{text}{}", without_links(after)))
    });
    replaced.unwrap_or_else(|| markdown.to_owned())
}

/// The JSON pointer of a table's schema.
fn location(table: &TableKeys) -> String {
    if table.id == TOP_TABLE.id {
        "#".to_owned()
    } else {
        format!("#/definitions/{}", table.id)
    }
}

/// Matches `name` with an underscore for at least one dash. `None` if it has no dash.
fn underscore_pattern(name: &str) -> Option<String> {
    let spellings = name.match_indices('-').map(|(at, _)| {
        let (before, after) = name.split_at(at);
        format!(
            "{before}{}",
            after.replacen('-', "_", 1).replace('-', "[-_]")
        )
    });
    let spellings: Vec<_> = spellings.collect();
    (!spellings.is_empty()).then(|| format!("^({})$", spellings.join("|")))
}

/// Matches one of `words` in any letter case and with `_` for `-`. The regular expressions of JSON
/// Schema have no flag for ignoring case.
fn word_pattern(words: &[&str]) -> String {
    let class = |c: char| match c {
        '-' => "[-_]".to_owned(),
        _ if c.is_ascii_alphabetic() => {
            format!("[{}{}]", c.to_ascii_lowercase(), c.to_ascii_uppercase())
        }
        _ => c.to_string(),
    };
    let words: Vec<String> = words
        .iter()
        .map(|word| word.chars().map(class).collect())
        .collect();
    format!(r"^\s*({})\s*$", words.join("|"))
}
