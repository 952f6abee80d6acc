//! Tests of the stored formats and of malformed requests.

use std::time::Duration;

use bytes::Bytes;

use super::*;
use crate::operator::case::{Change, State};
use crate::record::Record;
use crate::record::position::{Offset, OffsetRange, Origin, Partition, TopicName, WriterId};
use crate::state::guard::Version;
use crate::time::Timestamp;

/// Format 1 of a response. Released: never change these bytes.
const ANSWER: &[u8] =
    b"\x01{\"at\":1700000000000,\"result\":\"refused\",\"words\":\"no\",\"writer\":\"00000000000000ab\"}";
/// The key of the response to `0-18bcfe56800-7`.
const ANSWER_KEY: &[u8] = b"\0\0\0\x01a\0\0\0\x0f0-18bcfe56800-7";
/// Version 1 of a request. Released: never change these bytes.
const REQUEST: &str = r#"{"arguments":{"ranges":["orders/0/10-20","shop.orders.retry.5s/0/3-4"]},"at":1700000000000,"by":"ada","command":"accept-repeats","ticket":"OPS-1","version":1}"#;

/// Version 1 of a `skip-versions` request.
const SKIP: &str = r#"{"arguments":{"key":"YQD/","to":-7},"at":1700000000000,"by":"ada","command":"skip-versions","ticket":null,"version":1}"#;

fn range(topic: &str, from: i64, to: i64) -> OffsetRange {
    OffsetRange {
        topic: TopicName::new(topic),
        partition: Partition(0),
        from: Offset(from),
        to: Offset(to),
    }
}

fn request() -> Request {
    Request {
        id: "0-18bcfe56800-7".parse().unwrap(),
        by: "ada".to_owned(),
        at: Timestamp::from_millis(1_700_000_000_000),
        ticket: Some("OPS-1".to_owned()),
        command: Command::AcceptRepeats(vec![
            range("orders", 10, 20),
            range("shop.orders.retry.5s", 3, 4),
        ]),
    }
}

