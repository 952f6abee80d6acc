//! Raises and checks the process's limit on open files, and keeps the handlers' connections within it.
//!
//! A Kafka client needs a pipe and a socket for each broker. When it cannot open them, it reports
//! the brokers as unreachable.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::runtime::{Ended, RunError};
use redrive_core::config::limits::Bound;
use redrive_core::config::policy::USUAL_CONCURRENCY;
use redrive_telemetry::event;
use redrive_topology::model::{HttpHandler, Pipeline, Topology};

/// The limits to try: Linux's default `fs.nr_open`, and `OPEN_MAX` of macOS, which can refuse more
/// even without a hard limit.
const TARGETS: [u64; 2] = [1 << 20, 10_240];

/// A worker opens more files than this while it restores its tasks, even with a single broker.
const LEAST_PER_WORKER: u64 = 55;

/// The most Kafka clients of a worker, with those of its restore and its copier.
const CLIENTS_PER_WORKER: usize = 10;

/// The clients of the heartbeats and the lag report, and one for each operation that the admin port runs at once.
const CLIENTS_PER_PROCESS: usize = 5 + 8;

/// For listeners and their connections, the schema registry, tokens, name lookups, and connections that
/// are being closed.
const OTHER_FILES: usize = 48;

/// The largest `concurrency`, which is also its default.
const DEFAULT_CEILING: usize = 10_000;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

const HINT: &str = "raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` in systemd), or run fewer pipelines and threads";

/// Raises the soft limit towards the hard limit.
pub(crate) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    for target in TARGETS {
        let target = limit.maximum.map_or(target, |hard| hard.min(target));
        let raised = Rlimit {
            current: Some(target),
            ..limit
        };
        if limit.current.is_none_or(|soft| soft >= target)
            || setrlimit(Resource::Nofile, raised).is_ok()
        {
            return;
        }
    }
}

