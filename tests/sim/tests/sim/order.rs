//! Property tests of the guards over any sequence of arrivals, failures, duplicates, aborts,
//! restarts and replays, in both commit orders.

#![allow(
    clippy::as_conversions,
    reason = "test model: a violated assumption must panic"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;

use redrive_core::config::options::{CommitOrder, OutOfOrderLimits};
use redrive_core::config::policy::{
    Contiguous, DuplicateInstances, Equal, First, Flow, Guard, HeldBounds, IdentityPolicy, InPlace,
    Latest, OnExhausted, OrderPolicy, Outputs, Policy, RetrySchedule, Source, TombstoneVersion,
    UnknownOutcome, VersionSource, WhileRetrying,
};
use redrive_core::record::HeaderName;
use redrive_core::record::position::TopicName;
use redrive_core::released::policy::Options;
use redrive_core::state::guard::Version;

mod cluster;

use cluster::{Cluster, HandlerResponse, History, RecordInfo, TxnEnd, VERSION};

const KEYS: u8 = 20;
const PARTITIONS: i32 = 2;
const DAY: Duration = Duration::from_secs(86_400);

/// One event of a generated scenario.
#[derive(Clone, Copy, Debug)]
enum Step {
    Arrives { key: u8, version: i64, value: u8 },
    Answers(usize, HandlerResponse),
    Ends(TxnEnd),
    Restarts,
    Loses(i32),
    Waits(u64),
    Replays(usize),
    OffsetsExpire,
}

fn step() -> impl Strategy<Value = Step> {
    let answer = prop_oneof![4 => Just(HandlerResponse::Done), 3 => Just(HandlerResponse::Transient), 1 => Just(HandlerResponse::Permanent)];
    let ending = prop_oneof![
        6 => Just(TxnEnd::Committed),
        2 => Just(TxnEnd::Aborted),
        1 => Just(TxnEnd::Unheard),
        1 => Just(TxnEnd::Unsent),
    ];
    // Few keys and few values, so that duplicates and conflicts occur.
    let key = prop_oneof![3 => 0..3u8, 1 => 0..KEYS];
    let value = prop_oneof![4 => Just(0u8), 1 => 0..3u8];
    prop_oneof![
        8 => (key, 1i64..12, value).prop_map(|(key, version, value)| Step::Arrives { key, version, value }),
        10 => (any::<usize>(), answer).prop_map(|(which, answer)| Step::Answers(which, answer)),
        6 => ending.prop_map(Step::Ends),
        1 => Just(Step::Restarts),
        1 => (0..PARTITIONS).prop_map(Step::Loses),
        4 => (1u64..3_000).prop_map(Step::Waits),
        2 => any::<usize>().prop_map(Step::Replays),
    ]
}

/// The options of the processes of a run. Most commit out of order.
fn options() -> impl Strategy<Value = Vec<Options>> {
    let order = prop_oneof![1 => Just(CommitOrder::Partition), 2 => Just(CommitOrder::Key)];
    let metadata_bytes = prop_oneof![Just(0), Just(2), Just(4), Just(1_024)];
    let queued = prop_oneof![Just(1), Just(20_000)];
    let memory_bytes = prop_oneof![3 => Just(None), 1 => (1..20_000usize).prop_map(Some)];
    let one = (order, metadata_bytes, queued, memory_bytes).prop_map(
        |(order, metadata_bytes, queued, memory_bytes)| {
            let mut options = Options::default().with_commit_order(order);
            options.out_of_order = OutOfOrderLimits {
                metadata_bytes,
                queued,
            };
            options.memory_bytes = memory_bytes;
            options
        },
    );
    vec(one, 1..3)
}

/// Runs the steps, lets all remaining work succeed, and returns the fates of all records.
fn run(policy: Policy, options: Vec<Options>, steps: &[Step]) -> History {
    let mut cluster = Cluster::new(policy, PARTITIONS, options);
    for step in steps {
        match *step {
            Step::Arrives {
                key,
                version,
                value,
            } => cluster.arrive(key, version, value),
            Step::Answers(which, answer) => cluster.answer(which, answer),
            Step::Ends(ending) => cluster.end(ending),
            Step::Restarts => cluster.restart(),
            Step::Loses(partition) => cluster.lose(partition),
            Step::Waits(millis) => cluster.wait(Duration::from_millis(millis)),
            Step::Replays(which) => cluster.replay(which),
            Step::OffsetsExpire => cluster.expire_offsets(),
        }
    }
    cluster.finish()
}

