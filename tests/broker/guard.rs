//! The version guard against a real broker. An older version never follows a newer one, despite
//! kills and rebalances.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::record::position::{Lane, TierIndex};
use redrive_core::state::applied_key;
use redrive_core::state::commit_mark::CommitMark;
use redrive_testkit::wait::until_count_reaches;
use redrive_topology::model::{Pipeline, Topology};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::expired_offsets::committed_of;
use crate::found::FetchedRecord;
use crate::group::expire;
use crate::group::marks;
use crate::handler::{HandlerResponse, HttpHandler, text_response};
use crate::process::eventually;
use crate::size;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const CASES: &str = include_str!("../vectors/guard.json");
const GUARD: &str = "guard = \"latest\"\nversion = { header = \"rev\" }\n";
/// A value with this prefix fails its first attempt.
pub(crate) const FAILS: &str = "fails once, ";

pub(crate) fn answer(attempt: u32, value: Bytes) -> HandlerResponse {
    if attempt == 1 && value.starts_with(FAILS.as_bytes()) {
        return text_response(StatusCode::SERVICE_UNAVAILABLE, "try later");
    }
    // An empty response would write no output for a tombstone.
    let body = if value.is_empty() {
        "deleted".into()
    } else {
        value
    };
    (StatusCode::OK, [(CONTENT_TYPE, "text/plain")], body)
}

/// A record whose version is sent in the `rev` header.
struct Version {
    key: String,
    version: i64,
    value: Option<String>,
}

fn send(kafka: &Kafka, topology: &Topology, versions: &[Version]) {
    let records = versions.iter().map(
        |Version {
             key,
             version,
             value,
         }| {
            let headers = rev(&version.to_string());
            (
                Some(key.as_bytes()),
                value.as_ref().map(|value| value.as_bytes()),
                headers,
            )
        },
    );
    kafka.produce_with_headers(pipeline(topology).source.as_str(), None, records);
}

pub(crate) fn pipeline(topology: &Topology) -> &Pipeline {
    &topology.pipelines[0]
}

pub(crate) fn output(kafka: &Kafka, topology: &Topology) -> Vec<FetchedRecord> {
    kafka.read(pipeline(topology).output().unwrap().as_str())
}

fn committed(kafka: &Kafka, topology: &Topology, lane: Lane) -> i64 {
    committed_of(kafka, pipeline(topology), lane)
}

/// The versions of the output, in order.
fn effects(kafka: &Kafka, topology: &Topology) -> Vec<i64> {
    output(kafka, topology)
        .iter()
        .map(|found| found.number("rev"))
        .collect()
}

/// A retry delay or gap timeout that does not pass while a vector runs, however slow the machine is.
const LONG: &str = "10m";
/// Sets the wall clock past [`LONG`], in milliseconds.
const AFTER_LONG: i64 = 20 * 60 * 1000;
/// The gap timeout of the vectors that wait for it. It runs on the task clock, which cannot be set.
const SHORT: Duration = Duration::from_secs(2);

/// Whether the vector lets its gap timeout pass while the worker runs.
fn waits_for_gap(case: &Value) -> bool {
    let has = |field: &str| {
        let arrivals = case["arrivals"].as_array().unwrap();
        arrivals.iter().any(|arrival| !arrival[field].is_null())
    };
    has("tick") && !has("stopped_until")
}

/// The `order` settings of a test vector.
fn order_of(case: &Value) -> String {
    match case["mode"].as_str().unwrap() {
        "latest" => GUARD.to_owned(),
        "contiguous" => {
            let gap = if waits_for_gap(case) {
                format!("{}s", SHORT.as_secs())
            } else {
                LONG.to_owned()
            };
            format!(
                "guard = \"contiguous\"\nversion = {{ header = \"rev\" }}\ngap-timeout = \"{gap}\"\n"
            )
        }
        _ => "guard = 'none'".to_owned(),
    }
}

