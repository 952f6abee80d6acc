use super::*;
use crate::config::policy::fixture::{failure, with_consumer};
use crate::record::headers::report::{HistoryId, ReturnToken};

fn copy(value: Option<&str>, headers: &[(&str, &str)]) -> FailureCopy {
    FailureCopy::of(&failure(value, headers), &with_consumer(&[5])).unwrap()
}

fn of_share_group(group: &str, topic: &str) -> FailureCopy {
    copy(
        None,
        &[
            ("__dlq.errors.topic", topic),
            ("__dlq.errors.partition", "1"),
            ("__dlq.errors.offset", "7"),
            ("__dlq.errors.group", group),
        ],
    )
}

fn token(topic: &str) -> ReturnToken {
    ReturnToken {
        scope: ReturnToken::scope_of(&TopicName::new(topic)),
        task: Partition(900),
        history: HistoryId(2),
        number: 1,
        check: 3,
    }
}

#[test]
fn a_plain_copy_gives_its_reason_and_delay_to_the_input_topic() {
    let copy = copy(
        Some("v"),
        &[
            ("redrive-failure-reason", "ValueError"),
            ("redrive-retry-after", "30"),
        ],
    );
    let report = copy.report.clone();
    assert_eq!(
        (report.class, report.reason.as_str()),
        (Class::Transient, "value-error")
    );
    assert_eq!(report.retry_after.unwrap().as_secs(), 30);
    let record = copy.into_record(Origin::read("dlt/0/0").unwrap());
    assert_eq!(FailureReport::read(&record.headers), Ok(report));
}

#[test]
fn a_delay_is_read_like_retry_after() {
    let date = "Sat, 26 Dec 2026 14:03:34 GMT";
    for (text, seconds) in [("8.0", 8), ("8.25", 9), (date, 8), ("1798293814", 8)] {
        let mut failure = failure(Some("v"), &[("redrive-retry-after", text)]);
        failure.timestamp = Timestamp::from_millis(1_798_293_806_000);
        let copy = FailureCopy::of(&failure, &with_consumer(&[5])).unwrap();
        assert_eq!(
            copy.report.retry_after.unwrap().as_secs(),
            seconds,
            "{text}"
        );
    }
}

#[test]
fn a_missing_payload_is_wanted_only_for_the_own_group_and_from_a_topic_of_the_user() {
    assert_eq!(
        of_share_group("billing", "orders")
            .wanted()
            .unwrap()
            .to_string(),
        "orders/1/7"
    );
    for (group, topic, reason) in [
        ("other", "orders", OTHER_GROUP),
        ("billing", "shop.orders.state", NO_PAYLOAD),
        ("billing", "__consumer_offsets", NO_PAYLOAD),
    ] {
        let copy = of_share_group(group, topic);
        assert_eq!((copy.wanted(), &copy.not_copied), (None, &Some(reason)));
    }
}

#[test]
fn the_record_in_the_return_topic_supplies_the_payload_and_the_task() {
    let mut copy = of_share_group("billing", "orders.done");
    let token = token("orders.done");
    copy.complete(Ok(failure(
        Some("v"),
        &[("redrive-return", &token.to_string())],
    )));
    assert_eq!(
        (&copy.not_copied, copy.report.returned),
        (&None, Returned::As(token))
    );
    assert_eq!(copy.task(NonZeroU32::new(1000).unwrap()), Partition(900));
    assert_eq!(copy.task(NonZeroU32::MIN), Partition(0));
}

#[test]
fn the_token_of_another_pipeline_is_ignored_and_a_malformed_one_is_not() {
    let returned = |text: &str| copy(Some("v"), &[("redrive-return", text)]).report.returned;
    assert_eq!(returned(&token("other").to_string()), Returned::Unknown);
    assert_eq!(returned("x"), Returned::Unidentified);
}

#[test]
fn a_group_that_an_earlier_publisher_may_have_named_skips_no_failure() {
    let spring = ("kafka_dlt-original-consumer-group", "other");
    assert_eq!(copy(Some("v"), &[spring]).not_copied, Some(OTHER_GROUP));
    let cloud_stream = [
        spring,
        ("x-original-topic", "orders"),
        ("x-exception-stacktrace", ""),
    ];
    assert_eq!(copy(Some("v"), &cloud_stream).not_copied, None);
    let smallrye = [("dead-letter-reason", "no stock"), spring];
    assert_eq!(copy(Some("v"), &smallrye).not_copied, None);
    let plain = [spring, ("redrive-failure-detail", "no stock")];
    assert_eq!(copy(Some("v"), &plain).not_copied, None);
    let retry_topic = [
        ("kafka_dlt-original-topic", "invoices"),
        ("kafka_dlt-exception-fqcn", "Old"),
        spring,
        ("kafka_original-topic", "orders"),
        ("kafka_exception-fqcn", "New"),
    ];
    assert_eq!(copy(Some("v"), &retry_topic).not_copied, None);
    assert_eq!(
        copy(Some("v"), &retry_topic[2..]).not_copied,
        Some(OTHER_GROUP)
    );
}

