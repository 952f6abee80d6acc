//! Records that are consumed and wait in the state topic, behind a retry of their key.

use redrive_ledger::{Cut, Kind, Next, Role, Watch, audit};

use crate::found;
use crate::run::{Run, rules};

/// The first record of a key waits in a tier. The second was held, and is deleted at `released`.
fn behind_retry(released: Option<i64>) -> Run {
    let mut run = Run::empty(rules());
    run.rules.cut = Cut::Running;
    run.history.starts = None;
    run.source(0, 0, "k", "first");
    run.source(0, 1, "k", "second");
    run.copy(0, 0, 0, (0, 0), 1, 100);
    run.hold((0, 1), 100, released);
    run.commit(Role::Source, 0, 2);
    run
}

/// Reads what is new, and returns the kinds of all findings so far.
fn cut(watch: &mut Watch, run: &Run) -> Vec<Kind> {
    assert_eq!(watch.sample(0, &run.history.commits, &[]), Next::Read);
    for seen in &run.history.records {
        watch.record(seen);
    }
    watch.prove(0);
    watch.findings().map(|finding| finding.kind).collect()
}

#[test]
fn a_held_record_is_accounted_for() {
    let run = behind_retry(None);
    let report = audit(&run.rules, &run.history);
    assert!(report.is_clean() && report.balances(), "{report}");
    assert_eq!((report.waiting, report.held), (1, 1));
    let mut watch = Watch::new(run.rules.clone());
    for _ in 0..2 {
        assert_eq!(cut(&mut watch, &run), []);
    }
}

#[test]
fn a_record_that_is_still_held_after_the_drain_is_lag() {
    let mut run = behind_retry(None);
    run.rules.cut = Cut::Drained;
    run.output(0, 0, (0, 0), 6_000);
    run.commit(Role::Tier(0), 0, 1);
    assert_eq!(found(&run), [Kind::Lag]);
}

#[test]
fn a_record_whose_entry_is_deleted_without_a_fate_is_lost() {
    assert_eq!(found(&behind_retry(Some(6_000))), [Kind::Lost]);
}

#[test]
fn a_watch_waits_one_cut_for_the_fate_of_a_released_record() {
    for (has_output, kinds) in [(true, vec![]), (false, vec![Kind::Lost])] {
        let mut watch = Watch::new(rules());
        assert_eq!(cut(&mut watch, &behind_retry(None)), []);
        let mut run = behind_retry(Some(6_000));
        assert_eq!(cut(&mut watch, &run), []);
        if has_output {
            run.output(0, 0, (0, 1), 6_000);
        }
        assert_eq!(cut(&mut watch, &run), kinds);
    }
}
