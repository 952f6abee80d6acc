//! The pool of HTTP/1.1 connections to one server.
//!
//! hyper-util's pool opens a connection for every call that finds none idle, and keeps opening it after another has become
//! free. Such bursts overflow a short listen backlog (5 in Python's `http.server`), and the calls time out.
//!
//! This pool has only a few handshakes in progress, and a waiting call takes whichever connection is available first. A server
//! with a full backlog completes no handshake, which stops the growth. Any other server sets the pace itself, so the engine does
//! not take a wait in the pool for a queue in the handler.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderMap, PROXY_AUTHORIZATION, SERVER};
use hyper::{Response, StatusCode, Uri};
use tokio::runtime::{self, Handle};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout, timeout_at};
use tower::{BoxError, ServiceExt};

use crate::http::client::{HttpRequest, IDLE};
use crate::http::connection::{Connector, Evidence, expiry};
use crate::http::response_body::{FullResponse, ResponseBody};
use crate::http::{CallLimits, not_sent, transport_failure, value};
use redrive_core::failure::outcome::{Cause, Failure, INCOMPLETE_REQUEST};
use redrive_core::record::class::Class;

/// How many additional connections may be in their handshake with a nearby server. They fit into a listen backlog of 5.
const MIN_OPENING: u32 = 4;

/// The same for a distant server. A handshake takes a share of these permits.
const MAX_OPENING: u32 = 256;

/// A distant server gets one more handshake at a time for each such part of a handshake's duration. At 4,000 a second, the
/// round trips limit the growth no more than the CPU time of TLS does.
const OPENING_INTERVAL_MICROS: u32 = 250;

/// A handshake that takes longer than this lets the next one start.
const STALLED_AFTER: Duration = Duration::from_millis(100);

/// The most that a connection reads at once, and so the limit of a response's headers. By default, hyper's buffer grows from
/// 8 kB to 400 kB with large responses, and the connection keeps it.
const MAX_BUFFER: usize = 64 << 10;

/// How many of the newest idle connections a call searches for one of its own runtime. A worker's threads release theirs in
/// groups of about this size.
const SEARCHED: usize = 256;

#[derive(Debug)]
pub(super) struct Http1 {
    connector: Connector,
    max_age: Option<Duration>,
    idle: Arc<Mutex<Idle>>,
    released: Notify,
    opening: Semaphore,
    /// The duration of the fastest handshake so far, in microseconds.
    fastest: Mutex<Option<u32>>,
}

#[derive(Debug, Default)]
struct Idle {
    /// Oldest first. One that the server has closed stays: its replacement is no growth, and need not wait.
    connections: VecDeque<(Instant, Http1Connection)>,
    has_timer: bool,
}

impl Idle {
    /// The index of the newest connection. One of the caller's runtime comes first, because it wakes no other thread.
    fn best(&self) -> Option<usize> {
        let own = Handle::current().id();
        let all = self.connections.iter().enumerate();
        let mut newest = all.rev().take(SEARCHED);
        match newest.find(|(_, (_, connection))| connection.runtime == own) {
            Some((index, _)) => Some(index),
            None => self.connections.len().checked_sub(1),
        }
    }

    fn take_best(&mut self) -> Option<(Instant, Http1Connection)> {
        self.connections.remove(self.best()?)
    }
}

#[derive(Debug)]
struct Http1Connection {
    sender: SendRequest<Full<Bytes>>,
    evidence: Evidence,
    expires: Option<Instant>,
    /// The deadline of its call. To move a timer costs less than to register one for each call.
    timer: Pin<Box<Sleep>>,
    task: AbortHandle,
    /// Where `task` runs.
    runtime: runtime::Id,
    is_reused: bool,
}

impl Http1 {
    pub(super) fn new(connector: Connector, max_age: Option<Duration>) -> Self {
        Self {
            connector,
            max_age,
            idle: Arc::default(),
            released: Notify::new(),
            opening: Semaphore::new(usize::try_from(MAX_OPENING).unwrap_or_default()),
            fastest: Mutex::default(),
        }
    }

