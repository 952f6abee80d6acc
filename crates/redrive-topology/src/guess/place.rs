//! Lists the declared keys that a guess can mean, each with its path in the file.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{KeyPath, extended, joined};
use crate::section::Field;
use crate::shape::{Entry, Shape, TableKeys};

/// A declared key at a path of this file.
pub(super) struct Place {
    pub(super) path: KeyPath,
    pub(super) entry: Entry,
    /// An optional table on the path that the file lacks, and that needs further keys. A guess must
    /// name it: `timeout` alone does not mean `schema-registry.timeout`.
    pub(super) feature: Option<&'static str>,
}

impl Place {
    pub(super) fn is_in(&self, table: &[String]) -> bool {
        self.path.len() == table.len() + 1 && self.shared_with(table) == table.len()
    }

    /// The number of leading keys that this path has in common with `table`.
    pub(super) fn shared_with(&self, table: &[String]) -> usize {
        let pairs = table.iter().zip(&self.path);
        pairs
            .take_while(|(typed, name)| is_key(typed, name))
            .count()
    }

    /// The path, without `table` if it is inside it.
    pub(super) fn shown_from(&self, table: &[String]) -> String {
        joined(self.path.strip_prefix(table).unwrap_or(&self.path))
    }

    /// Whether it takes a table with exactly one key, such as `{ json = "/id" }`.
    pub(super) fn is_choice(&self) -> bool {
        let mut shapes = alternatives(self.entry.shape()).into_iter();
        shapes.any(|shape| matches!(shape, Shape::Choice(_)))
    }

    /// Whether the table `field` could stand here as it is.
    pub(super) fn takes_keys_of(&self, field: &Field<'_>) -> bool {
        alternatives(self.entry.shape()).into_iter().any(|shape| {
            let Some(table) = keys_of(shape) else {
                return matches!(shape, Shape::Map(_) | Shape::ClientProperties);
            };
            let mut keys = field.children().into_iter();
            keys.all(|(key, _)| table.names().any(|name| is_key(&key, name)))
        })
    }
}

/// The places for a guess in the table at `from`, in the order of their declaration.
pub(super) fn all(root: &DeTable<'_>, keys: TableKeys, from: &[String]) -> Vec<Place> {
    let mut search = Search {
        root,
        from,
        places: Vec::new(),
    };
    search.table(&[], keys, None);
    search.places
}

/// Whether `typed` is the key `name`, with underscores for any of its dashes.
pub(super) fn is_key(typed: &str, name: &str) -> bool {
    typed == name || crate::section::spells(typed, name)
}

/// The value that the file has at `path`.
pub(super) fn lookup<'t, 'a>(
    root: &'t DeTable<'a>,
    path: &[String],
) -> Option<&'t Spanned<DeValue<'a>>> {
    let (key, parent) = path.split_last()?;
    let table = if parent.is_empty() {
        root
    } else {
        let value = lookup(root, parent)?.get_ref();
        if let Some(items) = value.as_array() {
            return items.get(key.parse::<usize>().ok()?);
        }
        value.as_table()?
    };
    let found = table.iter().find(|(name, _)| is_key(name.get_ref(), key));
    found.map(|(_, value)| value)
}

/// The forms that a value of this shape can have.
pub(super) fn alternatives(shape: Shape) -> Vec<Shape> {
    if let Shape::AnyOf(shapes) = shape {
        shapes.iter().copied().flat_map(alternatives).collect()
    } else if let Shape::OrWord(value, word) = shape {
        [alternatives(value.describe()), vec![Shape::Words(word)]].concat()
    } else if let Shape::OneOrMore(item) = shape {
        [alternatives(item.describe()), vec![Shape::List(item)]].concat()
    } else {
        vec![shape]
    }
}

pub(super) fn keys_of(shape: Shape) -> Option<TableKeys> {
    if let Shape::Table(table) | Shape::Choice(table) | Shape::TableWithTiers(table) = shape {
        Some(*table)
    } else {
        None
    }
}

pub(super) fn is_required(entry: &Entry) -> bool {
    entry.is_required || entry.template.ends_with("Required.")
}

struct Search<'s> {
    root: &'s DeTable<'s>,
    from: &'s [String],
    places: Vec<Place>,
}

impl Search<'_> {
    fn table(&mut self, path: &[String], table: TableKeys, feature: Option<&'static str>) {
        for entry in table.keys {
            let path = extended(path, entry.name);
            self.places.push(Place {
                path: path.clone(),
                entry: *entry,
                feature,
            });
            let is_used = is_required(entry)
                || self.is_written(&path)
                || (entry.name == "http" && table.id == "handler" && !self.has_handler(&path));
            for shape in alternatives(entry.shape()) {
                let needs_keys =
                    keys_of(shape).is_some_and(|keys| keys.keys.iter().any(is_required));
                let is_optional = needs_keys && !is_used;
                let feature = if is_optional {
                    Some(entry.name)
                } else {
                    feature
                };
                self.value(&path, shape, feature);
            }
        }
    }

    fn value(&mut self, path: &[String], shape: Shape, feature: Option<&'static str>) {
        let is_around_guess = self.from.len() >= path.len()
            && self
                .from
                .iter()
                .zip(path)
                .all(|(typed, name)| is_key(typed, name));
        let next = if is_around_guess {
            self.from.get(path.len()).cloned()
        } else {
            None
        };
        if let Shape::Map(item) = shape {
            if let Some(key) = next.or_else(|| self.pipeline_name(path)) {
                self.value(&extended(path, &key), *item, feature);
            }
        } else if let (Shape::List(item), Some(index)) = (shape, next) {
            for shape in alternatives(item.describe()) {
                self.value(&extended(path, &index), shape, feature);
            }
        } else if let Some(table) = keys_of(shape) {
            // The keys of these tables name parts of a record, and are not settings.
            let is_local = matches!(shape, Shape::Choice(_)) || table.id == "filter";
            let is_other_level = table.id == "defaults" && self.pipelines().len() < 2;
            if is_around_guess || !(is_local || is_other_level) {
                self.table(path, table, feature);
            }
        }
    }

    /// The pipeline for a guess outside of all pipelines.
    fn pipeline_name(&self, path: &[String]) -> Option<String> {
        if path != ["pipeline"] {
            return None;
        }
        match self.pipelines().as_slice() {
            [only] => Some(only.clone()),
            _ => Some("NAME".to_owned()),
        }
    }

    fn pipelines(&self) -> Vec<String> {
        let value = lookup(self.root, &["pipeline".to_owned()]);
        let table = value.and_then(|value| value.get_ref().as_table());
        let names = table.into_iter().flat_map(|table| table.keys());
        names.map(|name| name.get_ref().to_string()).collect()
    }

    /// Whether the file has `path`, or its counterpart in `defaults`.
    fn is_written(&self, path: &[String]) -> bool {
        let is_inherited = match path {
            [top, _, rest @ ..] if top == "pipeline" => {
                lookup(self.root, &[&["defaults".to_owned()], rest].concat()).is_some()
            }
            _ => false,
        };
        is_inherited || lookup(self.root, path).is_some()
    }

    /// Whether the file has any kind of handler beside the one at `kind`.
    fn has_handler(&self, kind: &[String]) -> bool {
        let handler = kind.split_last().map_or(kind, |(_, parent)| parent);
        let kinds = crate::handler::HANDLER.entry.shape().table();
        let mut names = kinds.into_iter().flat_map(TableKeys::names);
        names.any(|name| self.is_written(&extended(handler, name)))
    }
}
