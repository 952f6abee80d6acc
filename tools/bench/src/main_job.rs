//! The job that redrive exists for, beside Spring Kafka and parallel-consumer: an HTTP call and an
//! output for each record, in the order of its key, with retries.

use anyhow::{Context, Result};

use self::case::{BASE, Case};
use self::job::Job;
use self::program::{Program, Tuning};
use crate::peer::Peer::{ParallelConsumer, Spring};
use crate::peer::Settings;
use crate::report::Figure::{PeakRssMb, RecordsPerSecond};
use crate::report::Wanted::{AtLeast, AtMost};
use crate::report::{Run, Table};
use crate::stage::Bench;

mod case;
mod handler;
mod job;
mod program;

const REDRIVE: &str = "redrive";
const SPRING: &str = "Spring, tuned";
const PARALLEL: &str = "parallel-consumer, tuned";
const TRANSACTIONAL: &str = "parallel-consumer, tuned, transactions";
const BEST_PEER: &str = "best peer";

/// Which cases and programs run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Full,
    /// Only those that have a target.
    Short,
}

/// Passes a table for each case to `tell`.
pub(crate) fn beside_peers(stage: &Bench, form: Form, mut tell: impl FnMut(Table)) -> Result<()> {
    let mut local = Vec::new();
    for case in Case::all() {
        let programs = programs(stage, &case, form);
        if programs.is_empty() {
            continue;
        }
        let job = Job::load(stage, case)?;
        let mut table = Table::new(format!("Main job: {case}"));
        let tuned = programs.into_iter().map(|(name, program)| {
            let program = job.tune(program).context(name)?;
            Ok((name, program))
        });
        let tuned = tuned.collect::<Result<Vec<_>>>()?;
        for (name, program) in stage.turns(tuned.clone()) {
            table.add(name, job.drain(program).context(name)?);
        }
        add_ratios(&mut table, &case, &local);
        if case == BASE {
            local = table.runs(REDRIVE).to_vec();
            let rates = tuned.into_iter().map(|(name, program)| {
                let rate = table.median(name, RecordsPerSecond);
                (name, program, rate / 2.0)
            });
            let rates = Vec::from_iter(rates);
            tell(table);
            tell(latency(stage, &job, rates)?);
        } else {
            tell(table);
        }
    }
    Ok(())
}

fn programs(stage: &Bench, case: &Case, form: Form) -> Vec<(&'static str, Program)> {
    let untuned = |peer, settings, tuning| Program::Peer(peer, settings, tuning);
    let plain = Settings::default();
    let transactional = Settings {
        is_transactional: true,
        ..plain
    };
    let mut programs = vec![
        (REDRIVE, Program::Redrive),
        (SPRING, untuned(Spring, plain, Tuning::PerPartition)),
        (PARALLEL, untuned(ParallelConsumer, plain, Tuning::Search)),
        (
            TRANSACTIONAL,
            untuned(ParallelConsumer, transactional, Tuning::Search),
        ),
        ("Spring, defaults", untuned(Spring, plain, Tuning::None)),
        (
            "parallel-consumer, defaults",
            untuned(ParallelConsumer, plain, Tuning::None),
        ),
    ];
    let has_target = |name| match name {
        REDRIVE => case.is_distant || case.target_beside_peers().is_some(),
        SPRING => case.latency.is_zero(),
        PARALLEL => case.target_beside_peers().is_some(),
        TRANSACTIONAL => *case == BASE,
        _ => false,
    };
    programs.retain(|(name, _)| {
        (form == Form::Full || has_target(name)) && !stage.skips(&format!("{case}: {name}"))
    });
    programs
}

/// `local` has redrive's runs in the base case.
fn add_ratios(table: &mut Table, case: &Case, local: &[Run]) {
    let rate = |name: &&str| table.median(name, RecordsPerSecond);
    let measured = [SPRING, PARALLEL, TRANSACTIONAL].into_iter();
    let best = measured.max_by(|a, b| rate(a).total_cmp(&rate(b)));
    for run in table.runs(best.unwrap_or_default()).to_vec() {
        table.add(BEST_PEER, run);
    }
    let target = case.target_beside_peers();
    let goal = target.map(|least| (RecordsPerSecond, AtLeast(least)));
    table.ratio(REDRIVE, BEST_PEER, goal.as_slice());
    if *case == BASE {
        table.ratio(REDRIVE, PARALLEL, &[(PeakRssMb, AtMost(0.25))]);
        table.ratio(REDRIVE, TRANSACTIONAL, &[(RecordsPerSecond, AtLeast(5.0))]);
    }
    if case.is_distant {
        const LOCAL: &str = "redrive, local broker";
        local.iter().for_each(|run| table.add(LOCAL, run.clone()));
        table.ratio(REDRIVE, LOCAL, &[(RecordsPerSecond, AtLeast(0.85))]);
    }
}

/// Measures each program at its own rate, in records per second.
fn latency(stage: &Bench, job: &Job<'_>, rates: Vec<(&str, Program, f64)>) -> Result<Table> {
    let mut table = Table::new(format!(
        "Main job: {BASE}; ms from send to committed output, at half of each program's throughput"
    ));
    for (name, program, rate) in stage.turns(rates) {
        table.add(name, job.follow(program, rate).context(name.to_owned())?);
    }
    Ok(table)
}
