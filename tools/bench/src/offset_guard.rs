//! The cost of `version = "offset"`, in throughput and in memory per key.

use anyhow::Result;

use crate::load::{self, Guard};
use crate::report::Figure::{PeakRssMb, RecordsPerSecond};
use crate::report::Table;
use crate::report::Wanted::{AtLeast, AtMost};
use crate::stage::{Bench, Shape};
use crate::throughput::FEATURE_GOAL;
use crate::work::Program::Redrive;
use crate::work::Work;

pub(crate) fn throughput(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Offset guard: {}; ms from due to result",
        stage.describe(stage.records)
    ));
    let work = Work::load(stage, stage.records, Guard::Offset)?;
    for (case, failing, goal) in [
        ("none fails", None, FEATURE_GOAL),
        (
            "10% fail",
            Some(load::TENTH),
            (RecordsPerSecond, AtLeast(0.7)),
        ),
    ] {
        let [guarded, unguarded, parked] =
            ["offset", "no order", "offset and park"].map(|name| format!("{name} ({case})"));
        let shape = |guard, park| Shape {
            guard,
            park,
            failing,
            ..Shape::default()
        };
        // The baseline runs between the two rows that are compared with it.
        let rows = [
            (guarded.as_str(), Redrive, &shape(Guard::Offset, false)),
            (unguarded.as_str(), Redrive, &shape(Guard::Unordered, false)),
            (parked.as_str(), Redrive, &shape(Guard::Offset, true)),
        ];
        work.compare(&mut table, &rows)?;
        for row in [&guarded, &parked] {
            table.ratio(row, &unguarded, &[goal]);
        }
    }
    Ok(table)
}

/// Runs one round, because the larger source takes minutes.
pub(crate) fn memory(stage: &Bench) -> Result<Table> {
    let mut table = Table::new("Offset guard: memory by the number of keys, none fails");
    let shape = Shape {
        guard: Guard::Offset,
        ..Shape::default()
    };
    let few = stage.records;
    let many = stage.records * 10;
    let name = |keys| format!("{keys} keys");
    for keys in [few, many] {
        let run = Work::load(stage, keys, Guard::Offset)?.by_redrive(&shape)?;
        table.add(&name(keys), run);
    }
    // The goal is the same memory. The margin is for buffers, whose peak varies between runs.
    table.ratio(&name(many), &name(few), &[(PeakRssMb, AtMost(1.1))]);
    Ok(table)
}
