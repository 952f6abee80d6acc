//! redrive beside Kafka Streams and Spring Kafka, on jobs other than the
//! [main one](crate::main_job).

use anyhow::Result;

use crate::bare::TWO;
use crate::load::{self, Guard};
use crate::peer::Peer::{Spring, Streams};
use crate::report::Figure::RecordsPerSecond;
use crate::report::Table;
use crate::report::Wanted::AtLeast;
use crate::stage::{Bench, Shape};
use crate::throughput::{LOOP_GOAL, UNCOMPRESSED, UNORDERED};
use crate::value::Values;
use crate::work::Program::{Loop, Peer, Redrive};
use crate::work::{self, Work};

const STREAMS: &str = "Streams defaults";
const SPRING: &str = "Spring";

pub(crate) fn none_fails(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Peers: none fails, {}",
        stage.describe(stage.records)
    ));
    let shape = Shape::uncompressed();
    let rows = [
        (UNCOMPRESSED, Redrive, &shape),
        (TWO, Loop(2), &shape),
        (STREAMS, Peer(Streams), &shape),
        (SPRING, Peer(Spring), &shape),
    ];
    Work::load(stage, stage.records, Guard::Without)?.compare(&mut table, &rows)?;
    add_uncompressed_ratios(&mut table, UNCOMPRESSED);
    Ok(table)
}

pub(crate) fn tenth_fails(stage: &Bench) -> Result<Table> {
    // Spring waits for the broker after each failure, and would take minutes for all records.
    let for_spring = stage.records / 60;
    let mut table = Table::new(format!(
        "Peers: a tenth fail once, {}, or {for_spring} for Spring; ms from due to result",
        stage.describe(stage.records)
    ));
    let shape = Shape {
        failing: Some(load::TENTH),
        ..Shape::uncompressed().unordered()
    };
    let all = Work::load(stage, stage.records, Guard::Without)?;
    let few = Work::load(stage, for_spring, Guard::Without)?;
    let rows = [
        (&all, (UNORDERED, Redrive, &shape)),
        (&all, (TWO, Loop(2), &shape)),
        (&all, (STREAMS, Peer(Streams), &shape)),
        (&few, (SPRING, Peer(Spring), &shape)),
    ];
    work::compare(stage, &mut table, &rows)?;
    add_uncompressed_ratios(&mut table, UNORDERED);
    Ok(table)
}

pub(crate) fn compressed(stage: &Bench) -> Result<Table> {
    const HEALTHY: &str = "redrive defaults, none fails";
    const STREAMS_HEALTHY: &str = "Streams defaults, none fails";
    const FAILING: &str = "redrive defaults, 10% fail";
    const STREAMS_FAILING: &str = "Streams defaults, 10% fail";
    const GZIP: &str = "redrive gzip";
    const STREAMS_GZIP: &str = "Streams gzip";
    // The gzip rows are slow and have no goal.
    let for_gzip = stage.records / 3;
    let mut table = Table::new(format!(
        "Peers: defaults, {}, or {for_gzip} with gzip; ms from due to result",
        stage.describe(stage.records)
    ));
    let defaults = Shape::default();
    let failing = Shape {
        failing: Some(load::TENTH),
        ..Shape::default()
    };
    let gzip = Shape {
        compression: Some("gzip"),
        ..Shape::default()
    };
    let all = Work::load(stage, stage.records, Guard::Without)?;
    let third = Work::load(stage, for_gzip, Guard::Without)?;
    let rows = [
        (&all, (HEALTHY, Redrive, &defaults)),
        (&all, (STREAMS_HEALTHY, Peer(Streams), &defaults)),
        (&all, (FAILING, Redrive, &failing)),
        (&all, (STREAMS_FAILING, Peer(Streams), &failing)),
        (&third, (GZIP, Redrive, &gzip)),
        (&third, (STREAMS_GZIP, Peer(Streams), &gzip)),
    ];
    work::compare(stage, &mut table, &rows)?;
    // Streams does not compress by default, and compression dominates the cost of large values.
    let goal = (stage.values != Values::LargeJson).then_some((RecordsPerSecond, AtLeast(1.0)));
    table.ratio(HEALTHY, STREAMS_HEALTHY, goal.as_slice());
    table.ratio(FAILING, STREAMS_FAILING, goal.as_slice());
    table.ratio(GZIP, STREAMS_GZIP, &[]);
    Ok(table)
}

fn add_uncompressed_ratios(table: &mut Table, row: &str) {
    table.ratio(row, STREAMS, &[]);
    table.ratio(row, SPRING, &[]);
    table.ratio(row, TWO, &[LOOP_GOAL]);
}
