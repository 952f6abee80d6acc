//! JSON Schema validation: what it accepts, its time limit, and turning it off.

use serde_json::{Value, json};

use super::{Lab, record, text, told};
use redrive_registry_testkit::{Stub, framed};

const DECODE: &str = "decode = \"json-schema\"";

/// A codec whose registry has `schema` under the id 7, with named references.
fn lab(schema: &Value, references: &[(&str, Value)]) -> Lab {
    let registry = Stub::start();
    let mut listed = Vec::new();
    for (version, (name, schema)) in references.iter().enumerate() {
        listed.push(json!({ "name": name, "subject": "shared", "version": version }));
        registry.answers(
            &format!("/subjects/shared/versions/{version}"),
            json!({ "schema": schema.to_string() }),
        );
    }
    let body = json!({ "schemaType": "JSON", "schema": schema.to_string(), "references": listed });
    registry.answers("/schemas/ids/7", body);
    Lab::new(DECODE, &[&registry.url], "")
}

/// Why a document is refused.
fn refusal(lab: &mut Lab, document: &Value) -> Option<String> {
    lab.read(record(framed(7, document.to_string().as_bytes())))
        .err()
        .map(|refused| refused.detail)
}

fn assert_separates(mut lab: Lab, valid: &Value, invalid: &Value, keyword: &str) {
    assert_eq!(refusal(&mut lab, valid), None);
    let detail = refusal(&mut lab, invalid).unwrap();
    assert!(detail.ends_with(&format!("/{keyword}`")), "{detail}");
}

#[test]
fn multiple_of_is_decimal() {
    let mut cents = lab(&json!({ "multipleOf": 0.01 }), &[]);
    for price in [19.99, 0.07, 1.15, 4.35, -8.2, 1_234_567.89] {
        assert_eq!(refusal(&mut cents, &json!(price)), None, "{price}");
    }
    assert_separates(cents, &json!(20), &json!(19.995), "multipleOf");
}

#[test]
fn uuid_and_duration_are_checked_like_other_formats() {
    for (format, valid) in [
        ("uuid", "00010203-0405-0607-0809-0a0b0c0d0e0f"),
        ("duration", "PT5S"),
    ] {
        assert_separates(
            lab(&json!({ "format": format }), &[]),
            &json!(valid),
            &json!("garbage"),
            "format",
        );
        let later =
            json!({ "$schema": "https://json-schema.org/draft/2020-12/schema", "format": format });
        assert_eq!(refusal(&mut lab(&later, &[]), &json!("garbage")), None);
    }
}

#[test]
fn references_that_differ_only_in_their_directory_stay_apart() {
    let properties = json!({ "a": { "$ref": "./types.json" }, "b": { "$ref": "../types.json" } });
    let schema =
        json!({ "$id": "https://example.com/orders/order.json", "properties": properties });
    let references = [
        ("./types.json", json!({ "type": "string" })),
        ("../types.json", json!({ "type": "integer" })),
    ];
    assert_separates(
        lab(&schema, &references),
        &json!({ "a": "x", "b": 1 }),
        &json!({ "a": 1 }),
        "type",
    );
}

#[test]
fn patterns_may_look_ahead() {
    let pattern = r"^(?!test-)(?=.*\d)";
    assert_separates(
        lab(&json!({ "pattern": pattern }), &[]),
        &json!("o-1"),
        &json!("test-1"),
        "pattern",
    );
    let schema = json!({ "patternProperties": { pattern: { "type": "integer" } } });
    assert_separates(
        lab(&schema, &[]),
        &json!({ "test-1": "" }),
        &json!({ "o-1": "" }),
        "type",
    );
}

#[test]
fn patterns_may_use_the_syntax_of_java() {
    for pattern in ["(?i)^A$", r"\Aa\z", "^a++$", r"^[\w-.]$", r"^\p{Alpha}$"] {
        assert_separates(
            lab(&json!({ "pattern": pattern }), &[]),
            &json!("a"),
            &json!("a1"),
            "pattern",
        );
    }
}