/// A pipeline with three tiers and this order.
fn policy(order: OrderPolicy, window: usize) -> Policy {
    let delays = [100, 500, 2_000].map(Duration::from_millis).to_vec();
    let topic = TopicName::new;
    Policy {
        name: "orders".to_owned(),
        source: topic("orders"),
        control: topic("control"),
        replay: topic("replay"),
        dead_letters: Default::default(),
        draining: Vec::new(),
        tiers: ["tier-0", "tier-1", "tier-2"].map(topic).to_vec(),
        outputs: Outputs {
            main: Some(topic("out")),
            named: Vec::new(),
        },
        identity: IdentityPolicy::default(),
        order,
        in_place: InPlace {
            executions: 1,
            base: DAY,
            cap: DAY,
            budget: DAY,
        },
        schedule: RetrySchedule {
            delays,
            last_tier_repeats: 1,
        },
        deadline: DAY,
        unknown: UnknownOutcome::Retry,
        handler_timeout: Duration::ZERO,
        flow: Flow {
            window,
            batch: 5_000,
            commit_interval: Duration::from_millis(5),
            drain: DAY,
            revoke: DAY,
            transaction_timeout: DAY,
            recommit: DAY,
            twins: DuplicateInstances::Fences,
        },
        concurrency: None,
        failure: Default::default(),
        limits: Default::default(),
        due: None,
        ..Policy::default()
    }
}

fn latest(equal: Equal, aside: bool) -> OrderPolicy {
    let rules = Latest {
        version: VersionSource::Fields(vec![Source::Header(HeaderName::from_static(VERSION))]),
        equal,
        tombstone: TombstoneVersion::DeadLetter,
        stale_output: aside.then(|| TopicName::new("stale")),
    };
    OrderPolicy {
        guard: Guard::Latest(rules),
        ..OrderPolicy::default()
    }
}

fn contiguous(first: First, gap_timeout: Duration, per_key: usize) -> OrderPolicy {
    let guard = Guard::Contiguous(Contiguous {
        version: vec![Source::Header(HeaderName::from_static(VERSION))],
        gap_timeout,
        first,
        stale_output: Some(TopicName::new("stale")),
    });
    let held = HeldBounds {
        per_key,
        ..HeldBounds::default()
    };
    OrderPolicy {
        guard,
        held,
        ..OrderPolicy::default()
    }
}

fn park(on_exhausted: OnExhausted, per_key: usize) -> OrderPolicy {
    let held = HeldBounds {
        per_key,
        ..HeldBounds::default()
    };
    OrderPolicy {
        retrying: WhileRetrying::Park(on_exhausted),
        held,
        ..OrderPolicy::default()
    }
}

/// Counts the records of each event id.
fn counted<'a>(info: impl Iterator<Item = &'a RecordInfo>) -> BTreeMap<&'a str, usize> {
    info.fold(BTreeMap::new(), |mut counts, info| {
        *counts.entry(info.event.as_str()).or_default() += 1;
        counts
    })
}

/// Checks that every arrival and every replay has one fate: no record is lost or duplicated.
fn each_has_one_fate(history: &History) -> Result<(), TestCaseError> {
    let History {
        arrived,
        outputs,
        dead,
        aside,
        silent,
    } = history;
    let dead = dead.iter().map(|(info, _)| info);
    let silent = silent.iter().map(|(info, _)| info);
    let fates = counted(outputs.iter().chain(dead).chain(aside).chain(silent));
    prop_assert_eq!(counted(arrived.iter()), fates);
    Ok(())
}

/// The versions of each key's outputs, in the order of commits.
fn versions_of(outputs: &[RecordInfo]) -> BTreeMap<&[u8], Vec<i64>> {
    outputs.iter().fold(
        BTreeMap::new(),
        |mut versions: BTreeMap<&[u8], Vec<i64>>, info| {
            versions.entry(&info.key).or_default().push(info.version);
            versions
        },
    )
}

