//! Keys and values as users of other tools guess them.

use super::Given;
use crate::code::Code;
use crate::diagnostic::Diagnostic;
use crate::model::Topology;

const BASE: &str = "edition = 2\napp = 'shop'\n[kafka]\nbootstrap = 'k:1'\n[pipeline.p]\nsource = 'in'\n\
                    start = 'latest'\nhandler.http.url = 'http://h/'\nretry.tiers = ['5s']\n";

/// The key that the guess replaces or, after `+`, follows; the guess; and the line to write.
#[rustfmt::skip]
const GUESSES: &[(&str, &str, &str)] = &[
    ("source", "topic = 'orders'", r#"source = "orders""#),
    ("source", "topics = ['a', 'b']", r#"sources = ["a", "b"]"#),
    ("source", "source = ['a', 'b']", r#"sources = ["a", "b"]"#),
    ("source", "source = { topic = 'a' }", r#"source = "a""#),
    ("source", "input.kafka.topics = ['a']", r#"source = "a""#),
    ("source", "source = '${A}'", r#"source = { env = "A" }"#),
    ("source", "source = '${UNSET:-in}'", r#"source = { env = "UNSET", default = "in" }"#),
    ("source", "inputTopic = '${env:A}'", r#"source = { env = "A" }"#),
    ("start", "auto-offset-reset = 'earliest'", r#"start = "earliest""#),
    ("handler", "handler = 'http://h/x'", r#"handler.http.url = "http://h/x""#),
    ("handler", "url = 'http://h/x'", r#"handler.http.url = "http://h/x""#),
    ("handler", "handler.url = 'http://h/x'", r#"handler.http.url = "http://h/x""#),
    ("retry", "retry = ['1s', '1m']", r#"retry.tiers = ["1s", "1m"]"#),
    ("retry", "retry.tiers = '1m'", r#"retry.tiers = ["1m"]"#),
    ("retry", "retries = 3", r#"retry.tiers = ["5s", "1m", "10m"]"#),
    ("bootstrap", "bootstrapServers = 'k:2'", r#"bootstrap = "k:2""#),
    ("app", "name = 'shop'", r#"app = "shop""#),
    ("+app", "log_level = 'debug'", r#"log.level = "debug""#),
    ("+bootstrap", "client_id = 'c'", r#"properties."client.id" = "c""#),
    ("+bootstrap", "timeout = '5s'", r#"handler.http.timeout = "5s""#),
    ("+start", "ordering = 'strict'", r#"order = "strict""#),
    ("+start", "ordering = true", r#"order = "key""#),
    ("+start", "ordering = false", r#"order = "none""#),
    ("+start", "order = false", r#"order = "none""#),
    ("+start", "ordered = 'off'", r#"order = "none""#),
    ("+start", "timeout = '5s'", r#"handler.http.timeout = "5s""#),
    ("+start", "timeoutMs = 500", r#"handler.http.timeout = "500ms""#),
    ("+start", "concurrency = 8", "handler.http.concurrency = 8"),
    ("+start", "concurency = 8", "handler.http.concurrency = 8"),
    ("+start", "dlq = 'dead'", r#"topics.names.dlq = "dead""#),
    ("+start", "dead-letter.topic = 'dead'", r#"topics.names.dlq = "dead""#),
    ("+start", "idempotency_key = 'id'", r#"identity.operation-id = { header = "id" }"#),
    ("+start", "retry.decode = 'json'", r#"decode = "json""#),
    ("+start", "token = 'hunter2'", r#"handler.http.token = { env = "TOKEN" }"#),
    ("+start", "handler.http.headers.token = 'Bearer ${A}'", r#"token = { env = "TOKEN" }"#),
];

fn file(key: &str, guess: &str) -> String {
    let start = key.trim_start_matches('+');
    let line = BASE.lines().find(|line| line.starts_with(start)).unwrap();
    if key.starts_with('+') {
        BASE.replace(line, &format!("{line}\n{guess}"))
    } else {
        BASE.replace(line, guess)
    }
}

fn only_problem(text: &str) -> Diagnostic {
    let problems = Topology::compile(text, "f", &Given).unwrap_err();
    assert_eq!(problems.iter().count(), 1, "{problems}");
    problems.iter().next().unwrap().clone()
}

/// Replaces `guess` as `hint` says.
fn corrected(text: &str, guess: &str, hint: &str) -> String {
    let parts: Vec<_> = hint.split('`').collect();
    let line = parts[1];
    let rest = text.replace(&format!("{guess}\n"), "");
    if parts[2] == " under " {
        rest.replace(parts[3], &format!("{}\n{line}", parts[3]))
    } else if parts[2].starts_with(" before the first table") {
        format!("{line}\n{rest}")
    } else {
        let (key, _) = line.split_once(" = ").unwrap();
        let (tables, _) = guess.split_once(&format!("{key} = ")).unwrap();
        text.replace(guess, &format!("{tables}{line}"))
    }
}

#[test]
fn a_guess_is_one_problem_whose_line_compiles() {
    for (key, guess, line) in GUESSES {
        let text = file(key, guess);
        let hint = only_problem(&text).hint.unwrap_or_default();
        assert!(
            hint.starts_with(&format!("write `{line}`")),
            "{guess}: {hint}"
        );
        if let Err(problems) = Topology::compile(&corrected(&text, guess, &hint), "f", &Given) {
            panic!("{guess}: {problems}");
        }
    }
}

#[test]
fn the_line_goes_under_the_header_of_the_handler_that_the_file_has() {
    let text = file("handler", "timeout = '5s'");
    for (kind, key) in [("http", "url = 'http://h/'"), ("rust", "name = 'h'")] {
        let header = format!("[pipeline.p.handler.{kind}]");
        let hint = only_problem(&format!("{text}{header}\n{key}\n")).hint;
        assert_eq!(
            hint,
            Some(format!("write `timeout = \"5s\"` under `{header}`"))
        );
    }
}

#[test]
fn a_list_of_pipelines_gets_the_header_to_write() {
    for (guess, start) in [
        (
            "[[pipeline]]\nname = 'pay'",
            "write `[pipeline.pay]` instead of `[[pipeline]]`, and remove `name`:",
        ),
        (
            "[[pipelines]]",
            "write `[pipeline.NAME]` instead of `[[pipelines]]`:",
        ),
    ] {
        let problem = only_problem(&BASE.replace("[pipeline.p]", guess));
        let hint = problem.hint.unwrap_or_default();
        assert!(hint.starts_with(start), "{guess}: {hint}");
    }
}

fn hint_for(key: &str, guess: &str) -> String {
    only_problem(&file(key, guess)).hint.unwrap_or_default()
}

#[test]
fn a_path_as_idempotency_key_gets_the_json_form() {
    for (value, pointer) in [
        ("'$.id'", "/id"),
        ("'/id'", "/id"),
        (r#""$.items[0]['a/b']""#, "/items/0/a~1b"),
        ("'$..id'", "/…"),
        ("{ json = '/id' }", "/id"),
        ("{ json = '$.id' }", "/id"),
    ] {
        let line = format!(r#"identity.operation-id = {{ json = "{pointer}" }}"#);
        assert_eq!(
            hint_for("+start", &format!("idempotency_key = {value}")),
            format!("write `{line}` under `[pipeline.p]`")
        );
    }
}

#[test]
fn a_guess_with_several_meanings_gets_each() {
    for (guess, end) in [
        (
            "idempotency_key = 'id'",
            r#"`{ json = "/id" }` or `{ avro = "id" }`)"#,
        ),
        (
            "retry.timeout = '5m'",
            r#", or write `handler.http.timeout = "5m"` under `[pipeline.p]`"#,
        ),
    ] {
        let hint = hint_for("+start", guess);
        assert!(hint.ends_with(end), "{guess}: {hint}");
    }
}

#[test]
fn a_switch_for_dead_letters_is_to_be_removed() {
    for guess in [
        "dlq = true",
        "dlq = false",
        "dlq = 'off'",
        "dlq.enabled = true",
        "enableDlq = true",
        "dead-letter = false",
        "dead-letter.enabled = false",
    ] {
        let expected = "dead letters are always on: remove the key";
        assert_eq!(hint_for("+start", guess), expected, "{guess}");
    }
}

#[test]
fn a_quoted_path_is_to_lose_its_quotes() {
    let rule = "a quoted key is one key: write `retry.tiers` without the quotes, or nest it";
    let guess = "'retry.tiers' = ['1s']";
    assert_eq!(hint_for("retry", guess), rule);
    for key in ["+start", "+retry"] {
        let expected = format!("{rule}, and merge it with the other `tiers`");
        assert_eq!(hint_for(key, guess), expected);
    }
}

#[test]
fn a_guess_does_not_hide_another_mistake() {
    let text = file("source", "topic = 'in'").replace("start = 'latest'\n", "");
    let problems = Topology::compile(&text, "f", &Given).unwrap_err();
    let codes: Vec<_> = problems.iter().map(|problem| problem.code).collect();
    assert_eq!(codes, [Code::MissingKey, Code::UnknownKey]);
}

#[test]
fn the_secret_of_a_guess_is_not_shown() {
    for (key, guess) in [
        ("+bootstrap", "sasl_password = 'hunter2'"),
        ("+start", "apiKey = 'hunter2'"),
        ("+start", "token = { env = 'TOKEN', default = 'hunter2' }"),
        ("+start", "headers = { Authorization = 'hunter2' }"),
        ("+start", "handler.http.token = '${TOKEN:-hunter2}'"),
        ("handler", "handler = 'http://me:hunter2@h/'"),
        ("handler", "endpoint = 'http://h/?code=hunter2'"),
    ] {
        let shown = only_problem(&file(key, guess)).to_string();
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn a_dollar_sign_that_starts_no_variable_is_text() {
    for line in [
        "handler.http.routes = [{ url = '/price/${key}' }]",
        "handler.http.headers.price = '$5 {each}'",
        "handler.http.headers.form = { env = 'UNSET', default = '${x}' }",
    ] {
        Topology::compile(&file("+start", line), "f", &Given).unwrap();
    }
}