/// Runs a test vector, and kills the process before every arrival.
fn play(case: &Value, handler: &str) {
    let kafka = Kafka::shared();
    let name = case["name"].as_str().unwrap();
    let draft = TopologyBuilder::new(kafka, 1)
        .http(handler)
        .tiers(&[LONG])
        .order(&order_of(case));
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let version = |version: i64, value: Option<String>| Version {
        key: "k".to_owned(),
        version,
        value,
    };
    let own = |version: i64| Some(format!("value-{version}"));
    let mut process = Binary::run(&text, 0);
    let mut sent = 0;
    let start = case["start"].as_i64();
    if let Some(start) = start {
        send(kafka, &topology, &[version(start, own(start))]);
        sent += 1;
        eventually("the first is applied", || {
            committed(kafka, &topology, Lane::Source) >= sent
        });
    }
    let mut skew = 0;
    for arrival in case["arrivals"].as_array().unwrap() {
        if arrival["tick"] == true {
            thread::sleep(SHORT * 3 / 2);
            continue;
        }
        process.kill();
        if arrival["version"].is_null() {
            // A retry becomes due, or the worker was stopped for longer than the gap timeout.
            skew = AFTER_LONG;
        }
        process = Binary::run_with_clock_skew(&text, 0, skew);
        if let Some(number) = arrival["version"].as_i64() {
            let given = arrival
                .get("value")
                .map_or_else(|| own(number), |value| value.as_str().map(str::to_owned));
            let fails = arrival["outcome"] == "transient";
            let value = given.map(|value| {
                if fails {
                    format!("{FAILS}{value}")
                } else {
                    value
                }
            });
            send(kafka, &topology, &[version(number, value)]);
            sent += 1;
            eventually("the record is committed", || {
                committed(kafka, &topology, Lane::Source) >= sent
            });
        } else if arrival["retry_of"].is_number() {
            let tier = Lane::Tier(TierIndex(0));
            eventually("the retry copy is committed", || {
                committed(kafka, &topology, tier) >= 1
            });
        }
    }
    let numbers = |list: &str| -> Vec<i64> {
        case[list]
            .as_array()
            .into_iter()
            .flatten()
            .map(|number| number.as_i64().unwrap())
            .collect()
    };
    let expected: Vec<i64> = start.into_iter().chain(numbers("effects")).collect();
    let conflicts = case["reasons"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|reason| reason.is_string());
    let gaps = numbers("quarantined").into_iter().map(|_| "version-gap");
    let mut reasons: Vec<&str> = conflicts.map(|_| "version-conflict").chain(gaps).collect();
    let verdicts = case["verdicts"].as_array().unwrap().iter();
    let early = verdicts.filter(|verdict| *verdict == "BEFORE_FIRST");
    reasons.extend(early.map(|_| "version-before-first"));
    reasons.sort_unstable();
    let letters = || kafka.read(pipeline(&topology).dead_letter.name.as_str());
    eventually("all held records have their fate", || {
        effects(kafka, &topology).len() >= expected.len() && letters().len() >= reasons.len()
    });
    assert_eq!(process.end().code(), Some(0), "{name}");

    assert_eq!(effects(kafka, &topology), expected, "{name}");
    let mut found: Vec<String> = letters()
        .iter()
        .map(|letter| letter.text("redrive-reason"))
        .collect();
    found.sort_unstable();
    assert_eq!(found, reasons, "{name}");
}

#[test]
fn every_vector_passes_with_a_kill_before_each_arrival_and_regresses_without_a_guard() {
    play_all(|case| !waits_for_gap(case));
}

/// A slow machine can reach the gap timeout before the vector's next arrival.
#[test]
fn the_vectors_with_a_gap_timeout_pass_with_a_kill_before_each_arrival() {
    play_all(waits_for_gap);
}

fn play_all(selects: fn(&Value) -> bool) {
    let cases: Value = serde_json::from_str(CASES).unwrap();
    let mut cases = cases["cases"].as_array().unwrap().clone();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    assert_eq!(cases.len(), 15);
    cases.retain(selects);
    assert!(!cases.is_empty());
    // Run a few at a time, because each start takes a second of CPU time.
    for some in cases.chunks(5) {
        thread::scope(|scope| {
            for case in some {
                scope.spawn(|| play(case, &handler.url));
            }
        });
    }
}

