//! Benchmarks redrive against its peers and baseline loops on the same broker, in one run.
//!
//! `make bench` and `make bench-quick` run it, and docs/reference/performance.md describes the method. It
//! starts its own Kafka unless `--bootstrap` is given. A wrong result fails the run; a missed goal
//! is only reported.

mod bare;
mod batches;
mod broker;
mod capacity;
mod check;
mod command;
mod concurrency;
mod console;
mod dead_letters;
mod distant;
mod drain;
mod endpoint;
mod expedite;
mod failing_endpoint;
mod growth;
mod guard_keys;
mod headline;
mod hot_key;
mod http_limit;
mod idle;
mod instructions;
mod interfaces;
mod latency;
mod lateness;
mod load;
mod main_job;
mod memory;
mod nginx;
mod offset_guard;
mod order;
mod peer;
mod planned;
mod process;
mod report;
mod request_counter;
mod restore;
mod scale;
mod scenarios;
mod server;
mod sources;
mod stage;
mod strict;
mod tail;
mod takeover;
mod tenants;
mod throughput;
mod timed_endpoint;
mod tool;
mod value;
mod work;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use redrive_testkit::broker::Broker;
use redrive_testkit::{found, probe};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::broker::LocalBroker;
use crate::main_job::Form;
use crate::report::Table;
use crate::stage::{Bench, CommitOrder};
use crate::value::Values;

