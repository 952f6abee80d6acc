//! The CPU use, memory, threads and sockets of 50 idle pipelines, beside those of one.
//!
//! Both processes run at the same time, and the rounds are consecutive intervals.

use std::thread;
use std::time::Duration;

use anyhow::Result;
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;

use crate::load;
use crate::process::{EMITTED, Measured, Sample, TASKS};
use crate::report::Figure::{IdleCpuPercent, IdleRssMb, Sockets, Threads};
use crate::report::Wanted::AtMost;
use crate::report::{Run, Table};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};
use crate::{check, found};

const PIPELINES: u32 = 50;

/// The wait for the clients of the startup to close after all tasks are running.
pub(crate) const SETTLE: Duration = Duration::from_secs(20);
pub(crate) const ROUND: Duration = Duration::from_secs(6);

pub(crate) fn cpu(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Idle: pipelines in one process, each with {PARTITIONS} partitions and 1 tier"
    ));
    let mut both = [
        Idle::start(stage, stage.count(PIPELINES).max(2))?,
        Idle::start(stage, 1)?,
    ];
    thread::sleep(stage.duration(SETTLE));
    for _ in 0..stage.rounds {
        let firsts = both.each_mut().map(|idle| idle.process.sample());
        thread::sleep(stage.duration(ROUND));
        for (idle, first) in both.iter_mut().zip(firsts) {
            table.add(&idle.name, since(&mut idle.process, &first?)?);
        }
    }
    let [many, one] = &both;
    table.want(&many.name, &[(IdleCpuPercent, AtMost(15.0))]);
    table.ratio(&many.name, &one.name, &[]);
    both.into_iter().try_for_each(|idle| idle.finish(stage))?;
    Ok(table)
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
    sources: Vec<Topic<'a>>,
    output: Topic<'a>,
}

impl<'a> Idle<'a> {
    fn start(stage: &'a Bench, pipelines: u32) -> Result<Self> {
        let sources = (0..pipelines).map(|_| stage.topic(PARTITIONS));
        let sources = sources.collect::<Result<Vec<_>>>()?;
        let output = stage.topic(PARTITIONS)?;
        stage.declare_pipelines(&sources, &output, &Shape::default())?;
        let mut process = stage.redrive(&output)?;
        process.until(TASKS, f64::from(pipelines) * f64::from(PARTITIONS))?;
        let plural = if pipelines == 1 { "" } else { "s" };
        Ok(Self {
            name: format!("{pipelines} pipeline{plural}"),
            process,
            sources,
            output,
        })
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