/// Whether a key has a dead letter.
fn was_dead(history: &History, key: &[u8]) -> bool {
    history.dead.iter().any(|(dead, _)| dead.key == key)
}

/// Whether `outputs` has the record's key and version with a value that satisfies `value`.
fn is_among(outputs: &[RecordInfo], info: &RecordInfo, value: impl Fn(&[u8]) -> bool) -> bool {
    outputs.iter().any(|output| {
        output.key == info.key && output.version == info.version && value(&output.value)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, max_shrink_time: 60_000, ..ProptestConfig::default() })]

    #[test]
    fn latest_guard_emits_rising_versions_and_justifies_every_fate(
        steps in vec(step(), 1..160),
        options in options(),
        equal in prop_oneof![Just(Equal::Conflict), Just(Equal::Drop)],
        window in prop_oneof![Just(2usize), Just(8), Just(64)],
    ) {
        let history = run(policy(latest(equal, true), window), options, &steps);
        each_has_one_fate(&history)?;
        let outputs = &history.outputs;
        for (key, versions) in versions_of(outputs) {
            prop_assert!(versions.is_sorted_by(|one, next| one < next), "{key:?}: {versions:?}");
        }
        // A record is stale only if a newer one was emitted, or remains as a dead letter.
        let has_newer = |info: &RecordInfo| {
            let mut ended = outputs.iter().chain(history.dead.iter().map(|(dead, _)| dead));
            ended.any(|other| other.key == info.key && other.version > info.version)
        };
        for info in &history.aside {
            prop_assert!(has_newer(info), "{info:?} is stale, but no newer version has ended");
        }
        // A record is never its own duplicate: an effect of the same version was committed no later
        // than the record ended.
        for (info, outputs_then) in &history.silent {
            let same = |value: &[u8]| value == info.value || equal == Equal::Drop;
            prop_assert!(is_among(&outputs[..*outputs_then], info, same), "{info:?} is a duplicate of nothing");
        }
        for (info, reason) in &history.dead {
            if reason == "version-conflict" {
                let other = |value: &[u8]| value != info.value;
                prop_assert!(equal == Equal::Conflict, "{info:?}");
                prop_assert!(is_among(outputs, info, other), "{info:?} is in conflict with nothing");
            }
        }
        // The newest version of a key is applied, unless it failed permanently.
        for info in &history.arrived {
            let ended = history.dead.iter().any(|(dead, _)| dead.event == info.event);
            let newest = outputs.iter().filter(|output| output.key == info.key).map(|output| output.version).max();
            prop_assert!(ended || has_newer(info) || newest >= Some(info.version), "{info:?} has no effect, and none is newer");
        }
    }

    #[test]
    fn park_guard_emits_the_input_of_a_key_except_dead_letters(
        steps in vec(step().prop_filter("a replay joins the end", |step| !matches!(step, Step::Replays(_))), 1..160),
        options in options(),
        on_exhausted in prop_oneof![Just(OnExhausted::Continue), Just(OnExhausted::Follow)],
        per_key in prop_oneof![Just(1usize), Just(3), Just(10_000)],
        window in prop_oneof![Just(2usize), Just(8), Just(64)],
    ) {
        let history = run(policy(park(on_exhausted, per_key), window), options, &steps);
        each_has_one_fate(&history)?;
        prop_assert!(history.silent.is_empty() && history.aside.is_empty());
        let dead: BTreeSet<&str> = history.dead.iter().map(|(info, _)| info.event.as_str()).collect();
        let by_key = |info: &[RecordInfo]| {
            info.iter().filter(|info| !dead.contains(info.event.as_str())).fold(
                BTreeMap::new(),
                |mut events: BTreeMap<Vec<u8>, Vec<String>>, info| {
                    events.entry(info.key.clone()).or_default().push(info.event.clone());
                    events
                },
            )
        };
        prop_assert_eq!(by_key(&history.arrived), by_key(&history.outputs));
        let follow = history.dead.iter().any(|(_, reason)| reason == "predecessor-dead");
        prop_assert!(!follow || on_exhausted == OnExhausted::Follow);
    }

    #[test]
    fn park_guard_gives_a_replay_one_fate(
        steps in vec(step(), 1..160),
        options in options(),
        on_exhausted in prop_oneof![Just(OnExhausted::Continue), Just(OnExhausted::Follow)],
        per_key in prop_oneof![Just(1usize), Just(3), Just(10_000)],
    ) {
        each_has_one_fate(&run(policy(park(on_exhausted, per_key), 8), options, &steps))?;
    }

    #[test]
    fn without_a_guard_every_record_has_one_fate_and_it_is_an_output_or_a_dead_letter(
        steps in vec(step(), 1..160),
        options in options(),
        window in prop_oneof![Just(2usize), Just(8), Just(64)],
    ) {
        let history = run(policy(OrderPolicy::default(), window), options, &steps);
        each_has_one_fate(&history)?;
        prop_assert!(history.aside.is_empty() && history.silent.is_empty());
    }

    #[test]
    fn expired_offsets_repeat_only_the_records_that_the_state_topic_does_not_cover(
        steps in vec(prop_oneof![40 => step(), 1 => Just(Step::Waits(61_000)), 1 => Just(Step::OffsetsExpire)], 1..160),
        options in options(),
        window in prop_oneof![Just(2usize), Just(8), Just(64)],
    ) {
        each_has_one_fate(&run(policy(OrderPolicy::default(), window), options, &steps))?;
    }
}

