//! HTTP/2 calls on shared connections. Requests that the server did not process are resent or
//! reported as not sent.

use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use h2::Reason;
use hyper::Response;
use hyper::body::Incoming;
use hyper::http::Extensions;
use hyper::rt::Executor;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::client::legacy::{Builder, Error};
use hyper_util::rt::TokioTimer;
use tokio::time::{Instant, timeout_at};

use crate::http::client::{HttpRequest, Pool, pool};
use crate::http::connection::{Connector, Evidence, expiry};
use crate::http::response_body::FullResponse;
use crate::http::{CallLimits, chain, not_sent, transport_failure};
use redrive_core::failure::outcome::{Cause, Failure};

/// The most attempts for a request that is refused unprocessed. The second one uses a new
/// connection.
const MAX_ATTEMPTS: u8 = 3;

/// Requests with larger headers get their own connection. Servers close the whole connection on
/// oversized headers (nginx from 8 KiB). Producers control the key and the forwarded headers, and
/// one record must not break other calls.
const LARGE_HEAD: usize = 8_000;

/// The most calls on one connection. RFC 9113 recommends that a server allows at least 100 streams
/// (section 6.5.2). A call that waits for a stream looks like a slow one, and has an unknown outcome at
/// a GOAWAY. hyper already waits with the last stream that is allowed.
const MAX_STREAMS: usize = 99;

/// The connections to one server.
#[derive(Debug)]
pub(super) struct Http2 {
    builder: Builder,
    turns: OneAtATime,
    connector: Connector,
    max_age: Option<Duration>,
    /// A call takes the first that has room, so the others become idle when fewer are needed.
    shared: Mutex<Vec<Arc<SharedConnection>>>,
    /// Opens a connection per request.
    dedicated: Pool,
}

/// Each call on it has a reference.
#[derive(Debug)]
struct SharedConnection {
    pool: Pool,
    /// When it is replaced. Calls in flight finish on it.
    expires: Option<Instant>,
}

impl Http2 {
    pub(super) fn new(connector: Connector, timeout: Duration, max_age: Option<Duration>) -> Self {
        let turns = OneAtATime::default();
        let mut builder = Builder::new(turns.clone());
        builder.http2_only(true).timer(TokioTimer::new());
        // A call that times out leaves its connection open. Pings detect a dead one, which would
        // fail all later calls.
        builder
            .http2_keep_alive_interval(timeout)
            .http2_keep_alive_timeout(timeout);
        builder.http2_keep_alive_while_idle(true);
        // Applies until the server announces its limit.
        builder.http2_initial_max_send_streams(MAX_STREAMS + 1);
        let dedicated = pool(builder.clone(), connector.clone(), 0);
        Self {
            builder,
            turns,
            connector,
            max_age,
            shared: Mutex::default(),
            dedicated,
        }
    }

    /// Sends one request and reads its response.
    pub(super) async fn call(
        &self,
        request: impl Fn() -> HttpRequest,
        bounds: CallLimits,
    ) -> Result<FullResponse, Failure> {
        let shared = self.take_stream();
        let response = self.send(&shared.pool, request, bounds.timeout / 2);
        let response = timeout_at(bounds.deadline, response).await;
        FullResponse::read(response.map_err(|_| bounds.timed_out())??, bounds).await
    }

