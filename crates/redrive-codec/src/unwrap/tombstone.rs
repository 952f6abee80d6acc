//! Finds the table of a Debezium tombstone, which has no `source`.

use std::borrow::Cow;
use std::collections::HashMap;

use super::debezium::header;
use super::{Change, Event};
use crate::connect::{Object, Payload};
use redrive_core::record::{Header, HeaderName, cdc};

/// Enough for thousands of tables.
const MOST_BYTES: usize = 1 << 20;

/// The tables whose events were read, by the name that their tombstones have.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownTables {
    by_name: HashMap<String, Table>,
    bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Table {
    headers: Vec<Header>,
    is_mongodb: Option<bool>,
}

impl KnownTables {
    /// Remembers as much of the table of `event` as its name confirms. A name that is not the table's
    /// can be that of other tables too, so its tombstones get no table from then on.
    pub(super) fn remember(&mut self, event: &Event, key: Option<&Payload>, topic: &str) {
        let name = table_name(key, topic);
        // If two tables differ only in adjusted characters, a tombstone belongs to the last delete.
        let is_delete = matches!(event.change, Change::Delete);
        let known = self.by_name.get(&*name);
        if known.is_some_and(|known| !is_delete || known.headers.is_empty()) {
            return;
        }
        let part = |wanted: HeaderName| {
            let header = event.headers.iter().find(|header| header.name == wanted)?;
            str::from_utf8(header.value.as_ref()?).ok()
        };
        let Some((schema, table)) = part(cdc::SCHEMA).zip(part(cdc::TABLE)) else {
            return;
        };
        let table = if ends_with(&name, &[".", schema, ".", table]) {
            let of_table = [cdc::TABLE, cdc::SCHEMA, cdc::DATABASE];
            let headers = event
                .headers
                .iter()
                .filter(|header| of_table.contains(&header.name));
            Table {
                headers: headers.cloned().collect(),
                is_mongodb: event.is_mongodb,
            }
        } else if ends_with(&name, &[".", table]) {
            Table {
                headers: vec![header(cdc::TABLE, table)],
                is_mongodb: event.is_mongodb,
            }
        } else {
            Table::default()
        };
        let size = |table: &Table| {
            let values = table
                .headers
                .iter()
                .filter_map(|header| header.value.as_ref());
            name.len() + values.map(|value| value.len()).sum::<usize>()
        };
        self.bytes -= self.by_name.remove(&*name).as_ref().map_or(0, size);
        if self.bytes + size(&table) > MOST_BYTES {
            *self = Self::default();
        }
        self.bytes += size(&table);
        self.by_name.insert(name.into_owned(), table);
    }

    /// An unknown table comes from a name of the form `prefix.schema.table`.
    pub(super) fn tombstone(&self, key: Option<&Payload>, topic: &str) -> Event {
        let name = table_name(key, topic);
        let known = self.by_name.get(&*name);
        let mut parts = name.rsplit('.');
        let mut headers = vec![header(cdc::OP, "delete")];
        if let Some(table) = known {
            headers.extend_from_slice(&table.headers);
        } else if let (Some(table), Some(schema), Some(_)) =
            (parts.next(), parts.next(), parts.next())
        {
            headers.extend([header(cdc::TABLE, table), header(cdc::SCHEMA, schema)]);
        }
        Event {
            headers,
            is_mongodb: known.and_then(|table| table.is_mongodb),
            ..Change::Delete.into()
        }
    }
}

/// Runs for every event, so it parses only a key that has the router's field.
fn table_name<'a>(key: Option<&'a Payload>, topic: &'a str) -> Cow<'a, str> {
    let routed = key
        .map(Payload::text)
        .filter(|json| json.contains(cdc::ORIGINAL_TOPIC))
        .and_then(|json| Object::parse(json)?.text(cdc::ORIGINAL_TOPIC));
    let in_avro = |byte: u8| if byte == b'-' { b'_' } else { byte };
    let of_schema = key
        .and_then(|key| key.types.name.as_ref()?.strip_suffix(".Key"))
        // Avro names have `_` in place of `-`, so the topic has the better spelling.
        .filter(|name| !name.bytes().eq(topic.bytes().map(in_avro)));
    routed.unwrap_or(Cow::Borrowed(of_schema.unwrap_or(topic)))
}

/// Whether `name` ends with `parts`. Debezium writes `_` for the characters that a topic or a schema
/// cannot have in its name.
fn ends_with(name: &str, parts: &[&str]) -> bool {
    let adjusted = |c: char| {
        if c.is_ascii_alphanumeric() || c == '.' {
            c
        } else {
            '_'
        }
    };
    let mut rest = name.chars().map(adjusted);
    let end = parts.iter().copied().flat_map(str::chars);
    end.rev().all(|c| rest.next_back() == Some(adjusted(c)))
}