/// Writes to the state topic, which normally only the task's owner does.
fn write_state(kafka: &Kafka, topology: &Topology, key: &[u8], value: Option<&[u8]>) {
    kafka.produce(
        pipeline(topology).state.name.as_str(),
        Some(0),
        &[(Some(key), value)],
    );
}

#[test]
fn a_state_entry_in_a_newer_format_blocks_its_task_until_it_is_deleted() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).order(GUARD);
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let version = |version| Version {
        key: "q".to_owned(),
        version,
        value: Some("v".to_owned()),
    };
    send(kafka, &topology, &[version(10)]);
    let first = Binary::run(&text, 0);
    eventually("the record is applied", || {
        committed(kafka, &topology, Lane::Source) >= 1
    });
    assert_eq!(first.end().code(), Some(0));

    let entry = applied_key(b"q");
    write_state(kafka, &topology, &entry, Some(b"\x63later"));
    send(kafka, &topology, &[version(15)]);
    let (process, log) = Binary::run_captured(&text, 0);
    eventually("the unknown format is logged", || {
        log.contents().contains("format `99`")
    });
    // Entries that arrive while the task is blocked must not unblock it.
    for number in 0..5 {
        write_state(
            kafka,
            &topology,
            format!("stranger-{number}").as_bytes(),
            Some(b"x"),
        );
        thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(
        effects(kafka, &topology),
        [10],
        "nothing is applied while the state is unreadable"
    );
    write_state(kafka, &topology, &entry, None);
    eventually("the task resumes", || {
        committed(kafka, &topology, Lane::Source) >= 2
    });
    assert_eq!(effects(kafka, &topology), [10, 15]);
    assert_eq!(process.end().code(), Some(0));
}

pub(crate) fn rev(version: &str) -> OwnedHeaders {
    OwnedHeaders::new().insert(Header {
        key: "rev",
        value: Some(version),
    })
}

/// The number of keys that [`move_tasks`] writes.
pub(crate) const KEYS: usize = 100;

/// Repeatedly produces the next version of every key, while a second process keeps joining the
/// group and then shuts down or is killed. Makes three visits, or runs for ten minutes at full size. Returns the last
/// version and the number of observed rebalances. `finished` counts the records that have a fate.
#[expect(clippy::disallowed_methods, reason = "the test runs for a fixed time")]
pub(crate) fn move_tasks(
    kafka: &Kafka,
    topology: &Topology,
    text: &str,
    finished: impl Fn() -> usize,
) -> (i64, usize) {
    // Beside other tests, rebalances take longer and workers are slower. Both add to the backlog.
    let max_backlog = size::either(20 * KEYS, usize::MAX);
    let lasts = Duration::from_secs(size::either(0, 600));
    let Pipeline { group, source, .. } = pipeline(topology);
    let commit = |processes| {
        let are = |marks: Vec<CommitMark>| {
            marks
                .iter()
                .map(|mark| mark.writer.0)
                .collect::<BTreeSet<_>>()
                .len()
                == processes
        };
        eventually("tasks have moved", || {
            marks(kafka, group, source.as_str(), 4).is_some_and(are)
        });
    };
    let guests = || {
        commit(1);
        let begun = Instant::now();
        let mut visits = 0;
        while begun.elapsed() < lasts || visits < 3 {
            let guest = Binary::run(text, 1);
            commit(2);

            if visits % 5 == 1 {
                guest.kill();
                expire(kafka, group, 1);
            } else {
                assert_eq!(guest.end().code(), Some(0));
            }
            commit(1);
            visits += 1;
        }
        visits * 2
    };
    thread::scope(|scope| {
        let guests = scope.spawn(guests);
        let mut version = 0;
        let mut backlog = 0;
        while !guests.is_finished() {
            if backlog >= max_backlog {
                let sent = KEYS * usize::try_from(version).unwrap();
                eventually("the workers catch up", || {
                    backlog = sent.saturating_sub(finished());
                    backlog < max_backlog
                });
            }
            backlog += KEYS;
            version += 1;
            let of_key = |key: usize| {
                let fails = if (key + usize::try_from(version).unwrap()).is_multiple_of(7) {
                    FAILS
                } else {
                    ""
                };
                Version {
                    key: format!("key-{key}"),
                    version,
                    value: Some(format!("{fails}{version}")),
                }
            };
            send(kafka, topology, &(0..KEYS).map(of_key).collect::<Vec<_>>());
        }
        (version, guests.join().unwrap())
    })
}

