use super::*;
use crate::cli::check::tests::RULED;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

fn explained(topology: &str, question: &str, output: OutputFormat) -> String {
    let topology = Topology::compile(topology, "shop.toml", &Process).unwrap();
    let mut out = Vec::new();
    print(
        &question.parse().unwrap(),
        &topology.pipelines,
        output,
        &mut out,
    )
    .unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn text_output_shows_class_rule_and_timed_steps() {
    assert_eq!(
        explained(RULED, "status=429 retry-after=90", OutputFormat::Text),
        "\
pipeline payments
  class        throttled, reason http-429
  rule         1 (line 5): status 429 or 503 → throttled, tiers 1m 10m
  in place     not repeated
  attempt 1    at 0ms → retry.1m, waits 1m 30s
  attempt 2    at 1m 30s → retry.10m, waits 10m
  attempt 3    at 11m 30s → dead letter (exhausted)
"
    );
}

#[test]
fn json_output_shows_class_rule_and_timed_steps() {
    let printed: Value = explained(RULED, "status=500 attempt=3 elapsed=65", OutputFormat::Json)
        .parse()
        .unwrap();
    let expected = json!({
        "name": "payments", "outcome": "failure", "class": "transient", "reason": "http-500",
        "rule": { "number": 3, "line": 7 }, "verifies": false, "in_place": ["200ms", "400ms"], "repeats": false,
        "steps": [
            { "attempt": 3, "at": "65s", "to": "retry.10m", "wait": "10m" },
            { "attempt": 4, "at": "665s", "to": "dlq", "reason": "exhausted" },
        ],
    });
    assert_eq!(printed, json!({ "pipelines": [expected] }));
}

#[test]
fn every_part_of_the_argument_affects_the_explanation() {
    for (question, expected) in [
        ("success", "success      the record is done"),
        ("status=200 code=\"no funds\"", "success"),
        (
            "status=200 code=\"no funds\" header.X-Final=yes",
            "at 0ms → dead letter (declined)",
        ),
        (
            "status=400 header.redrive-reason=no-stock",
            "permanent, reason no-stock\n  rule         built-in",
        ),
        ("status=429 header.Retry-After=1h", "retry.10m, waits 1h"),
        (
            "status=429 retry-after=7195",
            "attempt 2    at 1h 59m 55s → dead letter (deadline)",
        ),
        ("status=429 retry-after=7196", "dead letter (exhausted)"),
        ("status=500 elapsed=3h", "not repeated"),
        ("status=408 retry-after=1", "not repeated"),
        (
            "timeout",
            "unknown, reason timeout\n  rule         built-in\n  verify",
        ),
        ("cut sent=true", "unknown, reason cut"),
        ("sent=false", "transient, reason connect"),
        (
            "stage=connect",
            "again after up to 200ms, then 400ms, within 10s",
        ),
        (
            "stage=decode",
            "no attempt   at 0ms → dead letter (decode-failed)",
        ),
        ("stage=verify status=200", "  applied  "),
        (
            "stage=verify status=200 code=51 header.x-final=yes",
            "dead letter (declined)",
        ),
        ("stage=verify status=404", "  not-applied  "),
        (
            "stage=verify status=202",
            "no attempt   at 0ms → retry.5s, waits 5s",
        ),
        (
            "stage=verify status=500",
            "unknown, reason http-500\n  rule         built-in",
        ),
        ("class=transient code=flaky", "impossible"),
    ] {
        let printed = explained(RULED, question, OutputFormat::Text);
        assert!(printed.contains(expected), "{question}\n{printed}");
    }
}

#[test]
fn a_handler_that_names_its_failures_is_explained_by_their_reason() {
    let topology = r#"edition = 2
app = "shop"
kafka.bootstrap = ["a:9092"]
[pipeline.stock]
source = "stock"
start = "latest"
handler.rust.name = "stock"
retry = { tiers = ["1s"], last-tier-repeats = 99, unknown = "dead-letter" }
failure = [{ code = "locked", class = "transient" }]"#;
    for (question, expected) in [
        (
            "class=permanent code=locked",
            "88 more\n  attempt 100  at 1m 39s → dead letter (exhausted)",
        ),
        (
            "class=unknown code=lost",
            "attempt 1    at 0ms → dead letter (lost)",
        ),
        ("stage=verify", "impossible"),
        ("stage=decode", "impossible"),
    ] {
        let printed = explained(topology, question, OutputFormat::Text);
        assert!(printed.contains(expected), "{question}\n{printed}");
    }
}

#[test]
fn parts_that_describe_no_call_are_refused() {
    for (question, expected) in [
        ("", "result is missing"),
        ("stage=response", "result is missing"),
        ("staus=429", "`staus` is unknown"),
        ("status=600", "`status` cannot be `600`"),
        ("status=429 status=500", "twice"),
        ("status=429 attempt=0", "`attempt` cannot be `0`"),
        ("status=429 retry-after=soon", "cannot be `soon`"),
        ("status=429 timeout", "does not go with"),
        ("status=429 sent=false", "`sent=true`"),
        ("timeout stage=connect", "`stage=send`"),
        ("timeout=false", "takes no value"),
        ("code=limit", "add status="),
        ("class=transient", "needs a `code`"),
        ("status=400 code=\"a b", "not closed"),
    ] {
        let printed = question.parse::<ExplainQuery>().unwrap_err().to_string();
        assert!(printed.contains(expected), "{question}\n{printed}");
    }
}

#[test]
fn a_record_that_is_too_old_for_its_next_attempt_expires() {
    let topology = RULED.replace("3d", "10m");
    let printed = explained(&topology, "status=429 retry-after=90", OutputFormat::Text);
    assert!(
        printed.ends_with("no attempt   at 11m 30s → dead letter (expired)\n"),
        "{printed}"
    );
}

#[test]
fn with_a_circuit_breaker_a_failed_connection_is_retried_until_the_deadline() {
    let topology = include_str!("../../../../topology/minimal.toml");
    let text = explained(
        &format!("{topology}deadline = '1h'"),
        "sent=false",
        OutputFormat::Text,
    );
    let expected = "  no attempt   at 0ms → retry.5s, waits 5s
  …            retried until the handler recovers
  no attempt   at 59m 30s → dead letter (deadline)
";
    assert!(text.ends_with(expected), "{text}");
    let without_breaker = format!("{topology}[defaults.limits]\nbreaker = 'off'");
    let text = explained(&without_breaker, "sent=false", OutputFormat::Text);
    assert!(text.ends_with("dead letter (exhausted)\n"), "{text}");
}

#[test]
fn a_503_repeats_the_last_tier_until_the_deadline() {
    let topology = include_str!("../../../../topology/minimal.toml");
    let topology = format!("{topology}deadline = '1h'");
    let text = explained(&topology, "status=503", OutputFormat::Text);
    let expected = "  attempt 3    at 1m 5s → retry.10m, waits 10m
  no attempt   at 11m 5s → retry.10m, waits 10m
  …            retried until the handler recovers
  no attempt   at 51m 5s → dead letter (deadline)
";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn an_expired_record_gets_no_call_but_is_still_verified() {
    let topology = RULED.replace("3d", "30s");
    for (question, end) in [
        (
            "status=500 elapsed=1m",
            "not repeated\n  no attempt   at 1m → dead letter (expired)\n",
        ),
        (
            "stage=verify status=500",
            "attempt 4    at 11m 5s → dead letter (exhausted)\n",
        ),
    ] {
        let printed = explained(&topology, question, OutputFormat::Text);
        assert!(printed.ends_with(end), "{question}\n{printed}");
    }
}

#[test]
fn connection_retries_end_at_the_expiry_or_the_deadline_however_many_they_are() {
    for (keys, end) in [
        (
            "retry.tiers = []\nexpires-after = '2h'",
            "2h 1s → dead letter (expired)",
        ),
        (
            "retry = { tiers = ['1ms'], deadline = '365d' }",
            "364d 23h 59m 30s → dead letter (deadline)",
        ),
    ] {
        let topology = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = 'a:9092'\n[pipeline.p]\nsource = 'in'\n\
             start = 'latest'\nhandler.http.url = 'http://a/'\n{keys}"
        );
        let printed = explained(&topology, "sent=false", OutputFormat::Text);
        assert!(printed.trim_end().ends_with(end), "{printed}");
    }
}

#[test]
fn a_record_expires_even_if_its_call_would_succeed() {
    let topology = RULED.replace("3d", "30m");
    let expired = "no attempt   at 1h → dead letter (expired)\n";
    for (question, end) in [
        ("success elapsed=1h", expired),
        ("success elapsed=30m", "the record is done\n"),
        ("stage=verify status=404 elapsed=1h", expired),
        ("stage=verify status=200 elapsed=1h", "as its result\n"),
    ] {
        let printed = explained(&topology, question, OutputFormat::Text);
        assert!(printed.ends_with(end), "{question}\n{printed}");
    }
}

#[test]
fn a_fraction_in_retry_after_is_rounded_up() {
    let printed = explained(RULED, "status=429 retry-after=3599.5", OutputFormat::Text);
    assert!(printed.contains("retry.10m, waits 1h"), "{printed}");
}
