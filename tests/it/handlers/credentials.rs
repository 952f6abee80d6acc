//! Which servers get the handler's credentials.

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_core::record::headers::job::JobLocation;
use redrive_core::retry::job::JobStatus;
use redrive_handler::http::call_job;
use tempfile::NamedTempFile;

use super::mutual_tls;
use super::place::{declared, deliver, delivery, envelope, failure, header};
use super::server::{Server, answer, bytes};
use super::tls::fixture;

const SECRET: &str = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";

/// The keys of a token, an API key and signatures, and the file that they name.
fn credentials() -> (String, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, SECRET).unwrap();
    let keys = ["token", "headers.x-shop", "signing-secrets"]
        .map(|key| format!("handler.http.{key}.file = {:?}\n", file.path()));
    (keys.concat(), file)
}

#[tokio::test]
async fn calls_polls_and_verifications_on_another_server_have_credentials_only_if_they_are_shared()
{
    let (credentials, _file) = credentials();
    for is_shared in [false, true] {
        let partner = Server::with_response(bytes(200, &[], b"")).await;
        let url = &partner.url;
        let keys = format!(
            "{credentials}handler.http.accepted.succeeded.status = 200\n\
             handler.http.routes = [{{ url = '{url}', share-credentials = {is_shared} }}]"
        );
        let handler = declared("http://localhost/", &keys);
        assert_eq!(deliver(&handler, b"").await, Outcome::done());
        let job = JobLocation::new(url.clone());
        let _ = call_job(handler, delivery(envelope(None)), job).await;
        let keys = format!(
            "{credentials}handler.http.verify = {{ url = '{url}&id={{operation-id}}', \
             not-applied = 410, share-credentials = {is_shared} }}"
        );
        let _ = declared("http://localhost/", &keys)
            .verify(delivery(envelope(None)))
            .await;

        assert_eq!(partner.seen().len(), 3);
        for seen in partner.seen() {
            for name in ["authorization", "x-shop", "webhook-signature"] {
                assert_eq!(
                    seen.header(name).is_some(),
                    is_shared,
                    "{name}: {}",
                    seen.line
                );
            }
            assert!(seen.header("idempotency-key").is_some());
        }
    }
}

#[tokio::test]
async fn a_pattern_forwards_a_secret_header_to_another_server_only_if_credentials_are_shared() {
    for is_shared in [false, true] {
        let partner = Server::with_response(bytes(200, &[], b"")).await;
        let keys = format!(
            "handler.http.forward-headers = ['*']\n\
             handler.http.routes = [{{ url = '{}', share-credentials = {is_shared} }}]",
            partner.url
        );
        let secrets = ["authorization", "cookie", "x-api-key"];
        let mut record = envelope(Some(b"{}"));
        let names = secrets.into_iter().chain(["x-region"]);
        record.foreign = names.map(|name| header(name, Some(b"abc"))).collect();

        let handler = declared("http://localhost/", &keys);
        assert_eq!(handler.handle(delivery(record)).await, Outcome::done());

        let seen = &partner.seen()[0];
        for name in secrets {
            assert_eq!(seen.header(name).is_some(), is_shared, "{name}");
        }
        assert_eq!(seen.header("x-region"), Some("abc"));
        assert!(seen.header("idempotency-key").is_some());
    }
}

#[tokio::test]
async fn another_server_gets_the_client_certificate_only_if_it_is_shared() {
    let (url, _) = mutual_tls::serve();
    let login = mutual_tls::keys(
        "handler.http.",
        &fixture("client-1.pem"),
        &fixture("client-1.key"),
    );
    let handler = |is_shared| {
        let route =
            format!("handler.http.routes = [{{ url = '{url}', share-credentials = {is_shared} }}]");
        declared("https://localhost/", &format!("{login}{route}"))
    };
    assert_eq!(failure(&handler(false)).await.cause, Cause::NotSent);
    assert_eq!(deliver(&handler(true), b"").await, Outcome::done());
}

#[tokio::test]
async fn a_server_without_the_credentials_cannot_direct_a_poll_to_one_with_them() {
    let own = Server::with_response(bytes(200, &[], b"")).await;
    let location = format!("location: {}", own.url);
    let partner = Server::start(move |seen| {
        let status = if seen.line.starts_with("POST") {
            202
        } else {
            303
        };
        std::future::ready(answer(status, &[&location], b""))
    })
    .await;
    let (credentials, _file) = credentials();
    let keys = format!(
        "{credentials}handler.http.accepted.succeeded.status = 200\n\
         handler.http.routes = [{{ url = '{}', share-credentials = false }}]",
        partner.url
    );
    let handler = declared(&own.url, &keys);
    let call = |job| call_job(handler.clone(), delivery(envelope(None)), job);

    let opened = call(None).await;
    assert!(
        matches!(opened, JobStatus::Running { location, .. } if location == JobLocation::UNKNOWN)
    );
    let polled = call(JobLocation::new(partner.url.clone())).await;
    assert!(matches!(polled, JobStatus::NoAnswer(_)));
    assert!(own.seen().is_empty());
}

#[tokio::test]
async fn an_error_that_quotes_the_credentials_is_stored_without_them() {
    let server = Server::start(|seen| {
        let text = format!(
            "{} is not valid for customer-7",
            seen.header("authorization").unwrap()
        );
        std::future::ready(answer(400, &["content-type: text/plain"], text.as_bytes()))
    })
    .await;
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "t".repeat(300)).unwrap();
    let keys = format!("handler.http.token.file = {:?}", file.path());
    assert_eq!(
        failure(&declared(&server.url, &keys)).await.detail,
        "400 Bad Request: Bearer *** is not valid for customer-7"
    );
}
