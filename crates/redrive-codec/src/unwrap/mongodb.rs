//! Gives the events and keys of Debezium's MongoDB connector the form of relational ones. Their
//! documents and ids are extended JSON in strings.

use std::sync::Arc;

use bytes::Bytes;

use crate::connect::{Object, Payload, extended_json, text};

/// The field of `source` that only this connector has.
pub(super) const COLLECTION: &str = "collection";

/// The event with objects in `before` and `after`. `None` for the event of another connector.
pub(crate) fn event(value: &Payload) -> Result<Option<Payload>, String> {
    // Spares most relational events the parsing.
    let envelope = Some(value.text()).filter(|json| json.contains(COLLECTION));
    let envelope = envelope.and_then(Object::parse).filter(|envelope| {
        let source = envelope.get("source").and_then(Object::parse);
        source.is_some_and(|source| source.get(COLLECTION).is_some())
    });
    envelope
        .map(|envelope| expand(value, &envelope, &["before", "after"]))
        .transpose()
        .map_err(|why| format!("a MongoDB event whose {why}"))
}

/// The key with a plain `id`. `None` unless `id` holds the JSON of a string or an object.
///
/// A number stays a string, because a tombstone cannot be told from that of a relational row.
pub(crate) fn key(key: &Payload) -> Result<Option<Payload>, String> {
    let fields = Object::parse(key.text());
    fields
        .filter(|fields| {
            fields
                .text("id")
                .is_some_and(|id| id.starts_with(['"', '{']))
        })
        .map(|fields| expand(key, &fields, &["id"]))
        .transpose()
        .map_err(|why| format!("a MongoDB key whose {why}"))
}

/// The part of a document that its plain key has. The key's `id` is the document's `_id`.
pub(super) fn document_of(key: &[u8]) -> Option<Bytes> {
    let id = Object::parse(str::from_utf8(key).ok()?)?.get("id")?;
    Some(format!("{{\"_id\":{id}}}").into())
}

/// Replaces the strings of these members with the JSON that they hold.
fn expand(payload: &Payload, object: &Object<'_>, names: &[&str]) -> Result<Payload, String> {
    let mut json = String::from("{");
    for (at, member) in object.members.iter().enumerate() {
        json.extend([if at == 0 { "" } else { "," }, member.label, ":"]);
        let name = &*member.name;
        if names.contains(&name)
            && let Some(extended) = text(member.json)
        {
            extended_json::write_plain(&extended, &mut json)
                .map_err(|why| format!("`{name}` has {why}"))?;
        } else {
            json.push_str(member.json);
        }
    }
    json.push('}');
    Ok(Payload {
        json: json.into(),
        types: Arc::clone(&payload.types),
    })
}
