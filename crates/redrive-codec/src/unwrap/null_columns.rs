//! Nulls in an update that may stand for an unchanged large value.
//!
//! Whether a row waits depends on the column's type, which without a schema only its values show. The
//! row itself depends only on the event and the topology, so that every worker and every replay reads
//! it alike.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::Unwrapped;
use crate::connect::{Member, Object, Payload, is_of_type_without_placeholder};
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::cdc;
use redrive_core::worker::data_warning::{Name, of_table};
use redrive_topology::model;

/// The limit on remembered tables, and on the columns of each.
const MAX_LEARNED: usize = 512;

/// PostgreSQL's names have up to 63 bytes.
const MAX_NAME_BYTES: usize = 63;

#[derive(Clone, Debug, Default)]
pub(crate) struct NullColumns {
    /// `null-means-unchanged`: each entry is `column` or `table.column`.
    unchanged: Vec<String>,
    /// `null-means-null`, which can also have `*` as the column.
    null: Vec<String>,
    /// For events without schemas: what values have shown, by table and column.
    learned: BTreeMap<String, BTreeMap<String, Placeholder>>,
}

/// Whether Debezium has a placeholder for the type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placeholder {
    Exists,
    Missing,
}

/// The columns of a new row whose null may not be their value.
#[derive(Default)]
pub(super) struct Nulls {
    /// Unavailable according to the topology.
    pub(super) unchanged: BTreeSet<String>,
    /// The topology does not say, so the row waits.
    pub(super) ambiguous: Vec<String>,
}

impl NullColumns {
    pub(crate) fn new(settings: &model::Payload) -> Self {
        Self {
            unchanged: settings.null_means_unchanged.clone(),
            null: settings.null_means_null.clone(),
            learned: BTreeMap::new(),
        }
    }

    /// Reads an update. Parses the event's `source` and `before` only if a column needs them.
    pub(super) fn read(
        &mut self,
        payload: &Payload,
        envelope: &Object<'_>,
        after: &Object<'_>,
        key: Option<&Payload>,
    ) -> Nulls {
        self.learn(payload, envelope, after);
        let source = LazyCell::new(|| part(envelope, "source"));
        let before = LazyCell::new(|| part(envelope, "before"));
        let mut nulls = Nulls::default();
        for Member { name, .. } in after.members.iter().filter(|column| column.json == "null") {
            let name: &str = name;
            let table = source.text("table").unwrap_or_default();
            if is_listed(&self.unchanged, &table, name) {
                let was_set = before.get(name).is_some_and(|old| old != "null");
                if !was_set && !is_full_row(&before, after, key) {
                    nulls.unchanged.insert(name.to_owned());
                }
                continue;
            }
            let is_postgresql = source.text("connector").map(|name| name == "postgresql");
            let may_lack_placeholder = if payload.types.has_schema {
                payload.types.without_placeholder.contains(name)
            } else {
                let learned = self
                    .learned
                    .get(&*table)
                    .and_then(|columns| columns.get(name));
                learned.map_or(is_postgresql == Some(true), |found| {
                    *found == Placeholder::Missing
                })
            };
            if may_lack_placeholder
                && is_postgresql != Some(false)
                && before.get(name).is_none()
                && !self.means_null(&table, name)
            {
                nulls.ambiguous.push(name.to_owned());
            }
        }
        nulls
    }

    /// Whether the topology says that a null in this column is its value.
    pub(super) fn means_null(&self, table: &str, column: &str) -> bool {
        is_listed(&self.null, table, column) || is_listed(&self.null, table, "*")
    }

    /// Remembers the types that the values of a row without a schema show.
    pub(super) fn learn(&mut self, payload: &Payload, envelope: &Object<'_>, after: &Object<'_>) {
        if payload.types.has_schema {
            return;
        }
        let source = part(envelope, "source");
        let table = source.text("table").unwrap_or_default();
        let has_room = self.learned.len() < MAX_LEARNED && table.len() <= MAX_NAME_BYTES;
        if has_room && !self.learned.contains_key(&*table) {
            self.learned.insert(table.to_string(), BTreeMap::new());
        }
        let Some(columns) = self.learned.get_mut(&*table) else {
            return;
        };
        for Member { name, json, .. } in &after.members {
            let name: &str = name;
            let found = if is_of_type_without_placeholder(json) {
                Placeholder::Missing
            } else if json.starts_with(['n', '[', '{']) {
                continue;
            } else {
                Placeholder::Exists
            };
            match columns.get_mut(name) {
                // A table of that name in another schema can have another type.
                Some(known) if found == Placeholder::Missing => *known = found,
                Some(_) => {}
                None => {
                    if columns.len() < MAX_LEARNED && name.len() <= MAX_NAME_BYTES {
                        columns.insert(name.to_owned(), found);
                    }
                }
            }
        }
    }
}