/// Raises the limit. Fails if it is still too low for the workers on any cluster.
pub(super) fn reserve(topology: &Topology) -> Result<(), RunError> {
    raise_limit();
    let workers = topology
        .pipelines
        .iter()
        .flat_map(|pipeline| 0..pipeline.workers.threads);
    let needed: u64 = workers.map(|_| LEAST_PER_WORKER).sum();
    match getrlimit(Resource::Nofile).current {
        Some(limit) if limit < needed => Err(RunError {
            ended: Ended::NeedsPerson,
            detail: format!(
                "the open file limit is {limit}, but the workers need more than {needed} file descriptors\n\
                 hint: {HINT}"
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Lowers the ceilings of adaptive concurrency limits until their connections fit beside the clients of a
/// cluster with this many brokers.
pub(super) fn limit_concurrency(pipelines: &mut [Pipeline], brokers: usize) {
    let limit = getrlimit(Resource::Nofile).current;
    if let Some(limit) = limit.and_then(|limit| limit.try_into().ok()) {
        fit(pipelines, brokers, limit);
    }
}

/// Logs while the process is at its limit. How many files it needs depends on the brokers and the load.
pub(super) async fn watch() {
    let mut until_log = Duration::ZERO;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        until_log = until_log.saturating_sub(CHECK_INTERVAL);
        if io::pipe().is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::MFILE)) {
            if until_log.is_zero() {
                until_log = LOG_INTERVAL;
                event::process::open_files_exhausted(getrlimit(Resource::Nofile).current, HINT);
            } else {
                event::process::open_files_still_exhausted(HINT);
            }
        }
    }
}

fn fit(pipelines: &mut [Pipeline], brokers: usize, limit: usize) {
    let workers: usize = pipelines
        .iter()
        .map(|pipeline| pipeline.workers.threads)
        .sum();
    // A client has a pipe and a socket for each broker. It has five more files, as measured.
    let room_beside = |clients: usize, brokers: usize| {
        limit.saturating_sub(OTHER_FILES + clients * (5 + 3 * brokers))
    };
    // The worst case is rare: every client and every pool would be at its peak. So the usual concurrency
    // is only lowered if it cannot fit at all.
    let room = room_beside(workers * CLIENTS_PER_WORKER, 1);
    let least = largest_cap(pipelines, room, |_| 1, |_| true).min(USUAL_CONCURRENCY);

    let room = room_beside(workers * CLIENTS_PER_WORKER + CLIENTS_PER_PROCESS, brokers);
    let has_default: fn(&Pipeline) -> bool =
        |pipeline| pipeline.policy.concurrency == Some(DEFAULT_CEILING);
    // A ceiling that the topology sets is lowered last.
    for is_lowered in [has_default, |_| true] {
        let cap = largest_cap(pipelines, room, pools, is_lowered).max(least);
        for pipeline in pipelines.iter_mut().filter(|pipeline| is_lowered(pipeline)) {
            let policy = &mut pipeline.policy;
            if policy.adaptive_concurrency && policy.concurrency > Some(cap) {
                policy.concurrency = Some(cap);
                policy.concurrency_bound = Bound::OpenFiles;
            }
        }
    }
}

/// The largest ceiling for the chosen adaptive pipelines with which all connections fit, or else 1.
fn largest_cap(
    pipelines: &[Pipeline],
    room: usize,
    files_per_call: fn(&Pipeline) -> usize,
    is_chosen: fn(&Pipeline) -> bool,
) -> usize {
    let demands = Vec::from_iter(pipelines.iter().map(|pipeline| {
        let files = pipeline.workers.threads * files_per_call(pipeline);
        let is_capped = pipeline.policy.adaptive_concurrency && is_chosen(pipeline);
        (files, pipeline.policy.concurrency.unwrap_or(0), is_capped)
    }));
    let fits = |cap: &usize| {
        let needed = demands.iter().map(|&(files, calls, is_capped)| {
            files * if is_capped { calls.min(*cap) } else { calls }
        });
        needed.sum::<usize>() <= room
    };
    (1..=DEFAULT_CEILING).rev().find(fits).unwrap_or(1)
}

/// The connection pools of a worker. Each can keep a connection for every call, because calls can move to
/// another server faster than idle connections close. A Rust handler counts as one pool.
fn pools(pipeline: &Pipeline) -> usize {
    let of_http = |http: &HttpHandler| {
        let routes = http.routes.iter().map(|route| &route.url);
        let urls = routes.chain([&http.url]);
        let servers = BTreeSet::from_iter(urls.map(|url| url.plain.split('/').nth(2)));
        let polled = http.accepted.as_ref().map_or(0, |jobs| jobs.origins.len());
        servers.len() + polled + usize::from(http.verify.is_some())
    };
    pipeline.handler.http().map_or(1, of_http)
}

#[cfg(test)]
mod tests {
    use redrive_topology::environment::Process;

    use super::*;

    const URL: &str = "handler.http.url = 'http://a/orders'";
    const HTTP: &str = "handler.http.url = 'http://a/orders'\nhandler.http.concurrency = 10000";

    /// The ceiling of each pipeline, and whether the limit has set it.
    fn fitted(limit: usize, brokers: usize, pipelines: &[&[&str]]) -> Vec<(usize, bool)> {
        let mut text = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']".to_owned();
        for (index, keys) in pipelines.iter().enumerate() {
            text += &format!(
                "\n[pipeline.p{index}]\nsource = 's{index}'\nstart = 'earliest'\nretry.tiers = ['5s']\n{}",
                keys.join("\n")
            );
        }
        let topology = Topology::compile(&text, "topology.toml", &Process);
        let mut pipelines = topology.unwrap_or_else(|error| panic!("{error}")).pipelines;
        fit(&mut pipelines, brokers, limit);
        let ceiling = |Pipeline { policy, .. }| {
            let is_lowered = policy.concurrency_bound == Bound::OpenFiles;
            (policy.concurrency.unwrap_or(0), is_lowered)
        };
        pipelines.into_iter().map(ceiling).collect()
    }

    #[test]
    fn brokers_workers_and_pools_share_the_files() {
        let routes = "handler.http.routes = [{ when.tombstone = true, url = 'http://b/x' }, \
                      { when.tombstone = false, url = '/y' }]";
        assert_eq!(fitted(1 << 20, 3, &[&[HTTP]]), [(10_000, false)]);
        assert_eq!(fitted(1024, 1, &[&[HTTP]]), [(792, true)]);
        assert_eq!(fitted(1024, 3, &[&[HTTP]]), [(654, true)]);
        assert_eq!(fitted(1024, 1, &[&[HTTP, routes]]), [(396, true)]);
        assert_eq!(
            fitted(1024, 1, &[&[HTTP, "workers.threads = 2"]]),
            [(356, true)]
        );
        assert_eq!(
            fitted(
                1024,
                1,
                &[&["handler.rust = { name = 'own', concurrency = 10000 }"]]
            ),
            [(792, true)]
        );
    }

    #[test]
    fn a_written_ceiling_is_lowered_last_and_a_fixed_limit_never() {
        let [some, many] = [
            "handler.http.concurrency = 500",
            "handler.http.concurrency = 2000",
        ];
        let fixed = "handler.http.adaptive-concurrency = false";
        assert_eq!(
            fitted(1024, 1, &[&[URL, some], &[HTTP]]),
            [(500, false), (212, true)]
        );
        assert_eq!(
            fitted(1024, 1, &[&[URL, many], &[HTTP]]),
            [(648, true), (64, true)]
        );
        assert_eq!(fitted(1024, 1, &[&[URL, many, fixed]]), [(2000, false)]);
    }

    #[test]
    fn the_usual_concurrency_stays_unless_it_cannot_fit() {
        assert_eq!(fitted(1024, 30, &[&[HTTP]]), [(64, true)]);
        assert_eq!(
            fitted(1024, 1, &[&[HTTP, "workers.threads = 8"]]),
            [(42, true)]
        );
        assert_eq!(fitted(100, 1, &[&[HTTP]]), [(1, true)]);
    }
}
