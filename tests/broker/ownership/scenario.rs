//! Two workers, each with its own handler. The victim is slow and has a backlog when the fault
//! begins. The survivor finishes that backlog, so any later call for it is the victim's mistake.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use rdkafka::Message;
use rdkafka::consumer::BaseConsumer;
use redrive_topology::model::Pipeline;
use tokio::runtime::{Builder, Runtime};

use super::offsets;
use crate::binary::{Binary, CapturedLog};
use crate::fixture::origin_of;
use crate::found::{self, Isolation};
use crate::handler::{HandlerResponse, HttpHandler, Latency, now, text_response};
use crate::ledger::Start;
use crate::process::eventually;
use crate::proxy::{self, FaultGuard, Proxy};
use crate::size;
use crate::support::FetchedRecord;
use crate::topology::TopologyBuilder;
use redrive_testkit::run;

const PARTITIONS: i32 = 4;
const KEYS: usize = 16;
/// On an idle machine, a call that started in time may take this long to reach the handler.
const GRACE_MILLIS: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Freeze,
    /// The worker reaches its handler, but no broker.
    Cut,
    Kill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Joining,
    Restoring,
    Revoking,
    Draining,
    Committing,
    Leaving,
}

impl Phase {
    const fn fail_point(self) -> &'static str {
        match self {
            // The second round of a cooperative rebalance, which the victim joins with tasks.
            Self::Joining => "assigned:2",
            Self::Restoring => "after-committed",
            Self::Revoking => "revoked",
            Self::Draining => "draining",
            // The first transactions only record the start of the tasks.
            Self::Committing => "after-offsets:6",
            Self::Leaving => "leaving",
        }
    }
}

/// The group protocol and the kind of membership.
#[derive(Clone, Copy, Debug)]
pub(super) enum Group {
    ClassicStatic,
    ClassicDynamic,
    ConsumerStatic,
    ConsumerDynamic,
}

pub(super) struct Worker {
    pub(super) handler: HttpHandler,
    instance: u32,
    client_id: String,
    topology: String,
    running: Option<(Binary, CapturedLog)>,
}

impl Worker {
    pub(super) fn start(&mut self, fail_points: &str) {
        self.running = Some(Binary::run_captured_with_fail_points(
            &self.topology,
            self.instance,
            fail_points,
        ));
    }

    pub(super) fn process(&mut self) -> &mut Binary {
        &mut self.running.as_mut().unwrap().0
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.running.as_ref().unwrap().1.contents().contains(text)
    }

    pub(super) fn await_log(&self, text: &str) {
        eventually(&format!("the worker logs `{text}`"), || {
            self.has_logged(text)
        });
    }

    /// Keeps any revocation pending until the handler is released.
    pub(super) fn hold_a_call_of_each_task(&self) {
        eventually("every key has a call", || self.handler.unanswered() == KEYS);
        self.handler.hold();
    }

    fn stop(&mut self) -> Option<i32> {
        let process = self.process();
        if process.is_running() {
            process.terminate();
        }
        process.wait().code()
    }
}

