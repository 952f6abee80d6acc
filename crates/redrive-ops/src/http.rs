//! The HTTP listener for probes, metrics and the web UI.
//!
//! Serves `/live`, `/ready`, `/metrics`, `/scale` and the web UI. It reads only [`health::Health`],
//! [`Metrics`] and the latest report of a [`Feed`]. It never waits for a broker or a worker, so
//! probes always get a response. Requests that need the brokers use a separate listener,
//! `operations`.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinError;

use crate::http::console::AdminPort;
use crate::http::health::Health;
use crate::http::probe::Verdict;
use crate::lag::Feed;
use redrive_core::time::Monotonic;
use redrive_telemetry::event;
use redrive_telemetry::metrics::Metrics;

mod console;
pub mod health;
pub mod operations;
pub mod probe;
mod report;
mod scale;

/// Reads the monotonic clock.
pub type Stopwatch = Arc<dyn Fn() -> Monotonic + Send + Sync>;

/// The data that the listener serves.
#[derive(Clone)]
pub struct Sources {
    /// The health of the workers.
    pub health: Health,
    /// The metrics of the process.
    pub metrics: Metrics,
    /// The latest lag report.
    pub lag: Feed,
    /// The same clock that the workers read.
    pub now: Stopwatch,
}

/// The listener could not bind: the address is in use or is not local.
#[derive(Debug, thiserror::Error)]
#[error(
    "`http.listen` cannot listen on `{address}`: {source}\nhint: the address is in use, or is not a local address"
)]
pub struct ListenError {
    /// The address in the topology.
    pub address: SocketAddr,
    /// The operating system's error.
    pub source: io::Error,
}

/// A running listener. Dropping it stops the listener.
#[derive(Debug)]
pub struct Listener {
    address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Listener {
    /// The bound address, with the actual port if the topology specifies 0.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Listens on `address` on a dedicated thread, so that busy handlers cannot delay a probe. The web UI
/// links to the admin port that this process serves at `admin`.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub fn listen(
    address: SocketAddr,
    sources: Sources,
    admin: Option<SocketAddr>,
) -> Result<Listener, ListenError> {
    serve("admin", address, 1, routes(sources, admin))
        .map_err(|source| ListenError { address, source })
}

/// Serves on a thread with this name. Up to `threads` blocking threads run [`run_blocking`] work.
fn serve(name: &str, address: SocketAddr, threads: usize, routes: Router) -> io::Result<Listener> {
    serve_with(name, address, threads, routes, |_| async {})
}

/// Like [`serve`]. `companion` gets the bound address, and its future runs until the listener stops.
fn serve_with<F: Future<Output = ()> + Send + 'static>(
    name: &str,
    address: SocketAddr,
    threads: usize,
    routes: Router,
    companion: impl FnOnce(SocketAddr) -> F,
) -> io::Result<Listener> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(threads)
        .enable_all()
        .build()?;
    let listener = runtime.block_on(TcpListener::bind(address))?;
    let address = listener.local_addr()?;
    {
        let _entered = runtime.enter();
        runtime.spawn(companion(address));
    }
    let (stop, stopped) = oneshot::channel::<()>();
    let serve = move || {
        runtime.block_on(async {
            tokio::select! {
                // `axum::serve` never returns, and retries failed accepts itself.
                _ = axum::serve(listener, routes) => {}
                _ = stopped => {}
            }
        });
        // A call that waits for a broker must not delay shutdown.
        runtime.shutdown_background();
    };
    let thread = std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(serve)?;
    Ok(Listener {
        address,
        stop: Some(stop),
        thread: Some(thread),
    })
}

fn routes(sources: Sources, admin: Option<SocketAddr>) -> Router {
    Router::new()
        .route("/live", get(live))
        .route("/ready", get(ready))
        .route("/metrics", get(metrics))
        .route("/metrics/process", get(process_metrics))
        .merge(report::routes(sources.lag.clone()))
        .merge(console::routes(admin.map_or(AdminPort::Off, AdminPort::At)))
        .merge(scale::routes(sources.lag.clone()))
        .with_state(sources)
}

async fn live(State(sources): State<Sources>) -> Response {
    answer(&probe::live(&sources.health.snapshot(), (sources.now)()))
}

async fn ready(State(sources): State<Sources>) -> Response {
    answer(&probe::ready(&sources.health.snapshot(), (sources.now)()))
}

async fn metrics(State(sources): State<Sources>) -> Response {
    run_blocking(move || {
        let mut text = sources.lag.metrics();
        text.extend(of_process(&sources));
        exposition(text)
    })
    .await
}

/// Omits lag, and with it the per-partition series.
async fn process_metrics(State(sources): State<Sources>) -> Response {
    exposition(of_process(&sources))
}

fn of_process(sources: &Sources) -> Vec<u8> {
    if sources.health.worker(0).is_some() {
        let ready = probe::ready(&sources.health.snapshot(), (sources.now)()).is_good();
        event::process::readiness_probed(&sources.metrics, ready);
    }
    sources.metrics.text().into_bytes()
}

fn exposition(text: Vec<u8>) -> Response {
    (
        [(
            header::CONTENT_TYPE,
            "text/plain; version=0.0.4; charset=utf-8",
        )],
        text,
    )
        .into_response()
}

/// Runs slow work, such as rendering megabytes, off the thread that serves probes.
async fn run_blocking<T: Send + 'static>(write: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(write)
        .await
        .map_err(JoinError::try_into_panic)
    {
        Ok(written) => written,
        Err(Ok(bug)) => std::panic::resume_unwind(bug),
        // The listener is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// 200, or 503 with one reason per line.
fn answer(verdict: &Verdict) -> Response {
    let status = if verdict.is_good() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (status, verdict.to_string()).into_response()
}
