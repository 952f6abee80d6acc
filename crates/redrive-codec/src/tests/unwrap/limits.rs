//! Logical types at their limits.

use redrive_core::record::Record;
use serde_json::{Value, json};

use super::{assert_malformed, connect, decimal, record, seen};

fn typed(schema: &Value, payload: &str) -> Record {
    record(format!(r#"{{"schema":{schema},"payload":{payload}}}"#).into())
}

#[test]
fn infinite_dates_and_timestamps_are_named_in_every_precision_mode() {
    for (name, values) in [
        (
            "NanoTimestamp",
            ["9223372036854775807", "-9223372036854775808"],
        ),
        (
            "NanoTimestamp",
            ["9223372036854775807", "-9223372036854775807"],
        ),
        ("NanoTimestamp", ["-29575808000", "22375808000"]),
        (
            "MicroTimestamp",
            ["9223372036854775807", "-9223372036854775808"],
        ),
        ("Timestamp", ["9223372036825200000", "-9223372036854775808"]),
        ("Date", ["-622191234", "-625821272"]),
        ("Date", ["2147483647", "-2147483648"]),
        (
            "IsoTimestamp",
            [
                r#""+294247-01-10T04:00:25.2Z""#,
                r#""-290308-12-21T19:59:27.6Z""#,
            ],
        ),
        ("IsoDate", [r#""-5877611-06-21Z""#, r#""-5877611-06-22Z""#]),
        (
            "IsoDate",
            [r#""+292278994-08-17Z""#, r#""+292269055-12-02Z""#],
        ),
    ] {
        let schema = json!({"type": "int64", "name": format!("io.debezium.time.{name}")});
        let bodies = values.map(|value| seen(&mut connect(), typed(&schema, value))[1].clone());
        assert_eq!(bodies, [r#""infinity""#, r#""-infinity""#], "{values:?}");
    }
}

#[test]
fn finite_values_beside_the_limits_are_not_infinite() {
    for (name, payload, expected) in [
        (
            "NanoTimestamp",
            "9223372036854775806",
            "2262-04-11T23:47:16.854775806Z",
        ),
        (
            "MicroTimestamp",
            "22375808000",
            "1970-01-01T06:12:55.808000Z",
        ),
        ("IsoDate", r#""2024-02-29Z""#, "2024-02-29Z"),
    ] {
        let schema = json!({"type": "int64", "name": format!("io.debezium.time.{name}")});
        let [_, body, _] = seen(&mut connect(), typed(&schema, payload));
        assert_eq!(body, format!("{expected:?}"));
    }
}

#[test]
fn a_numeric_decimal_has_no_exponent() {
    for (payload, expected) in [
        ("0E-8", "0.00000000"),
        ("1.2E-7", "0.00000012"),
        ("-1.20e-7", "-0.000000120"),
        ("1.2E+3", "1200"),
        ("1.2345E2", "123.45"),
        ("0.05E1", "0.5"),
        ("0E+3", "0"),
    ] {
        let [_, body, _] = seen(&mut connect(), typed(&decimal(8), payload));
        assert_eq!(body, format!("{expected:?}"));
    }
}

#[test]
fn a_numeric_decimal_with_a_huge_exponent_is_a_dead_letter() {
    for payload in [
        "1E1001",
        "1E-1001",
        "1E99999999999999999999",
        "1.5E-9223372036854775808",
    ] {
        let cause = "a scale from -1000 to 1000";
        assert_malformed(&mut connect(), typed(&decimal(8), payload), cause);
    }
}