    /// Sends a request and waits for the response headers. Calls wait for each other's connection
    /// attempts in turn, so each has its own timeout, `to_connect`.
    async fn send(
        &self,
        shared: &Pool,
        request: impl Fn() -> HttpRequest,
        to_connect: Duration,
    ) -> Result<Response<Incoming>, Failure> {
        let mut tries = 1..MAX_ATTEMPTS;
        loop {
            let mut request = request();
            let connection = capture_connection(&mut request);
            let had_connection = || connection.connection_metadata().is_some();
            let head: usize = request
                .headers()
                .iter()
                .map(|(name, value)| name.as_str().len() + value.len())
                .sum();
            let response = if head > LARGE_HEAD {
                self.dedicated.request(request)
            } else {
                shared.request(request)
            };
            let mut response = pin!(self.turns.run(response));
            let result = match tokio::time::timeout(to_connect, &mut response).await {
                Ok(result) => result,
                Err(_) if had_connection() => response.await,
                Err(_) => return Err(not_sent(format!("no connection within {to_connect:?}"))),
            };
            match result.map_err(|error| (refused_handshake(&connection), error)) {
                Ok(response) => return Ok(response),
                Err((Some(detail), _)) => return Err(not_sent(detail)),
                Err((_, error)) if error.is_connect() || !had_connection() => {
                    return Err(transport_failure(Cause::NotSent, &error));
                }
                Err((_, error)) if !is_unprocessed(&error) => {
                    return Err(transport_failure(Cause::Cut, &error));
                }
                Err((_, error)) if tries.next().is_none() => {
                    return Err(transport_failure(Cause::NotSent, &error));
                }
                Err(_) => {}
            }
        }
    }

    fn take_stream(&self) -> Arc<SharedConnection> {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        shared.retain(|connection| connection.expires.is_none_or(|expires| now < expires));
        // The list holds one reference to each connection, and each call holds another.
        let has_room = |connection: &&Arc<_>| Arc::strong_count(connection) <= MAX_STREAMS;
        if let Some(connection) = shared.iter().find(has_room) {
            return Arc::clone(connection);
        }
        let added = Arc::new(SharedConnection {
            pool: pool(self.builder.clone(), self.connector.clone(), 1),
            expires: expiry(self.max_age),
        });
        shared.push(Arc::clone(&added));
        added
    }
}

fn refused_handshake(connection: &CaptureConnection) -> Option<String> {
    let mut extras = Extensions::new();
    connection
        .connection_metadata()
        .as_ref()?
        .get_extras(&mut extras);
    extras.get::<Evidence>()?.refused_handshake()
}

/// Whether the request was certainly not processed (RFC 9113, section 8.7). The connection closed
/// before it started, the server refused the stream, or a graceful GOAWAY excluded it. nginx sends
/// one after every 1,000 requests.
fn is_unprocessed(error: &Error) -> bool {
    let is_unprocessed = |h2_error: &h2::Error| {
        let expected = if h2_error.is_go_away() {
            Reason::NO_ERROR
        } else {
            Reason::REFUSED_STREAM
        };
        h2_error.is_remote() && h2_error.reason() == Some(expected)
    };
    chain(error).any(|error| {
        error.downcast_ref().is_some_and(hyper::Error::is_canceled)
            || error.downcast_ref().is_some_and(is_unprocessed)
    })
}

/// Polls a client's tasks one at a time. This avoids a race in hyper 1.12 (`proto::h2::client`):
///
/// 1. One task queues the request headers.
/// 2. Another task sends them, and reads a GOAWAY that still covers the request.
/// 3. The first task fails the request with that GOAWAY as if it were unprocessed, so it is sent
///    twice.
///
/// Calls take turns with those tasks too, because of a race in the channel to the connection:
///
/// 1. A call finds the channel open.
/// 2. The connection's task ends, and cancels the requests that are in the channel.
/// 3. The call adds its request, which is neither sent nor cancelled, so it times out.
#[derive(Clone, Debug, Default)]
struct OneAtATime(Arc<Mutex<()>>);

impl OneAtATime {
    /// Polls `task` while no other is polled, and drops it in its last turn.
    async fn run<F: Future>(&self, task: F) -> F::Output {
        let mut task = pin!(Some(task));
        std::future::poll_fn(|context| {
            let _turn = self.0.lock();
            let polled = task
                .as_mut()
                .as_pin_mut()
                .map_or(Poll::Pending, |task| task.poll(context));
            if polled.is_ready() {
                task.set(None);
            }
            polled
        })
        .await
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for OneAtATime {
    fn execute(&self, task: F) {
        let turns = self.clone();
        tokio::spawn(async move { turns.run(task).await });
    }
}
