//! The CPU use, memory, threads, sockets and Kafka requests of 50 idle pipelines, beside those of one.
//!
//! All processes run at the same time, and the rounds are consecutive intervals. Requests are counted only
//! with the benchmark's own broker.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::endpoint::Endpoint;
use crate::load;
use crate::process::{EMITTED, Measured, Sample, TASKS, now};
use crate::report::Figure::{
    IdleCpuPercent, IdleRssMb, KilobytesPerSecond, RequestsPerSecond, Sockets, Threads,
};
use crate::report::Wanted::AtMost;
use crate::report::{Figure, Run, Table};
use crate::request_counter::{RequestCounter, Traffic};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};
use crate::{check, found};

const PIPELINES: u32 = 50;

const FURTHER: &str = "each further pipeline";

/// The wait after all tasks are running, until the clients of the startup close and the requests slow down.
pub(crate) const SETTLE: Duration = Duration::from_secs(40);
/// The interval of an idle app's lag report.
pub(crate) const ROUND: Duration = Duration::from_secs(15);

pub(crate) fn cpu(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Idle: pipelines in one process, each with {PARTITIONS} partitions, 3 tiers and an HTTP handler"
    ));
    let endpoint = Endpoint::start(stage)?;
    let pipelines = stage.count(PIPELINES).max(2);
    let mut processes = stage.with_each_build(|| {
        Ok([
            Idle::start(stage, pipelines, &endpoint)?,
            Idle::start(stage, 1, &endpoint)?,
        ])
    })?;
    thread::sleep(stage.duration(SETTLE));
    for round in stage.builds().chunks(processes.len()) {
        let mut starts = BTreeMap::new();
        for (build, [many, one]) in &mut processes {
            starts.insert(*build, [many.begin_round()?, one.begin_round()?]);
        }
        thread::sleep(stage.duration(ROUND));
        // The table tells the builds apart by this order.
        for build in round {
            let found = processes.get_mut(build).zip(starts.get(build));
            let ([many, one], [many_start, one_start]) =
                found.context("a build has not started")?;
            let of_many = many.end_round(many_start)?;
            let of_one = one.end_round(one_start)?;
            let further = each_further(&of_many, &of_one, pipelines - 1);
            table.add(&many.name, of_many);
            table.add(&one.name, of_one);
            table.add(FURTHER, further);
        }
    }
    if let Some([many, one]) = processes.values().next() {
        table.want(&many.name, &[(IdleCpuPercent, AtMost(15.0))]);
        table.want(&one.name, &[(KilobytesPerSecond, AtMost(6.0))]);
        table.ratio(&many.name, &one.name, &[]);
    }
    table.want(
        FURTHER,
        &[(Threads, AtMost(14.0)), (RequestsPerSecond, AtMost(4.0))],
    );
    processes
        .into_values()
        .flatten()
        .try_for_each(|idle| idle.finish(stage))?;
    Ok(table)
}

fn each_further(many: &Run, one: &Run, further: u32) -> Run {
    let share = |(figure, total): (&Figure, &f64)| {
        Some((*figure, (total - one.get(figure)?) / f64::from(further)))
    };
    many.iter().filter_map(share).collect()
}

/// The figures of a process that has been idle since the first sample.
pub(crate) fn since(process: &mut Measured, first: &Sample) -> Result<Run> {
    let footprint = process.footprint()?;
    Ok(Run::from([
        (Threads, footprint.threads.into()),
        (Sockets, footprint.sockets.into()),
        (IdleCpuPercent, process.sample()?.cpu_percent_since(first)),
        (IdleRssMb, process.megabytes("VmRSS:")?),
    ]))
}

struct Idle<'a> {
    name: String,
    process: Measured,
    counter: Option<RequestCounter>,
    sources: Vec<Topic<'a>>,
    output: Topic<'a>,
}

struct RoundStart {
    sample: Sample,
    traffic: Option<Traffic>,
}

impl<'a> Idle<'a> {
    fn start(stage: &'a Bench, pipelines: u32, endpoint: &Endpoint) -> Result<Self> {
        let sources = (0..pipelines).map(|_| stage.topic(PARTITIONS));
        let sources = sources.collect::<Result<Vec<_>>>()?;
        let output = stage.topic(PARTITIONS)?;
        let counter = match stage.broker {
            Some(_) => Some(RequestCounter::start(stage.bootstrap.parse()?)?),
            None => None,
        };
        let shape = Shape {
            url: Some(endpoint.url.clone()),
            tiers: ["5s", "1m", "10m"].map(String::from).into(),
            proxy: counter.as_ref().map(|counter| counter.address),
            ..Shape::default()
        };
        stage.declare_pipelines(&sources, &output, &shape)?;
        let mut process = stage.redrive(&output)?;
        process.until(TASKS, f64::from(pipelines) * f64::from(PARTITIONS))?;
        let plural = if pipelines == 1 { "" } else { "s" };
        Ok(Self {
            name: format!("{pipelines} pipeline{plural}"),
            process,
            counter,
            sources,
            output,
        })
    }

    fn begin_round(&mut self) -> Result<RoundStart> {
        Ok(RoundStart {
            sample: self.process.sample()?,
            traffic: self.counter.as_ref().map(RequestCounter::traffic),
        })
    }

    fn end_round(&mut self, start: &RoundStart) -> Result<Run> {
        let mut run = since(&mut self.process, &start.sample)?;
        if let (Some(counter), Some(before)) = (&self.counter, start.traffic) {
            let seconds = (now() - start.sample.at).as_secs_f64();
            let after = counter.traffic();
            run.insert(
                RequestsPerSecond,
                (after.requests - before.requests) / seconds,
            );
            run.insert(
                KilobytesPerSecond,
                (after.bytes - before.bytes) / seconds / 1e3,
            );
        }
        Ok(run)
    }

    /// Checks that every pipeline still processes a record.
    fn finish(mut self, stage: &Bench) -> Result<()> {
        let sender = Sender::new(&mut found::client(&stage.bootstrap))?;
        for (source, number) in self.sources.iter().zip(0..) {
            sender.send(
                BaseRecord::to(&source.name)
                    .key(load::key(number).as_slice())
                    .payload(stage.values.of(number).as_slice()),
            )?;
        }
        let records = u32::try_from(self.sources.len())?;
        self.process.until(EMITTED, records)?;
        self.process.end()?;
        check::results(stage, &self.output, records).map(drop)
    }
}
