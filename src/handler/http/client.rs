//! The client that an HTTP handler calls with: connections, TLS, no surprises.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Uri;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use tower::Service;
use tower::timeout::Timeout;
use tower::util::MapFuture;
use url::Url;

use crate::handler::BuildHandlerError;
use crate::handler::http::http2::{Http2, OneAtATime};
use crate::tls::{self, TlsError, Trust};
use crate::topology::model::{HttpHandler, HttpProtocol};

/// An idle connection is closed after this: before the server does it, since a request that meets a closing
/// connection has an unknown outcome. Common servers close theirs after 2 s (gunicorn), 5 s (Node, uvicorn) or more.
const IDLE: Duration = Duration::from_millis(1500);

/// Asks a silent peer whether it is there; finds connections that a firewall forgot.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// By what it speaks.
#[derive(Debug)]
pub(super) enum Client {
    Http1(Box<Pool>),
    Http2(Box<Http2>),
}

/// It follows no redirect and knows no proxy. By itself it repeats only a request that never reached a connection.
pub(crate) type Pool = legacy::Client<Connector, Full<Bytes>>;

type Connector = MapFuture<Timed, fn(Connecting) -> Pin<Box<Connecting>>>;
type Timed = Timeout<HttpsConnector<HttpConnector>>;
type Connecting = <Timed as Service<Uri>>::Future;

/// What it sends.
pub(super) type Request = hyper::Request<Full<Bytes>>;

/// The client for calls to `url` that may take `timeout`.
pub(super) fn new(spec: &HttpHandler, url: &Url, timeout: Duration) -> Result<Client, BuildHandlerError> {
    // Ends before the call's own time limit does, so that a host that does not answer at all is told from one
    // that was asked: nothing was sent.
    let to_connect = timeout / 2;
    let connector = connector(tls(url, spec.ca_file.as_deref(), spec.protocol)?, to_connect);
    let pool = |builder: &mut legacy::Builder, kept| pool(builder, connector.clone(), kept);
    Ok(match spec.protocol {
        HttpProtocol::Http1 => {
            Client::Http1(Box::new(pool(&mut legacy::Builder::new(TokioExecutor::new()), spec.concurrency)))
        }
        HttpProtocol::Http2 => {
            let mut builder = legacy::Builder::new(OneAtATime::default());
            builder.http2_only(true).timer(TokioTimer::new());
            // A call that times out leaves its connection open: a dead one would take all further calls with it.
            builder.http2_keep_alive_interval(timeout).http2_keep_alive_timeout(timeout);
            builder.http2_keep_alive_while_idle(true);
            // Until the server has told its limit. Nobody knows what became of a call that waits for a stream at a GOAWAY.
            builder.http2_initial_max_send_streams(spec.concurrency + 1);
            let (shared, apart) = (pool(&mut builder, 1), pool(&mut builder, 0));
            Client::Http2(Box::new(Http2 { shared, apart, to_connect }))
        }
    })
}

/// A client for one call at a time, by HTTP/1.1.
pub(crate) fn single(
    url: &Url,
    ca_file: Option<&Path>,
    timeout: Duration,
) -> Result<Pool, BuildHandlerError> {
    let connector = connector(tls(url, ca_file, HttpProtocol::Http1)?, timeout / 2);
    Ok(pool(&mut legacy::Builder::new(TokioExecutor::new()), connector, 1))
}

fn pool(builder: &mut legacy::Builder, connector: Timed, kept: usize) -> Pool {
    builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE).pool_max_idle_per_host(kept);
    builder.build(Connector::new(connector, Box::pin))
}

fn connector(tls: ClientConfig, to_connect: Duration) -> Timed {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(KEEP_ALIVE));
    tcp.set_keepalive_interval(Some(KEEP_ALIVE));
    tcp.set_keepalive_retries(Some(3));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(KEEP_ALIVE * 2));
    // Here it is shared among the addresses of a name.
    tcp.set_connect_timeout(Some(to_connect));
    Timeout::new(HttpsConnector::from((tcp, tls)), to_connect)
}

fn tls(url: &Url, ca_file: Option<&Path>, protocol: HttpProtocol) -> Result<ClientConfig, BuildHandlerError> {
    let trust = if url.scheme() == "http" { Trust::Nobody } else { Trust::System(ca_file) };
    let mut config = tls::client(trust).map_err(|error| match error {
        TlsError::File { path, why } => BuildHandlerError::File { key: "ca-file", path, why },
        TlsError::Library(error) => BuildHandlerError::Client { why: error.to_string() },
    })?;
    config.alpn_protocols = vec![match protocol {
        HttpProtocol::Http1 => b"http/1.1".to_vec(),
        HttpProtocol::Http2 => b"h2".to_vec(),
    }];
    Ok(config)
}
