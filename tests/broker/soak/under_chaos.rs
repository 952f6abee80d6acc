//! Chaos tests on a three-node cluster. Every record has one fate, whatever is killed, frozen or
//! restarted. On the same schedule, a worker that commits offsets outside the transaction
//! duplicates records.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::chaos::{Done, Lossy, Mode, Outcome, Round, Size, Subject};
use crate::cluster::Cluster;

/// Determines the fault schedule.
const SEED: u64 = 4;

fn size(records: usize, kills: usize) -> Size {
    Size {
        records,
        kills,
        long_kills: 0,
        freezes: 0,
        node_kills: 0,
        node_bounces: 0,
        node_stops: 0,
        moves: 0,
        rolls: 0,
        late_request_interval: None,
    }
}

fn play(subject: &Subject, mode: Mode, size: Size) -> Outcome {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Arc::new(Cluster::start(folder.path().join("kafka")).unwrap());
    let round = Round {
        cluster: &cluster,
        seed: SEED,
        number: 1,
        size,
        mode,
        subject,
        redrive: Path::new(env!("CARGO_BIN_EXE_redrive")),
        folder: folder.path(),
        enough: &|| false,
        tell: &|what| println!("{what}"),
    };
    let outcome = round.play().unwrap();
    println!(
        "{} records in {} s; {:?}",
        outcome.done.records,
        outcome.took.as_secs(),
        outcome.surprises
    );
    outcome
}

#[test]
fn six_process_kills_and_a_node_kill_leave_nothing_lost_duplicated_or_early() {
    let records = 30_000;
    let faults = Size {
        freezes: 1,
        node_kills: 1,
        rolls: 1,
        ..size(records, 6)
    };

    let outcome = play(&Subject::Redrive, Mode::InOrder, faults);

    let all = Done {
        records,
        kills: 6,
        freezes: 1,
        node_kills: 1,
        rolls: 1,
        ..Done::default()
    };
    assert_eq!(outcome.done, all);
    assert!(
        outcome.is_clean(),
        "{}\n{:?} {:?}",
        outcome.books.text,
        outcome.books.differences,
        outcome.surprises
    );
    assert!(
        outcome.books.repeated > 0,
        "calls in flight at a kill are repeated"
    );
}

#[test]
fn out_of_order_commits_with_a_slow_tail_survive_kills_in_every_order_mode() {
    for mode in Mode::OUT_OF_ORDER {
        let faults = Size {
            freezes: 1,
            ..size(10_000, 4)
        };

        let outcome = play(&Subject::Redrive, mode, faults);

        println!("{mode:?}\n{}", outcome.books.text);
        assert_eq!(outcome.done.kills, 4);
        let differences = &outcome.books.differences;
        let surprises = &outcome.surprises;
        assert!(
            outcome.is_clean(),
            "{mode:?}: {differences:?} {surprises:?}"
        );
    }
}

/// Freezes are left out, because a frozen process can deliver a call that it had already started.
fn assert_newest_rows(mode: Mode) {
    let (records, kills, long_kills) = crate::size::either((6_000, 4, 1), (30_000, 10, 3));
    let faults = Size {
        long_kills,
        rolls: 1,
        ..size(records, kills)
    };

    let outcome = play(&Subject::Redrive, mode, faults);

    println!("{mode:?}\n{}", outcome.books.text);
    let differences = &outcome.books.differences;
    let surprises = &outcome.surprises;
    assert!(outcome.is_clean(), "{differences:?} {surprises:?}");
    assert_eq!(outcome.done.kills, kills + long_kills);
}

#[test]
fn every_row_ends_at_its_newest_version_under_latest() {
    assert_newest_rows(Mode::Lossy(Lossy::Latest));
}

#[test]
fn every_row_ends_at_its_newest_version_in_batches() {
    assert_newest_rows(Mode::Lossy(Lossy::LatestInBatches));
}

#[test]
fn every_row_ends_at_its_newest_version_by_default() {
    assert_newest_rows(Mode::Lossy(Lossy::Key));
}

#[test]
fn every_row_ends_at_its_newest_version_under_contiguous() {
    assert_newest_rows(Mode::Lossy(Lossy::Contiguous));
}

#[test]
fn every_row_ends_at_its_newest_version_with_tenants() {
    for lossy in [
        Lossy::Latest,
        Lossy::LatestInBatches,
        Lossy::Key,
        Lossy::Contiguous,
    ] {
        assert_newest_rows(Mode::Tenants(lossy));
    }
}

#[test]
fn the_ledger_detects_duplicates_from_offsets_committed_outside_the_transaction() {
    let outcome = play(
        &Subject::Naive { soak: soak() },
        Mode::InOrder,
        size(8_000, 6),
    );

    assert_eq!(outcome.done.kills, 6);
    assert!(outcome.books.doubled > 0, "{}", outcome.books.text);
}

/// The soak binary, which contains the naive worker.
fn soak() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let soak = own.ancestors().nth(2).unwrap().join("redrive-soak");
    assert!(
        soak.exists(),
        "build it first: cargo build --workspace --features broker-tests --bin redrive-soak"
    );
    soak
}