#[test]
fn a_missing_reference_matters_only_if_it_is_used() {
    let unused = json!({ "definitions": { "old": { "$ref": "gone.json" } } });
    assert_eq!(refusal(&mut lab(&unused, &[]), &json!(1)), None);
    let detail = refusal(&mut lab(&json!({ "$ref": "gone.json" }), &[]), &json!(1)).unwrap();
    assert!(
        detail.ends_with("gone.json\" is not among its references"),
        "{detail}"
    );
}

#[test]
fn a_chain_of_references_is_limited() {
    let chain = |links: usize| {
        let link = |to| json!({ "allOf": [{ "$ref": format!("#/chain/{to}") }] });
        let chain: Vec<_> = (1..links).map(link).chain([json!({})]).collect();
        refusal(
            &mut lab(&json!({ "$ref": "#/chain/0", "chain": chain }), &[]),
            &json!(1),
        )
    };
    assert_eq!(chain(32), None);
    assert!(
        chain(33)
            .unwrap()
            .ends_with("nesting limit of 32 consecutive `$ref`")
    );
}

#[test]
fn a_reference_may_have_its_own_id() {
    let buyer = json!({
        "$id": "https://example.com/people/person.json",
        "properties": { "city": { "$ref": "#/definitions/city" } },
        "definitions": { "city": { "$ref": "city.json" } },
    });
    let references = [
        ("buyer.json", buyer),
        (
            "city.json",
            json!({ "$id": "urn:acme:city", "maxLength": 4 }),
        ),
    ];
    for schema in [
        json!({ "$ref": "buyer.json" }),
        json!({ "$ref": "https://example.com/people/person.json" }),
        json!({ "$id": "https://example.org/order.json", "allOf": [{ "$ref": "buyer.json" }] }),
        json!({ "$id": "orders/order.json", "allOf": [{ "$ref": "./buyer.json#" }] }),
    ] {
        let valid = json!({ "city": "Oslo" });
        let invalid = json!({ "city": "Bergen" });
        assert_separates(lab(&schema, &references), &valid, &invalid, "maxLength");
    }
}

#[test]
fn content_keywords_are_annotations() {
    let schema = json!({ "contentEncoding": "base64", "contentMediaType": "application/json" });
    assert_eq!(refusal(&mut lab(&schema, &[]), &json!("{%")), None);
}

#[test]
fn a_schema_with_two_recursive_branches_is_decided_for_a_deep_document() {
    let branch = json!({ "type": "array", "items": { "$ref": "#" } });
    let mut lab = lab(&json!({ "anyOf": [branch, branch] }), &[]);
    let document = (0..100).fold(json!(1), |inner, _| json!([inner]));
    assert!(
        refusal(&mut lab, &document)
            .unwrap()
            .starts_with("the value is invalid for its schema")
    );
}

#[test]
fn slow_validation_is_stopped_and_the_next_record_is_validated() {
    // Each string takes thousands of backtracking steps.
    let mut lab = lab(&json!({ "contains": { "pattern": r"^(a|aa)+\1$" } }), &[]);
    let detail = refusal(&mut lab, &json!(vec!["a".repeat(18) + "b"; 40_000])).unwrap();
    assert!(
        detail.contains("time limit of 500 ms") && detail.contains("`schema-validation = false`"),
        "{detail}"
    );
    assert_eq!(refusal(&mut lab, &json!(["aa"])), None);
}

#[test]
fn without_validation_any_json_is_read_and_no_schema_is_fetched() {
    let registry = Stub::start();
    let keys = format!("{DECODE}\nschema-validation = false\nidentity.event-id.json = \"/id\"");
    let mut lab = Lab::new(&keys, &[&registry.url], "");
    let decoded = lab.read(record(framed(7, br#"{"id":"e"}"#))).unwrap();
    assert_eq!(
        (decoded.event_id, decoded.schema_id, registry.seen()),
        (text("e"), Some(7), Vec::new())
    );
    assert!(
        told(lab.read(record(framed(7, b"{"))))
            .starts_with("decode-failed: the value is invalid JSON")
    );
}