/// A case with contiguous versions takes ten times as long as the others, so the gate runs fewer.
#[expect(clippy::disallowed_methods, reason = "it configures the test")]
fn contiguous_cases() -> u32 {
    match std::env::var("REDRIVE_TEST_TIER").as_deref() {
        Ok("full") => 400,
        _ => 100,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: contiguous_cases(), max_shrink_time: 60_000, ..ProptestConfig::default() })]

    #[test]
    fn contiguous_guard_emits_consecutive_versions_and_justifies_every_fate(
        steps in vec(step(), 1..160),
        options in options(),
        first in prop_oneof![Just(First::Any), Just(First::At(Version(1)))],
        gap in prop_oneof![Just(50u64), Just(3_000), Just(60_000)],
        per_key in prop_oneof![Just(1usize), Just(3), Just(10_000)],
        window in prop_oneof![Just(2usize), Just(8), Just(64)],
    ) {
        let order = contiguous(first, Duration::from_millis(gap), per_key);
        let history = run(policy(order, window), options, &steps);
        each_has_one_fate(&history)?;
        let outputs = versions_of(&history.outputs);
        for (key, versions) in &outputs {
            let follow = versions.is_sorted_by(|one, next| one + 1 == *next);
            prop_assert!(follow, "{key:?}: {versions:?}");
            prop_assert!(first == First::Any || versions[0] == 1 || was_dead(&history, key), "{versions:?}");
        }
        for (info, reason) in &history.dead {
            // A gap times out only for a version that was not applied before.
            let applied = outputs.get(&info.key[..]).is_some_and(|versions| versions.contains(&info.version));
            let replayed = history.arrived.iter().filter(|other| {
                other.key == info.key && other.version == info.version
            }).count() > 1;
            prop_assert!(reason != "version-gap" || !applied || replayed, "{info:?} was applied");
        }
    }
}

/// The control case: without a guard, the same events make a key's version decrease.
#[test]
fn a_late_retry_lowers_the_version_only_without_a_guard() {
    let arrives = |version| Step::Arrives {
        key: 1,
        version,
        value: 0,
    };
    let committed = [Step::Waits(10), Step::Ends(TxnEnd::Committed)];
    let steps = [
        // The start position of each task.
        committed[1],
        committed[0],
        committed[1],
        arrives(1),
        Step::Answers(0, HandlerResponse::Transient),
        committed[0],
        committed[1],
        arrives(2),
        Step::Answers(0, HandlerResponse::Done),
        committed[0],
        committed[1],
    ];
    let versions = |order| {
        let history = run(policy(order, 8), vec![Options::default()], &steps);
        versions_of(&history.outputs).into_values().next().unwrap()
    };
    assert_eq!(versions(OrderPolicy::default()), [2, 1]);
    assert_eq!(versions(latest(Equal::Conflict, true)), [2]);
}