fn part<'a>(envelope: &Object<'a>, name: &str) -> Object<'a> {
    envelope
        .get(name)
        .and_then(Object::parse)
        .unwrap_or_default()
}

fn is_listed(entries: &[String], table: &str, column: &str) -> bool {
    entries.iter().any(|entry| {
        let qualifier = entry
            .strip_suffix(column)
            .and_then(|rest| rest.strip_suffix('.'));
        entry == column || qualifier == Some(table)
    })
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
    /// Why the row waits, if it has a null that may stand for an unchanged value.
    pub(crate) fn ambiguous_null(&self) -> Option<Unsettled> {
        let column = Name(self.event.ambiguous.first()?);
        let mut headers = self.event.headers.iter();
        // A flattened row has no operation, and a header of this name is record data there.
        let is_flattened = self.event.is_mongodb.is_none();
        let table = headers.find(|header| header.name == cdc::TABLE && !is_flattened);
        let table = table.and_then(|header| str::from_utf8(header.value.as_deref()?).ok());
        let doubt = format!(
            "a row has null in column `{column}`{}, which Debezium also sends for an unchanged \
             large vector, geometry or array, so the call could erase that value",
            of_table(table)
        );
        let qualifier = table.map(|table| format!("{}.", Name(table)));
        let entry = format!("[\"{}{column}\"]", qualifier.unwrap_or_default());
        let remedy = if is_flattened {
            format!("set REPLICA IDENTITY FULL on the table, and add `null-means-null = {entry}`")
        } else {
            format!(
                "add `null-means-unchanged = {entry}` to keep the value, or \
                 `null-means-null = {entry}` to send the null; with REPLICA IDENTITY FULL, later \
                 updates need neither"
            )
        };
        Some(Unsettled::new(&doubt, &remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The unchanged and the ambiguous columns of an update without a schema.
    fn update(columns: &mut NullColumns, table: &str, row: &str) -> [Vec<String>; 2] {
        let source = format!(r#"{{"connector":"postgresql","table":"{table}"}}"#);
        let event = format!(r#"{{"op":"u","before":null,"source":{source}}}"#);
        let payload = Payload::untyped(event.into());
        let [envelope, after] = [payload.text(), row].map(|json| Object::parse(json).unwrap());
        let nulls = columns.read(&payload, &envelope, &after, None);
        [Vec::from_iter(nulls.unchanged), nulls.ambiguous]
    }

    #[test]
    fn without_schemas_a_null_is_ambiguous_until_a_value_shows_a_type_with_a_placeholder() {
        let columns = &mut NullColumns::default();
        let nulls = r#"{"v":null,"ids":null,"name":null,"price":null}"#;
        assert_eq!(update(columns, "a", nulls)[1].len(), 4);
        update(
            columns,
            "a",
            r#"{"v":[0.5],"ids":[1,2],"name":"x","price":1.5}"#,
        );
        assert_eq!(update(columns, "a", nulls)[1], ["v", "ids"]);
        assert_eq!(update(columns, "b", nulls)[1].len(), 4);
    }

    #[test]
    fn a_listed_column_needs_no_schema() {
        let columns = &mut NullColumns::new(&model::Payload {
            null_means_unchanged: vec!["v".to_owned(), "a.g".to_owned()],
            null_means_null: vec!["a.*".to_owned(), "name".to_owned()],
            ..model::Payload::default()
        });
        let row = r#"{"v":null,"g":null,"name":null,"x":null}"#;
        assert_eq!(update(columns, "a", row), [vec!["g", "v"], vec![]]);
        assert_eq!(update(columns, "b", row), [vec!["v"], vec!["g", "x"]]);
    }
}
