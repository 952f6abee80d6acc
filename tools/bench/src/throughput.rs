//! W1 to W4 and their variants: redrive and the baseline loops take turns processing a preloaded
//! source.

use anyhow::Result;

use crate::bare::{Bare, Calls, ONE, THREE, TWO};
use crate::endpoint::Endpoint;
use crate::load::{self, Guard};
use crate::report::Figure::{CpuSecondsPerMillion, RecordsPerSecond};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Figure, Table, Wanted};
use crate::stage::{Bench, Shape};
use crate::work::Program::{Loop, Redrive};
use crate::work::Work;

pub(crate) const REDRIVE: &str = "redrive";
pub(crate) const DEFAULTS: &str = "redrive defaults";
pub(crate) const UNCOMPRESSED: &str = "redrive uncompressed";

/// Where records fail, this row does the work of the bare loops and the peers, which keep no order.
pub(crate) const UNORDERED: &str = "redrive uncompressed, no order";

/// The goal for redrive without compression against loop (b).
pub(crate) const LOOP_GOAL: (Figure, Wanted) = (RecordsPerSecond, AtLeast(0.95));

/// The goal for the offset guard and for `tenants`, while nothing fails.
pub(crate) const FEATURE_GOAL: (Figure, Wanted) = (RecordsPerSecond, AtLeast(0.92));

/// Has the broker's JIT compiler see transactions and every codec. Small transactions reach its
/// thresholds sooner.
pub(crate) fn warm_broker(stage: &Bench) -> Result<()> {
    eprintln!("bench: warming up the broker");
    let work = Work::load(stage, stage.records / 3, Guard::Without)?;
    for shape in [Shape::default(), Shape::uncompressed()] {
        work.by_redrive(&Shape {
            failing: Some(load::TENTH),
            transaction_records: Some(500),
            ..shape
        })?;
    }
    Ok(())
}

pub(crate) fn none_fails(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!("W1: none fails, {}", stage.describe(stage.records)));
    let shape = Shape::uncompressed();
    let rows = [
        (UNCOMPRESSED, Redrive, &shape),
        (TWO, Loop(2), &shape),
        (ONE, Loop(1), &shape),
        (THREE, Loop(3), &shape),
        (DEFAULTS, Redrive, &Shape::default()),
    ];
    Work::load(stage, stage.records, Guard::Without)?.compare(&mut table, &rows)?;
    table.ratio(UNCOMPRESSED, ONE, &[(RecordsPerSecond, AtLeast(1.0))]);
    table.ratio(
        UNCOMPRESSED,
        TWO,
        &[LOOP_GOAL, (CpuSecondsPerMillion, AtMost(1.25))],
    );
    table.ratio(THREE, TWO, &[]);
    table.ratio(DEFAULTS, UNCOMPRESSED, &[]);
    Ok(table)
}

pub(crate) fn retried(stage: &Bench, title: &str, failing: &'static str) -> Result<Table> {
    let mut table = Table::new(format!(
        "{title}, {}; ms from due to result",
        stage.describe(stage.records)
    ));
    let [shape, defaults] =
        [Shape::uncompressed().unordered(), Shape::default()].map(|shape| Shape {
            failing: Some(failing),
            ..shape
        });
    let rows = [
        (UNORDERED, Redrive, &shape),
        (TWO, Loop(2), &shape),
        (ONE, Loop(1), &shape),
        (DEFAULTS, Redrive, &defaults),
    ];
    Work::load(stage, stage.records, Guard::Without)?.compare(&mut table, &rows)?;
    table.ratio(UNORDERED, ONE, &[]);
    let goal = match failing {
        load::ALL => (RecordsPerSecond, AtLeast(0.9)),
        _ => LOOP_GOAL,
    };
    table.ratio(UNORDERED, TWO, &[goal]);
    table.ratio(DEFAULTS, UNORDERED, &[]);
    Ok(table)
}

pub(crate) fn parked(stage: &Bench) -> Result<Table> {
    const WITH: &str = "with park";
    const WITHOUT: &str = "no order";
    let mut table = Table::new(format!(
        "Park: W2, {}; ms from due to result",
        stage.describe(stage.records)
    ));
    let [with, without] =
        [(true, Guard::Without), (false, Guard::Unordered)].map(|(park, guard)| Shape {
            park,
            guard,
            failing: Some(load::TENTH),
            ..Shape::default()
        });
    let rows = [(WITH, Redrive, &with), (WITHOUT, Redrive, &without)];
    Work::load(stage, stage.records, Guard::Without)?.compare(&mut table, &rows)?;
    table.ratio(WITH, WITHOUT, &[(RecordsPerSecond, AtLeast(0.6))]);
    Ok(table)
}

