//! Runs the Java programs in `tools/bench/peers`.
//!
//! Each peer keeps one JVM for all its runs, so that it is measured with compiled code, like a
//! service that has run for a while. Every run has new Kafka clients and a new group.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::process::Command;

use anyhow::{Result, ensure};
use rdkafka::message::BorrowedMessage;
use redrive_testkit::port::free_address;
use redrive_testkit::repository_path;

use crate::bare::writes::header;
use crate::probe::Probes;
use crate::process::{Measured, Series};
use crate::report::Run;
use crate::stage::{Bench, Shape, Topic};

/// The compiler competes with the peer for the cores, so CPU time per record falls for several runs.
const NEW_JVM_WARM_UPS: u32 = 3;

/// Is 1 once the JVM accepts requests.
const UP: Series = ("up", "");

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Peer {
    Streams,
    Spring,
    ParallelConsumer,
}

/// The settings that the main job varies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings {
    /// The most calls in flight. With `None`, the peer keeps all of its defaults.
    pub(crate) concurrency: Option<u32>,
    pub(crate) is_transactional: bool,
}

/// The JVMs that wait for their next run.
pub(crate) struct Jvms {
    /// The value of `--cold-jvm`.
    cold: bool,
    idle: RefCell<HashMap<Peer, Measured>>,
    warm: RefCell<HashSet<CodePath>>,
}

/// The settings that select which code a peer runs.
#[derive(PartialEq, Eq, Hash)]
struct CodePath {
    peer: Peer,
    calls: bool,
    retries: bool,
    codec: &'static str,
}

impl Jvms {
    pub(crate) fn new(options: &crate::Options) -> Self {
        Self {
            cold: options.cold_jvm,
            idle: RefCell::default(),
            warm: RefCell::default(),
        }
    }
}

impl Peer {
    /// Calls `run`. For a new shape, discarded calls first warm up the JIT compiler.
    pub(crate) fn warmed(
        self,
        stage: &Bench,
        shape: &Shape,
        run: impl Fn() -> Result<Run>,
    ) -> Result<Run> {
        self.warm_up(stage, shape, &run)?;
        run()
    }

    /// Makes only the discarded calls of [`Self::warmed`].
    pub(crate) fn warm_up(
        self,
        stage: &Bench,
        shape: &Shape,
        run: impl Fn() -> Result<Run>,
    ) -> Result<()> {
        let path = CodePath {
            peer: self,
            calls: shape.url.is_some(),
            retries: shape.failing.is_some(),
            codec: shape.compression.unwrap_or("none"),
        };
        if !stage.jvms.cold && stage.jvms.warm.borrow_mut().insert(path) {
            let is_new = !stage.jvms.idle.borrow().contains_key(&self);
            let runs = if is_new { NEW_JVM_WARM_UPS } else { 1 };
            (0..runs).try_for_each(|_| run().map(drop))?;
        }
        Ok(())
    }

    /// Starts a job, lets `measure` watch it, and stops it.
    pub(crate) fn run(
        self,
        stage: &Bench,
        [source, output]: [&Topic<'_>; 2],
        shape: &Shape,
        measure: impl FnOnce(&mut Measured) -> Result<Run>,
    ) -> Result<Run> {
        let retry = retry_topic(source, output);
        let proxy = shape.proxy.map(|proxy| proxy.to_string());
        let concurrency = shape.peer.concurrency.map(|calls| calls.to_string());
        let job: String = [
            ("bootstrap", proxy.as_deref().or(Some(&stage.bootstrap))),
            ("source", Some(source.name.as_str())),
            ("concurrency", concurrency.as_deref()),
            (
                "transactional",
                shape.peer.is_transactional.then_some("true"),
            ),
            ("output", Some(output.name.as_str())),
            ("retry", Some(retry.as_str())),
            ("failing", shape.failing),
            ("compression", shape.compression),
            ("url", shape.url.as_deref()),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}\n", value?)))
        .collect();
        let idle = stage.jvms.idle.borrow_mut().remove(&self);
        let mut jvm = idle.map_or_else(|| self.start_jvm(stage), Ok)?;
        jvm.reset_cpu()?;
        jvm.reset_peak_rss()?;
        jvm.request("POST /start", &job)?;
        let run = measure(&mut jvm)?;
        jvm.request("POST /stop", "")?;
        if !stage.jvms.cold {
            stage.jvms.idle.borrow_mut().insert(self, jvm);
        }
        Ok(run)
    }

    fn start_jvm(self, stage: &Bench) -> Result<Measured> {
        let class = match self {
            Self::Streams => "StreamsPeer",
            Self::Spring => "SpringPeer",
            Self::ParallelConsumer => "ParallelConsumerPeer",
        };
        let built = repository_path(".cache/peers").join(class);
        ensure!(
            built.join("compiled").exists(),
            "`{class}` is missing; `scripts/peers` builds it"
        );
        let address = free_address();
        let mut command = Command::new("java");
        command
            .args(["-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"])
            .arg(format!("-Djava.io.tmpdir={}", stage.folder.display()))
            .args(["-cp", ".:*", class, &address.port().to_string()])
            .current_dir(built);
        let mut jvm = Measured::start(command, Probes::at(address), &stage.folder)?;
        jvm.until(UP, 1)?;
        Ok(jvm.with_broker(stage))
    }
}

/// The retry topic of a run. Spring derives its name from the source's.
pub(crate) fn retry_topic(source: &Topic<'_>, output: &Topic<'_>) -> String {
    format!("{}-retry-{}", source.name, output.name)
}

/// The due time of a record in that topic. Both Streams and Spring write it in big-endian order.
pub(crate) fn due(record: &BorrowedMessage<'_>) -> Option<i64> {
    let bytes =
        header(record, "due").or_else(|| header(record, "retry_topic-backoff-timestamp"))?;
    Some(
        bytes
            .iter()
            .fold(0, |due, byte| (due << 8) | i64::from(*byte)),
    )
}
