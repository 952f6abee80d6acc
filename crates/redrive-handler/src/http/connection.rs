//! Opens connections, and records evidence that a request never fully reached the handler.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, IoSlice};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::vec;

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::{AlertDescription, ClientConfig};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tower::{BoxError, Service, ServiceExt};

use crate::http::proxy::{ProxyHop, Transport};

/// The interval of TCP keep-alive probes, which find connections that a firewall has dropped.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Resolves the host and opens a connection, with TLS if the URL asks for it.
#[derive(Clone, Debug)]
pub struct Connector {
    https: HttpsConnector<Transport>,
    /// Set if a proxy forwards the requests.
    pub(super) forwarder: Option<ProxyHop>,
    timeout: Duration,
}

impl Connector {
    pub(super) fn new(tls: ClientConfig, hop: Option<ProxyHop>, timeout: Duration) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(DnsResolver::default());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEP_ALIVE));
        tcp.set_keepalive_interval(Some(KEEP_ALIVE));
        tcp.set_keepalive_retries(Some(3));
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(KEEP_ALIVE * 2));
        // The connector divides this one among the addresses of a name.
        tcp.set_connect_timeout(Some(timeout));
        Self {
            forwarder: hop.clone().filter(ProxyHop::is_forwarded),
            https: HttpsConnector::from((Transport { tcp, hop }, tls)),
            timeout,
        }
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let https = self.https.clone();
        let timeout = self.timeout;
        Box::pin(async move {
            let connected = tokio::time::timeout(timeout, https.oneshot(uri)).await;
            let inner = connected.map_err(|_| format!("no connection within {timeout:?}"))??;
            if matches!(&inner, MaybeHttpsStream::Http(tcp) if is_connected_to_itself(tcp.inner()))
            {
                return Err("connection refused".into());
            }
            Ok(Stream {
                inner,
                evidence: Evidence::default(),
            })
        })
    }
}

/// If nothing listens on a local port in the ephemeral range, the kernel may choose that port as the source port. The request
/// would then come back as its own response.
fn is_connected_to_itself(tcp: &TcpStream) -> bool {
    matches!((tcp.local_addr(), tcp.peer_addr()), (Ok(local), Ok(peer)) if local == peer)
}

/// When a connection that is opened now is replaced. The jitter keeps connections from expiring together.
pub(super) fn expiry(max_age: Option<Duration>) -> Option<Instant> {
    let half = max_age? / 2;
    let thousandths = u32::try_from(RandomState::new().hash_one(()) % 1_000).unwrap_or_default();
    Some(Instant::now() + half + half * thousandths / 1_000)
}

/// Resolves a name for every connection, and starts with another of its addresses each time.
#[derive(Clone, Debug, Default)]
pub(crate) struct DnsResolver {
    lookups: Arc<AtomicUsize>,
}

impl Service<Name> for DnsResolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let turn = self.lookups.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            Ok(rotated(GaiResolver::new().oneshot(name).await?.collect(), turn).into_iter())
        })
    }
}

/// `getaddrinfo` sorts addresses, so all connections would go to one replica. The family that it prefers stays first.
fn rotated(addresses: Vec<SocketAddr>, turn: usize) -> Vec<SocketAddr> {
    let family = addresses.first().map(SocketAddr::is_ipv4);
    let (mut preferred, others): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| Some(address.is_ipv4()) == family);
    let first = turn.checked_rem(preferred.len()).unwrap_or_default();
    preferred.rotate_left(first);
    preferred.extend(others);
    preferred
}

/// What is known about the requests on one connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence(Arc<Mutex<SocketState>>);

#[derive(Debug, Default)]
struct SocketState {
    /// The transport has not accepted all bytes of the current request.
    has_unsent_bytes: bool,
    has_sent_bytes: bool,
    /// The current request has not been written, and follows an earlier one.
    may_be_stale: bool,
    /// TLS may still buffer bytes that it has accepted.
    needs_flush: bool,
    has_early_response: bool,
    /// Nothing more is written.
    is_closed: bool,
    has_read: bool,
    handshake_alert: Option<AlertDescription>,
    /// Woken when writing may have ended.
    waiter: Option<Waker>,
}

impl Evidence {
    /// An HTTP/1.1 request begins.
    pub(super) fn begin_request(&self) {
        let mut state = self.state();
        state.may_be_stale = state.has_sent_bytes;
        state.has_unsent_bytes = true;
        state.has_sent_bytes = false;
    }

    /// Whether the transport has accepted any part of the current HTTP/1.1 request.
    pub(super) fn has_sent_bytes(&self) -> bool {
        self.state().has_sent_bytes
    }

