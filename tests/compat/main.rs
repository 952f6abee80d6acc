//! Runs a released binary on a real Kafka. `scripts/compat` builds that binary and starts this program.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use redrive_ledger as ledger;
use redrive_testkit::compat::release::Release;
use redrive_testkit::compat::scenario;
use redrive_testkit::{kafka as support, readback};

mod default_order;
mod growth;
mod job_service;
mod latest;
mod open_work;
mod out_of_order;
mod recording;
#[allow(dead_code, reason = "shared with offline.rs")]
mod records;
mod strict;
mod tails_and_rounds;
mod take_over;
mod upgrade;

use std::panic::catch_unwind;
use std::path::Path;
use std::process::ExitCode;

/// Each scenario, with the first release that has its features.
const SCENARIOS: [(&str, Release); 9] = [
    ("upgrade", Release::V0_1),
    ("latest", Release::V0_1),
    ("finished", Release::V0_2),
    ("tenants", Release::V0_3),
    ("open-work", Release::V0_4),
    ("growth", Release::V0_4),
    ("strict", Release::V0_5),
    ("default-order", Release::V0_5),
    ("mixed", Release::LATEST),
];

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [action, version, binary, names @ ..] = arguments.as_slice() else {
        return usage();
    };
    let release = Release::ALL
        .into_iter()
        .find(|release| release.version() == version);
    match (action.as_str(), release) {
        ("check", Some(release)) => return check(release, Path::new(binary), names),
        ("record", Some(Release::LATEST)) => recording::record(Path::new(binary)),
        _ => return usage(),
    }
    ExitCode::SUCCESS
}

/// Runs the named scenarios, or all that the release has, and continues after a failure.
fn check(release: Release, released: &Path, names: &[String]) -> ExitCode {
    let known: Vec<_> = SCENARIOS
        .into_iter()
        .filter(|(_, first)| *first <= release)
        .map(|(name, _)| name)
        .collect();
    let mut names: Vec<_> = names.iter().map(String::as_str).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        let version = release.version();
        eprintln!("compat: {version} has no scenario `{name}`; choose from {known:?}");
        return ExitCode::from(2);
    }
    if names.is_empty() {
        names = known;
    }
    let mut code = ExitCode::SUCCESS;
    for name in names {
        if catch_unwind(|| run(name, release, released)).is_ok() {
            println!("compat: {} {name}: ok", release.version());
        } else {
            println!("compat: {} {name}: FAILED", release.version());
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn run(name: &str, release: Release, released: &Path) {
    let current = Path::new(env!("CARGO_BIN_EXE_redrive"));
    let hand_over = |scenario: &dyn Fn(&str, &Path, &Path)| {
        scenario("upgrade", released, current);
        // In a rolling upgrade, a rebalance can also give a task to a worker that is not upgraded yet.
        if release == Release::LATEST {
            scenario("handback", current, released);
        }
    };
    match name {
        "upgrade" => upgrade::the_current_version_finishes_the_work(release, released, current),
        "latest" => hand_over(&|app, from, to| {
            latest::retries_move_to_the_other_version(release, app, from, to);
        }),
        "finished" => hand_over(&out_of_order::finished_records_are_not_repeated),
        "tenants" => hand_over(&take_over::one_version_continues_from_the_state_of_the_other),
        "open-work" => hand_over(&open_work::one_version_finishes_after_a_crash_of_the_other),
        "growth" if release < Release::V0_5 => {
            growth::keys_move_after_the_upgrade(released, current)
        }
        "growth" => growth::keys_move_beside_a_released_worker(released, current),
        "strict" => hand_over(&strict::a_key_stays_stopped_under_the_other_version),
        "default-order" => {
            default_order::only_the_keys_of_waiting_retries_wait(release, released, current)
        }
        "mixed" => upgrade::both_versions_share_a_consumer_group(release, released, current),
        _ => unreachable!("`{name}` is not in SCENARIOS"),
    }
}

fn usage() -> ExitCode {
    eprintln!("usage: compat check|record VERSION RELEASED_BINARY [SCENARIO]...");
    ExitCode::from(2)
}
