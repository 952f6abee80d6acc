//! Runs one program on one case of the main job.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use redrive_testkit::load::Sender;

use super::case::Case;
use super::handler::Handler;
use super::program::{Program, Tuning, best_concurrency};
use crate::found::{self, Isolation};
use crate::peer::{self, Settings};
use crate::planned::Plan;
use crate::process::{EMITTED, Measured};
use crate::report::Figure::{Concurrency, RecordsPerSecond, RepeatedCalls};
use crate::report::{Run, percentiles};
use crate::stage::{Bench, Shape, Topic};

/// The time from the first output until the measurement, and the length of the measurement.
type Timing = [Duration; 2];
const MEASUREMENT: Timing = [Duration::from_secs(8), Duration::from_secs(15)];
const TRIAL: Timing = [Duration::from_secs(2), Duration::from_secs(4)];

/// A backlog that the programs read in turn.
pub(super) struct Job<'a> {
    stage: &'a Bench,
    case: Case,
    plan: Plan,
    source: Topic<'a>,
}

impl<'a> Job<'a> {
    pub(super) fn load(stage: &'a Bench, case: Case) -> Result<Self> {
        let plan = case.plan(stage.records)?;
        let source = plan.source(stage, case.partitions, "none")?;
        Ok(Self {
            stage,
            case,
            plan,
            source,
        })
    }

    /// Warms up a peer, and sets its concurrency.
    pub(super) fn tune(&self, program: Program) -> Result<Program> {
        let Program::Peer(peer, settings, tuning) = program else {
            return Ok(program);
        };
        let with = |concurrency| {
            let settings = Settings {
                concurrency,
                ..settings
            };
            Program::Peer(peer, settings, Tuning::None)
        };
        let with_handler = Shape {
            url: Some(String::new()),
            ..Shape::default()
        };
        let per_partition = self.case.partitions.unsigned_abs();
        let trial = |calls| self.drain_for(with(Some(calls)), TRIAL);
        let warm_up_calls = match tuning {
            Tuning::Search => 256,
            Tuning::None | Tuning::PerPartition => per_partition,
        };
        peer.warm_up(self.stage, &with_handler, || trial(warm_up_calls))?;
        Ok(with(match tuning {
            Tuning::None => None,
            Tuning::PerPartition => Some(per_partition),
            Tuning::Search => Some(best_concurrency(self.case.latency, |calls| {
                let rate = trial(calls)?.remove(&RecordsPerSecond);
                rate.context("the trial has no throughput")
            })?),
        }))
    }

    /// The throughput on the backlog.
    pub(super) fn drain(&self, program: Program) -> Result<Run> {
        self.drain_for(program, MEASUREMENT)
    }

    /// The latency at a constant rate, of the records that do not fail.
    pub(super) fn follow(&self, program: Program, rate: f64) -> Result<Run> {
        let stage = self.stage;
        let apart = Duration::try_from_secs_f64(1.0 / rate)?;
        let [warm_up, measured] = MEASUREMENT.map(|time| stage.duration(time).as_nanos());
        let first = u32::try_from(warm_up / apart.as_nanos())?;
        let plan = self
            .case
            .plan(first + u32::try_from(measured / apart.as_nanos())?)?;
        let source = stage.topic(self.case.partitions)?;
        // With smaller batches, the broker would spend a core on the load itself.
        let sender = Sender::new(found::client(&stage.bootstrap).set("linger.ms", "10"))?;
        sender.find(&source.name)?;
        self.run(program, &plan, &source, |process, output| {
            let reader = found::reader(&stage.bootstrap, &[&output.name], Isolation::Committed)?;
            // Its output shows that the program has joined its group.
            plan.send(&sender, &source.name, 0)?;
            process.until(EMITTED, 1)?;
            let mut times = plan.latencies(&sender, &source.name, &reader, 1, apart)?;
            times.retain(|(number, _)| *number >= first && !self.case.fails(*number));
            let mut run = percentiles(times.into_iter().map(|(_, time)| time).collect());
            run.insert(RecordsPerSecond, rate);
            Ok(run)
        })
    }

    fn drain_for(&self, program: Program, timing: Timing) -> Result<Run> {
        let [warm_up, measured] = timing.map(|time| self.stage.duration(time));
        self.run(program, &self.plan, &self.source, |process, _| {
            let started = process.until(EMITTED, 1)?.at;
            let first = process.at(started + warm_up)?;
            let last = process.at(first.at + measured)?;
            ensure!(
                last.sum(EMITTED) < 0.9 * f64::from(self.plan.count()),
                "the backlog has run out: raise --records"
            );
            process.between(&first, &last)
        })
    }

    /// Starts a program, lets `measure` watch it, stops it and checks its output.
    fn run(
        &self,
        program: Program,
        plan: &Plan,
        source: &Topic<'_>,
        measure: impl FnOnce(&mut Measured, &Topic<'_>) -> Result<Run>,
    ) -> Result<Run> {
        let stage = self.stage;
        let handler = Handler::start(stage, self.case, plan.count())?;
        let output = stage.topic(self.case.partitions)?;
        let mut shape = Shape {
            url: Some(handler.server.url.clone()),
            concurrency: None,
            ..Shape::default()
        };
        if self.case.is_distant {
            let proxy = stage.broker.as_ref().and_then(|broker| broker.proxy);
            shape.proxy = Some(proxy.context("a distant broker needs the benchmark's own Kafka")?);
        }
        let mut run = match program {
            Program::Redrive => {
                stage.declare(source, &output, &shape)?;
                let mut process = stage.redrive(&output)?;
                let run = measure(&mut process, &output)?;
                process.end()?;
                run
            }
            Program::Peer(peer, settings, _) => {
                let retry = peer::retry_topic(source, &output);
                let _retry = stage.topic_named(retry, self.case.partitions)?;
                shape.peer = settings;
                let topics = [source, &output];
                let mut run = peer.run(stage, topics, &shape, |jvm| measure(jvm, &output))?;
                run.extend(
                    settings
                        .concurrency
                        .map(|calls| (Concurrency, calls.into())),
                );
                run
            }
        };
        let flaws = plan.flaws(stage, &output, 1)?;
        if let Program::Redrive = program {
            flaws.ensure_none()?;
        }
        run.extend(flaws.figures());
        run.insert(RepeatedCalls, handler.repeated_calls().into());
        Ok(run)
    }
}
