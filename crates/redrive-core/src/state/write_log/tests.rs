use proptest::prelude::*;

use super::*;
use crate::state::commit_mark::CommitMark;
use crate::state::failover::CLOCK_SKEW;

const DAY: i64 = 86_400;

fn time(seconds: i64) -> Timestamp {
    Timestamp::from_millis((1_800_000_000 + seconds) * 1_000)
}

fn destination(partition: i32) -> Destination {
    Destination::new(&TopicName::new("out"), Partition(partition))
}

fn digest(seconds: i64) -> Digest {
    Digest::of(None, Some(&seconds.to_be_bytes()), None)
}

/// A commit at a second, of a record that is `age` old, with a write to each of these partitions.
#[derive(Clone, Debug)]
struct Commit {
    at: i64,
    age: i64,
    partitions: Vec<i32>,
}

fn commit(at: i64, partitions: &[i32]) -> Commit {
    let age = 1;
    let partitions = partitions.to_vec();
    Commit {
        at,
        age,
        partitions,
    }
}

fn log_of(commits: &[Commit]) -> WriteLog {
    let mut log = WriteLog::EMPTY;
    for commit in commits {
        let summary = CommitSummary {
            oldest_due: Some(time(commit.at - commit.age)),
            ..CommitSummary::empty(time(commit.at))
        };
        let write = |to: &i32| LastWrite::Output(destination(*to), digest(commit.at));
        log.add(
            summary,
            &Vec::from_iter(commit.partitions.iter().map(write)),
        );
    }
    log
}

/// The cut of a mirror that has each partition up to the second that `end` returns.
fn cut(commits: &[Commit], end: impl Fn(i32) -> i64) -> Cut {
    let log = log_of(commits);
    assert_eq!(WriteLog::read(&log.to_word().unwrap()).unwrap(), log);
    let mut reached = BTreeMap::new();
    for commit in commits {
        for to in commit.partitions.iter().filter(|to| commit.at <= end(**to)) {
            let named = log.reached_with(destination(*to), time(commit.at), || digest(commit.at));
            let known = reached.entry(destination(*to)).or_insert(None);
            *known = named
                .max(*known)
                .max(Some(time(commit.at).minus(CLOCK_SKEW)));
        }
    }
    let outputs = Vec::from_iter((0..30).map(destination));
    log.cut((&[], &outputs), |to| reached.get(&to).copied().flatten())
        .unwrap()
}

/// A commit every minute. The first also writes to partition 1.
fn history(days: i64) -> Vec<Commit> {
    let mut commits = vec![commit(-days * DAY - 60, &[0, 1])];
    commits.extend((-days * DAY..0).step_by(60).map(|at| commit(at, &[0])));
    commits
}

#[test]
fn an_idle_partition_that_has_its_last_write_does_not_lag() {
    assert_eq!(cut(&history(3), |_| 0).due, None);
}

#[test]
fn missing_writes_after_a_long_pause_cost_only_the_time_since() {
    let mut commits = history(3);
    commits.extend([commit(0, &[1]), commit(600, &[1])]);
    let cut = cut(&commits, |_| -1);
    assert_eq!(cut.written, time(0));
    assert!(cut.due > Some(time(-3_600)), "{cut:?}");
}

#[test]
fn a_named_write_does_not_prove_an_unplaced_one_of_its_commit() {
    let mut log = WriteLog::EMPTY;
    let to = destination(0);
    let summary = CommitSummary {
        oldest_due: Some(time(-1)),
        ..CommitSummary::empty(time(0))
    };
    log.add(
        summary,
        &[LastWrite::Unplaced, LastWrite::Output(to, digest(0))],
    );
    let cut = log.cut((&[], &[to]), |to| {
        log.reached_with(to, time(0), || digest(0))
    });
    assert_eq!(cut.unwrap().due, Some(time(-1)));
}

