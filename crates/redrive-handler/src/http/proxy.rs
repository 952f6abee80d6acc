//! Opens TCP connections directly or through an HTTP proxy.

use std::fmt::Display;
use std::task::{Context, Poll};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use hyper::header::{HeaderValue, PROXY_AUTHENTICATE};
use hyper::{Response, StatusCode, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::{BoxError, Service, ServiceExt};
use url::Url;

use crate::http::connection::DnsResolver;
use crate::http::format_error_chain;
use redrive_topology::model::{HttpProtocol, Proxy};

/// The way to one server through a proxy.
#[derive(Clone, Debug)]
pub(super) struct ProxyHop {
    proxy: Uri,
    pub(super) authorization: Option<HeaderValue>,
    /// The server, with its port, if the connection is a `CONNECT` tunnel. Plain HTTP/1.1 is
    /// forwarded instead, because proxies such as Squid allow tunnels only to port 443.
    tunnel: Option<Uri>,
}

impl ProxyHop {
    pub(super) fn new(
        proxy: &Proxy,
        server: &Url,
        protocol: HttpProtocol,
    ) -> Result<Self, BoxError> {
        let authorization = proxy.login.as_ref().map(|(user, password)| {
            let login = STANDARD.encode(format!("{user}:{}", password.plain));
            let mut value = HeaderValue::try_from(format!("Basic {login}"))?;
            value.set_sensitive(true);
            Ok::<_, BoxError>(value)
        });
        let address = server.host_str().zip(server.port_or_known_default());
        let tunnel = if needs_tunnel(server, protocol) {
            address
        } else {
            None
        };
        let tunnel = tunnel.map(|(host, port)| format!("http://{host}:{port}").parse());
        Ok(Self {
            proxy: proxy.url.parse()?,
            authorization: authorization.transpose()?,
            tunnel: tunnel.transpose()?,
        })
    }

    /// Whether requests go to the proxy itself, with their whole URL (RFC 9112, section 3.2.2).
    pub(super) const fn is_forwarded(&self) -> bool {
        self.tunnel.is_none()
    }

    /// Describes a response that proves that the proxy did not forward the request. Only a proxy
    /// sends this challenge (RFC 9110, section 15.5.8); a bare 407 may come from the server.
    pub(super) fn refused_login<B>(&self, response: &Response<B>) -> Option<String> {
        let status = response.status();
        let is_challenge = status == StatusCode::PROXY_AUTHENTICATION_REQUIRED
            && response.headers().contains_key(PROXY_AUTHENTICATE);
        is_challenge.then(|| describe_failure(&self.proxy, status))
    }
}

fn describe_failure(proxy: &Uri, cause: impl Display) -> String {
    format!("proxy {proxy}: {cause}; check the proxy's address, login and access rules")
}

/// Whether a proxy connects to the server before the first request.
pub fn needs_tunnel(server: &Url, protocol: HttpProtocol) -> bool {
    server.scheme() != "http" || protocol != HttpProtocol::Http1
}

/// The connector below TLS.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) tcp: HttpConnector<DnsResolver>,
    pub(super) hop: Option<ProxyHop>,
}

impl Service<Uri> for Transport {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let Self { tcp, hop } = self.clone();
        Box::pin(async move {
            let Some(ProxyHop {
                proxy,
                authorization,
                tunnel,
            }) = hop
            else {
                return Ok(tcp.oneshot(server).await?);
            };
            let connected: Result<_, BoxError> = match tunnel {
                None => tcp.oneshot(proxy.clone()).await.map_err(Into::into),
                Some(server) => {
                    let tunnel = Tunnel::new(proxy.clone(), tcp);
                    let tunnel = authorization.into_iter().fold(tunnel, Tunnel::with_auth);
                    tunnel.oneshot(server).await.map_err(Into::into)
                }
            };
            connected.map_err(|error| describe_failure(&proxy, format_error_chain(&*error)).into())
        })
    }
}
