use super::*;
use redrive_topology::environment::Unreadable;

/// An environment with one file and one variable.
struct FakeEnvironment(&'static str);

impl Environment for FakeEnvironment {
    fn variable(&self, name: &str) -> Result<String, Unreadable> {
        let known = (name == "KAFKA_PASSWORD").then(|| "hunter2".to_owned());
        known.ok_or_else(|| Unreadable {
            why: "it is not set".to_owned(),
        })
    }

    fn file(&self, path: &Path) -> Result<String, Unreadable> {
        let known = (path == Path::new("shop.toml")).then(|| self.0.to_owned());
        known.ok_or_else(|| Unreadable {
            why: "no such file".to_owned(),
        })
    }
}

const SHOP: &str = r#"
edition = 2
app = "shop"
kafka.bootstrap = ["a:9092", "b:9092"]
kafka.properties."sasl.password" = { env = "KAFKA_PASSWORD" }

[pipeline.payments]
source = "payments"
start = "latest"
output = "payments.applied"
handler.http = { url = "http://localhost/payments?key=hunter3", timeout = "2s" }
order = { guard = "latest", version = [{ header = "rev" }, { header = "at" }], stale-output = "payments.stale" }

[pipeline.payments.retry]
tiers = ["5s", "1m", "10m"]
last-tier-repeats = 3
deadline = "2h"
in-place = { executions = 3 }

[pipeline.audit]
source = "audit"
start = { group = "old" }
handler.passthrough = {}
decode = "json"
order = { key = { json = "/customer" }, co-partitioned = true, guard = "latest", version = { json = "/v" } }
retry = { tiers = ["1h"], last-tier-repeats = 100 }
"#;

fn checked(text: &'static str, output: OutputFormat) -> (CheckResult, String, String) {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let verdict = check(
        Path::new("shop.toml"),
        output,
        &PipelineArg::default(),
        &[],
        &FakeEnvironment(text),
        &mut stdout,
        &mut stderr,
    )
    .unwrap();
    (
        verdict,
        String::from_utf8(stdout).unwrap(),
        String::from_utf8(stderr).unwrap(),
    )
}

#[test]
fn the_limits_of_tenants_are_summarized() {
    let text = "edition = 2\napp = 'shop'\nkafka.bootstrap = 'a:9092'\n[pipeline.sync]\nsource = 'changes'\n\
                start = 'latest'\nhandler.passthrough = {}\nretry.tiers = []\n\
                tenants = { key = 'record-key', concurrency = 3, overrides.acme.concurrency = 9 }";
    let (_, stdout, stderr) = checked(text, OutputFormat::Text);
    let limits = "named by the key; each has rate off and concurrency 3, divided among the workers; overrides: 1";
    assert!(stdout.contains(limits), "{stdout}{stderr}");
}

