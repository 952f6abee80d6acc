//! Calls over TLS.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Outcome, VerifyResult};
use redrive_topology::model::{HttpHandler, HttpProtocol};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::place::{cause, declared, deliver, delivery, envelope, failure, http, refused, writing};

/// The CA and the server's certificate for `localhost` are valid until 2126. The CA's key was
/// discarded.
pub(crate) fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/it/fixtures/tls")
        .join(name)
}

pub(crate) fn server_config() -> ServerConfig {
    let certificate = CertificateDer::from_pem_file(fixture("server.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(fixture("server.key")).unwrap();
    ServerConfig::builder_with_provider(Arc::new(redrive_testkit::crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap()
}

/// Serves one connection and responds with 204 to `calls` requests. The handle returns the number
/// of responses.
fn serve(calls: usize) -> (String, JoinHandle<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "https://localhost:{}/pay",
        listener.local_addr().unwrap().port()
    );
    let config = server_config();
    let serving = std::thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        let connection = ServerConnection::new(Arc::new(config)).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(connection, stream));
        for call in 0..calls {
            loop {
                let mut line = String::new();
                match stream.read_line(&mut line) {
                    Ok(0) | Err(_) => return call,
                    Ok(_) if line == "\r\n" => break,
                    Ok(_) => {}
                }
            }
            stream
                .get_mut()
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .unwrap();
        }
        calls
    });
    (url, serving)
}

#[tokio::test]
async fn a_private_ca_is_trusted_if_the_topology_names_it() {
    let (url, serving) = serve(3);
    let handler = writing(HttpHandler {
        ca_file: Some(fixture("ca.pem")),
        ..http(&url)
    });
    for _ in 0..3 {
        assert_eq!(deliver(&handler, b"").await, Outcome::done());
    }
    assert_eq!(serving.join().unwrap(), 3, "one connection for all calls");
}

#[tokio::test]
async fn a_hostname_mismatch_counts_as_not_sent() {
    let (url, serving) = serve(1);
    let url = url.replace("localhost", "127.0.0.1");
    let handler = writing(HttpHandler {
        ca_file: Some(fixture("ca.pem")),
        ..http(&url)
    });
    let failure = failure(&handler).await;
    assert_eq!(failure.cause, Cause::NotSent);
    assert!(failure.detail.contains("certificate"), "{}", failure.detail);
    assert_eq!(serving.join().unwrap(), 0);
}

#[tokio::test]
async fn a_handshake_timeout_counts_as_not_sent() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "https://localhost:{}/",
        listener.local_addr().unwrap().port()
    );
    let spec = HttpHandler {
        timeout: Duration::from_millis(400),
        ca_file: Some(fixture("ca.pem")),
        ..http(&url)
    };
    assert_eq!(cause(&writing(spec)).await, Cause::NotSent);
}

#[test]
fn an_unreadable_ca_file_is_rejected_at_startup() {
    for (name, why) in [
        ("none.pem", "No such file"),
        ("server.key", "no certificate"),
    ] {
        let ca_file = Some(fixture(name));
        let text = refused(HttpHandler {
            ca_file,
            ..http("https://localhost/")
        });
        assert!(
            text.starts_with("ca-file `") && text.contains(name) && text.contains(why),
            "{text}"
        );
    }
}

#[tokio::test]
async fn verification_trusts_the_private_ca_even_if_executions_use_plain_http() {
    let (url, serving) = serve(1);
    let keys = format!(
        "handler.http.ca-file = {:?}\nhandler.http.verify.url = '{url}/{{operation-id}}'\nhandler.http.verify.not-applied = 410",
        fixture("ca.pem")
    );
    let finding = declared("http://localhost/", &keys)
        .verify(delivery(envelope(None)))
        .await;
    assert_eq!(finding, VerifyResult::Applied(Outcome::done()));
    assert_eq!(serving.join().unwrap(), 1);
}

#[tokio::test]
async fn all_calls_waiting_for_a_stalled_handshake_count_as_not_sent() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://localhost:{}/", silent.local_addr().unwrap().port());
    let protocol = HttpProtocol::Http2;
    let timeout = Duration::from_secs(2);
    let handler = writing(HttpHandler {
        protocol,
        timeout,
        ca_file: Some(fixture("ca.pem")),
        ..http(&url)
    });
    let causes = futures_util::future::join_all((0..8).map(|_| cause(&handler))).await;
    assert_eq!(causes, [const { Cause::NotSent }; 8]);
}