pub(super) struct Scenario {
    pub(super) victim: Worker,
    pub(super) survivor: Worker,
    pipeline: Pipeline,
    sent: usize,
    output_reader: BaseConsumer,
    outputs: Vec<Vec<u8>>,
    /// The ids of the records that were finished when the fault ended.
    backlog: BTreeSet<String>,
    /// From this time on, the victim was running and expelled.
    expelled_at: Option<i64>,
    _runtime: Runtime,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Violations {
    lost: usize,
    doubled: usize,
    offset_regressions: usize,
    late_calls: usize,
}

impl Scenario {
    /// Injects the fault while the victim is in the phase, and ends it after the takeover.
    pub(super) fn run(fault: Fault, phase: Phase, group: Group) {
        // A cut that outlasts the drain timeout makes a shutdown exit with 1.
        let mut scenario = Self::new(group, |topology| topology.default_timeouts().drain("5m"));
        let folder = tempfile::tempdir().unwrap();
        let parked = folder.path().join("parked");
        let unpark = || std::fs::remove_file(&parked).unwrap();
        let shuts_down = matches!(phase, Phase::Draining | Phase::Leaving);

        scenario.send(60);
        let Self {
            victim, survivor, ..
        } = &mut scenario;
        victim.start(&format!(
            "{}=park({})",
            phase.fail_point(),
            parked.display()
        ));
        eventually("the victim has tasks", || {
            parked.exists() || victim.handler.calls() > 0
        });
        survivor.start("");
        if shuts_down {
            survivor.await_log("task restored");
            victim.process().terminate();
        }
        eventually("the victim reaches the phase", || parked.exists());

        match fault {
            Fault::Freeze => {
                victim.process().freeze();
                scenario.await_takeover();
                unpark();
                scenario.thaw();
            }
            Fault::Cut => {
                let _cut = scenario.cut(proxy::Fault::HoldAll);
                unpark();
                scenario.await_takeover();
                // The cut outlasts the grace period, so that a worker that keeps calling is caught.
                let until = scenario.expelled_at.unwrap() + 5 * GRACE_MILLIS;
                eventually("the grace period ends", || now() > until);
            }
            Fault::Kill => {
                victim.running.take().unwrap().0.kill();
                scenario.await_takeover();
                scenario.victim.start("");
            }
        }

        if shuts_down && fault != Fault::Kill {
            scenario.victim.process().wait();
        } else {
            scenario.await_rejoin();
        }
        scenario.finish();
    }