pub(crate) fn by_transaction_size(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Transactions: W1, {}",
        stage.describe(stage.records)
    ));
    let work = Work::load(stage, stage.records, Guard::Without)?;
    for records in stage.turns([100, 1_000, 10_000]) {
        let shape = Shape {
            transaction_records: Some(records),
            ..Shape::default()
        };
        table.add(&format!("batch = {records}"), work.by_redrive(&shape)?);
    }
    Ok(table)
}

/// W1 on the cluster of [`crate::distant::start`].
pub(crate) fn distant(stage: &Bench) -> Result<Table> {
    let records = stage.records / 4;
    let shape = Shape::uncompressed();
    let mut table = Table::new(format!("Distant brokers: W1, {}", stage.describe(records)));
    // Round trips dominate here. If the loop copied small transactions, it would hide their cost.
    let work = Work::load(stage, records, Guard::Without)?.with_full_transactions();
    // A warm-up run for the brokers' JIT compilers.
    work.by_redrive(&shape)?;
    let rows = [(UNCOMPRESSED, Redrive, &shape), (TWO, Loop(2), &shape)];
    work.compare(&mut table, &rows)?;
    table.ratio(UNCOMPRESSED, TWO, &[(RecordsPerSecond, AtLeast(1.0))]);
    Ok(table)
}

pub(crate) fn over_http(stage: &Bench) -> Result<Table> {
    const BARE: &str = "bare HTTP loop";
    let records = stage.records / 5;
    let endpoint = Endpoint::start(stage)?;
    let mut table = Table::new(format!(
        "W4: HTTP handler, {}, 64 at a time",
        stage.describe(records)
    ));
    let work = Work::load(stage, records, Guard::Without)?;
    let shape = Shape {
        url: Some(endpoint.url.clone()),
        ..Shape::uncompressed()
    };
    for name in stage.turns([UNCOMPRESSED, BARE]) {
        let run = if name == BARE {
            let calls = Calls::new(stage, &endpoint.url, &work.source, records);
            Bare::Http(calls).start(stage)?.work(records)?
        } else {
            work.by_redrive(&shape)?
        };
        table.add(name, run);
        endpoint.had(records)?;
    }
    table.ratio(UNCOMPRESSED, BARE, &[(RecordsPerSecond, AtLeast(0.9))]);
    Ok(table)
}

pub(crate) fn guarded(stage: &Bench) -> Result<Table> {
    const WITHOUT: &str = "no order";
    let mut table = Table::new(format!(
        "Guard: `latest`, uncompressed, {}",
        stage.describe(stage.records)
    ));
    let shape = Shape {
        guard: Guard::Latest,
        ..Shape::uncompressed()
    };
    let rows = [
        (REDRIVE, Redrive, &shape),
        (ONE, Loop(1), &shape),
        (WITHOUT, Redrive, &Shape::uncompressed().unordered()),
    ];
    Work::load(stage, stage.records, Guard::Latest)?.compare(&mut table, &rows)?;
    table.ratio(REDRIVE, ONE, &[(RecordsPerSecond, AtLeast(0.85))]);
    table.ratio(REDRIVE, WITHOUT, &[(RecordsPerSecond, AtLeast(0.55))]);
    Ok(table)
}

pub(crate) fn of_avro(stage: &Bench) -> Result<Table> {
    let mut table = Table::new(format!(
        "Avro: key and version of `latest`, {} keys",
        stage.records
    ));
    let with = |guard| Shape {
        guard,
        ..Shape::default()
    };
    let rows = [
        ("from Avro", Redrive, &with(Guard::InAvro)),
        ("from key and header", Redrive, &with(Guard::Latest)),
        ("no order", Redrive, &with(Guard::Unordered)),
    ];
    Work::load(stage, stage.records, Guard::InAvro)?.compare(&mut table, &rows)?;
    let [(avro, ..), others @ ..] = rows;
    for (other, ..) in others {
        table.ratio(avro, other, &[(RecordsPerSecond, AtLeast(0.6))]);
    }
    Ok(table)
}
