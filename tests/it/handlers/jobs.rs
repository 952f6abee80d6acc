//! The 202 that opens a job, and the meaning of each response to a poll.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::class::Class;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::record::position::Offset;
use redrive_core::retry::job::JobStatus;
use redrive_handler::AnyHandler;
use redrive_handler::http::call_job;
use redrive_testkit::repository_path;

use super::place::{self, declared, deliver, delivery, envelope};
use super::server::{Server, answer, bytes};

const ANY_SUCCESS: &str = "succeeded.status = ['2xx', 303]";

fn accepting(server: &Server, keys: &str) -> AnyHandler {
    let keys = match keys {
        "" => ANY_SUCCESS.to_owned(),
        keys if keys.contains("succeeded") => keys.to_owned(),
        keys => format!("{keys}, {ANY_SUCCESS}"),
    };
    let keys = format!("output = 'out'\nhandler.http.accepted = {{ {keys} }}");
    declared(&server.url, &keys)
}

async fn call(handler: &AnyHandler, poll: Option<&str>) -> JobStatus {
    let poll = poll.map(|url| JobLocation::new(url.to_owned()).unwrap());
    call_job(handler.clone(), delivery(envelope(Some(b"video"))), poll).await
}

fn origin(server: &Server) -> String {
    let parts: Vec<_> = server.url.split('/').take(3).collect();
    parts.join("/")
}

fn summary(status: JobStatus) -> String {
    match status {
        JobStatus::Running { location, .. } => format!("running {}", location.as_str()),
        JobStatus::Ended(Outcome::Done(_)) => "done".to_owned(),
        JobStatus::Ended(Outcome::Failed(failure)) => {
            classify(&[], &failure).verdict.reason.to_string()
        }
        JobStatus::NotFound(_) => "not found".to_owned(),
        JobStatus::NoAnswer(Failure {
            cause: Cause::Named { reason, .. },
            ..
        }) => reason.as_str().to_owned(),
        JobStatus::NoAnswer(_) => "no answer".to_owned(),
    }
}

#[tokio::test]
async fn a_202_opens_a_job_only_with_the_table() {
    let server = Server::with_response(bytes(
        202,
        &["location: jobs/7?a=b", "retry-after: 30"],
        b"",
    ))
    .await;
    let location = JobLocation::new(format!("{}/jobs/7?a=b", origin(&server))).unwrap();
    let retry_after = Some(Duration::from_secs(30));
    assert_eq!(
        call(&accepting(&server, ""), None).await,
        JobStatus::Running {
            location,
            retry_after
        }
    );
    let by_id = accepting(&server, "poll = '/jobs?id={operation-id}'");
    assert_eq!(
        summary(call(&by_id, None).await),
        format!("running {}/jobs?id=payments.in%2F3%2F42", origin(&server))
    );
    let off = declared(&server.url, "handler.http.accepted = 'off'");
    assert_eq!(deliver(&off, b"").await, Outcome::done());
}

/// The cause of the failure of the record at this offset.
async fn cause_at(handler: &AnyHandler, offset: i64, value: &'static [u8]) -> Option<Cause> {
    let mut envelope = envelope(Some(value));
    envelope.origin.offset = Offset(offset);
    match handler.handle(delivery(envelope)).await {
        Outcome::Done(_) => None,
        Outcome::Failed(failure) => Some(failure.cause),
    }
}

