//! Stale drops and the handler's data, for the records of one key.

use redrive_ledger::{Guard, Kind, Model, Order, Role, Write, audit};

use super::found;
use super::run::{Run, header, rules};
use Fate::{Dead, Dropped, Emitted, RetryDropped, RetryEmitted};

#[derive(Clone, Copy)]
enum Fate {
    Emitted,
    Dropped,
    RetryEmitted,
    RetryDropped,
    /// With the reason and the attempt.
    Dead(&'static str, u32),
}

const EFFECT: bool = true;
const FAILS: bool = false;

/// A drained run under `latest`, with these versions in the source.
fn guarded(records: &[(i64, Fate)]) -> Run {
    let mut run = Run::empty(rules());
    run.rules.guard = Guard::Latest("rev".to_owned());
    run.history.starts = None;
    for (offset, (version, fate)) in (1..).zip(records) {
        let origin = (0, offset);
        let version = version.to_string();
        run.source(0, offset, "k", &version);
        let source = run.history.records.last_mut().unwrap();
        source.headers.push(header("rev", &version));
        if matches!(fate, RetryEmitted | RetryDropped) {
            run.copy(0, 0, offset, origin, 1, 100);
        }
        match *fate {
            Emitted | RetryEmitted => run.output(0, offset, origin, 6_000),
            Dead(reason, attempt) => run.dead(0, offset, origin, reason, attempt, 100),
            Dropped | RetryDropped => {}
        }
    }
    run.commit(Role::Source, 0, 9);
    run.commit(Role::Tier(0), 0, 9);
    run
}

/// Versions from 1 with these fates, and calls as version, attempt and effect.
fn called(fates: &[Fate], calls: &[(i64, u32, bool)]) -> Run {
    let mut run = guarded(&(1..).zip(fates.iter().copied()).collect::<Vec<_>>());
    let writes = calls.iter().map(|&(version, attempt, took_effect)| Write {
        event_id: format!("orders/0/{version}"),
        idempotency_key: format!("operation-{version}"),
        attempt,
        took_effect,
    });
    run.history.writes = Some(writes.collect());
    run
}

fn models_with_an_old_row(run: &Run) -> Vec<Model> {
    let report = audit(&run.rules, &run.history).to_string();
    Model::ALL
        .into_iter()
        .filter(|model| report.contains(&format!("{model:?}: the row ends below")))
        .collect()
}

#[test]
fn a_drop_is_stale_if_a_newer_version_was_sent_to_the_handler() {
    for records in [
        [(1, RetryDropped), (2, Emitted)],
        [(1, RetryDropped), (2, Dead("http-504", 1))],
        [(2, Emitted), (1, Dropped)],
    ] {
        let run = guarded(&records);
        let report = audit(&run.rules, &run.history);
        assert!(report.is_clean() && report.balances(), "{report}");
        assert_eq!(report.stale, 1);
    }
}

/// The attempt of version 2 was committed, and the fate of version 1 was not.
#[test]
fn a_source_record_that_was_called_before_a_crash_can_be_stale() {
    for (newer, stale, lost) in [(Emitted, 1, 0), (Dead("decode-failed", 0), 0, 1)] {
        let mut run = guarded(&[(1, Dropped), (2, newer)]);
        run.history.starts = Some(Vec::new());
        run.start("orders/0/1", 1, None, 50);
        let report = audit(&run.rules, &run.history);
        assert_eq!((report.stale, report.count(Kind::Lost)), (stale, lost));
    }
}

#[test]
fn any_other_drop_is_a_loss() {
    for records in [
        [(1, Emitted), (2, RetryDropped)],
        [(1, Dropped), (2, Emitted)],
        [(1, RetryDropped), (1, Emitted)],
        [(1, RetryDropped), (2, RetryDropped)],
        [(1, RetryDropped), (2, Dead("decode-failed", 0))],
    ] {
        assert_eq!(found(&guarded(&records)), [Kind::Lost]);
    }
}

#[test]
fn only_the_same_key_under_latest_justifies_a_drop() {
    let stale = || guarded(&[(2, Emitted), (1, Dropped)]);
    let mut runs = [stale(), stale(), stale()];
    runs[0].rules.guard = Guard::None;
    runs[1].rules.guard = Guard::Contiguous("rev".to_owned());
    runs[2].record(Role::Source, "1").key = Some("other".into());
    assert_eq!(runs.map(|run| found(&run)), [[Kind::Lost]; 3]);
}

#[test]
fn a_retry_after_a_lost_response_leaves_an_old_row_if_the_handler_deduplicates() {
    let calls = [
        (1, 1, FAILS),
        (2, 1, EFFECT),
        (1, 2, EFFECT),
        (2, 2, EFFECT),
    ];
    let mut run = called(&[RetryEmitted, RetryEmitted], &calls);
    for guard in [run.rules.guard.clone(), Guard::None] {
        run.rules.guard = guard;
        assert_eq!(found(&run), [Kind::OldRow, Kind::LateCall]);
        assert_eq!(models_with_an_old_row(&run), [Model::Deduplicates]);
    }
}

#[test]
fn a_repeat_of_only_the_older_version_leaves_an_old_row_if_the_handler_overwrites() {
    let run = called(
        &[Emitted; 2],
        &[(1, 1, EFFECT), (2, 1, EFFECT), (1, 1, EFFECT)],
    );
    assert_eq!(models_with_an_old_row(&run), [Model::Overwrites]);
}

#[test]
fn an_output_without_an_effect_leaves_an_old_row_in_both_models() {
    let run = called(&[Emitted], &[(1, 1, FAILS)]);
    assert_eq!(models_with_an_old_row(&run), Model::ALL);
}

#[test]
fn a_key_that_is_old_in_both_models_counts_once_and_a_record_without_a_key_never() {
    for (key, rows) in [(Some("k"), 1), (Some(""), 0), (None, 0)] {
        let calls = [(1, 1, FAILS), (2, 1, EFFECT), (1, 2, EFFECT)];
        let mut run = called(&[RetryEmitted, Emitted], &calls);
        run.rules.guard = Guard::None;
        run.rules.order = Order::All;
        run.record(Role::Output, "1").offset = 5;
        for record in &mut run.history.records {
            record.key = key.map(Vec::from);
        }
        let report = audit(&run.rules, &run.history);
        assert_eq!((report.rows, report.old_rows), (rows, rows), "{report}");
        assert_eq!(report.count(Kind::OutOfOrder), rows, "{report}");
    }
}

#[test]
fn a_reused_idempotency_key_leaves_an_old_row_if_the_handler_deduplicates() {
    let mut run = called(&[Emitted; 2], &[(1, 1, EFFECT), (2, 1, EFFECT)]);
    run.history.writes.as_mut().unwrap()[1].idempotency_key = "operation-1".to_owned();
    assert_eq!(models_with_an_old_row(&run), [Model::Deduplicates]);
}

#[test]
fn a_late_call_is_found_even_if_the_row_ends_at_the_newest_version() {
    for late in [(1, 2, FAILS), (1, 1, EFFECT)] {
        let calls = [(1, 1, FAILS), (2, 1, EFFECT), late, (3, 1, EFFECT)];
        let run = called(&[RetryDropped, Emitted, Emitted], &calls);
        assert_eq!(found(&run), [Kind::LateCall]);
    }
}

#[test]
fn uncommitted_source_records_may_repeat_in_order_and_be_retried() {
    let before_crash = [(1, 1, EFFECT), (2, 1, EFFECT)];
    let after_crash = [(1, 1, FAILS), (1, 2, EFFECT), (2, 1, EFFECT)];
    let calls = [&before_crash[..], &after_crash].concat();
    assert_eq!(found(&called(&[RetryEmitted, Emitted], &calls)), []);
}

#[test]
fn a_dead_letter_may_or_may_not_be_in_the_row() {
    for effect in [EFFECT, FAILS] {
        let run = called(
            &[Emitted, Dead("http-504", 1)],
            &[(1, 1, EFFECT), (2, 1, effect)],
        );
        assert_eq!(found(&run), []);
    }
}

#[test]
fn a_write_without_a_source_record_is_stray() {
    assert_eq!(found(&called(&[], &[(1, 1, EFFECT)])), [Kind::Stray]);
}