    pub(super) fn new(group: Group, adjust: fn(TopologyBuilder) -> TopologyBuilder) -> Self {
        let kafka = &Proxy::shared().kafka;
        let (protocol, is_static) = match group {
            Group::ClassicStatic => ("classic", "'if-named'"),
            Group::ClassicDynamic => ("classic", "false"),
            Group::ConsumerStatic => ("consumer", "true"),
            Group::ConsumerDynamic => ("consumer", "false"),
        };
        let topology = adjust(TopologyBuilder::new(kafka, PARTITIONS))
            .protocol(protocol)
            .workers("static-membership", is_static)
            .tiers(&["500ms"])
            // Fewer idle fetches let many scenarios run at once.
            .property("fetch.wait.max.ms", "500");
        let pipeline = {
            // `topics apply` times out if many scenarios create their topics at once on a busy machine.
            let _turn = run::lock("ownership-topics");
            topology.create(kafka).pipelines.remove(0)
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let worker = |instance: u32, latency: Latency| {
            let handler = HttpHandler::with_latency("/work", respond, latency);
            let handler = runtime.block_on(handler).unwrap();
            let client_id = format!("{}-worker-{instance}", pipeline.group);
            let topology = topology
                .clone()
                .http(&handler.url)
                .property("client.id", &format!("'{client_id}'"));
            let topology = topology
                .text(kafka)
                .replace("[http]", "[http]\nadmin-listen = 'off'");
            Worker {
                handler,
                instance,
                client_id,
                topology,
                running: None,
            }
        };
        let mut config = found::reader_config(kafka.bootstrap(), Isolation::Committed);
        config.set("fetch.wait.max.ms", "500");
        Self {
            victim: worker(0, |_, _| Some(Duration::from_secs(1))),
            survivor: worker(1, |_, _| None),
            output_reader: found::reader_with(&config, &[&topology.output_topic()]).unwrap(),
            pipeline,
            sent: 0,
            outputs: Vec::new(),
            backlog: BTreeSet::new(),
            expelled_at: None,
            _runtime: runtime,
        }
    }

    /// Produces `per_key` records for each key. A record's value is its number.
    pub(super) fn send(&mut self, per_key: usize) {
        let texts: Vec<_> = (self.sent..)
            .take(per_key * KEYS)
            .map(|number| [format!("key-{}", number % KEYS), number.to_string()])
            .collect();
        let records: Vec<_> = texts
            .iter()
            .map(|[key, value]| (Some(key.as_bytes()), Some(value.as_bytes())))
            .collect();
        Proxy::shared()
            .kafka
            .produce(self.pipeline.source.as_str(), None, &records);
        self.sent += records.len();
    }

    pub(super) fn cut(&self, fault: proxy::Fault) -> FaultGuard {
        Proxy::shared().fault(&self.victim.client_id, fault)
    }

    pub(super) fn thaw(&mut self) {
        self.victim.process().thaw();
        self.expelled_at = Some(now());
    }

    /// Waits until the survivor has every task and has finished every record.
    pub(super) fn await_takeover(&mut self) {
        for partition in 0..PARTITIONS {
            self.survivor
                .await_log(&format!("partition={partition} took="));
        }
        self.expelled_at = Some(now());
        self.await_outputs();
        let calls = [&self.victim, &self.survivor].map(|worker| worker.handler.starts());
        self.backlog = calls
            .into_iter()
            .flatten()
            .map(|call| call.event_id)
            .collect();
    }

    /// Waits until the victim has dropped its tasks, or has evidently failed to.
    pub(super) fn await_loss(&self) {
        eventually("the victim drops its tasks", || {
            self.victim.has_logged("partitions lost") || self.late_calls() > 0
        });
    }

    /// Waits until the victim handles a new record, or has committed an old one again.
    pub(super) fn await_rejoin(&mut self) {
        eventually("the victim rejoins", || {
            let distinct = self.read_outputs();
            if distinct == self.sent {
                self.send(1);
            }
            let calls = self.victim.handler.starts();
            distinct < self.outputs.len()
                || calls
                    .iter()
                    .any(|call| !self.backlog.contains(&call.event_id))
        });
    }

    pub(super) fn await_outputs(&mut self) {
        eventually("every record has an output", || {
            self.read_outputs() >= self.sent
        });
    }

    /// Stops both workers and checks the outputs, the offsets, the calls and the exit codes.
    pub(super) fn finish(mut self) {
        let kafka = &Proxy::shared().kafka;
        let victim_exit = self.victim.stop();
        self.await_outputs();
        let offset_regressions = offsets::regressions(kafka, &self.pipeline, self.sent);
        let exit_codes = [victim_exit, self.survivor.stop()];
        let outputs = kafka.read_stable(self.pipeline.output().unwrap().as_str());
        let distinct: BTreeSet<_> = outputs.iter().map(|output| &output.value).collect();
        let violations = Violations {
            lost: (0..self.sent)
                .filter(|number| !distinct.contains(&Some(number.to_string().into_bytes())))
                .count(),
            doubled: outputs.len() - distinct.len(),
            offset_regressions,
            late_calls: self.late_calls(),
        };
        assert_eq!(
            (violations, exit_codes),
            (Violations::default(), [Some(0); 2])
        );
    }

    /// Returns the number of distinct outputs so far.
    fn read_outputs(&mut self) -> usize {
        let polled = std::iter::from_fn(|| self.output_reader.poll(Duration::ZERO));
        self.outputs.extend(
            polled
                .flatten()
                .map(|output| output.payload().unwrap().to_vec()),
        );
        self.outputs.iter().collect::<BTreeSet<_>>().len()
    }

    fn late_calls(&self) -> usize {
        let calls = self.victim.handler.starts().into_iter();
        let is_late = |call: &Start| {
            self.expelled_at
                .is_some_and(|at| call.at > at + GRACE_MILLIS)
        };
        let late = calls.filter(|call| self.backlog.contains(&call.event_id) && is_late(call));
        let source = Proxy::shared().kafka.read(self.pipeline.source.as_str());
        let key_of = |call: Start| {
            let is_called = |record: &&FetchedRecord| {
                origin_of(&call.event_id)
                    .ends_with(&format!("/{}/{}", record.partition, record.offset))
            };
            source.iter().find(is_called).map(|record| &record.key)
        };
        let keys = Vec::from_iter(late.map(key_of));
        // On a busy machine, the one call of each key that had already started can arrive at any time.
        keys.len() - size::either(BTreeSet::from_iter(&keys).len(), 0)
    }
}

/// Echoes the value. One record in a hundred fails once, so that the tier has offsets too.
fn respond(attempt: u32, value: Bytes) -> HandlerResponse {
    if attempt == 1 && value.ends_with(b"17") {
        return text_response(StatusCode::INTERNAL_SERVER_ERROR, "try later");
    }
    text_response(StatusCode::OK, value)
}