    /// Sends one request and reads its response. Repeats it only if a reused connection provably did not carry it.
    pub(super) async fn call(
        &self,
        request: impl Fn() -> HttpRequest,
        bounds: CallLimits,
    ) -> Result<FullResponse, Failure> {
        loop {
            let mut request = request();
            let mut connection = match self.take_ready() {
                Some(connection) => connection,
                // Boxed, so that the future of every call stays small.
                None => Box::pin(timeout_at(
                    bounds.deadline,
                    self.acquire(request.uri(), bounds.timeout),
                ))
                .await
                .map_err(|_| not_sent(format!("no connection within {:?}", bounds.timeout)))?
                .map_err(|error| transport_failure(Cause::NotSent, &*error))?,
            };
            self.set_target(&mut request);
            connection.evidence.begin_request();
            connection.timer.as_mut().reset(bounds.deadline);
            let sent = tokio::select! {
                biased;
                sent = connection.sender.send_request(request) => Some(sent),
                () = &mut connection.timer => None,
            };
            let failure = match sent {
                Some(Ok(response)) => return self.finish(connection, response, bounds).await,
                Some(Err(error)) => transport_failure(Cause::Cut, &error),
                None => bounds.timed_out(),
            };
            if let Some(detail) = connection.evidence.refused_handshake() {
                return Err(not_sent(detail));
            }
            if !connection.evidence.abandon_if_incomplete() {
                return Err(failure);
            }
            if connection.is_reused && failure.cause != Cause::TimedOut {
                continue;
            }
            // A server may refuse one record for its size. That must cost attempts, and is no sign of an outage.
            let partly_sent = Cause::Named {
                class: Class::Transient,
                reason: INCOMPLETE_REQUEST,
            };
            let cause = if connection.evidence.has_sent_bytes() {
                partly_sent
            } else {
                Cause::NotSent
            };
            let detail = format!(
                "the request could not be sent completely: {}",
                failure.detail
            );
            return Err(Failure::new(cause, detail));
        }
    }

    /// Sets `Host`, and shortens the URL to its path unless a proxy needs it (RFC 9112, section 3.2).
    pub(super) fn set_target(&self, request: &mut HttpRequest) {
        if !request.headers().contains_key(HOST)
            && let Some(host) = value::host(request.uri())
        {
            request.headers_mut().insert(HOST, host);
        }
        if let Some(proxy) = &self.connector.forwarder {
            let login = proxy.authorization.clone();
            request
                .headers_mut()
                .extend(login.map(|value| (PROXY_AUTHORIZATION, value)));
        } else if let Some(target) = std::mem::take(request.uri_mut())
            .into_parts()
            .path_and_query
        {
            *request.uri_mut() = target.into();
        }
    }

    /// Reads a response, which may have arrived before the request is written.
    async fn finish(
        &self,
        mut connection: Http1Connection,
        response: Response<Incoming>,
        bounds: CallLimits,
    ) -> Result<FullResponse, Failure> {
        let proxy = self.connector.forwarder.as_ref();
        if let Some(detail) = proxy.and_then(|proxy| proxy.refused_login(&response)) {
            return Err(not_sent(detail));
        }
        if may_close_unannounced(&response) {
            connection.expires = Some(Instant::now());
        }
        let status = response.status();
        let full_response = FullResponse::read(response, bounds).await;
        if status.is_success() && full_response.is_ok() {
            // A handler may acknowledge first and read afterwards.
            tokio::select! {
                biased;
                () = connection.evidence.written() => {}
                () = &mut connection.timer => return Err(bounds.timed_out()),
            }
        }
        // A proxy does not read the body of a request whose login it refuses. Tinyproxy sends 401.
        let is_refused_by_proxy = proxy.is_some()
            && matches!(
                status,
                StatusCode::UNAUTHORIZED | StatusCode::PROXY_AUTHENTICATION_REQUIRED
            );
        match (full_response, connection.evidence.abandon_if_incomplete()) {
            (Ok(full_response), false) if !connection.evidence.has_early_response() => {
                self.release(connection);
                Ok(full_response)
            }
            // A server that refuses a request unread resets the connection, which can cut its response.
            (Err(_), is_incomplete)
                if is_refused_by_proxy || is_incomplete && !status.is_success() =>
            {
                Ok(FullResponse {
                    status,
                    headers: HeaderMap::new(),
                    body: ResponseBody::Whole(Bytes::new()),
                    bearer: None,
                })
            }
            (full_response, _) => full_response,
        }
    }

    /// The best idle connection, if it can take a request at once.
    fn take_ready(&self) -> Option<Http1Connection> {
        let mut idle = lock(&self.idle);
        let index = idle.best()?;
        let (since, best) = idle.connections.get(index)?;
        let is_ready = best.is_current(*since) && best.sender.is_ready();
        Some(is_ready.then(|| idle.connections.remove(index))??.1)
    }

