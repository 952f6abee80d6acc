//! Runs a released binary on a real Kafka. `scripts/compat` builds that binary and starts this program.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

use redrive_ledger as ledger;
use redrive_testkit::compat::release::Release;
use redrive_testkit::compat::{facts, interface, scenario};
use redrive_testkit::{kafka as support, readback};

mod growth;
mod help;
mod job_service;
mod latest;
mod open_work;
mod out_of_order;
mod recording;
#[allow(dead_code, reason = "shared with offline.rs")]
mod records;
mod stops_and_moves;
mod strict;
mod take_over;
mod tenants;
mod upgrade;

use std::panic::catch_unwind;
use std::path::Path;
use std::process::ExitCode;

const SCENARIOS: [&str; 9] = [
    "strict",
    "upgrade",
    "rollback",
    "mixed",
    "latest",
    "finished",
    "tenants",
    "open-work",
    "growth",
];

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [action, version, binary, names @ ..] = arguments.as_slice() else {
        return usage();
    };
    let release = Release::ALL.into_iter().find(|it| it.version() == version);
    match (action.as_str(), release) {
        ("check", Some(release)) => return check(release, Path::new(binary), names),
        ("record", Some(release)) => recording::record(release, Path::new(binary)),
        _ => return usage(),
    }
    ExitCode::SUCCESS
}

/// Runs the named scenarios, or all of them, and continues after a failure.
fn check(release: Release, released: &Path, names: &[String]) -> ExitCode {
    let mut names: Vec<_> = names.iter().map(String::as_str).collect();
    if names.is_empty() {
        names.extend(SCENARIOS);
        names.retain(|name| !["open-work", "growth"].contains(name) || release >= Release::V0_4);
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
    match name {
        "upgrade" => {
            upgrade::one_version_finishes_the_work_of_the_other(release, name, released, current)
        }
        "rollback" => {
            upgrade::one_version_finishes_the_work_of_the_other(release, name, current, released)
        }
        "mixed" => upgrade::both_versions_share_a_consumer_group(release, released, current),
        "latest" => latest::retries_move_between_the_versions(release, released, current),
        "finished" if release == Release::V0_1 => {
            out_of_order::the_release_stops_at_finished_offsets(released, current)
        }
        "finished" => {
            out_of_order::finished_records_are_not_repeated("upgrade", released, current);
            out_of_order::finished_records_are_not_repeated("rollback", current, released);
        }
        "tenants" if release < Release::V0_3 => {
            tenants::the_release_stops_at_deferred_records(released, current)
        }
        "tenants" => {
            take_over::one_version_continues_from_the_state_of_the_other(
                "upgrade", released, current,
            );
            take_over::one_version_continues_from_the_state_of_the_other(
                "rollback", current, released,
            );
        }
        "strict" if release < Release::V0_5 => {
            strict::the_release_stops_at_a_stopped_key(released, current)
        }
        "strict" => {
            strict::a_key_stays_stopped_under_the_other_version("upgrade", released, current);
            strict::a_key_stays_stopped_under_the_other_version("rollback", current, released);
        }
        "growth" if release < Release::V0_5 => {
            growth::growth_is_refused_until_the_workers_are_upgraded(released, current)
        }
        "growth" => {
            growth::one_version_grows_beside_a_worker_of_the_other("upgrade", released, current);
            growth::one_version_grows_beside_a_worker_of_the_other("rollback", current, released);
        }
        "open-work" => {
            assert!(release >= Release::V0_4, "`{name}` needs 0.4.0 or later");
            open_work::one_version_finishes_after_a_crash_of_the_other(
                "upgrade", released, current,
            );
            open_work::one_version_finishes_after_a_crash_of_the_other(
                "rollback", current, released,
            );
        }
        _ => panic!("there is no scenario `{name}`; choose from {SCENARIOS:?}"),
    }
}

fn usage() -> ExitCode {
    eprintln!("usage: compat check|record VERSION RELEASED_BINARY [SCENARIO]...");
    ExitCode::from(2)
}