#[test]
fn a_log_that_began_late_has_a_cut_once_every_partition_has_passed_its_beginning() {
    let mut log = WriteLog::PARTIAL;
    let summary = CommitSummary::empty(time(0));
    log.add(summary, &[]);
    let partitions = [destination(0), destination(1)];
    let cut = |idle| {
        log.cut(partitions.split_at(1), |to| {
            Some(time(if to == partitions[0] { idle } else { 9 }))
        })
    };
    assert_eq!(cut(0), None);
    assert_eq!(cut(1).unwrap().due, None);
}

#[test]
fn after_a_failover_the_next_mirror_must_show_the_last_record_of_each_partition() {
    let to = destination(0);
    let last = (LastWrite::Output(to, digest(-DAY)), time(-DAY));
    let log = WriteLog::after_failover(time(0), &[last]);
    assert_eq!(WriteLog::read(&log.to_word().unwrap()).unwrap(), log);
    let cut = |at| {
        log.cut((&[], &[to]), |to| {
            log.reached_with(to, time(at), || digest(at))
        })
    };
    assert_eq!(cut(-DAY).unwrap().due, None);
    assert_eq!(cut(-2 * DAY), None);
}

#[test]
fn the_log_is_read_beside_a_commit_mark_and_an_unknown_form_is_no_log() {
    let word = log_of(&history(1)).to_word().unwrap();
    let metadata = format!("1 seq=1 by=01 of=1 {word}");
    assert!(metadata.parse::<CommitMark>().is_ok() && WriteLog::read(&metadata).is_some());
    for other in ["1 seq=1", "writes=1.0.0;", "writes=1.0.0;1;", "writes=x;;"] {
        assert_eq!(WriteLog::read(other), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_record_with_a_missing_write_is_before_the_cut(
        steps in prop::collection::vec(
            (0..18_u32, 0..5_000_i64, prop::collection::btree_set(0..30_i32, 0..3)),
            1..80,
        ),
        lags in prop::collection::vec(prop::option::weighted(0.1, 0..20_u32), 30),
    ) {
        let mut at = 0;
        let commits = Vec::from_iter(steps.into_iter().map(|(pause, age, partitions)| {
            at += 1 << pause;
            Commit { at, age, partitions: Vec::from_iter(partitions) }
        }));
        let end = |to: i32| at - lags[usize::try_from(to).unwrap()].map_or(0, |lag| 1 << lag);
        let cut = cut(&commits, end);
        for commit in &commits {
            let is_complete = commit.partitions.iter().all(|to| commit.at <= end(*to));
            let is_repeated = cut.due.is_some_and(|due| due <= time(commit.at - commit.age));
            prop_assert!(time(commit.at) >= cut.written || is_complete, "{commit:?}, {cut:?}");
            prop_assert!(time(commit.at) < cut.written || is_repeated, "{commit:?}, {cut:?}");
        }
    }

    #[test]
    fn the_repeats_follow_the_lag_however_long_the_history_is(
        days in 1..10_i64,
        lag in 120..7_200_i64,
    ) {
        let cut = cut(&history(days), |_| -lag);
        prop_assert!(cut.due > Some(time(-10 * (lag + 360))), "{cut:?}");
    }
}

#[test]
fn a_commit_without_writes_names_none_after_the_clock_has_stepped_back() {
    let mut log = WriteLog::EMPTY;
    let write = LastWrite::Own(destination(0), digest(0));
    log.add(CommitSummary::empty(time(10)), &[write]);
    let named = |log: &WriteLog| log.written_by_last_commit(&TopicName::new("out")).len();
    assert_eq!(named(&log), 1);
    log.add(CommitSummary::empty(time(8)), &[]);
    assert_eq!(named(&log), 0);
}

#[test]
fn an_earlier_copy_does_not_pass_for_a_write_after_the_clock_has_stepped_back() {
    let mut log = WriteLog::EMPTY;
    for at in [time(10), time(8)] {
        let oldest_due = Some(time(5));
        let write = LastWrite::Own(destination(0), digest(0));
        let summary = CommitSummary {
            oldest_due,
            ..CommitSummary::empty(at)
        };
        log.add(summary, &[write]);
    }
    let reached = log.reached_with(destination(0), time(10), || digest(0));
    assert!(log.missing_from(destination(0), reached).is_some());
}
