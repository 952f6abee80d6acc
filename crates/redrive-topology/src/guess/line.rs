//! Puts the value of a guess into the form that a declared key takes.

use toml::de::{DeTable, DeValue};

use super::place::{Place, alternatives, is_key, is_required, keys_of, lookup};
use super::{KeyPath, extended, joined};
use crate::dead_letter::json_path_steps;
use crate::kafka::{self, property_name::KNOWN};
use crate::parser::Parser;
use crate::secret::holds_secret;
use crate::section::Field;
use crate::shape::{Entry, Shape, TableKeys};
use crate::value::{boolean, scalar};
use crate::variable::{self, is_private_url, key_text, quoted};

/// An example of a list of durations.
const DELAYS: &str = r#"["5s", "1m", "10m"]"#;

/// The keywords that turn a setting off.
const OFF_WORDS: [&str; 3] = ["none", "off", "never"];

/// A key with its value as TOML.
pub(super) struct Line {
    pub(super) path: KeyPath,
    pub(super) value: String,
    /// False if the value is an example, or a reference in place of a secret.
    pub(super) repeats_value: bool,
    remark: String,
}

impl Line {
    /// The line with the user's value, if `place` or its main key takes that.
    pub(super) fn with_value(place: &Place, field: &Field<'_>, unit: Option<&str>) -> Option<Self> {
        main_keys(place).into_iter().find_map(|(path, entry)| {
            let mut shapes = alternatives(entry.shape()).into_iter();
            shapes.find_map(|shape| {
                let line = Self::fitted(&path, shape, field, unit)?;
                let is_unchecked = line.value.contains("{ env") || line.value.contains("{ file");
                (is_unchecked || entry.kind.accepts(&line.value)).then_some(line)
            })
        })
    }

    /// A line that shows what `place` or its main key takes.
    pub(super) fn with_example(place: &Place) -> Option<Self> {
        main_keys(place).into_iter().find_map(|(path, entry)| {
            let shapes = alternatives(entry.shape());
            let value = shapes.iter().find_map(|shape| example(&entry, *shape))?;
            let words = shapes.iter().find(|shape| matches!(shape, Shape::Words(_)));
            let remark = match words {
                Some(Shape::Words(words)) if words.words().len() > 1 => {
                    format!(" (the values are `{}`)", words.words().join("`, `"))
                }
                _ => " (the value is an example)".to_owned(),
            };
            Some(Self {
                path,
                value,
                repeats_value: false,
                remark,
            })
        })
    }

    /// The line in `kafka.properties`, if a topology can set the property `name`.
    pub(super) fn of_property(name: &str, field: &Field<'_>) -> Option<Self> {
        if !KNOWN.lines().any(|known| known == name) || kafka::guarantee_of(name).is_some() {
            return None;
        }
        let path = ["kafka", "properties", name].map(str::to_owned);
        Self::fitted(&path, Shape::Text, field, None)
            .or_else(|| Self::fitted(&path, Shape::Integer, field, None))
            .or_else(|| Self::fitted(&path, Shape::Boolean, field, None))
    }

    /// Whether the file has this key, other than as the guess at `guess`.
    pub(super) fn is_set(&self, root: &DeTable<'_>, guess: &[String]) -> bool {
        let mut pairs = guess.iter().zip(&self.path);
        !pairs.all(|(typed, name)| is_key(typed, name)) && lookup(root, &self.path).is_some()
    }

    /// The line and its position. TOML cannot add to a table from outside of its header or braces.
    pub(super) fn hint(&self, root: &DeTable<'_>, parser: &Parser<'_>) -> String {
        let in_table = (1..self.path.len()).rev().find_map(|depth| {
            let (table, keys) = self.path.split_at(depth);
            let value = lookup(root, table).filter(|value| value.get_ref().is_table())?;
            let header = parser.source(&value.span());
            if header.starts_with('[') {
                Some((keys, format!("under `{header}`")))
            } else if header.starts_with('{') {
                Some((keys, format!("in the braces of `{}`", joined(table))))
            } else {
                None
            }
        });
        let (keys, position) =
            in_table.unwrap_or((&self.path, "before the first table".to_owned()));
        let Self { value, remark, .. } = self;
        format!("write `{} = {value}` {position}{remark}", joined(keys))
    }

