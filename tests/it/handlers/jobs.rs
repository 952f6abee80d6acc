//! The 202 that opens a job, and the meaning of each response to a poll.

use std::time::Duration;

use redrive_core::failure::classify::classify;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::JobStatus;
use redrive_handler::AnyHandler;
use redrive_handler::http::call_job;

use super::place::{declared, deliver, delivery, envelope};
use super::server::{Server, answer, bytes};

fn accepting(server: &Server, keys: &str) -> AnyHandler {
    let keys = format!("output = 'out'\nhandler.http.accepted = {{ {keys} }}");
    declared(&server.url, &keys)
}

async fn call(handler: &AnyHandler, poll: Option<&str>) -> JobStatus {
    let poll = poll.map(|it| JobLocation::new(it.to_owned()).unwrap());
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
        JobStatus::Ended(Outcome::Failed(it)) => classify(&[], &it).verdict.reason.to_string(),
        JobStatus::Lost { reason, .. } => reason.as_str().to_owned(),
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
    assert_eq!(
        deliver(&declared(&server.url, ""), b"").await,
        Outcome::done()
    );
}

#[tokio::test]
async fn a_missing_or_foreign_location_loses_the_job() {
    let other = Server::with_response(bytes(200, &[], b"")).await;
    let foreign = format!("location: {}", other.url);
    for (status, poll) in [(202, None), (303, Some("/jobs/7"))] {
        for header in [foreign.as_str(), "server: test"] {
            let server = Server::with_response(bytes(status, &[header], b"")).await;
            let poll = poll.map(|path| origin(&server) + path);
            assert_eq!(
                summary(call(&accepting(&server, ""), poll.as_deref()).await),
                "job-location"
            );
        }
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
        "handler.http.token.file = '{}'\nhandler.http.accepted = {{ {rules} }}",
        token.path().display()
    );
    let handler = declared(&server.url, &keys);
    for (path, expected) in [
        ("/200", "done"),
        ("/202", "running /202"),
        ("/303", "done"),
        ("/400", "http-400"),
        ("/422", "http-422"),
        ("/404", "job-vanished"),
        ("/410", "job-vanished"),
        ("/401", "no answer"),
        ("/409", "running /409"),
        ("/200/busy", "running /200/busy"),
        ("/200/bad", "job-failed"),
        ("/500/bad", "no answer"),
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
        "handler.http.accepted = {{}}\nhandler.http.routes = [{{ when.tombstone = true, url = '{}' }}]",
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
                handler.http.accepted = { code = '/state', running.code = 'busy' }";
    let handler = declared(&server.url, keys);
    assert_eq!(open_and_poll(&handler, &handler).await, "no answer");
}

#[tokio::test]
async fn a_state_can_be_a_boolean_and_is_not_guessed_from_broken_json() {
    for (body, expected) in [
        (r#"{"done":false}"#, "running"),
        (r#"{"done":true}"#, "done"),
        (r#"{"done":false,"progress":NaN}"#, "no answer"),
    ] {
        let server = Server::with_response(bytes(200, &[], body.as_bytes())).await;
        let handler = accepting(&server, "code = '/done', running.code = 'false'");
        let found = summary(call(&handler, Some(&server.url)).await);
        assert!(found.starts_with(expected), "{body}: {found}");
    }
}