// The bare loops run in this program, so they have the allocator of the `redrive` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// redrive beside its peers and bare loops.
#[derive(Parser, Debug)]
#[command(args_override_self = true)]
struct Options {
    /// What is measured. The default is all but main-job-short, w1, w2 and w4, whose main rows others have too.
    parts: Vec<Part>,
    /// Records of W1. Other loads are parts of it, and timed runs are shorter with fewer.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=20_000_000))]
    records: u32,
    /// Durations and record counts of main-job, http-latency, instructions, tail, hot-key, drain, idle, sources-at-rest, concurrency and memory, in percent. The targets assume 100.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100))]
    size: u32,
    /// Runs each benchmark with these kinds of value. The default is json, and all for peers-defaults.
    #[arg(long, value_delimiter = ',')]
    values: Vec<Values>,
    /// In `interfaces` and `main-job`, and where programs take turns on one source, runs only the rows whose names contain one of these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// redrive's `workers.commit-order`, instead of the default.
    #[arg(long)]
    commit_order: Option<CommitOrder>,
    /// How often each is run; figures are medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The form of what goes to stdout.
    #[arg(long, default_value = "text")]
    output: Output,
    /// `host:port` of brokers that run already.
    #[arg(long)]
    bootstrap: Option<String>,
    /// Another redrive than the one that was built with this program.
    #[arg(long)]
    redrive: Option<PathBuf>,
    /// A second redrive, such as an earlier release. In `idle`, and where rows take turns, it runs every round too.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Starts a new JVM for each run of a peer, so that its figures include JIT compilation.
    #[arg(long)]
    cold_jvm: bool,
    /// Be this bare loop.
    #[arg(long, hide = true)]
    bare: Option<String>,
    /// Run the engine alone on this job.
    #[arg(long, hide = true)]
    engine: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// `main-job`, `http-limit` and all three `peers-` benchmarks.
    Headline,
    /// HTTP calls with key order, retries and an output, in ten cases, beside Spring Kafka and parallel-consumer.
    MainJob,
    /// Only the cases and peers of `main-job` that have a target.
    MainJobShort,
    /// A backlog to nginx, beside wrk and with tenants, the offset guard or batches.
    HttpLimit,
    /// The latency to that handler at 100 records per second.
    HttpLatency,
    /// W1 uncompressed, beside Kafka Streams, Spring Kafka and a bare loop.
    PeersW1,
    /// W2 uncompressed, beside Kafka Streams, Spring Kafka and a bare loop.
    PeersW2,
    /// Beside Kafka Streams: W1 and W2 with the defaults of both, and W1 with gzip.
    PeersDefaults,
    /// Instructions and allocations per record, counted by callgrind: the engine alone, passthrough and HTTP.
    Instructions,
    /// `redrive test` with a 24-hour schedule. Needs no broker.
    Scenarios,
    /// Each command, API route and web page, a restart and a rebalance: with 10,000 and 100,000 stopped keys, and with 5 and 50 pipelines. `--size` scales both.
    Interfaces,
    /// None fails.
    W1,
    /// A tenth fail their first attempt.
    W2,
    /// All fail their first attempt.
    W3,
    /// An HTTP handler.
    W4,
    /// Latency at 1,000 records per second.
    W5,
    /// Batches of 100 beside single calls: throughput.
    Batches,
    /// The same: latency at 1,000 records per second.
    BatchLatency,
    /// The same: throughput with FastAPI and SQLite.
    BatchSqlite,
    /// The default order beside `order = "none"`: over HTTP with and without failures, and commands on overtaken cases.
    Order,
    /// W2 with `while-retrying = "park"`, as the default order has, beside `order = "none"`.
    Park,
    /// W1 with a `workers.batch` of 100, 1,000 and 10,000 records.
    Transactions,
    /// An HTTP handler with 1 slow call in 1,000: throughput, and latency at half load.
    Tail,
    /// How long 10,000 queued records of one key delay other keys.
    HotKey,
    /// The CPU time for 100,000 records that arrive during an outage, with repeated and with distinct keys.
    Drain,
    /// Peak RSS with a memory budget and a backlog of large records.
    Memory,
    /// Three brokers with three replicas and TLS, at a round trip of 20 ms. Always starts its own cluster.
    Distant,
    /// The CPU use, memory, threads, sockets and Kafka requests of 50 idle pipelines, and of each further one.
    Idle,
    /// The throughput of `sources` beside one `source`.
    Sources,
    /// The same: latency, and the footprint of 100 and 1,000 topics.
    SourcesAtRest,
    /// HTTP handlers that can do 10, 200 and 5,000 records per second.
    Capacity,
    /// The default concurrency limit beside the best fixed one, with calls of 20 and 200 ms, and with 1,024 open files.
    Concurrency,
    /// How late waiting records are handled.
    Lateness,
    /// What `guard = "latest"` costs.
    Guard,
    /// The same with distinct keys, 16 hot keys, and 16 hot keys with 1% failures.
    GuardKeys,
    /// What `version = "offset"` costs, and its memory with ten times the keys.
    OffsetGuard,
    /// What `guard = "strict"` costs, and the other keys' latency beside 100,000 records of a stopped one.
    Strict,
    /// What it costs to take key and version out of Avro.
    Avro,
    /// How long its keys take to be restored.
    Restore,
    /// How long the tasks of a killed process take to run again, with near and with distant brokers.
    Takeover,
    /// How long `topics grow` takes to move the state of 100,000 keys.
    Growth,
    /// Groups and the first page of as many dead letters.
    DeadLetters,
    /// `dlq ls` with no open case, after 3% and 30% as many were recovered.
    Recovered,
    /// A search by key beside a bare consumer, and its memory with ten times the records.
    Search,
    /// What the console's history costs a worker.
    History,
    /// Expediting a tenth of the records beside replaying as many, and a pause meanwhile.
    Expedite,
    /// 49 tenants beside one that hangs, gets 429, is paused or has a backlog.
    TenantIsolation,
    /// The healthy ones of 1,000 tenants, while up to 500 get 503 or 200 hang.
    TenantOutage,
    /// Retries beside those of a stopped tenant, and the memory for ten times as many.
    TenantRetries,
    /// A tenant's rate over three processes, and after an outage.
    TenantRates,
    /// What `tenants` costs: throughput, and memory with a tenant for each record.
    TenantCost,
    /// Scale: 60 and 600 partitions, and a bare loop with 600.
    Partitions,
    /// Scale: 2 and 4 workers.
    Workers,
    /// Scale: few and many waiting records.
    Waiting,
    /// Scale: 3 and 16 tiers.
    Tiers,
}

impl Part {
    const HEADLINE: [Self; 5] = [
        Self::MainJob,
        Self::HttpLimit,
        Self::PeersW1,
        Self::PeersW2,
        Self::PeersDefaults,
    ];