    fn new(path: &[String], value: String) -> Self {
        Self {
            path: path.to_vec(),
            value,
            repeats_value: true,
            remark: String::new(),
        }
    }

    fn fitted(
        path: &[String],
        shape: Shape,
        field: &Field<'_>,
        unit: Option<&str>,
    ) -> Option<Self> {
        if let Shape::List(item) = shape {
            let shapes = alternatives(item.describe());
            // In `retries = 3`, the number is a count and no delay.
            let takes_durations = shapes.iter().any(|shape| matches!(shape, Shape::Duration));
            if takes_durations && field.value.is_integer() && unit.is_none() {
                return Some(Self {
                    repeats_value: false,
                    remark: " (one delay for each retry)".to_owned(),
                    ..Self::new(path, DELAYS.to_owned())
                });
            }
            let items = field.one_or_more().into_iter().map(|item| {
                let mut shapes = shapes.iter();
                shapes.find_map(|shape| Self::fitted(path, *shape, &item, unit))
            });
            let items: Vec<_> = items.collect::<Option<_>>()?;
            let values: Vec<_> = items.iter().map(|item| item.value.as_str()).collect();
            return Some(Self {
                repeats_value: items.iter().all(|item| item.repeats_value),
                remark: items
                    .first()
                    .map(|item| item.remark.clone())
                    .unwrap_or_default(),
                ..Self::new(path, format!("[{}]", values.join(", ")))
            });
        }
        if field.value.is_array() {
            let [only] = <[_; 1]>::try_from(field.one_or_more()).ok()?;
            return Self::fitted(path, shape, &only, unit);
        }
        if let Shape::Choice(table) = shape {
            return Self::record_part(path, *table, field);
        }
        if keys_of(shape).is_some() || matches!(shape, Shape::Map(_) | Shape::ClientProperties) {
            return None;
        }
        Self::scalar(path, shape, field, unit)
    }

    /// The line for a key that names a header or a field of the record.
    fn record_part(path: &[String], table: TableKeys, field: &Field<'_>) -> Option<Self> {
        let (chosen, text) = match field.children().as_slice() {
            [(key, part)] => (Some(key.clone()), part.value.as_str()?),
            _ => (None, field.value.as_str()?),
        };
        let is_path = text.starts_with(['/', '$', '.']);
        let key = chosen
            .as_deref()
            .unwrap_or(if is_path { "json" } else { "header" });
        if !table.contains(key) || variable::has_variable(text) {
            return None;
        }
        let form = |key: &str| match key {
            "json" => format!("{{ json = {} }}", quoted(&json_pointer(text))),
            _ => format!("{{ {key} = {} }}", quoted(text)),
        };
        let mut line = Self::new(path, form(key));
        if chosen.is_none() && !is_path {
            let others = table.names().filter(|name| ["json", "avro"].contains(name));
            let others: Vec<_> = others.map(form).collect();
            line.remark = format!(" (for a field of the value, `{}`)", others.join("` or `"));
        }
        Some(line)
    }

