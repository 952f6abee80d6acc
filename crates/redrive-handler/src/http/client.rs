//! The client that an HTTP handler calls with: connections, TLS, no surprises.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use url::Url;

use crate::BuildHandlerError;
use crate::http::connection::Connector;
use crate::http::http1::Http1;
use crate::http::http2::Http2;
use redrive_tls;
use redrive_tls::{TlsError, Trust};
use redrive_topology::model::{HttpHandler, HttpProtocol};

/// An idle connection is closed after this: before the server does it, since a request that meets a closing
/// connection has an unknown outcome. Common servers close theirs after 2 s (gunicorn), 5 s (Node, uvicorn) or more.
pub(super) const IDLE: Duration = Duration::from_millis(1500);

/// By what it speaks.
#[derive(Debug)]
pub(super) enum Client {
    Http1(Box<Http1>),
    Http2(Box<Http2>),
}

/// It follows no redirect and knows no proxy. By itself it repeats only a request that never reached a connection.
pub type Pool = legacy::Client<Connector, Full<Bytes>>;

/// What it sends.
pub(super) type Request = hyper::Request<Full<Bytes>>;

/// The client for calls to `url` that may take `timeout`.
pub(super) fn new(
    spec: &HttpHandler,
    url: &Url,
    timeout: Duration,
    max_age: Option<Duration>,
) -> Result<Client, BuildHandlerError> {
    // Ends before the call's own time limit does, so that a host that does not answer at all is told from one
    // that was asked: nothing was sent.
    let connector = Connector::new(
        tls(url, spec.ca_file.as_deref(), spec.protocol)?,
        timeout / 2,
    );
    Ok(match spec.protocol {
        HttpProtocol::Http1 => Client::Http1(Box::new(Http1::new(connector, max_age))),
        HttpProtocol::Http2 => Client::Http2(Box::new(Http2::new(
            connector,
            spec.concurrency,
            timeout,
            max_age,
        ))),
    })
}

/// A client for one call at a time, by HTTP/1.1.
pub fn single(
    url: &Url,
    ca_file: Option<&Path>,
    timeout: Duration,
) -> Result<Pool, BuildHandlerError> {
    let connector = Connector::new(tls(url, ca_file, HttpProtocol::Http1)?, timeout / 2);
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

fn tls(
    url: &Url,
    ca_file: Option<&Path>,
    protocol: HttpProtocol,
) -> Result<ClientConfig, BuildHandlerError> {
    let trust = if url.scheme() == "http" {
        Trust::Nobody
    } else {
        Trust::System(ca_file)
    };
    let mut config = redrive_tls::client(trust).map_err(|error| match error {
        TlsError::File { path, why } => BuildHandlerError::File {
            key: "ca-file",
            path,
            why,
        },
        TlsError::Library(error) => BuildHandlerError::Client {
            why: error.to_string(),
        },
    })?;
    config.alpn_protocols = vec![match protocol {
        HttpProtocol::Http1 => b"http/1.1".to_vec(),
        HttpProtocol::Http2 => b"h2".to_vec(),
    }];
    Ok(config)
}
