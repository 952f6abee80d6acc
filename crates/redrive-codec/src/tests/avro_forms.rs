//! The forms in which a handler can write a number or a time for an Avro output.

use crate::avro::Schema;

/// The JSON of what was written, or `None` if it was refused.
fn written(schema: &str, json: &str) -> Option<String> {
    let schema = Schema::parse(schema, &[]).unwrap();
    let mut avro = Vec::new();
    schema.write(json.as_bytes(), &mut avro).ok()?;
    Some(String::from_utf8(schema.to_json(&avro).unwrap()).unwrap())
}

fn decimal(scale: u8, json: &str) -> Option<String> {
    let schema =
        format!(r#"{{"type":"bytes","logicalType":"decimal","precision":38,"scale":{scale}}}"#);
    written(&schema, json).map(|text| text.replace('"', ""))
}

fn time(logical: &str, text: &str) -> Option<i64> {
    let is_int = ["date", "time-millis"].contains(&logical);
    let kind = if is_int { "int" } else { "long" };
    let schema = format!(r#"{{"type":"{kind}","logicalType":"{logical}"}}"#);
    written(&schema, &format!("{text:?}")).map(|number| number.parse().unwrap())
}

#[test]
fn every_exact_form_of_a_decimal_is_accepted() {
    for (scale, json, expected) in [
        (9, "1000000.5", "1000000.500000000"),
        (18, "12.5", "12.500000000000000000"),
        (6, "0.000001", "0.000001"),
        (9, r#""0E-9""#, "0.000000000"),
        (2, r#""-1.5E+3""#, "-1500.00"),
        (2, r#""+.5""#, "0.50"),
        (0, "1200e-2", "12"),
        (2, "123456789012345678901.23", "123456789012345678901.23"),
    ] {
        assert_eq!(decimal(scale, json).as_deref(), Some(expected), "{json}");
    }
}

#[test]
fn a_decimal_is_never_rounded() {
    for json in [
        "0.10000000000000000001",
        "1e-400",
        "1e36",
        r#""1e9999999999""#,
        r#""1e""#,
        r#"".""#,
        r#""--1""#,
        r#""1,5""#,
    ] {
        assert_eq!(decimal(2, json), None, "{json}");
    }
}

#[test]
fn every_exact_form_of_an_integer_is_accepted() {
    for (schema, json, expected) in [
        (r#""int""#, "3.0", Some("3")),
        (r#""int""#, "-1.0e3", Some("-1000")),
        (r#""long""#, "9007199254740993.0", Some("9007199254740993")),
        (r#""long""#, r#""42""#, Some("42")),
        (r#""int""#, "3.5", None),
        (r#""int""#, "3e9", None),
        (r#""long""#, "1.00000000000000000001", None),
        (r#""double""#, "1e999", None),
    ] {
        assert_eq!(written(schema, json).as_deref(), expected, "{json}");
    }
}

#[test]
fn a_union_prefers_a_branch_that_needs_no_conversion() {
    let date = r#"{"type":"int","logicalType":"date"}"#;
    for (schema, json, expected) in [
        (r#"["int","double"]"#.to_owned(), "3.0", "3.0"),
        (r#"["long","string"]"#.to_owned(), r#""42""#, r#""42""#),
        (
            format!(r#"[{date},"string"]"#),
            r#""1970-01-02""#,
            r#""1970-01-02""#,
        ),
        (format!(r#"["null",{date}]"#), r#""1970-01-02""#, "1"),
    ] {
        assert_eq!(
            written(&schema, json).as_deref(),
            Some(expected),
            "{schema}"
        );
    }
}

#[test]
fn iso_dates_and_times_are_accepted() {
    for (logical, text, expected) in [
        ("date", "2024-02-29", 19_782),
        ("date", "1969-12-31", -1),
        ("time-millis", "12:00:00.25", 43_200_250),
        ("time-micros", "00:01", 60_000_000),
        (
            "timestamp-millis",
            "2024-02-29T12:00:00.5+01:30",
            1_709_202_600_500,
        ),
        (
            "timestamp-millis",
            "9999-12-31T23:59:59Z",
            253_402_300_799_000,
        ),
        (
            "timestamp-millis",
            "1970-01-01T01:00+01:00[Europe/Paris]",
            0,
        ),
        (
            "timestamp-micros",
            "1970-01-01 00:00:00.000001-0100",
            3_600_000_001,
        ),
        ("timestamp-nanos", "1969-12-31T23:59:59.999999999Z", -1),
        ("local-timestamp-millis", "1970-01-02T00:00:00", 86_400_000),
        (
            "local-timestamp-micros",
            "1970-01-01T00:00:01.000000Z",
            1_000_000,
        ),
    ] {
        assert_eq!(time(logical, text), Some(expected), "{text}");
    }
}

#[test]
fn a_time_that_needs_a_guess_or_rounding_is_refused() {
    for (logical, text) in [
        ("date", "20240229"),
        ("date", "2023-02-29"),
        ("date", "2024-02-29T23:00:00Z"),
        ("time-millis", "12:00:00.0001"),
        ("time-millis", "12:00:00+01:00"),
        ("time-millis", "23:59:60"),
        ("timestamp-millis", "2024-02-29T12:00:00"),
        ("timestamp-millis", "2024-02-29"),
        ("timestamp-nanos", "2300-01-01T00:00:00Z"),
        ("local-timestamp-millis", "2024-02-29T12:00:00+01:00"),
    ] {
        assert_eq!(time(logical, text), None, "{text}");
    }
}