    fn scalar(
        path: &[String],
        shape: Shape,
        field: &Field<'_>,
        unit: Option<&str>,
    ) -> Option<Self> {
        let name = path.last()?;
        let is_text = matches!(shape, Shape::Text);
        let is_secret = is_text && (holds_secret(name) || holds_secret(field.name));
        let referenced = |value| Self {
            repeats_value: false,
            ..Self::new(path, value)
        };
        if field.is_reference() {
            let parts = field.children().into_iter().filter_map(|(key, part)| {
                let text = scalar(part.value)?;
                let is_hidden = key == "default" && (is_secret || is_private_url(&text));
                (!is_hidden).then(|| {
                    (
                        key == "default",
                        format!("{} = {}", key_text(&key), quoted(&text)),
                    )
                })
            });
            let mut parts: Vec<_> = parts.collect();
            parts.sort();
            let parts: Vec<_> = parts.into_iter().map(|(_, part)| part).collect();
            return Some(referenced(format!("{{ {} }}", parts.join(", "))));
        }
        let text = scalar(field.value)?;
        if variable::has_variable(&text) {
            let key = if holds_secret(field.name) {
                field.name
            } else {
                name
            };
            return Some(referenced(variable::reference(key, &text)));
        }
        if is_secret || (is_text && is_private_url(&text)) {
            return Some(referenced(variable::reference(name, "")));
        }
        let value = match (shape, field.value) {
            (Shape::Duration, DeValue::Integer(_)) => {
                let likely = if text.len() > 3 { "ms" } else { "s" };
                let mut line = Self::new(path, format!("\"{text}{}\"", unit.unwrap_or(likely)));
                if unit.is_none() {
                    " (check the unit)".clone_into(&mut line.remark);
                }
                return Some(line);
            }
            (Shape::Words(words), DeValue::String(_) | DeValue::Boolean(_)) => {
                let typed = text.to_ascii_lowercase().replace('_', "-");
                let is_off = switch(field) == Some(false);
                let is_meant = |word: &&str| *word == typed || is_off && OFF_WORDS.contains(word);
                quoted(words.words().into_iter().find(is_meant)?)
            }
            (Shape::Integer, DeValue::String(_)) => text.parse::<u64>().ok()?.to_string(),
            (Shape::Integer | Shape::Fraction | Shape::Edition, DeValue::Integer(_))
            | (Shape::Fraction, DeValue::Float(_))
            | (Shape::Boolean, DeValue::Boolean(_)) => text,
            (Shape::Timestamp, DeValue::String(_)) if text.starts_with(char::is_numeric) => {
                quoted(&text)
            }
            (Shape::Rate, DeValue::String(_)) if text.contains('/') => quoted(&text),
            (Shape::Duration, DeValue::String(_)) if crate::duration::read(&text).is_ok() => {
                quoted(&text)
            }
            (Shape::Text | Shape::Size | Shape::Fraction, DeValue::String(_)) => quoted(&text),
            _ => return None,
        };
        Some(Self::new(path, value))
    }
}

/// The meaning of a boolean, or of a string such as `"off"`.
pub(super) fn switch(field: &Field<'_>) -> Option<bool> {
    let value = field.value;
    value.as_bool().or_else(|| boolean(value.as_str()?))
}

/// The JSON pointer for a JSONPath or a dotted name, or a placeholder if it names several fields.
fn json_pointer(text: &str) -> String {
    if text.starts_with('/') {
        return text.to_owned();
    }
    match json_path_steps(text.strip_prefix('$').unwrap_or(text)) {
        Some(steps) if !steps.contains(&"*") => steps
            .iter()
            .flat_map(|step| ["/".to_owned(), step.replace('~', "~0").replace('/', "~1")])
            .collect(),
        Some(_) | None => "/…".to_owned(),
    }
}

/// The key of `place`, then the first key of its table, and so on: `handler`, `http`, `url`.
fn main_keys(place: &Place) -> Vec<(KeyPath, Entry)> {
    let mut keys = vec![(place.path.clone(), place.entry)];
    while let Some((path, entry)) = keys.last()
        && let Some(table) = entry.shape().table()
        && let Some(first) = table.keys.first()
        // An optional string would take any value.
        && (is_required(first) || first.default.is_some() || !matches!(first.shape(), Shape::Text))
    {
        keys.push((extended(path, first.name), *first));
    }
    keys
}

/// The default where there is one, because another value could weaken a guarantee.
fn example(entry: &Entry, shape: Shape) -> Option<String> {
    let value = match (shape, entry.default) {
        (Shape::Words(words), Some(default)) if words.words().contains(&default) => quoted(default),
        (Shape::Words(words), _) if words.words().len() > 1 => quoted("…"),
        (Shape::List(item), _) if matches!(item.describe(), Shape::Duration) => DELAYS.to_owned(),
        (Shape::List(item), _) => format!("[{}]", example(entry, item.describe())?),
        (Shape::Choice(table), _) => format!("{{ {} = \"…\" }}", table.names().next()?),
        (Shape::Integer, Some(default)) if default.parse::<u64>().is_ok() => default.to_owned(),
        (Shape::Boolean, Some(default @ ("true" | "false"))) => default.to_owned(),
        (Shape::Integer, _) => "1".to_owned(),
        (Shape::Duration, Some(default)) if crate::duration::read(default).is_ok() => {
            quoted(default)
        }
        (Shape::Size, _) => quoted("64MiB"),
        (Shape::Rate, _) => quoted("100/s"),
        (Shape::Text | Shape::Duration, _) => quoted("…"),
        _ => return None,
    };
    Some(value)
}
