//! Client certificates.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex};

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_handler::http::probe::probe;
use redrive_handler::{Handlers, build_with};
use redrive_topology::environment::Process;
use redrive_topology::model::{ClientCertificate, ClientLogin, Topology};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::place::{declared, deliver, failure, http, until};
use super::tls::fixture;

fn certificate(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(fixture(name)).unwrap()
}

/// Requires a certificate of the client CA, whose key was discarded.
pub(crate) fn server_config() -> Arc<ServerConfig> {
    let mut roots = RootCertStore::empty();
    let provider = Arc::new(redrive_testkit::crypto_provider());
    roots.add(certificate("client-ca.pem")).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let key = PrivateKeyDer::from_pem_file(fixture("server.key")).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate("server.pem")], key);
    Arc::new(config.unwrap())
}

/// Responds to one request per connection. Returns its URL, and the certificate of the last client.
pub(super) fn serve() -> (String, Arc<Mutex<Option<CertificateDer<'static>>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "https://localhost:{}/pay",
        listener.local_addr().unwrap().port()
    );
    let last = Arc::new(Mutex::new(None));
    let config = server_config();
    let seen = Arc::clone(&last);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = BufReader::new(StreamOwned::new(connection, stream));
            let mut lines = (&mut stream).lines().map_while(Result::ok);
            if lines.any(|line| line.is_empty()) {
                let stream = stream.get_mut();
                *seen.lock().unwrap() = Some(stream.conn.peer_certificates().unwrap()[0].clone());
                stream
                    .write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
                    .unwrap();
            }
            // Closing with unread bytes would reset the connection before the client has the alert.
            let _ = std::io::copy(&mut stream.into_inner().sock, &mut std::io::sink());
        }
    });
    (url, last)
}

/// The keys of a client, each after `prefix`.
pub(crate) fn keys(prefix: &str, cert_file: &Path, key_file: &Path) -> String {
    let ca_file = fixture("ca.pem");
    format!(
        "{prefix}ca-file = {ca_file:?}\n{prefix}cert-file = {cert_file:?}\n{prefix}key-file = {key_file:?}\n"
    )
}

#[tokio::test]
async fn a_renewed_certificate_is_used_without_a_restart_once_its_key_is_there_too() {
    let (url, last) = serve();
    let folder = tempfile::tempdir().unwrap();
    let cert_file = folder.path().join("tls.crt");
    let key_file = folder.path().join("tls.key");
    std::fs::copy(fixture("client-1.pem"), &cert_file).unwrap();
    std::fs::copy(fixture("client-1.key"), &key_file).unwrap();
    let handler = declared(&url, &keys("handler.http.", &cert_file, &key_file));
    let is_seen = async |name: &str| {
        assert_eq!(deliver(&handler, b"").await, Outcome::done());
        *last.lock().unwrap() == Some(certificate(name))
    };
    assert!(is_seen("client-1.pem").await);

    std::fs::copy(fixture("client-2.pem"), &cert_file).unwrap();
    // The files are read again after a second.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    assert!(is_seen("client-1.pem").await);
    std::fs::copy(fixture("client-2.key"), &key_file).unwrap();
    until("the new certificate is used", async || {
        is_seen("client-2.pem").await
    })
    .await;
}

#[tokio::test]
async fn a_call_without_a_certificate_counts_as_not_sent() {
    let keys = format!("handler.http.ca-file = {:?}", fixture("ca.pem"));
    let failure = failure(&declared(&serve().0, &keys)).await;
    assert_eq!(failure.cause, Cause::NotSent, "{}", failure.detail);
}

#[test]
fn the_key_of_another_certificate_is_refused_at_startup() {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'a:1'\n[pipeline.p]\nsource = 'in'\nstart = 'latest'\n\
         retry.tiers = ['5s']\nhandler.http.url = 'https://localhost'\n{}",
        keys(
            "handler.http.",
            &fixture("client-1.pem"),
            &fixture("client-2.key")
        )
    );
    let topology = Topology::compile(&text, "t.toml", &Process).unwrap();
    let pipeline = &topology.pipelines[0];
    let built = build_with(pipeline, &Handlers::new(), &Default::default(), None);
    let error = built.unwrap_err().to_string();
    assert!(
        error.contains("client-2.key`: it is not the key of `"),
        "{error}"
    );
}

#[tokio::test]
async fn the_doctor_probe_fails_without_a_certificate_that_the_server_accepts() {
    for (name, problem) in [
        (None, Some("requires a client certificate")),
        (Some("server"), Some("refused the client certificate")),
        (Some("client-1"), None),
    ] {
        let mut spec = http(&serve().0);
        spec.ca_file = Some(fixture("ca.pem"));
        spec.login = ClientLogin {
            certificate: name.map(|name| ClientCertificate {
                cert_file: fixture(&format!("{name}.pem")),
                key_file: fixture(&format!("{name}.key")),
            }),
            ..ClientLogin::default()
        };
        let result = probe(&spec, &spec.url.plain.parse().unwrap(), spec.timeout).await;
        assert_eq!(result.is_ok(), problem.is_none(), "{name:?}: {result:?}");
        if let (Err(error), Some(problem)) = (result, problem) {
            assert!(error.to_string().contains(problem), "{error}");
        }
    }
}