#[test]
fn a_valid_topology_is_summarized_as_text() {
    let (verdict, stdout, stderr) = checked(SHOP, OutputFormat::Text);
    assert_eq!((verdict, stderr.as_str()), (CheckResult::Valid, ""));
    assert_eq!(
        stdout,
        "\
app shop, brokers a:9092 b:9092, probes and metrics at 0.0.0.0:9400

pipeline payments
  group        shop.payments, starts at latest
  handler      POST http://localhost/payments?***, timeout 2s, 10000 at a time at most (adaptive)
  source       payments
  retry.5s     shop.payments.retry.5s, kept 7d 5s, longer if unfinished
  retry.1m     shop.payments.retry.1m, kept 7d 1m, longer if unfinished
  retry.10m    shop.payments.retry.10m, kept 7d 10m, longer if unfinished
  dlq          shop.payments.dlq, kept 14d, longer if unfinished
  replay       shop.payments.replay, kept 7d, longer if unfinished
  state        shop.payments.state, compacted
  output       payments.applied
  stale-output payments.stale
  order        latest: by record key, versions in header rev or header at, conflicting values are dead-lettered
  ids          change in a failover that changes offsets; set `identity.operation-id`, or else `default-id = \"content\"`
  retries      5s → 1m → 10m ×3, then dead letter (exhausted)
  at most      6 attempts, 18 calls; 31m 5s of waiting, deadline 2h
  note         retries end after 31m 5s; `last-tier-repeats = \"until-deadline\"` continues them for 2h
  rule 1       status 401 or 403 or 404 or 405 or 409 or 415 → transient (retry.transient-statuses)
  unknown      retry
  crash-limit  5 starts without progress, then one record at a time
  breaker      opens when most keys fail, and closes when they succeed again; probes at least every 5s

pipeline audit
  group        shop.audit, starts at the offsets of group old
  handler      passthrough, failure rules: 0
  source       audit
  decode       json
  retry.1h     shop.audit.retry.1h, kept 7d 1h, longer if unfinished
  dlq          shop.audit.dlq, kept 14d, longer if unfinished
  replay       shop.audit.replay, kept 7d, longer if unfinished
  state        shop.audit.state, compacted
  order        latest: by `/customer` of the value, versions in `/v` of the value, conflicting values are dead-lettered
  ids          change in a failover that changes offsets; set `identity.operation-id`, or else `default-id = \"content\"`
  retries      1h ×24, then dead letter (deadline)
  at most      25 attempts, 25 calls; 1d of waiting, deadline 1d
  unknown      retry
  crash-limit  5 starts without progress, then one record at a time
  breaker      opens when most keys fail, and closes when they succeed again; probes at least every 5s

17 internal topics with 14P + 3 partitions, 4P + 1 of them compacted, for P partitions per source
"
    );
}

#[test]
fn a_timeout_that_is_longer_than_a_written_drain_time_gets_a_warning() {
    let warns = |text: String| {
        checked(text.leak(), OutputFormat::Text)
            .1
            .contains("is longer than `workers.drain`")
    };
    let slow = SHOP.replace("\"2s\"", "\"36s\"");
    let with_drain = |drain| {
        slow.replace(
            "app = \"shop\"",
            &format!("app = \"shop\"\ndefaults.workers.drain = '{drain}'"),
        )
    };
    assert!(warns(with_drain("35s")));
    assert!(!warns(with_drain("36s")));
    assert!(!warns(slow));
}

#[test]
fn a_placeholder_in_the_url_of_the_handler_gets_a_warning() {
    for (end, warns) in [
        ("/{key}", true),
        ("?tenant={header:tenant}", true),
        ("/{id}", true),
        ("?filter={}", false),
        ("", false),
    ] {
        let topology = SHOP.replace("?key=hunter3", end);
        let text = checked(topology.leak(), OutputFormat::Text).1;
        assert_eq!(text.contains("only in `routes`"), warns, "{text}");
    }
}

#[test]
fn a_valid_topology_is_printed_as_json_without_secrets() {
    let (verdict, stdout, _) = checked(SHOP, OutputFormat::Json);
    let printed: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(verdict, CheckResult::Valid);
    assert_eq!(printed["valid"], true);
    assert_eq!(printed["properties"]["sasl.password"], "***");
    assert_eq!(
        printed["pipelines"][0]["lanes"][1],
        json!({ "lane": "retry.5s", "topic": "shop.payments.retry.5s", "delay": "5s", "retention": "604805s" })
    );
    assert_eq!(
        printed["pipelines"][0]["ladder"],
        json!({
            "waits": ["5s", "1m", "10m", "10m", "10m"], "attempts": 6, "executions": 18,
            "longest_wait": "1865s", "deadline": "2h", "ended_by": "exhausted",
        })
    );
    assert_eq!(
        printed["pipelines"][0]["order"],
        json!({
            "mode": "latest", "key": "record-key", "guard": "latest", "version": [{ "header": "rev" }, { "header": "at" }],
            "equal": "conflict", "tombstone_without_version": "dead-letter", "while_retrying": "overtake",
        })
    );
    assert_eq!(printed["pipelines"][0]["stale_output"], "payments.stale");
    let order = &printed["pipelines"][1]["order"];
    assert_eq!(
        [&order["key"], &order["version"][0]],
        [&json!({ "json": "/customer" }), &json!({ "json": "/v" })]
    );
    assert_eq!(
        [
            &printed["pipelines"][0]["decode"],
            &printed["pipelines"][1]["decode"]
        ],
        ["bytes", "json"]
    );
    assert!(!stdout.contains("hunter"), "{stdout}");
}