    /// The parts to run for those named on the command line.
    fn expand(named: &[Self]) -> Vec<Self> {
        let mut parts = named.to_vec();
        if parts.is_empty() {
            parts.extend(
                Self::value_variants()
                    .iter()
                    .filter(|part| part.is_default()),
            );
        } else if parts.contains(&Self::Headline) {
            parts.retain(|part| !Self::HEADLINE.contains(part));
            parts.splice(..0, Self::HEADLINE);
        }
        parts
    }

    /// Whether it runs if no part is named. `peers-w1` and `peers-w2` have the main rows of W1
    /// and W2, and `batches` has that of W4.
    const fn is_default(self) -> bool {
        !matches!(self, Self::MainJobShort | Self::W1 | Self::W2 | Self::W4)
    }

    /// Whether the results depend on the speed of the shared broker.
    const fn needs_warm_broker(self) -> bool {
        !matches!(
            self,
            Self::Memory
                | Self::Distant
                | Self::Idle
                | Self::Capacity
                | Self::Concurrency
                | Self::Instructions
                | Self::Scenarios
                | Self::Interfaces
        )
    }

    const fn is_scale_axis(self) -> bool {
        matches!(
            self,
            Self::Partitions | Self::Workers | Self::Waiting | Self::Tiers
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let result = match (&options.bare, &options.engine) {
        (Some(order), _) => bare::run(order),
        (None, Some(job)) => instructions::engine::run(job),
        (None, None) => run(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    let folder = tempfile::Builder::new()
        .prefix("redrive-bench-")
        .tempdir()
        .context("making a folder")?;
    // The handlers run in this process, and have a socket for each call.
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Nofile, raised).context("raising the limit on open files")?;
    let parts = Part::expand(&options.parts);
    let broker;
    let (bootstrap, local) = match &options.bootstrap {
        Some(bootstrap) => (bootstrap.as_str(), None),
        None if parts == [Part::Scenarios] => ("", None),
        None => {
            broker = Broker::start(folder.path().join("kafka"), false)?;
            let has_main_job =
                parts.contains(&Part::MainJob) || parts.contains(&Part::MainJobShort);
            let proxy = has_main_job.then(|| distant::add_proxy(&broker));
            let local = LocalBroker::find(&broker, proxy.transpose()?);
            (broker.bootstrap.as_str(), local)
        }
    };
    let mut stage = Bench::new(bootstrap, folder.path(), options)?;
    stage.broker = local;
    let mut tables = Vec::new();
    let builds = stage.builds();
    let mut tell = |mut table: Table| {
        table.separate_baseline(&builds);
        match options.output {
            Output::Text => println!("{table}"),
            Output::Json => tables.push(table.to_json()),
        }
    };
    if parts.iter().any(|part| part.needs_warm_broker()) {
        throughput::warm_broker(&stage)?;
    }
    // All axes share one table, which comes last.
    let (axes, others): (Vec<Part>, Vec<Part>) =
        parts.iter().partition(|part| part.is_scale_axis());
    let scenarios = others.iter().chain(axes.first()).flat_map(|part| {
        let kinds = match options.values.as_slice() {
            [] if *part == Part::PeersDefaults => Values::value_variants(),
            [] => &[Values::Json],
            chosen => chosen,
        };
        kinds.iter().map(move |values| (part, *values))
    });
    for (part, values) in scenarios {
        stage.values = values;
        stage.records = values.scale(options.records);
        measure(*part, &stage, &axes, options, &mut tell)?;
    }
    if options.output == Output::Json {
        let Options {
            records,
            size,
            rounds,
            ..
        } = options;
        println!(
            "{:#}",
            serde_json::json!({ "records": records, "size": size, "rounds": rounds, "tables": tables })
        );
    }
    Ok(())
}

/// Runs one part, and passes each table to `tell` as soon as it is complete.
fn measure(
    part: Part,
    stage: &Bench,
    axes: &[Part],
    options: &Options,
    mut tell: impl FnMut(Table),
) -> Result<()> {
    match part {
        // Its members are in the list.
        Part::Headline => {}
        Part::MainJob => main_job::beside_peers(stage, Form::Full, tell)?,
        Part::MainJobShort => main_job::beside_peers(stage, Form::Short, tell)?,
        Part::HttpLimit => tell(http_limit::throughput(stage)?),
        Part::HttpLatency => tell(http_limit::latency(stage)?),
        Part::Instructions => tell(instructions::per_record(stage)?),
        Part::Scenarios => tell(scenarios::of_a_day(stage)?),
        Part::Interfaces => interfaces::at_two_sizes(stage, tell)?,
        Part::PeersW1 => tell(headline::none_fails(stage)?),
        Part::PeersW2 => tell(headline::tenth_fails(stage)?),
        Part::PeersDefaults => tell(headline::compressed(stage)?),
        Part::W1 => tell(throughput::none_fails(stage)?),
        Part::W2 => tell(throughput::retried(
            stage,
            "W2: a tenth fail once",
            load::TENTH,
        )?),
        Part::W3 => tell(throughput::retried(stage, "W3: all fail once", load::ALL)?),
        Part::W4 => tell(throughput::over_http(stage)?),
        Part::W5 => tell(latency::at_rest(stage)?),
        Part::Batches => tell(batches::throughput(stage)?),
        Part::BatchLatency => tell(batches::at_rest(stage)?),
        Part::BatchSqlite => tell(batches::with_sqlite(stage)?),
        Part::Order => order::beside_none(stage, tell)?,
        Part::Park => tell(throughput::parked(stage)?),
        Part::Transactions => tell(throughput::by_transaction_size(stage)?),
        Part::Tail => {
            tell(tail::throughput(stage)?);
            tell(tail::latency(stage)?);
        }
        Part::HotKey => tell(hot_key::delay(stage)?),
        Part::Drain => tell(drain::after_outage(stage)?),
        Part::Memory => tell(memory::peak_rss(stage)?),
        Part::Distant => {
            let (_cluster, mut far) = distant::start(&stage.folder, options)?;
            far.values = stage.values;
            far.records = stage.records;
            tell(throughput::distant(&far)?);
            tell(distant::latency(&far)?);
        }
        Part::Idle => tell(idle::cpu(stage)?),
        Part::Sources => tell(sources::throughput(stage)?),
        Part::SourcesAtRest => {
            tell(sources::latency(stage)?);
            tell(sources::footprint(stage)?);
        }
        Part::Capacity => tell(capacity::of_handlers(stage)?),
        Part::Concurrency => concurrency::beside_fixed(stage, tell)?,
        Part::Lateness => tell(lateness::of_waiting(stage)?),
        Part::Guard => tell(throughput::guarded(stage)?),
        Part::GuardKeys => tell(guard_keys::throughput(stage)?),
        Part::OffsetGuard => {
            tell(offset_guard::throughput(stage)?);
            tell(offset_guard::memory(stage)?);
        }
        Part::Strict => {
            tell(strict::throughput(stage)?);
            tell(strict::beside_stopped_key(stage)?);
        }
        Part::Avro => tell(throughput::of_avro(stage)?),
        Part::Restore => tell(restore::of_keys(stage)?),
        Part::Takeover => {
            tell(takeover::after_kill(stage, "Takeover")?);
            let (_cluster, far) = distant::start(&stage.folder.join("takeover"), options)?;
            tell(takeover::after_kill(&far, "Takeover, distant brokers")?);
        }
        Part::Growth => tell(growth::of_keys(stage)?),
        Part::DeadLetters => tell(dead_letters::found(stage)?),
        Part::Recovered => tell(dead_letters::none_open(stage)?),
        Part::Search => {
            tell(console::search(stage)?);
            tell(console::search_memory(stage)?);
        }
        Part::History => tell(console::history(stage)?),
        Part::Expedite => tell(expedite::beside_replay(stage)?),
        Part::TenantIsolation => tell(tenants::isolation::latency(stage)?),
        Part::TenantOutage => tell(tenants::outage::latency(stage)?),
        Part::TenantRetries => {
            tell(tenants::retries::lateness(stage)?);
            tell(tenants::retries::memory(stage)?);
        }
        Part::TenantRates => tell(tenants::rates::of_backlogs(stage)?),
        Part::TenantCost => {
            tell(tenants::cost::throughput(stage)?);
            tell(tenants::cost::memory(stage)?);
        }
        Part::Partitions | Part::Workers | Part::Waiting | Part::Tiers => {
            tell(scale::along(stage, axes)?)
        }
    }
    Ok(())
}
