//! Malicious Avro must fail within a memory limit, and at full size also within a time limit.

use std::time::Instant;

use redrive_codec::avro::Schema;
use serde_json::{Value, json};

use redrive_testkit::allocator::count;
use redrive_testkit::avro_limits::{MAX_BYTES, MAX_DURATION};
use redrive_testkit::size;

const HUGE: [u8; 10] = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];

fn record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields: Vec<_> = fields
        .iter()
        .map(|(name, of)| json!({ "name": name, "type": of }))
        .collect();
    json!({ "type": "record", "name": name, "fields": fields })
}

fn array(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

/// Each case has a schema, malformed bytes and the expected error text.
fn malformed() -> Vec<(Value, Vec<u8>, &'static str)> {
    let doubling = (1..25).fold(record("R0", &[]), |inner, level| {
        record(
            &format!("R{level}"),
            &[("a", inner), ("b", json!(format!("R{}", level - 1)))],
        )
    });
    let decimal = json!({ "type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2 });
    let list = record("L", &[("next", json!(["null", "L"]))]);
    vec![
        (
            record("R", &[("a", json!("long")), ("b", json!("double"))]),
            vec![2, 0, 0],
            "byte 1 of 3 should be a double",
        ),
        (json!("long"), vec![0x80], "a long"),
        (json!("long"), vec![0xff; 11], "a long"),
        (json!("int"), HUGE.to_vec(), "an int"),
        (json!("boolean"), vec![2], "a boolean"),
        (
            json!("bytes"),
            HUGE.to_vec(),
            "a length followed by that many bytes",
        ),
        (json!("string"), vec![1], "a length"),
        (json!("string"), vec![4, 0xc3, 0x28], "UTF-8"),
        (
            json!({ "type": "map", "values": "null" }),
            vec![2, 2, 0xff, 0],
            "UTF-8",
        ),
        (json!(["null", "int"]), vec![4, 0], "a branch of its union"),
        (json!(["null", "int"]), vec![1], "a branch of its union"),
        (
            json!({ "type": "enum", "name": "E", "symbols": ["A"], "default": "A" }),
            vec![2],
            "a symbol",
        ),
        (json!("int"), vec![2, 0], "byte 1 of 2 should be the end"),
        (array(json!("long")), HUGE.to_vec(), "a long"),
        (
            array(json!("null")),
            HUGE.to_vec(),
            "too many values for its size",
        ),
        (
            array(json!("null")),
            [&HUGE, vec![0; 250_000].as_slice()].concat(),
            "too many values for its size",
        ),
        (doubling, Vec::new(), "too many values for its size"),
        (list, vec![2; 1_000_000], "at most 512 levels deep"),
        (
            record("A", &[("b", record("B", &[("a", json!("A"))]))]),
            Vec::new(),
            "at most 512 levels deep",
        ),
        (
            decimal,
            [&[0x80, 0x89, 0x7a], vec![7; 1_000_000].as_slice()].concat(),
            "no more than 512 bytes",
        ),
    ]
}

/// Returns the error message and the peak allocation in bytes.
#[expect(
    clippy::disallowed_methods,
    reason = "the bound of what a value may take"
)]
fn refused<T, E: ToString>(work: impl FnOnce() -> Result<T, E>) -> (String, usize) {
    let before = count();
    let begun = Instant::now();
    let error = work().err().expect("it is refused");
    let memory = count().peak - before.bytes;
    let took = begun.elapsed();
    println!("{took:>12?} {memory:>9} bytes: {}", error.to_string());
    assert!(memory <= MAX_BYTES);
    assert!(took <= MAX_DURATION || !size::is_full());
    (error.to_string(), memory)
}

#[test]
fn malformed_values_are_told_within_bounds_and_checked_without_memory() {
    for (schema, bytes, expected) in malformed() {
        let schema = Schema::parse(&schema.to_string(), &[]).unwrap();
        let (words, memory) = refused(|| schema.check(&bytes));
        assert!(words.contains(expected), "{words}");
        assert_eq!((refused(|| schema.to_json(&bytes)).0, memory), (words, 0));
    }
}

#[test]
fn a_few_bytes_do_not_become_any_amount_of_json() {
    let name = "n".repeat(100_000);
    for schema in [
        array(record("R", &[(&name, json!("null"))])),
        record("R", &[(&name, json!("R"))]),
    ] {
        let schema = Schema::parse(&schema.to_string(), &[]).unwrap();
        assert!(
            refused(|| schema.to_json(&[0xa0, 0x9c, 0x01, 0]))
                .0
                .contains("limit of 16 MiB")
        );
    }
}

#[test]
fn a_schema_that_is_none_is_told_within_bounds() {
    let deep = format!(
        "{}\"int\"{}",
        r#"{"type":"array","items":"#.repeat(100_000),
        "}".repeat(100_000)
    );
    for text in [
        "",
        "{",
        "7",
        "\"Nobody\"",
        r#"[["int"]]"#,
        r#"{"type":"record","name":"R"}"#,
        &deep,
    ] {
        refused(|| Schema::parse(text, &[]));
    }
}