#[test]
fn problems_go_to_stderr_and_in_json_to_stdout_too() {
    let (verdict, stdout, stderr) = checked("edition = 2\napp = 5", OutputFormat::Text);
    assert_eq!((verdict, stdout.as_str()), (CheckResult::Invalid, ""));
    assert!(stderr.starts_with("error[missing-key]"), "{stderr}");
    assert!(stderr.ends_with("`shop.toml` has 3 problems\n"), "{stderr}");

    let (verdict, stdout, stderr) = checked("edition = 2\napp = 5", OutputFormat::Json);
    let printed: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(
        (verdict, &printed["valid"]),
        (CheckResult::Invalid, &json!(false))
    );
    assert_eq!(printed["diagnostics"][2]["code"], "wrong-type");
    assert!(stderr.contains("error[wrong-type]"));
}

#[test]
fn a_missing_file_is_reported_as_unreadable() {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let verdict = check(
        Path::new("no.toml"),
        OutputFormat::Text,
        &PipelineArg::default(),
        &[],
        &FakeEnvironment(""),
        &mut stdout,
        &mut stderr,
    )
    .unwrap();
    assert_eq!(verdict, CheckResult::Invalid);
    assert!(
        String::from_utf8(stderr)
            .unwrap()
            .contains("error[file-unreadable]: file `no.toml` cannot be read")
    );
}

#[test]
fn durations_are_formatted_with_all_units() {
    let format_all_units = [0, 5, 1_000, 90_061_001, 86_400_000]
        .map(|millis| format_all_units(Duration::from_millis(millis)));
    assert_eq!(
        format_all_units,
        ["0ms", "5ms", "1s", "1d 1h 1m 1s 1ms", "1d"]
    );
}

