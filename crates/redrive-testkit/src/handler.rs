//! An in-process HTTP handler. It responds as the test configures, logs every call, and can delay
//! its responses.

mod scripted;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tokio::sync::watch;

use redrive_ledger::{Start, Write};

pub use scripted::Behaviour;

/// A running handler. It stops with its Tokio runtime.
#[derive(Debug)]
pub struct HttpHandler {
    pub url: String,
    shared: Shared,
}

/// Status, content type and body.
pub type HandlerResponse = (StatusCode, [(HeaderName, &'static str); 1], Bytes);

/// Computes the response from the attempt number and the record's value.
pub type Responder = fn(u32, Bytes) -> HandlerResponse;

/// Computes how long a call takes from the attempt number and the record's value.
pub type Latency = fn(u32, &[u8]) -> Option<Duration>;

#[derive(Clone, Debug)]
struct Shared {
    answers: Responder,
    latency: Latency,
    log: Arc<Mutex<Vec<Start>>>,
    writes: Arc<Mutex<Vec<Write>>>,
    gate: Arc<watch::Sender<Gate>>,
    unanswered: Arc<AtomicUsize>,
    full_batches: Arc<AtomicUsize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    Open,
    /// Calls wait if their value starts with this.
    Closed(&'static str),
}

impl HttpHandler {
    /// Starts a handler on the caller's runtime. Its URL ends with `path`.
    pub async fn start(path: &str, answers: Responder) -> Result<Self> {
        Self::with_latency(path, answers, |_, _| None).await
    }

    /// Like [`Self::start`], with calls that take time.
    pub async fn with_latency(path: &str, answers: Responder, latency: Latency) -> Result<Self> {
        Self::serve(path, answers, latency, Router::new().fallback(handle)).await
    }

    /// Starts an echo handler whose `script` decides each call from the record's value.
    /// [`Self::hold`] has no effect on this handler.
    pub async fn scripted(script: impl FnMut(&[u8]) -> Behaviour + Send + 'static) -> Result<Self> {
        let echo = |_, value| text_response(StatusCode::OK, value);
        Self::serve("/rows", echo, |_, _| None, scripted::router(script)).await
    }

    async fn serve(
        path: &str,
        answers: Responder,
        latency: Latency,
        router: Router<Shared>,
    ) -> Result<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .context("binding the handler's port")?;
        let url = format!(
            "http://{}{path}",
            listener.local_addr().context("asking for the port")?
        );
        let gate = Arc::new(watch::Sender::new(Gate::Open));
        let shared = Shared {
            answers,
            latency,
            log: Arc::default(),
            writes: Arc::default(),
            gate,
            unanswered: Arc::default(),
            full_batches: Arc::default(),
        };
        let router = router.with_state(shared.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        Ok(Self { url, shared })
    }

    pub fn calls(&self) -> u64 {
        let log = lock(&self.shared.log);
        u64::try_from(log.len()).unwrap_or(u64::MAX)
    }

    /// Every call so far.
    pub fn starts(&self) -> Vec<Start> {
        lock(&self.shared.log).clone()
    }

    /// The calls in the order of their effects. Unless the handler is [scripted](Self::scripted), only
    /// single calls are logged, and one takes effect if it succeeds.
    pub fn writes(&self) -> Vec<Write> {
        lock(&self.shared.writes).clone()
    }

    /// The number of calls whose client is still waiting for a response.
    pub fn unanswered(&self) -> usize {
        self.shared.unanswered.load(Ordering::SeqCst)
    }

    /// The number of calls that carried 100 records.
    pub fn full_batches(&self) -> usize {
        self.shared.full_batches.load(Ordering::SeqCst)
    }

    /// Delays all responses until [`Self::release`].
    pub fn hold(&self) {
        self.hold_only("");
    }

    /// Delays the responses for values that start with `prefix` until [`Self::release`].
    pub fn hold_only(&self, prefix: &'static str) {
        self.shared.gate.send_replace(Gate::Closed(prefix));
    }

    /// Sends the delayed responses and stops delaying new ones.
    pub fn release(&self) {
        self.shared.gate.send_replace(Gate::Open);
    }
}

async fn handle(State(shared): State<Shared>, headers: HeaderMap, body: Bytes) -> HandlerResponse {
    let at = now();
    if is_batch(&headers) {
        let malformed = || text_response(StatusCode::BAD_REQUEST, "the batch is malformed");
        return handle_batch(&shared, &body, at).unwrap_or_else(malformed);
    }
    let Some(start) = start(&headers, at) else {
        return text_response(StatusCode::BAD_REQUEST, "a header is missing or malformed");
    };
    let attempt = start.attempt;
    let event_id = start.event_id.clone();
    let _unanswered = Unanswered::one(&shared.unanswered);
    lock(&shared.log).push(start);
    // The channel closes only when the handler is dropped, so the error can be ignored.
    let _ = shared
        .gate
        .subscribe()
        .wait_for(|gate| match gate {
            Gate::Open => true,
            Gate::Closed(prefix) => !body.starts_with(prefix.as_bytes()),
        })
        .await;
    if let Some(latency) = (shared.latency)(attempt, &body) {
        tokio::time::sleep(latency).await;
    }
    let response = (shared.answers)(attempt, body);
    let idempotency_key = headers
        .get("idempotency-key")
        .and_then(|key| key.to_str().ok());
    lock(&shared.writes).push(Write {
        idempotency_key: idempotency_key.unwrap_or(&event_id).to_owned(),
        event_id,
        attempt,
        took_effect: response.0.is_success(),
    });
    response
}

/// Responds at once. Of a batch of exactly 100 records, two are throttled and one is refused.
fn handle_batch(shared: &Shared, body: &[u8], at: i64) -> Option<HandlerResponse> {
    let events: Vec<Value> = serde_json::from_slice(body).ok()?;
    let is_full = events.len() == 100;
    shared
        .full_batches
        .fetch_add(usize::from(is_full), Ordering::SeqCst);
    let mut results = Vec::new();
    for (position, event) in events.iter().enumerate() {
        let (start, value) = batch_event(event, at)?;
        let (status, _, value) = (shared.answers)(start.attempt, value.into());
        let status = match position {
            17 | 63 if is_full => StatusCode::TOO_MANY_REQUESTS,
            42 if is_full => StatusCode::UNPROCESSABLE_ENTITY,
            _ => status,
        };
        let outputs = json!([{ "value_base64": BASE64_STANDARD.encode(value) }]);
        results
            .push(json!({ "id": start.event_id, "status": status.as_u16(), "outputs": outputs }));
        lock(&shared.log).push(start);
    }
    let body = json!({ "results": results }).to_string();
    Some((
        StatusCode::OK,
        [(CONTENT_TYPE, "application/json")],
        body.into(),
    ))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_batch(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| value == "application/cloudevents-batch+json")
}

/// The call and the value in one event of a batch.
fn batch_event(event: &Value, at: i64) -> Option<(Start, Vec<u8>)> {
    let text = |name: &str| event.get(name)?.as_str();
    let number = |name: &str| u32::try_from(event.get(name)?.as_u64()?).ok();
    let start = Start {
        event_id: text("id")?.to_owned(),
        attempt: number("redriveattempt")?,
        execution: number("redriveexecution")?,
        due: text("redrivedue").map(str::parse).transpose().ok()?,
        at,
    };
    let value = BASE64_STANDARD.decode(text("data_base64")?).ok()?;
    Some((start, value))
}

/// A plain-text response.
pub fn text_response(status: StatusCode, why: impl Into<Bytes>) -> HandlerResponse {
    (
        status,
        [(CONTENT_TYPE, "text/plain; charset=utf-8")],
        why.into(),
    )
}

fn start(headers: &HeaderMap, at: i64) -> Option<Start> {
    let text = |name: &str| {
        headers
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    };
    Some(Start {
        event_id: text("ce-id")?.to_owned(),
        attempt: text("redrive-attempt")?.parse().ok()?,
        execution: text("redrive-execution")?.parse().ok()?,
        due: text("redrive-due").map(str::parse).transpose().ok()?,
        at,
    })
}

/// Counts a call until it gets a response or its client disconnects.
struct Unanswered(Arc<AtomicUsize>);

impl Unanswered {
    fn one(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(count))
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Milliseconds since the epoch.
#[expect(
    clippy::disallowed_methods,
    reason = "the handler is another program with a clock of its own"
)]
pub fn now() -> i64 {
    let since = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
