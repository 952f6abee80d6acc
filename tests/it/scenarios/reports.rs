//! The text, JSON and JUnit reports.

use std::fs;

use serde_json::{Value, json};

use super::{HTTP, Project, SEND, scripted};

const OUTAGE: [&str; 4] = [
    "{ handler = { status = 503, times = 1 } }",
    SEND,
    "{ wait = '2m' }",
    "{ expect = { calls = 1 } }",
];

#[test]
fn a_failure_shows_the_difference_and_the_timeline() {
    let expected = r#"FAIL  one
  at scenarios/one.toml:5
  calls: expected 1, found 2
  timeline of orders/0/0, key a:
              0s  sent
              0s  call: attempt 1
              0s  response: 503 Service Unavailable
              0s  outcome: retry at 1m (transient, http-503)
              1m  call: attempt 2
              1m  response: success, {"amount":5}
              1m  outcome: done
0 passed, 1 failed
"#;
    scripted("", &OUTAGE).assert(1, expected);
}

#[test]
fn json_has_one_line_for_each_scenario() {
    let project = Project::new(HTTP);
    project.scenario("a", &[SEND, "{ expect = { calls = 1 } }"]);
    let run = project.scenario("b", &OUTAGE).run(&["--output", "json"]);
    let lines = run.stdout.lines().map(serde_json::from_str);
    let lines: Vec<Value> = lines.collect::<Result<_, _>>().unwrap();
    let passed = json!({"name": "a", "file": "scenarios/a.toml", "passed": true});
    assert_eq!((run.code, lines.len(), &lines[0]), (1, 2, &passed));
    assert_eq!(lines[1]["passed"], false);
    assert_eq!(lines[1]["failure"]["line"], 5);
    assert_eq!(lines[1]["failure"]["timeline"][0]["event"], "sent");
}

#[test]
fn markup_and_control_characters_stay_text() {
    let scenario = r#"name = "<a> & \"b\" \u001b[2J \uFFFF"
        steps = [
          { send = { key = "k\nok    forged", text = "]]></failure>\u0000\u202E" } },
          { expect = { outputs = 0 } },
        ]"#;
    let project = Project::new(HTTP);
    let run = project
        .write("scenarios/one.toml", scenario)
        .run(&["--junit", "out.xml"]);
    run.assert(1, r"key k\nok    forged:");
    let xml = fs::read_to_string(project.0.path().join("out.xml")).unwrap();
    assert!(
        xml.contains(r#"tests="1" failures="1" errors="0""#),
        "{xml}"
    );
    assert!(
        xml.contains(r#"name="&lt;a&gt; &amp; &quot;b&quot; \u{1b}"#),
        "{xml}"
    );
    assert_eq!(xml.matches("</failure>").count(), 1);
    assert!(!xml.contains('\u{ffff}') && !xml.contains("]]>"), "{xml}");
    for text in [xml, run.stdout] {
        assert!(!text.contains(['\u{1b}', '\0', '\u{202e}']), "{text}");
    }
}

#[test]
fn junit_does_not_overwrite_a_scenario() {
    let project = Project::new(HTTP);
    project.scenario("one", &[SEND, "{ expect = { calls = 1 } }"]);
    let run = project.run(&["--junit", "scenarios/one.toml"]);
    run.assert(2, "named like a scenario");
    project.run(&[]).assert(0, "1 passed");
}

#[test]
fn masked_data_is_in_no_report() {
    const CARD: &str = "4111111111111111";
    let mask = "dead-letter.mask = ['card', 'pin']";
    for value in [
        format!("json = {{ card = '{CARD}', amount = 5 }}"),
        format!("text = 'card: {CARD}, which is not JSON'"),
    ] {
        let steps = [
            &format!("{{ handler = {{ status = 503, text = 'bad card {CARD}', times = 1 }} }}"),
            &format!("{{ send = {{ key = '{CARD}', {value}, headers = {{ pin = '987654' }} }} }}"),
            "{ wait = '2m' }",
            "{ expect = { outputs = [{ json = { card = '5500005555555559' }, headers = { pin = '1' } }] } }",
        ];
        let run = scripted(mask, &steps);
        run.assert(1, "response: 503");
        for secret in [CARD, "5500005555555559", "987654"] {
            assert!(!run.stdout.contains(secret), "{}", run.stdout);
        }
    }
}

#[test]
fn a_reason_that_cannot_be_checked_is_in_no_report_and_rules_still_match() {
    let keys = "dead-letter.mask = ['card']\n\
                failure = [{ header = { redrive-reason = 'bad-41112222' }, class = 'permanent' }]";
    let steps = [
        "{ handler = { status = 503, headers = { redrive-reason = 'bad-41112222' } } }",
        r#"{ send = { key = 'a', text = '{"card":["41112222"],}' } }"#,
        "{ expect = { dead-letters = [{ reason = 'other' }] } }",
    ];
    let run = scripted(keys, &steps);
    run.assert(1, "dead letter (permanent, http-503)");
    assert!(!run.stdout.contains("41112222"), "{}", run.stdout);
}

#[test]
fn a_key_header_is_masked_if_it_encodes_a_masked_field() {
    for (key, found) in [("zq", "***"), ("u-zq", "***"), ("open", "b3Blbg==")] {
        let steps = [
            &format!("{{ send = {{ key = '{key}', json = {{ pin = 'zq' }} }} }}"),
            "{ expect = { calls = [{ headers = { Redrive-Key = 'x' } }] } }",
        ];
        let run = scripted("dead-letter.mask = ['pin']", &steps);
        run.assert(1, &format!("expected x, found {found}\n"));
    }
}