#[test]
fn forget_after_with_the_contiguous_guard_gets_a_warning() {
    const FORGETS: &str = r#"
edition = 2
app = "shop"
kafka.bootstrap = ["a:9092"]
[pipeline.orders]
source = "orders"
start = "latest"
handler.passthrough = {}
retry.tiers = ["5s"]
order = { guard = "contiguous", version = { header = "rev" }, gap-timeout = "1m", first = 1, forget-after = "30d" }
"#;
    for (output, words) in [
        (OutputFormat::Text, "forgets      a key 30d after"),
        (OutputFormat::Json, r#""forget_after": "30d""#),
    ] {
        let mut printed = Vec::new();
        check(
            Path::new("shop.toml"),
            output,
            &PipelineArg::default(),
            &[],
            &FakeEnvironment(FORGETS),
            &mut printed,
            &mut std::io::stderr(),
        )
        .unwrap();
        let printed = String::from_utf8(printed).unwrap();
        assert!(
            printed.contains(words) && printed.contains("waits for version 1 again"),
            "{printed}"
        );
    }
}

pub(super) const RULED: &str = r#"edition = 2
app = "shop"
[pipeline.payments]
failure = [
  { status = [429, 503], class = "throttled", tiers = ["1m", "10m"] },
  { code = ["no funds", 51], header.X-Final = "yes", class = "permanent", reason = "declined" },
  { status = "5xx", stage = "response", sent = true, class = "transient" },
]
source = "payments"
start = "latest"
decode = "json"
due.header = "deliver-at"
expires-after = "3d"
handler.http = { url = "http://a/", timeout = "5s", code = "/code", verify.url = "http://a/{operation-id}?key=hunter3", verify.not-applied = 404 }
order = { guard = "contiguous", version.header = "rev", gap-timeout = "1m" }
retry = { tiers = ["5s", "1m", "10m"], deadline = "2h", in-place.executions = 3, crash-limit = "off" }
limits = { rate = "900/s", group = "bank", site-share = 0.07, breaker.counts = "failures", flood = "100/m" }
[kafka]
bootstrap = ["a:9092"]
"#;

#[test]
fn the_failure_policy_is_printed_as_text_with_warnings() {
    let (_, stdout, stderr) = checked(RULED, OutputFormat::Text);
    let policy = "
  rule 1       status 429 or 503 → throttled, tiers 1m 10m (line 5)
  rule 2       code no funds or 51, header x-final: yes → permanent, reason declined (line 6)
  rule 3       stage response, sent true, status 5xx → transient (line 7)
  rule 4       status 401 or 403 or 404 or 405 or 409 or 415 → transient (retry.transient-statuses)
  code         `/code` of the response
  unknown      verify
  verify       GET http://a/{operation-id}?***, timeout 5s; applied [200, 204], not-applied [404], pending [202]
  due          at the time in header deliver-at
  expires      3d after the record's timestamp
  crash-limit  off
  rate         900/1s for group bank together, 7% of it at this site
  shares       new 70, retry 20, replay 10
  breaker      opens when 50% of at least 20 calls in 30s fail, probes every 5s
  flood        stops at more than 100 dead letters in 1m
  warning      a version that waits for its `due` time does not hold a gap open";
    for expected in [
        policy,
        "any `%2F` in a path",
        "repeated after http-502 (rule 3), http-504 (rule 3):",
    ] {
        assert!(stdout.contains(expected), "{stdout}{stderr}");
    }
}

#[test]
fn settings_that_suit_source_topics_badly_get_a_warning() {
    macro_rules! topology {
        ($setting:literal) => {
            concat!(
                "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n",
                "[pipeline.orders]\nsources = ['db.*']\nstart = 'earliest'\nretry.tiers = ['1m']\n",
                "handler.http.url = 'http://localhost:8080'\n",
                $setting
            )
        };
    }
    let contiguous =
        topology!("order = { guard = 'contiguous', version.header = 'rev', gap-timeout = '1m' }");
    let (_, usual, _) = checked(topology!(""), OutputFormat::Text);
    for (text, warning) in [
        (
            topology!("workers.commit-order = 'partition'"),
            "delays the other topics",
        ),
        (contiguous, "the copier can be behind"),
    ] {
        let (_, stdout, stderr) = checked(text, OutputFormat::Text);
        assert!(stdout.contains(warning), "{stdout}{stderr}");
        assert!(usual.contains("db.*") && !usual.contains(warning));
    }
}

#[test]
fn the_failure_policy_is_printed_as_json_without_secrets() {
    let (_, stdout, _) = checked(RULED, OutputFormat::Json);
    let printed: Value = serde_json::from_str(&stdout).unwrap();
    for (place, expected) in [
        ("/failure/rules/0/tiers", json!(["1m", "10m"])),
        ("/failure/rules/1/header", json!({ "x-final": "yes" })),
        ("/failure/rules/2/status", json!(["5xx"])),
        ("/failure/verify/not_applied", json!([404])),
        ("/failure/expires_after", json!("3d")),
        ("/failure/crash_limit", Value::Null),
        ("/due/header", json!("deliver-at")),
        ("/limits/rate", json!("900/1s")),
        (
            "/limits/breaker",
            json!({ "uses_thresholds": true, "failing": 0.5, "over": "30s", "min": 20, "probe_every": "5s" }),
        ),
    ] {
        assert_eq!(
            printed["pipelines"][0].pointer(place),
            Some(&expected),
            "{place}"
        );
    }
    assert!(!stdout.contains("hunter"), "{stdout}");
}

#[test]
fn the_memory_budget_is_printed_and_has_a_minimum() {
    let with_budget = |size| format!("memory-budget = \"{size}\"{SHOP}").leak();
    let (_, text, _) = checked(with_budget("0.25GiB"), OutputFormat::Text);
    assert!(text.contains("memory budget 256MiB per process"), "{text}");
    let (_, json, _) = checked(with_budget("256MiB"), OutputFormat::Json);
    assert!(
        json.contains(r#""memory_budget_bytes": 268435456"#),
        "{json}"
    );
    let (_, _, errors) = checked(with_budget("1MiB"), OutputFormat::Text);
    assert!(errors.contains("from `64MiB` to `1024GiB`"), "{errors}");
}

#[test]
fn the_summary_shows_whether_ids_survive_a_failover() {
    for (identity, basis, survives) in [
        ("default-id = 'unique'", "position", false),
        ("default-id = 'content'", "content", true),
        ("event-id.header = 'id'", "event-id", false),
        (
            "event-id.header = 'id', default-id = 'content'",
            "content",
            true,
        ),
        ("operation-id.header = 'id'", "operation-id", true),
    ] {
        let text = format!("{SHOP}identity = {{ {identity} }}").leak();
        let (_, stdout, _) = checked(text, OutputFormat::Json);
        let printed: Value = serde_json::from_str(&stdout).unwrap();
        let expected = json!({ "basis": basis, "survive_failover": survives });
        assert_eq!(printed["pipelines"][1]["ids"], expected, "{identity}");
    }
}

fn checked_with(keys: &str, output: OutputFormat) -> String {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'a:9092'\n[pipeline.p]\nsource = 'in'\nstart = 'latest'\n\
         handler.http.url = 'http://localhost'\nretry.tiers = ['5s']\n{keys}"
    );
    let (verdict, stdout, stderr) = checked(text.leak(), output);
    assert_eq!(verdict, CheckResult::Valid, "{stderr}");
    stdout
}

#[test]
fn the_mode_of_every_pipeline_is_printed() {
    for (keys, mode) in [("", "key"), ("order = 'none'", "none")] {
        let text = checked_with(keys, OutputFormat::Text);
        assert!(
            text.contains(&format!(" {mode}: by record key, ")),
            "{text}"
        );
        let json: Value = serde_json::from_str(&checked_with(keys, OutputFormat::Json)).unwrap();
        assert_eq!(json["pipelines"][0]["order"]["mode"], mode);
    }
}

#[test]
fn the_strict_guard_is_described_with_its_effect_on_delays() {
    let keys = "order.guard = 'strict'\ndue.header = 'at'";
    let text = checked_with(keys, OutputFormat::Text);
    for part in ["a dead letter stops its key", "a delayed record holds"] {
        assert!(text.contains(part), "{text}");
    }
    let json: Value = serde_json::from_str(&checked_with(keys, OutputFormat::Json)).unwrap();
    assert_eq!(
        json["pipelines"][0]["order"],
        json!({ "mode": "strict", "key": "record-key", "guard": "strict", "while_retrying": "park", "held_bytes": 64 << 20 })
    );
}

#[test]
fn only_the_latest_guard_warns_that_a_later_record_cancels_a_delayed_one() {
    let latest = "order = { guard = 'latest', version = 'offset', while-retrying = 'park' }";
    for (order, due, warns) in [
        (latest, "{ header = 'at' }", true),
        (latest, "'off'", false),
        ("order.guard = 'strict'", "{ header = 'at' }", false),
    ] {
        let text = checked_with(&format!("{order}\ndue = {due}"), OutputFormat::Text);
        assert_eq!(
            text.contains("a later record of a key cancels"),
            warns,
            "{text}"
        );
    }
}

#[test]
fn the_strict_guard_is_a_safe_order_for_debezium() {
    for (order, warns) in [
        ("while-retrying = 'overtake'", true),
        ("guard = 'strict'", false),
    ] {
        let keys = format!("decode = 'json'\nunwrap = 'debezium'\norder.{order}");
        let text = checked_with(&keys, OutputFormat::Text);
        assert_eq!(text.contains("unchanged large columns"), warns, "{text}");
    }
}
