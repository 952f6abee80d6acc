//! Reads Debezium's events: the operation, the table and the new row.

use bytes::Bytes;

use super::mongodb::COLLECTION;
use super::null_columns::Nulls;
use super::{Change, Event, NullColumns};
use crate::connect::{Object, Payload};
use crate::schema::short;
use redrive_core::record::cdc;
use redrive_core::record::{Header, HeaderName};

/// The header of the insert that Debezium makes of an update of the primary key.
const OLD_KEY: &str = "__debezium.oldkey";

/// The error continues "the value is", and quotes no data.
pub(super) fn event(
    payload: &Payload,
    (key, own_headers): (Option<&Payload>, &[Header]),
    null_columns: &mut NullColumns,
) -> Result<Event, String> {
    let invalid = |why: &str| format!("not a Debezium change event: {why}");
    let envelope = Object::parse(payload.text()).ok_or_else(|| {
        invalid("it is not an object; for the outbox router, set `unwrap = \"connect\"`")
    })?;
    let has = |name| envelope.get(name).is_some();
    if !has("op") {
        let is_heartbeat = has("ts_ms") && envelope.members.len() == 1;
        let is_schema_change = has("source") && (has("ddl") || has("tableChanges"));
        let is_transaction = matches!(envelope.text("status").as_deref(), Some("BEGIN" | "END"))
            && has("event_count");
        return (is_heartbeat || is_schema_change || is_transaction)
            .then(|| Change::None.into())
            .ok_or_else(|| {
                invalid("it has no `op`; for flattened rows, set `unwrap = \"connect\"`")
            });
    }
    let source = envelope.get("source");
    let origin = source.and_then(Object::parse).unwrap_or_default();
    let is_mongodb = origin.get(COLLECTION).is_some();
    let code = envelope.text("op");
    let mut headers = Vec::new();
    let mut unavailable = Vec::new();
    let mut ambiguous = Vec::new();
    let mut row = || -> Result<Change, String> {
        let after = envelope.get("after").and_then(Object::parse);
        let after = after.ok_or_else(|| invalid("`after` is missing or not an object"))?;
        let is_update = code.as_deref() == Some("u")
            || own_headers
                .iter()
                .any(|header| header.name.as_str() == OLD_KEY);
        let nulls = if is_update {
            null_columns.read(payload, &envelope, &after, key)
        } else {
            null_columns.learn(payload, &envelope, &after);
            Nulls::default()
        };
        ambiguous = nulls.ambiguous;
        let (missing, columns): (Vec<_>, Vec<_>) = after.members.into_iter().partition(|column| {
            cdc::is_unavailable(column.json) || nulls.unchanged.contains(&*column.name)
        });
        let of = payload.types.member(payload.types.root, "after");
        let row = payload.readable_struct(&columns, of)?;
        if !missing.is_empty() {
            unavailable.extend(missing.into_iter().map(|column| column.name.into_owned()));
            headers.push(header(cdc::PARTIAL, "true"));
            headers.push(header(cdc::UNAVAILABLE, &unavailable.join(",")));
            if code.as_deref() != Some("u") {
                let detail = format!(
                    "the new row lacks `{}`, as after a change of its primary key; set REPLICA \
                     IDENTITY FULL, send the row with an incremental snapshot, and close this case",
                    short(&unavailable.join("`, `"))
                );
                return Ok(Change::Incomplete { row, detail });
            }
        }
        Ok(Change::Row(row))
    };
    let (op, change) = match code.as_deref() {
        Some("c") => ("insert", row()?),
        Some("u") if is_mongodb && matches!(envelope.get("after"), None | Some("null")) => {
            ("update", Change::NoDocument)
        }
        Some("u") => ("update", row()?),
        Some("r") => ("snapshot", row()?),
        // A flattened row with a column `op` must not be taken for a delete, or be skipped.
        Some("d" | "t" | "m") if !has("source") && !has("before") => {
            return Err(invalid("it has no `source`"));
        }
        Some("d") => ("delete", Change::Delete),
        Some("t") => ("truncate", Change::Truncate),
        Some("m") => return Ok(Change::None.into()),
        _ => return Err(invalid("`op` is none of `c`, `u`, `d`, `r`, `t` and `m`")),
    };
    headers.push(header(cdc::OP, op));
    // MySQL and MongoDB have no schemas. A tombstone finds their database in the schema's place.
    for (name, fields) in [
        (cdc::TABLE, &["table", COLLECTION][..]),
        (cdc::SCHEMA, &["schema", "db"]),
        (cdc::DATABASE, &["db"]),
    ] {
        let text = fields.iter().find_map(|field| origin.text(field));
        headers.extend(text.map(|text| header(name, &text)));
    }
    let old_row = || {
        let mut columns = envelope.get("before").and_then(Object::parse)?.members;
        columns.retain(|column| !cdc::is_unavailable(column.json));
        let of = payload.types.member(payload.types.root, "before");
        payload.readable_struct(&columns, of).ok()
    };
    Ok(Event {
        old_row: matches!(change, Change::Delete).then(old_row).flatten(),
        headers,
        source: source.map(|json| payload.json.slice_ref(json.as_bytes())),
        is_mongodb: Some(is_mongodb),
        unavailable,
        ambiguous,
        ..change.into()
    })
}

/// Whether a record's own header could pass for a `cdc-*` header. HTTP ignores letter case, and a
/// batch turns both `cdc_op` and `ce_cdcop` into the attribute `cdcop`.
pub(crate) fn is_reserved(name: &HeaderName) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(u8::is_ascii_alphanumeric)
    }
    let name = name.as_str().to_ascii_lowercase();
    let name = name.strip_prefix("ce_").unwrap_or(&name);
    cdc::HEADERS
        .iter()
        .any(|own| letters(own.as_str()).eq(letters(name)))
}

pub(super) fn header(name: HeaderName, text: &str) -> Header {
    let value = Some(Bytes::copy_from_slice(text.as_bytes()));
    Header { name, value }
}