#[tokio::test]
async fn without_the_table_a_response_that_names_a_job_is_no_success() {
    for (status, header, body, waits) in [
        (202, "location: /jobs/7", "", true),
        (202, "content-location: /jobs/7", "", true),
        (201, "azure-asyncoperation: /jobs/7", "", true),
        (202, "server: test", r#"{"statusUrl":"/jobs/7"}"#, true),
        (202, "x-status-url: /jobs/7", "", true),
        (202, "server: test", r#"{"location":"\/jobs\/7"}"#, true),
        (202, "server: test", r#"{"task":{"href":"/jobs/7"}}"#, true),
        (202, "server: test", r#"{"links":["http://a/7"]}"#, true),
        (202, "server: test", r#"{"via":"http","n":"1/2"}"#, false),
        (200, "x-status-url: /jobs/7", r#"{"url":"/a"}"#, false),
        (202, "server: test", r#"{"status":"queued"}"#, false),
        (202, "server: test", "", false),
        (201, "location: /orders/7", "", false),
    ] {
        let server = Server::with_response(bytes(status, &[header], body.as_bytes())).await;
        let cause = cause_at(&declared(&server.url, ""), 0, b"video").await;
        let expected = waits.then_some(Cause::UnsettledResponse);
        assert_eq!(cause, expected, "{status} {header} {body}");
    }
}

#[tokio::test]
async fn a_record_that_waits_for_the_table_is_sent_once_and_others_continue_up_to_a_limit() {
    let server = Server::start(|seen| {
        let status = if seen.body == b"video" { 202 } else { 200 };
        ready(answer(status, &["location: /jobs/7"], b""))
    })
    .await;
    let handler = declared(&server.url, "");
    for offset in 0..100 {
        assert_eq!(cause_at(&handler, 1_000, b"text").await, None);
        for expected in [Cause::UnsettledResponse, Cause::Unsettled] {
            assert_eq!(cause_at(&handler, offset, b"video").await, Some(expected));
        }
    }
    let beyond_the_limit = cause_at(&handler, 100, b"video").await;
    assert_eq!(beyond_the_limit, Some(Cause::Unsettled));
    assert_eq!(server.seen().len(), 200);
}

#[tokio::test]
async fn a_job_with_a_missing_or_foreign_location_stays_open_and_is_not_polled() {
    let other = Server::with_response(bytes(200, &[], b"")).await;
    let foreign = format!("location: {}", other.url);
    for header in [foreign.as_str(), "server: test"] {
        let server = Server::with_response(bytes(202, &[header], b"")).await;
        let handler = accepting(&server, "");
        assert_eq!(open_and_poll(&handler, &handler).await, "job-location");
        let server = Server::with_response(bytes(303, &[header], b"")).await;
        let polled = call(&accepting(&server, ""), Some(&server.url)).await;
        assert_eq!(summary(polled), "job-location");
    }
    assert!(other.seen().is_empty());
}

#[tokio::test]
async fn statuses_and_rules_give_a_poll_its_meaning() {
    let server = Server::start(|seen| async move {
        let (status, state) = seen.line.split(' ').nth(1).unwrap()[1..].split_at(3);
        let body = format!(r#"{{"state":"{}"}}"#, state.trim_start_matches('/'));
        answer(
            status.parse().unwrap(),
            &["location: /200/busy"],
            body.as_bytes(),
        )
    })
    .await;
    let rules =
        "code = '/state', running = [{ code = 'busy' }, { status = 409 }], failed.code = 'bad'";
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "sesame").unwrap();
    let keys = format!(
        "handler.http.token.file = '{}'\nhandler.http.accepted = {{ {rules}, {ANY_SUCCESS} }}",
        token.path().display()
    );
    let handler = declared(&server.url, &keys);
    for (path, expected) in [
        ("/200", "done"),
        ("/202", "running /202"),
        ("/303", "done"),
        ("/400", "http-400"),
        ("/422", "http-422"),
        ("/404", "not found"),
        ("/410", "not found"),
        ("/401", "no answer"),
        ("/409", "running /409"),
        ("/200/busy", "running /200/busy"),
        ("/200/bad", "job-failed"),
        ("/200/BAD", "job-failed"),
        ("/500/bad", "job-failed"),
        ("/409/bad", "job-failed"),
        ("/500/other", "no answer"),
        ("/401/bad", "no answer"),
        ("/503/bad", "no answer"),
    ] {
        let url = origin(&server) + path;
        assert_eq!(
            summary(call(&handler, Some(&url)).await).replace(&origin(&server), ""),
            expected,
            "{path}"
        );
    }
    for seen in server.seen() {
        assert!(seen.line.starts_with("GET "));
        assert_eq!(seen.header("authorization"), Some("Bearer sesame"));
    }
}

#[tokio::test]
async fn an_error_ends_a_job_permanently_only_if_it_has_a_failed_state() {
    let body = br#"{"runtimeStatus":"Failed","ok":false,"error":{}}"#;
    let server = Server::with_response(bytes(500, &[], body)).await;
    let poll = async |failed: &str| {
        let keys = format!("code = '/runtimeStatus', failed = {{ {failed} }}");
        call(&accepting(&server, &keys), Some(&server.url)).await
    };
    let JobStatus::Ended(Outcome::Failed(failure)) = poll("code = 'Failed'").await else {
        panic!("the job has not ended")
    };
    assert_eq!(classify(&[], &failure).verdict.class, Class::Permanent);
    for of_any_error in [
        "json = '/ok', code = false",
        "json = '/error', exists = true",
    ] {
        assert_eq!(summary(poll(of_any_error).await), "no answer");
    }
}

/// Polls the job that `opener` has opened.
async fn open_and_poll(opener: &AnyHandler, poller: &AnyHandler) -> String {
    let JobStatus::Running { location, .. } = call(opener, None).await else {
        panic!("no job")
    };
    summary(call(poller, Some(location.as_str())).await)
}

#[tokio::test]
async fn a_poll_goes_to_the_server_of_its_job_after_the_routes_have_changed() {
    let owner = Server::with_response(bytes(202, &["location: /jobs/7"], b"")).await;
    let other = Server::with_response(bytes(200, &[], b"another job's result")).await;
    let route = format!(
        "handler.http.accepted.succeeded.status = 200\nhandler.http.routes = [{{ when.tombstone = true, url = '{}' }}]",
        owner.url
    );
    for keys in ["", "poll = '/jobs?id={operation-id}'"] {
        let opener = accepting(&owner, keys);
        let polled = open_and_poll(&opener, &declared(&other.url, &route)).await;
        assert!(polled.starts_with("running "), "{polled}");
        let polled = open_and_poll(&opener, &accepting(&other, keys)).await;
        assert_eq!(polled, "job-location");
    }
    assert!(other.seen().is_empty());
}

#[tokio::test]
async fn a_state_that_cannot_be_read_is_no_success() {
    let server = Server::start(|seen| async move {
        let status = if seen.line.starts_with("POST") {
            202
        } else {
            200
        };
        let body = format!(r#"{{"state":"busy","log":"{}"}}"#, "a".repeat(2_000));
        answer(status, &["location: /jobs/7"], body.as_bytes())
    })
    .await;
    let keys = "handler.http.max-response-size = '1KiB'\n\
                handler.http.accepted = { code = '/state', running.code = 'busy', succeeded.status = 200 }";
    let handler = declared(&server.url, keys);
    assert_eq!(open_and_poll(&handler, &handler).await, "job-state");
}

#[tokio::test]
async fn a_state_can_be_a_boolean_and_is_not_guessed_from_broken_json() {
    for (body, expected) in [
        (r#"{"done":false}"#, "running"),
        (r#"{"done":true}"#, "done"),
        (r#"{"done":false,"progress":NaN}"#, "job-state"),
    ] {
        let server = Server::with_response(bytes(200, &[], body.as_bytes())).await;
        let handler = accepting(&server, "code = '/done', running.code = 'false'");
        let found = summary(call(&handler, Some(&server.url)).await);
        assert!(found.starts_with(expected), "{body}: {found}");
    }
}

/// The `accepted` table under a heading of docs/reference/jobs.md.
fn recipe(heading: &str) -> String {
    let page = std::fs::read_to_string(repository_path("docs/reference/jobs.md")).unwrap();
    let (_, section) = page.split_once(&format!("### {heading}\n")).unwrap();
    let (_, table) = section.split_once("accepted]\n").unwrap();
    let (keys, _) = table.split_once("```").unwrap();
    keys.lines().collect::<Vec<_>>().join(", ")
}

/// A service that opens a job with `opened`, and answers its polls at `path` with `polls` in turn.
async fn service(
    opened: (u16, &'static str, &'static str),
    path: &'static str,
    polls: Vec<&'static str>,
) -> Server {
    let polls = Arc::new(Mutex::new(polls.into_iter()));
    Server::start(move |seen| {
        let response = if seen.line.starts_with("POST") {
            let host = seen.header("host").unwrap();
            answer(
                opened.0,
                &[&opened.1.replace("HOST", host)],
                opened.2.as_bytes(),
            )
        } else if seen.line.split(' ').nth(1) == Some(path) {
            answer(200, &[], polls.lock().unwrap().next().unwrap().as_bytes())
        } else {
            answer(404, &[], b"")
        };
        ready(response)
    })
    .await
}

async fn assert_states(
    keys: &str,
    opened: (u16, &'static str, &'static str),
    path: &'static str,
    states: &[(&'static str, &str)],
) {
    let server = service(
        opened,
        path,
        states.iter().map(|(state, _)| *state).collect(),
    )
    .await;
    let handler = accepting(&server, keys);
    for (body, expected) in states {
        let found = open_and_poll(&handler, &handler).await;
        assert!(found.starts_with(expected), "{body}: {found}");
    }
}

#[tokio::test]
async fn the_recipe_for_azure_follows_its_status_monitor() {
    let header = "Operation-Location: http://HOST/operations/7?api-version=1";
    let states = [
        (r#"{"id":"7","status":"NotStarted"}"#, "running"),
        (r#"{"id":"7","status":"Running"}"#, "running"),
        (r#"{"id":"7","status":"Succeeded","result":{}}"#, "done"),
        (
            r#"{"id":"7","status":"Failed","error":{"code":"X"}}"#,
            "job-failed",
        ),
        (r#"{"id":"7","status":"Canceled"}"#, "job-failed"),
        (r#"{"id":"7","status":"cancelled"}"#, "job-failed"),
        (r#"{"id":"7","status":"rejected"}"#, "job-failed"),
        (r#"{"id":"7","status":"InProgress"}"#, "running"),
        (r#"{"id":"7","status":"succeeded"}"#, "done"),
        (r#"{"id":"7","status":"Paused"}"#, "job-state"),
        ("<html>Sign in</html>", "job-state"),
    ];
    let path = "/operations/7?api-version=1";
    assert_states(&recipe("Azure"), (202, header, ""), path, &states).await;
}

#[tokio::test]
async fn the_recipe_for_google_follows_its_operation() {
    let opened = r#"{"name":"projects/p/operations/a b"}"#;
    let states = [
        (r#"{"name":"x","metadata":{}}"#, "running"),
        (r#"{"name":"x","done":false}"#, "running"),
        (r#"{"name":"x","done":true,"response":{}}"#, "done"),
        (r#"{"name":"x","done":true,"error":null}"#, "done"),
        (
            r#"{"name":"x","done":true,"error":{"code":1}}"#,
            "job-failed",
        ),
        ("<html>Sign in</html>", "job-state"),
    ];
    let path = "/v1/projects/p/operations/a%20b";
    assert_states(
        &recipe("Google"),
        (200, "server: test", opened),
        path,
        &states,
    )
    .await;
}

#[tokio::test]
async fn a_job_is_named_by_an_id_or_by_a_url_with_a_public_host() {
    let done = [("{}", "done")];
    let by_id = "poll = { json = '/id', url = '/jobs/{id}' }";
    assert_states(
        by_id,
        (202, "server: test", r#"{"id":7}"#),
        "/jobs/7",
        &done,
    )
    .await;
    let outside = (202, "server: test", r#"{"id":"../admin"}"#);
    assert_states(by_id, outside, "/admin", &[("{}", "job-location")]).await;
    let by_path = "poll = { header = 'Location', url = '{path}' }";
    let public = (202, "location: https://jobs.invalid/jobs/7?a=b", "");
    assert_states(by_path, public, "/jobs/7?a=b", &done).await;
}

#[tokio::test]
async fn the_rules_apply_to_the_response_that_opens_a_job() {
    let rules =
        "code = '/status', running.code = 'running', failed.code = 'failed', succeeded.code = 'ok'";
    for (status, state, expected) in [
        (201, "running", "running"),
        (200, "running", "running"),
        (200, "cancelled", "running"),
        (200, "failed", "job-failed"),
        (200, "ok", "done"),
        (500, "running", "http-500"),
    ] {
        let body = format!(r#"{{"status":"{state}"}}"#);
        let server = Server::with_response(bytes(status, &["location: /7"], body.as_bytes())).await;
        let found = summary(call(&accepting(&server, rules), None).await);
        assert!(found.starts_with(expected), "{status} {state}: {found}");
    }
    let server = Server::with_response(bytes(202, &["location: /7"], b"")).await;
    let found = summary(call(&accepting(&server, "succeeded.status = '2xx'"), None).await);
    assert!(found.starts_with("running"), "{found}");
}

#[tokio::test]
async fn a_redirect_needs_its_origin_and_its_status_listed_and_takes_no_credentials_along() {
    let storage = Server::start(|seen| {
        let is_expired = seen.line.contains("expired");
        ready(answer(
            if is_expired { 400 } else { 200 },
            &[],
            b"the result",
        ))
    })
    .await;
    let origins = format!("origins = '{}'", origin(&storage));
    let both = format!("{origins}, succeeded.status = 302");
    let origins = format!("{origins}, {ANY_SUCCESS}");
    for (status, path, keys, expected) in [
        (303, "/7", ANY_SUCCESS, "job-location"),
        (303, "/7", &origins, "done"),
        (303, "/expired", &origins, "no answer"),
        (302, "/7", &origins, "job-state"),
        (302, "/7", &both, "done"),
        (303, "/7", &both, "job-state"),
    ] {
        let location = format!("location: {}{path}", origin(&storage));
        let server = Server::with_response(bytes(status, &[&location], b"")).await;
        let keys = format!(
            "handler.http.headers.x-account = 'sesame'\nhandler.http.accepted = {{ {keys} }}"
        );
        let polled = call(&declared(&server.url, &keys), Some(&server.url)).await;
        assert_eq!(summary(polled), expected, "{status} {keys}");
    }
    assert_eq!(storage.seen().len(), 3);
    for seen in storage.seen() {
        for name in ["x-account", "idempotency-key", "authorization"] {
            assert_eq!(seen.header(name), None);
        }
    }
}

#[tokio::test]
async fn with_only_the_path_each_listed_redirect_to_a_public_name_goes_to_the_handler() {
    let server = Server::start(|seen| {
        let to = |path| format!("location: https://public.invalid{path}");
        ready(match seen.line.split(' ').nth(1).unwrap() {
            "/results/7" => answer(302, &[&to("/files/7")], b""),
            "/files/7" => answer(200, &[], b"the result"),
            _ => answer(303, &[&to("/results/7")], b""),
        })
    })
    .await;
    let keys = "handler.http.accepted = { poll = { header = 'Location', url = '{path}' }, succeeded.status = [302, 303] }";
    let polled = call(&declared(&server.url, keys), Some(&server.url)).await;
    assert_eq!(summary(polled), "done");
    assert_eq!(server.seen().len(), 3);
}

#[tokio::test]
async fn an_echo_of_the_request_names_no_job_but_a_new_url_beside_it_does() {
    let site: &[u8] = br#"{"user":{"website":"https://a.example/me"}}"#;
    let cases: [(&[u8], &str); _] = [
        (site, r#"{"user":{"website":"https://a.example/me"}}"#),
        (site, r#"{"got":[{"site":"https:\/\/a.example\/m\u0065"}]}"#),
        (br#"{"path":"\/a\/b"}"#, r#""/a/b""#),
        (br#"{"inner":"{\"path\":\"\\/a\"}"}"#, r#""/a""#),
        (
            br#"{"site":"https://a.example"}"#,
            r#""https://a.example/""#,
        ),
        (br#"{"file":"/a b"}"#, r#""/a%20b""#),
        (b"/a/b is full", r#""/a/b is full""#),
        (b"<site>https://a.example</site>", r#""https://a.example""#),
        (
            b"site=https%3A%2F%2Fa.example&n=1",
            r#""https://a.example""#,
        ),
        (b"\x02\x30/a/b\x32", r#""/a/b""#),
        (b"\xff\xd8\xff", r#""/9j/""#),
        (b"{}", r#"["/keys/1","/callbacks/1","/shop/payments"]"#),
        (b"{}", r#"["/pay","/pay?a=1"]"#),
        // The new URL is only a part of these.
        (
            br#"["/jobs/70","https://a.example/jobs/7"]"#,
            r#""/jobs/70""#,
        ),
    ];
    for (value, echo) in cases {
        for (header, beside, waits) in [
            ("x-callback-url: /callbacks/1", "null", false),
            ("x-callback-url: /callbacks/1", r#""/jobs/7""#, true),
            ("x-status-url: /jobs/7", "null", true),
            ("location: /pay?a=1", "null", true),
        ] {
            let body = format!(r#"{{"echo":{echo},"beside":{beside}}}"#);
            let server = Server::with_response(bytes(202, &[header], body.as_bytes())).await;
            let keys = "handler.http.forward-headers = ['x-callback-url']";
            let mut record = envelope(Some(value));
            record.key = Some("/keys/1".into());
            record.foreign = vec![place::header("x-callback-url", Some(b"/callbacks/1"))];
            let outcome = declared(&server.url, keys).handle(delivery(record)).await;
            assert_eq!(outcome != Outcome::done(), waits, "{header} {body}");
        }
    }
}
