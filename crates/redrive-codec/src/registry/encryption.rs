//! The encryption rules of Confluent's data contracts, which redrive cannot apply
//! (<https://docs.confluent.io/platform/current/schema-registry/fundamentals/data-contracts.html>).

use schema_registry_converter::schema_registry_common::RawRegisteredSchema;
use serde_json::{Value, json};

use crate::frame::{SchemaName, Side};
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::worker::data_warning::Name;
use redrive_topology::model::Assumption;

/// The library's response type has no `ruleSet`, so the rule's name travels as this property.
const PROPERTY: &str = "encryption-rule";

/// The `metadata` for a response with this `ruleSet`, if that has an enabled encryption rule.
pub(super) fn as_metadata(rule_set: &Value) -> Option<Value> {
    let lists = rule_set.as_object()?.values().filter_map(Value::as_array);
    let rule = lists.flatten().find(|rule| {
        let kind = rule["type"].as_str().unwrap_or_default();
        let is_kind = |name| kind.eq_ignore_ascii_case(name);
        (is_kind("ENCRYPT") || is_kind("ENCRYPT_PAYLOAD")) && rule["disabled"] != true
    })?;
    let name = rule["name"].as_str().or(rule["type"].as_str())?;
    Some(json!({ "properties": { PROPERTY: Name(name).to_string() } }))
}

/// The name that [`as_metadata`] has found, ready for display.
pub(super) fn rule_of(response: &RawRegisteredSchema) -> Option<String> {
    let properties = response.metadata.as_ref()?.properties.as_ref()?;
    properties.get(PROPERTY).cloned()
}

/// Why an output schema with this rule is not used.
pub(super) fn refusal(rule: &str) -> String {
    format!(
        "the schema of the output has the encryption rule `{rule}`, and `encode = \"avro\"` would \
         write the protected data as plain text; let the handler encrypt and serialize its \
         response, and set `encode = \"raw\"`"
    )
}

/// Why a record whose schema has this rule waits.
pub(crate) fn of_input(side: Side, schema: SchemaName, rule: &str) -> Unsettled {
    Unsettled::new(
        &format!(
            "{side}'s schema `{schema}` has the encryption rule `{rule}`, which redrive does not \
             apply, so the protected data would stay encrypted"
        ),
        &format!(
            "if the handler decrypts it, and no id, version, filter or route reads an encrypted \
             field, add {}; if the whole payload is encrypted, read it as `\"bytes\"`",
            Assumption::HandlerDecrypts.line()
        ),
    )
}
