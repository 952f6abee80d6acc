//! The source, the topology and the handler of the benchmarks with tenants.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::routing::post;
use axum::serve::ListenerExt;
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::found;
use crate::load;
use crate::planned::FAST;
use crate::process::now;
use crate::report::{Run, percentiles};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT, Topic};
use crate::value::Values;

pub(crate) mod cost;
pub(crate) mod isolation;
pub(crate) mod outage;
pub(crate) mod rates;
pub(crate) mod retries;

pub(crate) const TENANTS: u32 = 50;
/// Records per second, where latency is measured.
const RATE: u32 = 500;
const DECODE: &str = "decode = 'json'";
/// The topology keys that turn tenants on.
pub(crate) const KEYS: &str = "decode = 'json'\ntenants.key.json = '/tenant'";

/// The fields that precede those of an order.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct Order {
    pub(crate) tenant: u32,
    pub(crate) number: u32,
}

impl Order {
    pub(crate) fn value(self) -> Vec<u8> {
        let Self { tenant, number } = self;
        let mut value = format!(r#"{{"tenant":{tenant},"number":{number},"#).into_bytes();
        value.extend(Values::Json.of(number).into_iter().skip(1));
        value
    }

    fn send(self, sender: &Sender, topic: &str, partition: Option<i32>) -> Result<()> {
        let key = load::key(self.number);
        let value = self.value();
        sender.send(BaseRecord {
            partition,
            ..BaseRecord::to(topic)
                .key(key.as_slice())
                .payload(value.as_slice())
        })
    }
}

/// Produces `records` orders. `tenant` gives the tenant of each number.
fn load(
    (stage, source): (&Bench, &Topic<'_>),
    records: u32,
    partition: Option<i32>,
    tenant: impl Fn(u32) -> u32,
) -> Result<()> {
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "100"))?;
    for number in 0..records {
        let tenant = tenant(number);
        Order { tenant, number }.send(&sender, &source.name, partition)?;
    }
    sender.wait();
    Ok(())
}

pub(crate) fn source(
    stage: &Bench,
    records: u32,
    tenant: impl Fn(u32) -> u32,
) -> Result<Topic<'_>> {
    let source = stage.topic(PARTITIONS)?;
    load((stage, &source), records, None, tenant)?;
    Ok(source)
}

/// Produces the orders with these numbers at [`RATE`]. Returns when each number was scheduled.
fn produce(
    (stage, source): (&Bench, &Topic<'_>),
    numbers: Range<u32>,
    mut tenant: impl FnMut(u32) -> u32,
) -> Result<impl Fn(u32) -> Instant> {
    let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "0"))?;
    sender.find(&source.name)?;
    let begun = now();
    let first = numbers.start;
    let scheduled = move |number: u32| begun + Duration::from_secs(1) / RATE * (number - first);
    for number in numbers {
        thread::sleep(scheduled(number).saturating_duration_since(now()));
        let tenant = tenant(number);
        Order { tenant, number }.send(&sender, &source.name, None)?;
    }
    sender.wait();
    Ok(scheduled)
}

/// The milliseconds from `start` to the response, for the orders with these numbers.
fn latency(
    successes: &[(Order, Instant)],
    numbers: Range<u32>,
    start: impl Fn(u32) -> Instant,
) -> Run {
    let times = successes
        .iter()
        .filter(|(order, _)| numbers.contains(&order.number))
        .map(|(order, at)| (*at - start(order.number)).as_secs_f64() * 1e3);
    percentiles(times.collect())
}

/// Pauses tenant 0.
fn pause(stage: &Bench, output: &Topic<'_>) -> Result<()> {
    let pause = ["pause", "--tenant", "0", "--by", "bench", "--yes"];
    let paused = stage.command(&pause, output, "127.0.0.1:0").output()?;
    ensure!(paused.status.success(), "the pause failed: {paused:?}");
    Ok(())
}

/// A topology with tenants and these further keys. Without a URL, its handler is the passthrough.
fn shape(url: Option<&str>, keys: &str) -> Shape {
    Shape {
        url: url.map(str::to_owned),
        tiers: ["5s", "1m", "10m"].map(str::to_owned).into(),
        keys: format!("{KEYS}\n{keys}"),
        ..Shape::default()
    }
}

#[derive(Clone, Copy, Default)]
enum Behavior {
    /// Returns the value after 10 ms.
    #[default]
    Succeeds,
    Hangs,
    Fails(StatusCode),
}

const DOWN: Behavior = Behavior::Fails(StatusCode::SERVICE_UNAVAILABLE);

/// An HTTP handler. It stops accepting connections on drop.
struct Handler {
    url: String,
    state: Arc<Mutex<HandlerState>>,
    server: JoinHandle<std::io::Result<()>>,
}

#[derive(Default)]
struct HandlerState {
    /// Those of the first tenants. All others succeed.
    behaviors: Vec<Behavior>,
    /// Each with the time of its response.
    successes: Vec<(Order, Instant)>,
}

impl Handler {
    fn start(stage: &Bench, behaviors: Vec<Behavior>) -> Result<Self> {
        let listener = stage.runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let listener = listener.context("listening")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let state = Arc::new(Mutex::new(HandlerState {
            behaviors,
            ..HandlerState::default()
        }));
        let shared = Arc::clone(&state);
        let route = post(async move |body: Bytes| (respond(&shared, &body).await, body));
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        let server = stage
            .runtime
            .spawn(axum::serve(listener, route).into_future());
        Ok(Self { url, state, server })
    }

    fn state(&self) -> MutexGuard<'_, HandlerState> {
        lock(&self.state)
    }

    /// Waits for `count` successes of the tenants from `first` on, and takes them.
    fn successes(&self, first: u32, count: usize) -> Result<Vec<(Order, Instant)>> {
        let mut found = Vec::new();
        let begun = now();
        while found.len() < count {
            let handled = found.len();
            let is_late = begun.elapsed() > TIMEOUT;
            ensure!(!is_late, "{handled} of {count} records were handled");
            thread::sleep(Duration::from_millis(200));
            let successes = &mut self.state().successes;
            found.extend(successes.extract_if(.., |(success, _)| success.tenant >= first));
        }
        ensure!(found.len() == count, "a record was handled twice");
        Ok(found)
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn respond(state: &Mutex<HandlerState>, body: &[u8]) -> StatusCode {
    let Ok(order) = serde_json::from_slice::<Order>(body) else {
        return StatusCode::BAD_REQUEST;
    };
    let index = usize::try_from(order.tenant).unwrap_or(usize::MAX);
    let behavior = lock(state).behaviors.get(index).copied();
    match behavior.unwrap_or_default() {
        Behavior::Succeeds => tokio::time::sleep(FAST).await,
        Behavior::Hangs => tokio::time::sleep(Duration::MAX).await,
        Behavior::Fails(status) => return status,
    }
    lock(state).successes.push((order, now()));
    StatusCode::OK
}

fn lock(state: &Mutex<HandlerState>) -> MutexGuard<'_, HandlerState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