    /// Waits until the current HTTP/1.1 request is written, or the connection is closed.
    pub(super) async fn written(&self) {
        std::future::poll_fn(|context| {
            let mut state = self.state();
            if state.is_closed || !(state.has_unsent_bytes || state.needs_flush) {
                return Poll::Ready(());
            }
            state.waiter = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Whether a response began before its request was written. hyper may then neither reuse nor close the connection.
    pub(super) fn has_early_response(&self) -> bool {
        self.state().has_early_response
    }

    /// Whether the current HTTP/1.1 request is incomplete. If so it stays incomplete: the rest is never written.
    pub(super) fn abandon_if_incomplete(&self) -> bool {
        let mut state = self.state();
        state.is_closed |= state.has_unsent_bytes;
        state.has_unsent_bytes
    }

    /// Why the server refused the TLS handshake. In TLS 1.3 a client learns that only after it has written its request, which
    /// the server then never reads (RFC 8446, section 4.4.2.4).
    pub(super) fn refused_handshake(&self) -> Option<String> {
        self.state()
            .handshake_alert
            .map(|alert| format!("the server refused the TLS handshake with the alert {alert:?}"))
    }

    fn state(&self) -> MutexGuard<'_, SocketState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection that keeps its [`Evidence`] up to date.
#[derive(Debug)]
pub struct Stream {
    inner: MaybeHttpsStream<TokioIo<TcpStream>>,
    pub(super) evidence: Evidence,
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut state = self.evidence.state();
        state.is_closed = true;
        state.waiter.take().into_iter().for_each(Waker::wake);
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.inner.connected().extra(self.evidence.clone())
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        let mut state = self.evidence.state();
        match &result {
            Ok(()) => {
                state.has_read = true;
                state.has_early_response |= state.has_unsent_bytes;
            }
            Err(error) if !state.has_read => {
                state.handshake_alert = state.handshake_alert.or(handshake_alert(error))
            }
            Err(_) => {}
        }
        Poll::Ready(result)
    }
}

/// After the peer has closed the connection, writes are discarded instead of failing. A server may respond before it has read
/// the request (RFC 9112, section 9.5), and hyper would report the write error without reading that response.
impl Write for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { inner, evidence } = self.get_mut();
        let mut state = evidence.state();
        let length = parts.iter().map(|part| part.len()).sum();
        if state.is_closed {
            return Poll::Ready(Ok(length));
        }
        if std::mem::take(&mut state.may_be_stale) && is_readable(inner) {
            state.is_closed = true;
            return Poll::Ready(Err(io::Error::other(
                "the server has closed the connection",
            )));
        }
        let result = Pin::new(inner).poll_write_vectored(context, parts);
        state.has_unsent_bytes = !matches!(result, Poll::Ready(Ok(written)) if written == length);
        state.waiter.take().into_iter().for_each(Waker::wake);
        state.needs_flush = true;
        state.has_sent_bytes |= matches!(result, Poll::Ready(Ok(1..)));
        state.is_closed = is_closed_by_peer(&result);
        if state.is_closed {
            Poll::Ready(Ok(length))
        } else {
            result
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { inner, evidence } = self.get_mut();
        let mut state = evidence.state();
        if state.is_closed {
            return Poll::Ready(Ok(()));
        }
        let result = Pin::new(inner).poll_flush(context);
        state.waiter.take().into_iter().for_each(Waker::wake);
        state.needs_flush &= !matches!(result, Poll::Ready(Ok(())));
        state.is_closed = is_closed_by_peer(&result);
        if state.is_closed {
            Poll::Ready(Ok(()))
        } else {
            result
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

/// Between two requests, a server sends only what ends the connection. The runtime learns of that when it is next idle, and a
/// request that is written meanwhile would have an unknown outcome.
fn is_readable(stream: &MaybeHttpsStream<TokioIo<TcpStream>>) -> bool {
    let tcp = match stream {
        MaybeHttpsStream::Http(tcp) => tcp.inner(),
        MaybeHttpsStream::Https(tls) => tls.inner().get_ref().0.inner().inner(),
    };
    let peeked = SockRef::from(tcp).peek(&mut [MaybeUninit::uninit()]);
    !peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn is_closed_by_peer<T>(result: &Poll<io::Result<T>>) -> bool {
    matches!(result, Poll::Ready(Err(error)) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset))
}

/// An alert that only ends a handshake.
fn handshake_alert(error: &io::Error) -> Option<AlertDescription> {
    use AlertDescription as Alert;
    let Some(rustls::Error::AlertReceived(alert)) = error.get_ref()?.downcast_ref() else {
        return None;
    };
    let of_handshakes = [
        Alert::CertificateRequired,
        Alert::BadCertificate,
        Alert::UnsupportedCertificate,
        Alert::CertificateRevoked,
        Alert::CertificateExpired,
        Alert::CertificateUnknown,
        Alert::UnknownCA,
        Alert::AccessDenied,
        Alert::HandshakeFailure,
    ];
    of_handshakes.contains(alert).then_some(*alert)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_socket_that_is_connected_to_itself_is_recognised() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let own = socket.local_addr().unwrap();
        assert!(is_connected_to_itself(&socket.connect(own).await.unwrap()));

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        assert!(!is_connected_to_itself(
            &TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap()
        ));
    }

    #[test]
    fn connections_take_turns_among_the_addresses_of_the_preferred_family() {
        let addresses: Vec<SocketAddr> = ["127.0.0.1:80", "[::1]:80", "127.0.0.2:80"]
            .map(|text| text.parse().unwrap())
            .into();
        let order = |turn| {
            rotated(addresses.clone(), turn)
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
        };
        assert_eq!(order(0), ["127.0.0.1:80", "127.0.0.2:80", "[::1]:80"]);
        assert_eq!(order(1), ["127.0.0.2:80", "127.0.0.1:80", "[::1]:80"]);
        assert_eq!(rotated(Vec::new(), 3), []);
    }
}
