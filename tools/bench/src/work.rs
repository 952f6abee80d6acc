//! Runs programs in turn on one preloaded source, and checks what they wrote.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use crate::bare::{BATCH, Bare, Loop};
use crate::check;
use crate::load::Guard;
use crate::peer::{self, Peer};
use crate::process::Measured;
use crate::report::Figure::RecordsPerTransaction;
use crate::report::{Run, Table, percentiles};
use crate::stage::{Bench, PARTITIONS, Shape, Topic};

/// A program that can do the work that a [`Shape`] describes.
#[derive(Clone, Copy)]
pub(crate) enum Program {
    Redrive,
    /// A bare loop with this many producers.
    Loop(u32),
    Peer(Peer),
}

/// The name of a table's row, and what it runs.
pub(crate) type Row<'a> = (&'a str, Program, &'a Shape);

/// A preloaded source.
pub(crate) struct Work<'a> {
    stage: &'a Bench,
    pub(crate) source: Topic<'a>,
    records: u32,
    /// The lower bound for the transaction size of the bare loops.
    least_batch: f64,
}

impl<'a> Work<'a> {
    pub(crate) fn load(stage: &'a Bench, records: u32, guard: Guard) -> Result<Self> {
        Ok(Self {
            stage,
            source: stage.source(records, guard)?,
            records,
            least_batch: 1.0,
        })
    }

    /// Makes the bare loops fill their transactions even if redrive does not.
    pub(crate) const fn with_full_transactions(mut self) -> Self {
        self.least_batch = BATCH;
        self
    }

    /// Like [`compare`], with this source for all rows.
    pub(crate) fn compare(&self, table: &mut Table, rows: &[Row<'_>]) -> Result<()> {
        let rows: Vec<_> = rows.iter().map(|row| (self, *row)).collect();
        compare(self.stage, table, &rows)
    }

    pub(crate) fn by_redrive(&self, shape: &Shape) -> Result<Run> {
        self.by(shape, |output| self.stage.redrive(output))
    }

    fn by_loop(&self, shape: &Shape, producers: u32, batch: f64) -> Result<Run> {
        self.by(shape, |output| {
            let mut turns = Loop::like(self.stage, [&self.source, output], shape, producers)
                .with_default_batch();
            turns.batch = batch;
            Bare::Kafka(turns).start(self.stage)
        })
    }

    fn by(&self, shape: &Shape, start: impl Fn(&Topic<'_>) -> Result<Measured>) -> Result<Run> {
        let output = self.stage.topic(PARTITIONS)?;
        self.stage.declare(&self.source, &output, shape)?;
        let mut process = start(&output)?;
        let mut run = process.work(self.records)?;
        process.end()?;
        run.extend(self.stage.bytes_per_record(&[&output], self.records)?);
        let results = check::results(self.stage, &output, self.records)?;
        if let Some(failing) = shape.failing {
            let late = check::copies(self.stage, &output.tier("1s"), failing, &results)?;
            run.extend(percentiles(late));
        }
        Ok(run)
    }

    fn by_peer(&self, peer: Peer, shape: &Shape) -> Result<Run> {
        let Self { stage, records, .. } = *self;
        let output = stage.topic(PARTITIONS)?;
        let retry = stage.topic_named(peer::retry_topic(&self.source, &output), PARTITIONS)?;
        let mut run = peer.run(stage, [&self.source, &output], shape, |jvm| {
            jvm.work(records)
        })?;
        run.extend(stage.bytes_per_record(&[&output, &retry], records)?);
        let late = check::of_peer(stage, [&output, &retry], records, shape.failing)?;
        run.extend(percentiles(late));
        Ok(run)
    }
}

/// Adds all rounds of these rows to the table. The bare loops use the transaction size of the
/// first row's latest run with the same build.
pub(crate) fn compare(
    stage: &Bench,
    table: &mut Table,
    rows: &[(&Work<'_>, Row<'_>)],
) -> Result<()> {
    let mut batches = BTreeMap::new();
    for (index, &(work, (name, program, shape))) in stage.turns(rows.iter().enumerate()) {
        if stage.skips(name) {
            continue;
        }
        let batch = batches.entry(stage.build()).or_insert(BATCH);
        let run = match program {
            Program::Redrive => work.by_redrive(shape),
            Program::Loop(producers) => work.by_loop(shape, producers, *batch),
            Program::Peer(peer) => peer.warmed(stage, shape, || work.by_peer(peer, shape)),
        };
        let run = run.context(name.to_owned())?;
        if let (0, Some(reached)) = (index, run.get(&RecordsPerTransaction)) {
            *batch = reached.max(work.least_batch);
        }
        table.add(name, run);
    }
    Ok(())
}