    async fn acquire(
        &self,
        uri: &Uri,
        call_timeout: Duration,
    ) -> Result<Http1Connection, BoxError> {
        let best = lock(&self.idle).take_best();
        let (idle, permit) = match best {
            // The task of a connection that was just released may not have run yet on another thread.
            Some((since, connection)) => {
                let ready = timeout(STALLED_AFTER, connection.into_ready(since)).await;
                (ready.ok().flatten(), None)
            }
            None => tokio::select! {
                biased;
                idle = self.next_idle() => (idle, None),
                permit = self.opening.acquire_many(self.share_of_handshake()) => (None, permit.ok()),
                // The rest of the timeout is needed for the connection and the call.
                () = async { sleep(call_timeout / 10).await } => (None, None),
            },
        };
        if let Some(connection) = idle {
            return Ok(connection);
        }
        // A server with a full listen backlog drops the attempt, while it still serves the connections that it has.
        let fallback = async {
            sleep(call_timeout / 4).await;
            loop {
                if let Some(connection) = self.next_idle().await {
                    return connection;
                }
            }
        };
        tokio::select! {
            biased;
            connected = self.connect(uri, permit) => connected,
            connection = fallback => Ok(connection),
        }
    }

    /// How many of the permits in `opening` a handshake takes.
    fn share_of_handshake(&self) -> u32 {
        let at_once = lock(&self.fastest).unwrap_or(0) / OPENING_INTERVAL_MICROS;
        MAX_OPENING / at_once.clamp(MIN_OPENING, MAX_OPENING)
    }

    /// Waits for an idle connection. `None` if that one is closed or too old.
    async fn next_idle(&self) -> Option<Http1Connection> {
        loop {
            let best = lock(&self.idle).take_best();
            if let Some((since, connection)) = best {
                return connection.into_ready(since).await;
            }
            self.released.notified().await;
        }
    }

    async fn connect(
        &self,
        uri: &Uri,
        permit: Option<SemaphorePermit<'_>>,
    ) -> Result<Http1Connection, BoxError> {
        let begun = Instant::now();
        let mut connecting = pin!(self.connector.clone().oneshot(uri.clone()));
        let in_time = timeout(STALLED_AFTER, &mut connecting).await;
        drop(permit);
        let stream = match in_time {
            Ok(connected) => connected,
            Err(_) => connecting.await,
        }?;
        let took = u32::try_from(begun.elapsed().as_micros()).unwrap_or(u32::MAX);
        let fastest = lock(&self.fastest).map_or(took, |fastest| fastest.min(took));
        *lock(&self.fastest) = Some(fastest);
        let evidence = stream.evidence.clone();
        let (sender, connection) = http1::Builder::new()
            // A response that cannot be parsed has an unknown outcome (RFC 9112, sections 5.1 and 5.2).
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .max_buf_size(MAX_BUFFER)
            .handshake(stream)
            .await?;
        let task = tokio::spawn(connection).abort_handle();
        Ok(Http1Connection {
            sender,
            evidence,
            expires: expiry(self.max_age),
            timer: Box::pin(sleep(Duration::ZERO)),
            task,
            runtime: Handle::current().id(),
            is_reused: false,
        })
    }

    fn release(&self, mut connection: Http1Connection) {
        connection.is_reused = true;
        let mut idle = lock(&self.idle);
        idle.connections.push_back((Instant::now(), connection));
        if !std::mem::replace(&mut idle.has_timer, true) {
            tokio::spawn(close_idle(Arc::downgrade(&self.idle)));
        }
        drop(idle);
        self.released.notify_one();
    }
}

impl Http1Connection {
    /// `None` if it is closed or too old.
    async fn into_ready(mut self, idle_since: Instant) -> Option<Self> {
        (self.is_current(idle_since) && self.sender.ready().await.is_ok()).then_some(self)
    }

    fn is_current(&self, idle_since: Instant) -> bool {
        let now = Instant::now();
        now < idle_since + IDLE && self.expires.is_none_or(|expires| now < expires)
    }
}

impl Drop for Http1Connection {
    fn drop(&mut self) {
        // In these cases its task may never end by itself.
        if self.evidence.abandon_if_incomplete() || self.evidence.has_early_response() {
            self.task.abort();
        }
    }
}

/// After an exception, uvicorn responds with 500, logs the traceback and closes the connection
/// without `Connection: close`. A request that is sent meanwhile has an unknown outcome.
///
/// Other servers keep their connection: one for each 500 of a fast server could use up the ports.
fn may_close_unannounced(response: &Response<Incoming>) -> bool {
    response.status() == StatusCode::INTERNAL_SERVER_ERROR
        && response
            .headers()
            .get(SERVER)
            .is_some_and(|name| name == "uvicorn")
}

/// Closes connections as they reach the idle timeout. Ends when none is idle.
async fn close_idle(idle: Weak<Mutex<Idle>>) {
    let next_timeout = || {
        let idle = idle.upgrade()?;
        let mut idle = lock(&idle);
        let now = Instant::now();
        idle.connections.retain(|(since, _)| now < *since + IDLE);
        idle.has_timer = !idle.connections.is_empty();
        idle.connections.front().map(|(since, _)| *since + IDLE)
    };
    while let Some(at) = next_timeout() {
        sleep_until(at).await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
