//! Creates HTTP clients and their TLS configuration.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::{BodyExt, Collected, Full};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use url::Url;

use crate::BuildHandlerError;
use crate::http::connection::Connector;
use crate::http::credentials;
use crate::http::http1::Http1;
use crate::http::http2::Http2;
use crate::http::proxy::ProxyHop;
use redrive_auth::tls::{self, TlsError, Trust};
use redrive_topology::model::{ClientLogin, HttpHandler, HttpProtocol};

/// The idle timeout. It is shorter than the server's, because a request on a closing connection has
/// an unknown outcome. Common servers close after 2 s (gunicorn), 5 s (Node, uvicorn) or more.
pub(super) const IDLE: Duration = Duration::from_millis(1500);

#[derive(Debug)]
pub(super) enum EndpointClient {
    Http1(Box<Http1>),
    Http2(Box<Http2>),
}

/// Follows no redirects. Retries only requests that never reached a connection.
pub type Pool = legacy::Client<Connector, Full<Bytes>>;

pub(super) type HttpRequest = hyper::Request<Full<Bytes>>;

/// Creates a client for calls to `url` with the given call timeout.
pub(super) fn new(
    spec: &HttpHandler,
    url: &Url,
    timeout: Duration,
) -> Result<EndpointClient, BuildHandlerError> {
    // The connect timeout is shorter than the call timeout, so that an unreachable host is reported
    // as "not sent" instead of as an unknown outcome.
    let connector = connector(
        url,
        spec.ca_file.as_deref(),
        &credentials::login_for(spec, url),
        spec.protocol,
        timeout / 2,
    )?;
    let max_age = spec.max_connection_age;
    Ok(match spec.protocol {
        HttpProtocol::Http1 => EndpointClient::Http1(Box::new(Http1::new(connector, max_age))),
        HttpProtocol::Http2 => {
            EndpointClient::Http2(Box::new(Http2::new(connector, timeout, max_age)))
        }
    })
}

/// An HTTP/1.1 client for another server than the handler's, without its certificate.
pub(super) fn anonymous(
    spec: &HttpHandler,
    url: &Url,
) -> Result<EndpointClient, BuildHandlerError> {
    let login = ClientLogin {
        proxy: spec.login.proxy.clone(),
        ..ClientLogin::default()
    };
    let ca_file = spec.ca_file.as_deref();
    let connector = connector(url, ca_file, &login, HttpProtocol::Http1, spec.timeout / 2)?;
    let client = Http1::new(connector, spec.max_connection_age);
    Ok(EndpointClient::Http1(Box::new(client)))
}

/// An HTTP/1.1 client for one call at a time.
pub fn single(
    url: &Url,
    ca_file: Option<&Path>,
    timeout: Duration,
) -> Result<Pool, BuildHandlerError> {
    let connector = connector(
        url,
        ca_file,
        &ClientLogin::default(),
        HttpProtocol::Http1,
        timeout / 2,
    )?;
    Ok(pool(
        legacy::Builder::new(TokioExecutor::new()),
        connector,
        1,
    ))
}

/// A pool that keeps up to `kept` idle connections.
pub(super) fn pool(mut builder: legacy::Builder, connector: Connector, kept: usize) -> Pool {
    builder
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE)
        .pool_max_idle_per_host(kept)
        .build(connector)
}

/// The body of a request is in memory, so it is ready at the first poll.
pub(super) fn body_of(request: &HttpRequest) -> Bytes {
    let body = request.body().clone().collect().now_or_never();
    body.and_then(Result::ok)
        .map(Collected::to_bytes)
        .unwrap_or_default()
}

fn connector(
    url: &Url,
    ca_file: Option<&Path>,
    login: &ClientLogin,
    protocol: HttpProtocol,
    timeout: Duration,
) -> Result<Connector, BuildHandlerError> {
    let (tls, hop) = transport(url, ca_file, login, protocol)?;
    Ok(Connector::new(tls, hop, timeout))
}

/// The TLS configuration and the proxy for connections to `url`.
pub(super) fn transport(
    url: &Url,
    ca_file: Option<&Path>,
    login: &ClientLogin,
    protocol: HttpProtocol,
) -> Result<(ClientConfig, Option<ProxyHop>), BuildHandlerError> {
    let trust = Trust::for_scheme(url.scheme(), ca_file);
    let mut config =
        tls::client(trust, login.certificate.as_ref()).map_err(|error| match error {
            TlsError::File { path, why } => BuildHandlerError::File {
                key: "ca-file",
                path,
                why,
            },
            error @ (TlsError::Certificate { .. }
            | TlsError::System { .. }
            | TlsError::Library(_)) => BuildHandlerError::Client {
                why: error.to_string(),
            },
        })?;
    config.alpn_protocols = vec![match protocol {
        HttpProtocol::Http1 => b"http/1.1".to_vec(),
        HttpProtocol::Http2 => b"h2".to_vec(),
    }];
    let hop = login
        .proxy
        .as_ref()
        .map(|proxy| ProxyHop::new(proxy, url, protocol));
    let hop = hop.transpose().map_err(|error| BuildHandlerError::Client {
        why: format!("`proxy`: {error}"),
    })?;
    Ok((config, hop))
}