fn record(key: Option<&[u8]>, value: Option<&[u8]>) -> Record {
    Record {
        offset: Offset(17),
        timestamp: Timestamp::from_millis(0),
        key: key.map(Bytes::copy_from_slice),
        value: value.map(Bytes::copy_from_slice),
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

/// Parses a request that must be rejected, and returns its metadata and error message.
fn refused(value: &str) -> (Head, String) {
    let (head, command) = read(&record(Some(b"id-1"), Some(value.as_bytes())));
    (head, command.expect_err(value).to_string())
}

#[test]
fn a_request_round_trips_in_the_released_format() {
    let request = request();
    assert_eq!(request.value(), REQUEST);
    let (head, command) = read(&record(Some(&request.key()), Some(REQUEST.as_bytes())));
    assert_eq!(command, Ok(request.command));
    assert_eq!(head.id, Some(request.id));
    assert_eq!(
        (head.by.as_deref(), head.ticket.as_deref()),
        (Some("ada"), Some("OPS-1"))
    );
    assert_eq!(head.at, Some(request.at));
    let words = "accept-repeats orders/0/10-20 shop.orders.retry.5s/0/3-4";
    assert_eq!(head.command.as_deref(), Some(words));
}

#[test]
fn commands_about_cases_tenants_and_waiting_records_are_read_back() {
    let changes = [
        Change::Claim(Duration::from_secs(60)),
        Change::Release,
        Change::Close(State::WontFix, "why".to_owned()),
        Change::Reopen,
    ];
    let opened = Timestamp::from_millis(5);
    let of_cases = changes.map(|change| Command::Case {
        id: "t/0/7#2".parse().unwrap(),
        seen: 3,
        opened,
        change,
    });
    let lane = "retry.5s".to_owned();
    let offset = Offset(9);
    let of_tiers = [
        Command::Expedite {
            lane: lane.clone(),
            offset,
        },
        Command::Cancel { lane, offset },
    ];
    let of_tenants = [
        Command::PauseTenant("acme".into()),
        Command::ResumeTenant("".into()),
    ];
    for command in of_cases.into_iter().chain(of_tenants).chain(of_tiers) {
        let asked = Request {
            command,
            ..request()
        };
        assert_eq!(
            read(&record(Some(&asked.key()), Some(&asked.value()))).1,
            Ok(asked.command)
        );
    }
}

#[test]
fn a_backlog_is_given_up_only_with_a_close_or_a_cancel_and_under_a_name_of_its_own() {
    let of_case = |change| Command::Case {
        id: "t/0/7#2".parse().unwrap(),
        seen: 3,
        opened: Timestamp::from_millis(5),
        change,
    };
    let cancel = Command::Cancel {
        lane: "retry.5s".to_owned(),
        offset: Offset(9),
    };
    let close = of_case(Change::Close(State::WontFix, "why".to_owned()));
    let others = [of_case(Change::Reopen), Command::Pause];
    let valid = [close, cancel].map(|head| (head, true));
    for (head, is_valid) in valid.into_iter().chain(others.map(|head| (head, false))) {
        let asked = Request {
            command: head.with_backlog(Bytes::from_static(b"secret\xff")),
            ..request()
        };
        assert_eq!(asked.command.word(), "dead-letter-backlog");
        assert!(!asked.command.to_string().contains("secret"));
        let found = read(&record(Some(&asked.key()), Some(&asked.value()))).1;
        assert_eq!(found.ok(), is_valid.then_some(asked.command));
    }
}

#[test]
fn a_skip_carries_keys_of_any_bytes() {
    let command = Command::SkipVersions {
        key: Bytes::from_static(b"a\0\xff"),
        to: Version(-7),
    };
    let skip = Request {
        command,
        ticket: None,
        ..request()
    };
    assert_eq!(skip.value(), SKIP);
    let (head, command) = read(&record(Some(&skip.key()), Some(SKIP.as_bytes())));
    assert_eq!(command, Ok(skip.command));
    assert_eq!(
        head.command.as_deref(),
        Some("skip-versions `a\\x00\\xff` to -7")
    );
}

#[test]
fn an_answer_round_trips_in_the_released_format() {
    let refusal = Refusal::Declined {
        why: "no".to_owned(),
    };
    let answer = Answer::new(
        Err(refusal),
        Timestamp::from_millis(1_700_000_000_000),
        WriterId(0xab),
    );
    let id: RequestId = "0-18bcfe56800-7".parse().unwrap();
    assert_eq!(answer.to_bytes(), ANSWER);
    assert_eq!(Answer::key(&id), ANSWER_KEY);
    assert_eq!(
        Answer::read(ANSWER_KEY, Some(ANSWER)),
        Some((id.clone(), Ok(answer)))
    );
    assert_eq!(Answer::read(ANSWER_KEY, None), None, "deleted");
    let newer = Some((
        id.clone(),
        Err(BadAnswer {
            id: id.clone(),
            format: 2,
        }),
    ));
    assert_eq!(Answer::read(ANSWER_KEY, Some(b"\x02?")), newer);
    let cut = Some((id.clone(), Err(BadAnswer { id, format: 1 })));
    assert_eq!(
        Answer::read(ANSWER_KEY, Some(&ANSWER[..ANSWER.len() - 1])),
        cut
    );
}

#[test]
fn the_resume_of_a_tenant_that_was_not_paused_keeps_its_released_text() {
    let applied = Applied::TenantNotPaused(Partition(3));
    let stored = Answer::new(Ok(applied), Timestamp::from_millis(0), WriterId(1)).to_bytes();
    let read = Answer::read(ANSWER_KEY, Some(&stored)).unwrap().1.unwrap();
    assert_eq!(read.decision, Decision::TenantNotPaused);
    assert_eq!(read.decision.status(), RequestStatus::Obeyed);
    assert_eq!(read.message, "this tenant was not paused in task `3`");
}

#[test]
fn other_entries_of_the_cases_topic_are_skipped() {
    for key in [
        &b""[..],
        b"a",
        b"\0\0\0\x01c\0\0\0\x01x",
        b"\0\0\0\x01a",
        b"\0\0\0\x01a\0\0\0\x01!",
        b"\xff\xff\xff\xffa",
    ] {
        assert_eq!(Answer::read(key, Some(ANSWER)), None, "{key:?}");
    }
}

#[test]
fn a_command_of_a_newer_version_is_rejected_and_keeps_its_operator() {
    let (head, words) = refused(r#"{"version":2,"by":"ada","command":"claim","what":{}}"#);
    assert!(
        words.contains("version `2`") && words.contains("older"),
        "{words}"
    );
    assert_eq!(
        (head.by.as_deref(), head.command.as_deref()),
        (Some("ada"), Some("claim"))
    );
    let (_, words) = refused(r#"{"version":1,"by":"ada","command":"fly"}"#);
    assert!(
        words.contains("`fly`") && words.contains("older"),
        "{words}"
    );
}

#[test]
fn an_incomplete_request_is_rejected_naming_the_missing_field() {
    for (value, lacks) in [
        ("", "JSON"),
        ("[]", "JSON"),
        ("{", "JSON"),
        ("{}", "version"),
        (r#"{"version":"1"}"#, "version"),
        (r#"{"version":1}"#, "by"),
        (r#"{"version":1,"by":""}"#, "by"),
        (r#"{"version":1,"by":"ada"}"#, "command"),
        (
            r#"{"version":1,"by":"ada","command":"accept-repeats"}"#,
            "ranges",
        ),
        (
            r#"{"version":1,"by":"ada","command":"accept-repeats","arguments":{"ranges":[]}}"#,
            "ranges",
        ),
        (
            r#"{"version":1,"by":"ada","command":"accept-repeats","arguments":{"ranges":[7]}}"#,
            "range",
        ),
        (
            r#"{"version":1,"by":"ada","command":"skip-versions","arguments":{"to":7}}"#,
            "`key`",
        ),
        (
            r#"{"version":1,"by":"ada","command":"skip-versions","arguments":{"key":"%","to":7}}"#,
            "base64",
        ),
        (
            r#"{"version":1,"by":"ada","command":"skip-versions","arguments":{"key":"YQ=="}}"#,
            "`to`",
        ),
        (
            r#"{"version":1,"by":"ada","command":"skip-versions","arguments":{"key":"YQ==","to":1.5}}"#,
            "`to`",
        ),
        (
            r#"{"version":1,"by":"ada","command":"accept-repeats","arguments":{"ranges":["orders/0"]}}"#,
            "orders/0",
        ),
    ] {
        let (head, words) = refused(value);
        assert!(words.contains(lacks), "{value}: {words}");
        assert!(head.id.is_some(), "{value}: the client must get a response");
    }
}

#[test]
fn junk_is_rejected_with_a_small_audit_record() {
    let long = vec![b'['; 1 << 20];
    let deep = vec![b'['; 100_000];
    let mut junk = vec![
        record(None, None),
        record(None, Some(b"\xff\xfe")),
        record(Some(b"\xff"), Some(REQUEST.as_bytes())),
    ];
    junk.extend([&long, &deep].map(|value| record(Some(&long), Some(value))));
    let names = format!(
        r#"{{"version":9,"by":"{0}","ticket":"{0}","command":"{0}\u001b[2J"}}"#,
        "é".repeat(60_000)
    );
    junk.push(record(Some(b"id-1"), Some(names.as_bytes())));
    for record in junk {
        let (head, command) = read(&record);
        let origin = Origin {
            topic: TopicName::new("c"),
            partition: Partition(0),
            offset: Offset(17),
        };
        let answer = Answer::new(
            command.map(|_| Applied::Done(String::new())),
            Timestamp::from_millis(0),
            WriterId(1),
        );
        assert_eq!(answer.decision.status(), RequestStatus::Refused);
        let audit = Reply {
            head,
            origin,
            answer,
            trace: Trace::Audit,
            closes_task: false,
            given_up: None,
        }
        .audit("orders");
        assert!(audit.len() < 8_000, "{} bytes", audit.len());
        let line: serde_json::Value = serde_json::from_slice(&audit).unwrap();
        assert_eq!(
            (&line["result"], &line["asked-in"]),
            (&"refused".into(), &"c/0/17".into())
        );
        assert!(!audit.contains(&0x1b) && !String::from_utf8_lossy(&audit).contains("u001b"));
    }
}