#[test]
fn versions_only_increase_and_the_newest_is_applied_during_rebalances() {
    let kafka = Kafka::shared();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    let stale = kafka.topic("stale", 4);
    let order = format!("{GUARD}stale-output = \"{stale}\"\n");
    let draft = TopologyBuilder::new(kafka, 4)
        .http(&handler.url)
        .tiers(&["500ms", "2s"])
        .order(&order);

    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let settled = Binary::run(&text, 0);
    let finished = || output(kafka, &topology).len() + kafka.count(&stale);
    let (version, moves) = move_tasks(kafka, &topology, &text, finished);
    let sent = KEYS * usize::try_from(version).unwrap();
    eventually("every record has its fate", || finished() >= sent);
    assert_eq!(settled.end().code(), Some(0));

    let mut newest: BTreeMap<Vec<u8>, i64> = BTreeMap::new();
    let mut seen: BTreeSet<(Vec<u8>, i64)> = BTreeSet::new();
    let outputs = output(kafka, &topology);
    for found in &outputs {
        let key = found.key.clone().unwrap();
        let rev = found.number("rev");
        let before = newest.insert(key.clone(), rev);
        assert!(
            before.is_none_or(|before| before < rev),
            "{key:?} goes from {before:?} to {rev}"
        );
        seen.insert((key, rev));
    }
    assert_eq!(newest.len(), KEYS);
    assert!(
        newest.values().all(|newest| *newest == version),
        "the newest of each key is applied: {newest:?}"
    );
    let late = kafka.read(&stale);
    for found in &late {
        let key = found.key.clone().unwrap();
        let rev = found.number("redrive-version");
        assert!(
            seen.insert((key, rev)),
            "version {rev} is stale and applied, or stale twice"
        );
    }
    assert_eq!(seen.len(), sent, "each version of each key has one fate");
    println!(
        "{sent} records, {moves} moves, {} applied, {} stale",
        outputs.len(),
        late.len()
    );
    assert!(!late.is_empty(), "no stale version occurred");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the duration is only printed")]
fn the_versions_of_many_keys_are_restored_before_anything_is_handled() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).order(GUARD);
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let many = size::either(20_000, 1_000_000);
    let of_key = |number: usize, version| Version {
        key: format!("key-{number}"),
        version,
        value: Some("v".to_owned()),
    };
    send(
        kafka,
        &topology,
        &(0..many)
            .map(|number| of_key(number, 2))
            .collect::<Vec<_>>(),
    );
    let all = i64::try_from(many).unwrap();
    let first = Binary::run(&text, 0);
    until_count_reaches("all are applied", all, || {
        committed(kafka, &topology, Lane::Source)
    });
    assert_eq!(first.end().code(), Some(0));

    // The first record is stale and the second is not.
    send(kafka, &topology, &[of_key(0, 1), of_key(many - 1, 3)]);
    let begun = Instant::now();
    let process = Binary::run(&text, 0);
    eventually("both have their fates", || {
        committed(kafka, &topology, Lane::Source) >= all + 2
    });
    let took = begun.elapsed();
    let memory = process.memory();
    println!(
        "{many} keys restored within {took:.1?}, {} MB resident",
        memory >> 20
    );
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(effects(kafka, &topology).last(), Some(&3));
    assert_eq!(effects(kafka, &topology).len(), many + 1);
}
