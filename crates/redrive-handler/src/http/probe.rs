//! Tests the connection to a handler without sending a request.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::Uri;
use hyper_util::rt::TokioIo;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use tokio::io::AsyncReadExt;
use tower::ServiceExt;
use url::Url;

use crate::http::connection::{Connector, Stream};
use crate::http::{client, credentials, format_error_chain};
use redrive_topology::model::HttpHandler;

/// The server accepted the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accepted {
    Fully,
    /// It asked for a client certificate and got none. It may still refuse requests, as nginx does.
    WithoutCertificate,
}

/// Why there is no connection. Each variant needs other settings checked.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{0}")]
    Connection(String),
    #[error("the server requires a client certificate: {0}")]
    CertificateMissing(String),
    #[error("the server refused the client certificate: {0}")]
    CertificateRefused(String),
}

/// Opens a connection to `url` as a call would, including TLS, and closes it.
pub async fn probe(
    spec: &HttpHandler,
    url: &Url,
    timeout: Duration,
) -> Result<Accepted, ProbeError> {
    let login = &credentials::login_for(spec, url);
    let origin = url.origin().ascii_serialization().parse::<Uri>();
    let origin = origin.map_err(|error| ProbeError::Connection(error.to_string()))?;
    let (mut tls, hop) = client::transport(url, spec.ca_file.as_deref(), login, spec.protocol)
        .map_err(|error| ProbeError::Connection(error.to_string()))?;
    let certificate = Arc::new(WatchedCertificate {
        inner: tls.client_auth_cert_resolver,
        is_requested: AtomicBool::new(false),
    });
    tls.client_auth_cert_resolver = certificate.clone();
    let connected = Connector::new(tls, hop, timeout).oneshot(origin).await;
    let refusal = match (connected, certificate.is_requested.load(Ordering::Relaxed)) {
        (Ok(_), false) => return Ok(Accepted::Fully),
        (Ok(stream), true) => late_refusal(stream).await,
        (Err(error), true) if is_from_server(&*error) => Some(format_error_chain(&*error)),
        (Err(error), _) => return Err(ProbeError::Connection(format_error_chain(&*error))),
    };
    match (refusal, &login.certificate) {
        (None, Some(_)) => Ok(Accepted::Fully),
        (None, None) => Ok(Accepted::WithoutCertificate),
        (Some(why), Some(_)) => Err(ProbeError::CertificateRefused(why)),
        (Some(why), None) => Err(ProbeError::CertificateMissing(why)),
    }
}

/// In TLS 1.3 the client's handshake ends before the server checks the certificate (RFC 8446,
/// section 4.4.2.4). Node refuses an untrusted certificate by closing the connection, also in 1.2.
async fn late_refusal(stream: Stream) -> Option<String> {
    // A longer wait could run into the server's idle timeout.
    let read = tokio::time::timeout(client::IDLE, TokioIo::new(stream).read_u8()).await;
    let error = read.ok()?.err()?;
    Some(if error.kind() == io::ErrorKind::UnexpectedEof {
        "it closed the connection after the TLS handshake".to_owned()
    } else {
        error.to_string()
    })
}

/// Whether the server ended the handshake. The client ends it if it does not trust the server.
fn is_from_server(error: &(dyn Error + 'static)) -> bool {
    let Some(error) = error.downcast_ref::<io::Error>() else {
        return matches!(error.downcast_ref(), Some(rustls::Error::AlertReceived(_)));
    };
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    ) || error.get_ref().is_some_and(|inner| is_from_server(inner))
}

/// Records whether the server asks for a client certificate.
#[derive(Debug)]
struct WatchedCertificate {
    inner: Arc<dyn ResolvesClientCert>,
    is_requested: AtomicBool,
}

impl ResolvesClientCert for WatchedCertificate {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.is_requested.store(true, Ordering::Relaxed);
        self.inner.resolve(issuers, schemes)
    }

    fn has_certs(&self) -> bool {
        self.inner.has_certs()
    }
}
