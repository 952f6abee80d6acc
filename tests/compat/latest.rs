//! A pipeline with `guard = "latest"` moves to another version while retries wait.

use std::collections::BTreeMap;
use std::path::Path;

use redrive_testkit::found::FetchedRecord;
use redrive_testkit::wait::eventually;

use crate::Release;
use crate::out_of_order::with_slow_calls;
use crate::scenario::{PARTITIONS, Scenario, Worker};
use crate::support::Kafka;
use crate::upgrade::drain;

const STALE: &str = "shop-accounts-stale";
/// The keys of each kind, enough to use both partitions.
const KEYS: usize = 5;
/// On a busy machine the retries can become due before the handover. The try is checked anyway, and then repeated.
const MOST_TRIES: usize = 4;

/// How one version passes the partitions to the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handover {
    Shutdown,
    Crash,
    CrashInMixedGroup,
}

pub(crate) fn retries_move_to_the_other_version(
    release: Release,
    app: &str,
    from: &Path,
    to: &Path,
) {
    let mut handovers = vec![Handover::Shutdown, Handover::Crash];
    if release == Release::LATEST {
        handovers.push(Handover::CrashInMixedGroup);
    }
    for (index, handover) in handovers.into_iter().enumerate() {
        let retries_waited = (1..=MOST_TRIES).any(|number| {
            println!("compat: {app}: guard = \"latest\": {handover:?}, try {number}");
            let app = format!("{app}-latest-{index}-{number}");
            let mut scenario = scenario(release, from, &app);
            let old = scenario.start_worker(0);
            to.clone_into(&mut scenario.binary);
            let (new, retries_waited) = hand_over(&scenario, handover, old);
            drain(&scenario, new);
            check_topics(&scenario);
            check_handler(release, &scenario);
            retries_waited
        });
        assert!(retries_waited, "no retries waited during {handover:?}");
    }
}

fn scenario(release: Release, binary: &Path, app: &str) -> Scenario {
    Kafka::shared().create(&STALE.replace("shop", app), PARTITIONS, &[]);
    Scenario::edited(binary, app, "12s", |text| {
        let (start, _) = text.split_once("guard ").unwrap();
        let start = with_slow_calls(&release.in_newest_edition(start));
        let retry = "[pipeline.accounts.retry]\nunknown = \"retry\"";
        format!("{start}guard = \"latest\"\nstale-output = {STALE:?}\n{retry}\n")
    })
}

/// Replaces `old` by a new instance. Returns that, and whether all retries still waited when `old` stopped.
fn hand_over(scenario: &Scenario, handover: Handover, mut old: Worker) -> (Worker, bool) {
    let joined = (handover == Handover::CrashInMixedGroup).then(|| scenario.start_worker(1));
    eventually("every worker has a partition", || {
        joined
            .iter()
            .chain([&old])
            .all(|worker| worker.tasks("accounts") > 0.0)
    });

    leave_retries(scenario);
    if handover == Handover::Shutdown {
        assert_eq!(old.process.stop().unwrap().code(), Some(0));
    } else {
        scenario.handler.hold_only("accept-slowly");
        send(scenario, &[("interrupted", 2, "accept-slowly")]);
        eventually("a newer version is in a call", || {
            scenario.handler.unanswered() > 0
        });
        old.process.kill().unwrap();
        scenario.handler.release();
    }
    let retries_waited = retries_called(scenario) == 0;

    let new = joined.unwrap_or_else(|| scenario.start_worker(1));
    send(scenario, &[("continued", 2, "accept")]);
    let sent = source(scenario).len();
    eventually("every record is applied or stale", || {
        scenario.outputs("accounts") + scenario.kafka.read(&scenario.expand(STALE)).len() >= sent
    });
    scenario.run(0, "versions verify --pipeline accounts");
    (new, retries_waited)
}

/// Sends each record, given as kind of key, version and plan, for all keys of its kind.
fn send(scenario: &Scenario, records: &[(&str, u32, &str)]) {
    let keys = (0..KEYS).flat_map(|n| records.iter().map(move |(kind, ..)| format!("{kind}-{n}")));
    let keys: Vec<_> = keys.collect();
    let versions = keys.iter().zip(records.iter().cycle());
    let versions: Vec<_> = versions
        .map(|(key, &(_, version, plan))| (key.as_str(), version, plan))
        .collect();
    scenario.send_versions(&versions);
}

fn leave_retries(scenario: &Scenario) {
    let records = [
        ("alone", 1, "fail"),
        ("continued", 1, "fail"),
        ("interrupted", 1, "fail"),
        ("overtaken", 1, "fail"),
        ("overtaken", 2, "accept"),
        ("unknown", 1, "fail"),
        ("unknown", 2, "timeout"),
    ];
    let tier = scenario.pipeline("accounts").tiers[0].topic.name.as_str();
    let committed = || scenario.kafka.read(tier).len() + scenario.outputs("accounts");
    let expected = KEYS * records.len();
    send(scenario, &records);
    eventually("the first attempts are committed", || {
        committed() >= expected
    });
}

fn retries_called(scenario: &Scenario) -> usize {
    let calls = scenario.handler.starts();
    calls.iter().filter(|call| call.attempt > 1).count()
}

/// Each record is an output or stale, exactly once. A key's outputs ascend to its newest version.
fn check_topics(scenario: &Scenario) {
    let output = scenario.pipeline("accounts").output().unwrap();
    let applied = versions(&scenario.kafka.read(output.as_str()));
    let mut stale = versions(&scenario.kafka.read(&scenario.expand(STALE)));
    for (key, sent) in versions(&source(scenario)) {
        let mut fates = stale.remove(&key).unwrap_or_default();
        fates.extend(applied.get(&key).expect(&key));
        assert_eq!(fates, sent, "the stale and applied versions of `{key}`");
    }
}

/// A handler that overwrites its row ends with the newest version of each key.
fn check_handler(release: Release, scenario: &Scenario) {
    let topic = &scenario.pipeline("accounts").source;
    let source = source(scenario);
    let written = versions(scenario.handler.starts().iter().filter_map(|call| {
        // In edition 2, a hyphen and a hash follow the origin.
        let id = format!("{}-", call.event_id);
        let is_called = |record: &&FetchedRecord| {
            id.starts_with(&format!("{topic}/{}/{}-", record.partition, record.offset))
        };
        let record = source.iter().find(is_called).unwrap();
        (call.attempt > 1 || !record.value.as_ref().unwrap().starts_with(b"fail")).then_some(record)
    }));
    for (key, sent) in versions(&source) {
        let written = &written[&key];
        assert_eq!(written.last(), sent.last(), "`{key}`: {written:?}");
        // Releases before 0.3.0 start an older retry if the outcome of the newer version is not known.
        let may_regress = release < Release::V0_3
            && (key.starts_with("unknown") || key.starts_with("interrupted"));
        assert!(may_regress || written.is_sorted(), "`{key}`: {written:?}");
    }
}

fn source(scenario: &Scenario) -> Vec<FetchedRecord> {
    scenario
        .kafka
        .read(scenario.pipeline("accounts").source.as_str())
}

/// The versions of each key, in the order of `records`.
fn versions<'a>(
    records: impl IntoIterator<Item = &'a FetchedRecord>,
) -> BTreeMap<String, Vec<i64>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        let key = String::from_utf8(record.key.clone().unwrap()).unwrap();
        keys.entry(key).or_default().push(record.number("rev"));
    }
    keys
}