#[test]
fn an_origin_from_before_a_failover_supplies_no_payload() {
    let mut copy = of_share_group("billing", "orders");
    copy.distrust_origin();
    copy.complete(Ok(failure(Some("another"), &[])));
    assert_eq!(
        (copy.not_copied, copy.record.value),
        (Some(OLD_ORIGIN), None)
    );
}

#[test]
fn a_failure_with_a_key_and_a_null_value_takes_the_value_of_its_origin() {
    let headers = [
        ("__connect.errors.topic", "orders"),
        ("__connect.errors.partition", "1"),
        ("__connect.errors.offset", "7"),
    ];
    let keyed = |value, headers| Record {
        key: Some("k".into()),
        ..failure(value, headers)
    };
    for value in [Some("v"), None] {
        let mut copy = FailureCopy::of(&keyed(None, &headers), &with_consumer(&[5])).unwrap();
        copy.complete(Ok(keyed(value, &[])));
        assert_eq!(copy.not_copied, None);
        assert_eq!(copy.record.value.as_deref(), value.map(str::as_bytes));
    }
}

#[test]
fn a_null_value_is_no_tombstone_unless_the_named_origin_confirms_it() {
    let headers = [
        ("__streams.errors.exception", "java.lang.RuntimeException"),
        ("__streams.errors.topic", "orders"),
        ("__streams.errors.partition", "1"),
        ("__streams.errors.offset", "7"),
    ];
    let keyed = |key: &'static str, headers| Record {
        key: Some(key.into()),
        ..failure(None, headers)
    };
    let copy = |headers| FailureCopy::of(&keyed("k", headers), &with_consumer(&[5])).unwrap();
    for origin in [Err("it is deleted".to_owned()), Ok(keyed("other", &[]))] {
        let mut named = copy(&headers);
        named.complete(origin);
        assert_eq!(named.not_copied, Some(NO_PAYLOAD));
    }
    let mut mirrored = copy(&headers);
    mirrored.distrust_origin();
    assert_eq!(mirrored.not_copied, Some(OLD_ORIGIN));
    assert_eq!(copy(&[]).not_copied, None);
}

#[test]
fn only_the_mark_of_a_publisher_or_an_explicit_reason_is_poison() {
    let spring = "kafka_dlt-exception-fqcn";
    let reason = "redrive-failure-reason";
    for (name, value, class) in [
        (
            spring,
            "com.shop.CurrencyConversionException",
            Class::Transient,
        ),
        (
            spring,
            "org.apache.kafka.common.errors.SerializationException",
            Class::Transient,
        ),
        (
            spring,
            "com.fasterxml.jackson.core.JsonParseException",
            Class::Transient,
        ),
        (
            spring,
            "org.springframework.kafka.support.serializer.DeserializationException",
            Class::Poison,
        ),
        (reason, "JsonParseException", Class::Transient),
        (reason, "ValueDeserializationError", Class::Poison),
        ("__connect.errors.stage", "VALUE_CONVERTER", Class::Poison),
    ] {
        assert_eq!(
            copy(Some("v"), &[(name, value)]).report.class,
            class,
            "{value}"
        );
    }
}

#[test]
fn the_bytes_of_an_unreadable_key_are_not_taken_for_the_value() {
    let headers = [
        ("dead-letter-reason", "bad key"),
        ("dead-letter-topic", "orders"),
        ("dead-letter-partition", "0"),
        ("dead-letter-offset", "7"),
        ("deserialization-failure-reason", "bad key"),
        ("deserialization-failure-key-data", "k"),
    ];
    let mut copy = copy(Some("k"), &headers);
    assert_eq!(copy.not_copied, Some(NO_PAYLOAD));
    copy.complete(Ok(failure(Some("v"), &[])));
    assert_eq!(copy.record.value.as_deref(), Some(&b"v"[..]));
}

#[test]
fn a_plain_copy_is_not_poison_for_an_earlier_failure_to_deserialise() {
    let headers = [
        ("kafka_dlt-original-topic", "orders"),
        (
            "kafka_dlt-exception-fqcn",
            "org.springframework.kafka.support.serializer.DeserializationException",
        ),
        ("redrive-failure-detail", "ConnectionError"),
    ];
    assert_eq!(copy(Some("v"), &headers[..2]).report.class, Class::Poison);
    assert_eq!(copy(Some("v"), &headers).report.class, Class::Transient);
}
