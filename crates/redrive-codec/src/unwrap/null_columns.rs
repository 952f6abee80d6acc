//! Nulls in an update that may stand for an unchanged large value.
//!
//! A warning depends on the column's type, which has to be guessed without a schema. The row depends
//! only on the event and the topology, so that every worker and every replay reads it alike.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::Unwrapped;
use crate::connect::{Member, Object, Payload, is_of_type_without_placeholder};
use redrive_core::record::cdc;
use redrive_core::worker::data_warning::{DataWarningKind, DataWarnings, Name, of_table};

/// The limit on remembered column names, on the tables of each, and on the bytes of both names.
const MAX_LEARNED: usize = 256;

#[derive(Clone, Debug, Default)]
pub(crate) struct NullColumns {
    /// `null-means-unchanged`: each entry is `column` or `table.column`.
    listed: Vec<String>,
    /// For events without schemas: by column name, the tables in which a value has shown that the
    /// column has no placeholder.
    learned: BTreeMap<String, BTreeSet<String>>,
}

/// The columns of a new row whose null may not be their value.
#[derive(Default)]
pub(super) struct Nulls {
    /// Unavailable according to the topology.
    pub(super) unchanged: BTreeSet<String>,
    /// Delivered as null, with a warning.
    pub(super) ambiguous: Vec<String>,
}

impl NullColumns {
    pub(crate) const fn new(listed: Vec<String>) -> Self {
        Self {
            listed,
            learned: BTreeMap::new(),
        }
    }

    /// Parses the event's `source` and `before` only if a column needs them.
    pub(super) fn read(
        &mut self,
        payload: &Payload,
        envelope: &Object<'_>,
        after: &Object<'_>,
        key: Option<&Payload>,
    ) -> Nulls {
        let part = |name| {
            envelope
                .get(name)
                .and_then(Object::parse)
                .unwrap_or_default()
        };
        let source = LazyCell::new(|| part("source"));
        let before = LazyCell::new(|| part("before"));
        let table = || source.text("table").unwrap_or_default();
        let typed = payload
            .types
            .has_schema
            .then_some(&payload.types.without_placeholder);
        let is_update = envelope.text("op").as_deref() == Some("u");
        let mut nulls = Nulls::default();
        for Member { name, json, .. } in &after.members {
            let name: &str = name;
            if typed.is_none() && is_of_type_without_placeholder(json) {
                self.learn(&table(), name);
            }
            if !is_update || *json != "null" {
                continue;
            }
            let is_listed = self.listed.iter().any(|entry| {
                let qualifier = entry
                    .strip_suffix(name)
                    .and_then(|rest| rest.strip_suffix('.'));
                entry == name || qualifier.is_some_and(|qualifier| qualifier == table())
            });
            let lacks_placeholder = || match typed {
                Some(columns) => columns.contains(name),
                None => self
                    .learned
                    .get(name)
                    .is_some_and(|tables| tables.contains(&*table())),
            };
            if is_listed {
                let was_set = before.get(name).is_some_and(|old| old != "null");
                if !was_set && !is_full_row(&before, after, key) {
                    nulls.unchanged.insert(name.to_owned());
                }
            } else if lacks_placeholder()
                && before.get(name).is_none()
                && source
                    .text("connector")
                    .is_none_or(|connector| connector == "postgresql")
            {
                nulls.ambiguous.push(name.to_owned());
            }
        }
        nulls
    }

    fn learn(&mut self, table: &str, column: &str) {
        let tables = self.learned.get(column);
        let has_room = tables.map_or(self.learned.len(), BTreeSet::len) < MAX_LEARNED
            && table.len() + column.len() <= MAX_LEARNED;
        if has_room && !tables.is_some_and(|tables| tables.contains(table)) {
            let tables = self.learned.entry(column.to_owned()).or_default();
            tables.insert(table.to_owned());
        }
    }
}

/// Whether `before` is certainly the whole old row. Without `REPLICA IDENTITY FULL`, an update has
/// one too if it changes the replica identity. Its other columns are then null, or empty if they
/// cannot be null.
fn is_full_row(before: &Object<'_>, after: &Object<'_>, key: Option<&Payload>) -> bool {
    let key = key.and_then(|key| Object::parse(key.text()));
    let key = key.unwrap_or_default();
    before.members.iter().any(|Member { name, json, .. }| {
        !matches!(*json, "null" | "\"\"" | "0" | "0.0" | "false" | "[]" | "{}")
            && key.get(name).is_none()
            && after.get(name) == Some(*json)
    })
}

impl Unwrapped {
    /// Call it only for a record that is delivered, so that an excluded table causes no warning.
    pub(crate) fn warn_of_nulls(&self, warnings: &DataWarnings) {
        for column in &self.event.ambiguous {
            let table = self
                .event
                .headers
                .iter()
                .find(|header| header.name == cdc::TABLE);
            let table = table.and_then(|header| str::from_utf8(header.value.as_deref()?).ok());
            warnings.raise(DataWarningKind::AmbiguousNull, (table, column), || {
                let message = format!(
                    "an update has null in column `{}`{}, which Debezium also sends for an \
                     unchanged large value of this type, so the call may erase that value",
                    Name(column),
                    of_table(table)
                );
                let qualifier = table.map(|table| format!("{}.", Name(table)));
                let hint = format!(
                    "set REPLICA IDENTITY FULL on the table; or, if no update sets the column to \
                     NULL, add `{}{}` to `null-means-unchanged`",
                    qualifier.unwrap_or_default(),
                    Name(column)
                );
                (message, hint)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The unchanged and the ambiguous columns of an update without a schema.
    fn update(columns: &mut NullColumns, table: &str, row: &str) -> [Vec<String>; 2] {
        let event = format!(r#"{{"op":"u","before":null,"source":{{"table":"{table}"}}}}"#);
        let payload = Payload::untyped(event.into());
        let [envelope, after] = [payload.text(), row].map(|json| Object::parse(json).unwrap());
        let nulls = columns.read(&payload, &envelope, &after, None);
        [Vec::from_iter(nulls.unchanged), nulls.ambiguous]
    }

    #[test]
    fn without_schemas_an_earlier_value_shows_the_type_of_a_column() {
        let columns = &mut NullColumns::default();
        let nulls = r#"{"v":null,"g":null,"tags":null,"ids":null,"price":null}"#;
        assert!(update(columns, "a", nulls)[1].is_empty());
        let values = r#"{"v":[0.5],"g":{"wkb":"AQ=="},"tags":["a.b"],"ids":[1,2],"price":1.5}"#;
        update(columns, "a", values);
        assert_eq!(update(columns, "a", nulls)[1], ["v", "g"]);
        assert!(update(columns, "b", nulls)[1].is_empty());
    }

    #[test]
    fn a_listed_column_needs_no_schema() {
        let columns = &mut NullColumns::new(vec!["v".to_owned(), "a.g".to_owned()]);
        let row = r#"{"v":null,"g":null,"name":null}"#;
        assert_eq!(update(columns, "a", row)[0], ["g", "v"]);
        assert_eq!(update(columns, "b", row)[0], ["v"]);
    }
}
