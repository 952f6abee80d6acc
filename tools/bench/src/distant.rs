//! A cluster of three brokers behind TLS and a round trip of 20 ms, and the latency of single
//! records on it.
//!
//! Each broker advertises a delaying proxy for its TLS listener. Replication, loading and checking
//! use the plaintext listeners, without a delay.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use redrive_testkit::broker::Broker;
use redrive_testkit::cluster::{CA_FILE, Cluster, TlsListener};
use redrive_testkit::listener::Listener;
use redrive_testkit::load::Sender;
use redrive_testkit::port::free_address;
use redrive_testkit::{delay, repository_path};

use crate::bare::{Bare, Loop, TWO};
use crate::found::{self, Isolation};
use crate::process::{EMITTED, now};
use crate::report::Figure::{P50Ms, P50RoundTrips};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, Connection, PARTITIONS, Shape};
use crate::throughput::UNCOMPRESSED;
use crate::{Options, check, latency};

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// The time from one output to the next record. It is not a multiple of any fetch interval.
const PAUSE: Duration = Duration::from_millis(113);
/// The records that open the connections to all brokers. They are not counted.
const WARM_UP: u32 = 16;
const RECORDS_PER_ROUND: u32 = 11;

/// Gives a single broker a second listener behind a delaying proxy. Returns the proxy's address.
pub(crate) fn add_proxy(broker: &Broker) -> Result<SocketAddr> {
    let address = free_address();
    let proxy = delay::proxy(address, ROUND_TRIP).context("starting a proxy")?;
    broker.add_listener(Listener {
        name: "DISTANT",
        protocol: "PLAINTEXT",
        address,
        advertised_port: proxy.port(),
    })?;
    Ok(proxy)
}

/// Starts the cluster. The measured programs of the returned stage connect through the proxies.
pub(crate) fn start(folder: &Path, options: &Options) -> Result<(Cluster, Bench)> {
    let cluster = Cluster::start(folder.join("cluster"))?;
    let listener = || -> Result<TlsListener> {
        let address = free_address();
        let proxy = delay::proxy(address, ROUND_TRIP).context("starting a proxy")?;
        Ok(TlsListener {
            address,
            advertised_port: proxy.port(),
        })
    };
    let listeners = [listener()?, listener()?, listener()?];
    cluster.add_tls_listeners(listeners)?;
    cluster.wait_until_whole()?;
    let ca_file = repository_path(CA_FILE).display().to_string();
    let properties = [
        ("security.protocol", "SSL"),
        ("ssl.ca.location", &ca_file),
        ("broker.address.family", "v4"),
    ];
    let mut stage = Bench::new(cluster.bootstrap(), folder, options)?;
    stage.replication = 3;
    stage.connection = Connection {
        bootstrap: listeners
            .map(|listener| format!("localhost:{}", listener.advertised_port))
            .join(","),
        properties: properties
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
    };
    Ok((cluster, stage))
}

pub(crate) fn latency(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Distant brokers: latency of single records; all clients have a round trip of {ROUND_TRIP:?}"
    ));
    for (name, producers) in [(UNCOMPRESSED, None), (TWO, Some(2))] {
        run(stage, &mut table, name, producers).context(name)?;
    }
    time_requests(stage, &mut table)?;
    table.want(UNCOMPRESSED, &[(P50RoundTrips, AtMost(5.0))]);
    table.ratio(UNCOMPRESSED, TWO, &[]);
    Ok(table)
}

/// Measures all rounds with one process.
fn run(stage: &Bench, table: &mut Table, name: &str, producers: Option<u32>) -> Result<()> {
    let source = stage.topic(PARTITIONS)?;
    let output = stage.topic(PARTITIONS)?;
    let shape = Shape::uncompressed();
    stage.declare(&source, &output, &shape)?;
    let mut process = match producers {
        Some(producers) => {
            Bare::Kafka(Loop::like(stage, [&source, &output], &shape, producers)).start(stage)?
        }
        None => stage.redrive(&output)?,
    };
    let sender = Sender::new(stage.connection.client().set("linger.ms", "0"))?;
    let mut config = found::reader_config(&stage.connection.bootstrap, Isolation::Committed);
    config.extend(stage.connection.properties.clone());
    // A fetch must be waiting at the broker when a record commits, or the reader adds latency.
    let reader = found::reader_with(config.set("fetch.wait.max.ms", "2000"), &[&output.name])?;
    // A record is sent only after the previous output has arrived, so it never waits in a queue.
    let mut sent = 0;
    let mut time_next = || {
        thread::sleep(PAUSE);
        sent += 1;
        latency::time(
            stage.values,
            &sender,
            &source.name,
            &reader,
            sent - 1..sent,
            PAUSE,
        )
    };
    (0..WARM_UP).try_for_each(|_| time_next().map(drop))?;
    for _ in 0..stage.rounds {
        let times = (0..RECORDS_PER_ROUND).map(|_| time_next());
        table.add(
            name,
            in_round_trips(times.collect::<Result<Vec<_>>>()?.concat()),
        );
    }
    process.until(EMITTED, sent)?;
    process.end()?;
    check::results(stage, &output, sent).map(drop)
}

/// Times metadata requests, which shows the round trip that the proxies really have.
fn time_requests(stage: &Bench, table: &mut Table) -> Result<()> {
    let topic = stage.topic(1)?;
    let sender = Sender::new(&mut stage.connection.client())?;
    let time_next = |_| {
        let begun = now();
        sender.find(&topic.name)?;
        Ok(begun.elapsed().as_secs_f64() * 1e3)
    };
    // The first request opens a connection.
    sender.find(&topic.name)?;
    for _ in 0..stage.rounds {
        let times = (0..RECORDS_PER_ROUND)
            .map(time_next)
            .collect::<Result<_>>()?;
        table.add("one metadata request", in_round_trips(times));
    }
    Ok(())
}

/// The percentiles of times in milliseconds, with the median also in round trips.
fn in_round_trips(times: Vec<f64>) -> Run {
    let mut run = percentiles(times);
    if let Some(median) = run.get(&P50Ms).copied() {
        run.insert(P50RoundTrips, median / 1e3 / ROUND_TRIP.as_secs_f64());
    }
    run
}
