//! Runs the swarm seeds, and compares their failures with `pinned/known-failures.txt`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;

use redrive_core::config::policy::OrderMode;
use redrive_sim::swarm::interruption::Interruption;

use super::{FIRST_SEED, change, completeness, interruption};
use crate::coverage::Situation;
use crate::plan::Plan;
use crate::planted_bugs::Bug;
use crate::run::{Failure, Totals, run, run_all};
use crate::suite::{assert_reached_or_pinned, selected};
use crate::{SEEDS, number_from, pinned};

const IN_GATE: u64 = 120;

const SITUATIONS: [&str; 81] = [
    "polls counted",
    "count restarted",
    "job without a location",
    "job not found",
    "deferred",
    "deferred at rest",
    "stored",
    "deferred and lost",
    "deferred and cancelled",
    "table removed",
    "two names at once",
    "resent",
    "offsets reset",
    "rewound",
    "metadata erased",
    "reset under load",
    "finished across a reset",
    "skip counted",
    "past the end",
    "compacted",
    "forgotten",
    "isolation",
    "failover",
    "version lowered",
    "finished before the cut",
    "growth",
    "state loss",
    "source created",
    "source deleted",
    "source recreated",
    "source grown",
    "source taken in",
    "source taken off",
    "skipped by start",
    "origin reused",
    "not copied",
    "copier fenced",
    "copier held",
    "schema awaited",
    "topic backlogged",
    "beside a hot key",
    "beside an import",
    "beside a hanging topic",
    "returned",
    "invalid failure",
    "second report",
    "failed after replay",
    "job ended",
    "poll failed",
    "202 lost",
    "job found again",
    "max-open reached",
    "key stopped",
    "handled without a key",
    "beside blocked keys",
    "edited",
    "replay clear",
    "replay before a rejected record",
    "sent anyway",
    "sent with later records",
    "replay overtaken",
    "resend overtaken",
    "overtaken while it waited",
    "held by reference",
    "stopped at a moved key",
    "stopped by a late producer",
    "grown under load",
    "grown in rounds",
    "stop moved",
    "key awaited",
    "round interrupted",
    "custom partitioner",
    "partitioner confirmed",
    "replayed in another task",
    "far retry",
    "grown beside a waiting key",
    "failover during a growth",
    "earlier retries scanned",
    "torn records completed",
    "torn offsets completed",
    "torn commit undone",
];

#[test]
fn every_check_holds_for_any_subset_of_settings() {
    if number_from("REDRIVE_SIM_SEED").is_some() {
        return;
    }
    let totals = run_seeds(selected(1).unwrap_or(0..IN_GATE));
    let expected = SITUATIONS.map(Situation::Swarm).into_iter();
    let expected = expected.chain(completeness::expected());
    let seeds = FIRST_SEED + IN_GATE..FIRST_SEED + SEEDS;
    assert_reached_or_pinned("rare-swarm", &totals, expected, seeds);
}

#[test]
fn most_seeds_have_the_default_order_and_some_have_none() {
    let count = |mode: OrderMode| {
        let plans = (FIRST_SEED..FIRST_SEED + SEEDS).map(Plan::new);
        plans.filter(|plan| plan.policy.order.mode == mode).count() as u64
    };
    assert!(count(OrderMode::default()) > SEEDS / 2);
    assert!(count(OrderMode::None) > SEEDS / 30);
}

#[test]
fn every_planted_bug_fails_its_check() {
    let bugs = Bug::IN_SWARM.map(|(bug, _)| (bug, FIRST_SEED..FIRST_SEED + SEEDS));
    pinned::assert_revealed("swarm-bugs", bugs, |bug, seed| {
        let (_, check) = Bug::IN_SWARM
            .iter()
            .find(|(listed, _)| listed == bug)
            .unwrap();
        let fails_its_check = |failure: Failure| {
            println!("{bug:?} fails seed {seed} with `{}`", failure.kind);
            failure.kind.to_string() == *check
        };
        may_reveal(*bug, seed)
            && run(seed, Some(*bug), None).is_err_and(fails_its_check)
            && run(seed, None, None).is_ok()
    });
}

/// Some bugs show only in one of a seed's runs, which is much shorter than all of them.
fn may_reveal(bug: Bug, seed: u64) -> bool {
    let plan = Plan::new(seed);
    let mut plans = plan.with_strict_order().into_iter().chain([plan]);
    match bug {
        Bug::MovedKeysRead | Bug::EarlierRetriesIgnored => plans.any(|plan| {
            let changed = plan.with_change();
            changed.is_some_and(|plan| change::run(plan, Some(bug), None).is_err())
        }),
        Bug::LaterRecordsNotRepeated | Bug::EditsForgotten => plans.any(|plan| {
            let event = Interruption::draw(&plan);
            event.is_some_and(|event| interruption::run(&event, Some(bug), None).is_err())
        }),
        Bug::TopicsMerged(burst) => plans
            .flat_map(|plan| plan.with_jobs().into_iter().chain([plan]))
            .filter_map(|plan| plan.with_sources()?.beside_burst())
            .any(|(_, drawn)| drawn == burst),
        _ => true,
    }
}

/// Runs every seed, counted from 0. Fails on an unlisted failure, and on a listed seed that passes.
fn run_seeds(numbers: Range<u64>) -> Totals {
    let seeds = FIRST_SEED + numbers.start..FIRST_SEED + numbers.end;
    let (totals, failures) = run_all(&seeds.clone().collect::<Vec<_>>());
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("pinned/known-failures.txt");
    // The gate's test and the full tier's test may both record.
    let lock = File::open(&file).unwrap();
    lock.lock().unwrap();
    let text = fs::read_to_string(&file).unwrap();
    let mut by_check: BTreeMap<String, Vec<_>> = BTreeMap::new();
    let mut failing = Vec::new();
    for failure in &failures {
        let line = format!("{} {}", failure.seed, failure.kind);
        if !text.lines().any(|known| entry(known) == line) {
            by_check
                .entry(failure.kind.to_string())
                .or_default()
                .push(failure);
        }
        failing.push(line);
    }
    let (fixed, kept): (Vec<_>, Vec<_>) = text.lines().partition(|line| {
        let seed = line.split(' ').next().and_then(|word| word.parse().ok());
        seed.is_some_and(|seed| seeds.contains(&seed))
            && !failing.iter().any(|failure| failure == entry(line))
    });
    let mut problems = String::new();
    if number_from("REDRIVE_SIM_RECORD").is_some() {
        fs::write(&file, kept.join("\n") + "\n").unwrap();
    } else if !fixed.is_empty() {
        writeln!(
            problems,
            "no longer fail, so REDRIVE_SIM_RECORD=1 removes them: {fixed:?}"
        )
        .unwrap();
    }
    for (check, failures) in by_check {
        writeln!(
            problems,
            "{check}: {} of {} seeds",
            failures.len(),
            numbers.clone().count()
        )
        .unwrap();
        for failure in failures {
            writeln!(
                problems,
                "  {} {check} # {:.220}",
                failure.seed, failure.detail
            )
            .unwrap();
        }
    }
    assert!(
        problems.is_empty(),
        "\n{problems}hint: REDRIVE_SIM_SEED runs one seed and shows every step"
    );
    totals
}

/// A line of the known failures without its comment.
fn entry(line: &str) -> &str {
    line.split('#').next().unwrap_or_default().trim()
}

mod full {
    #[test]
    fn the_remaining_seeds_pass() {
        super::run_seeds(super::IN_GATE..crate::SEEDS);
    }
}
