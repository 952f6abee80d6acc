//! `redrive versions` on a real state topic, and the reports of stale records.

use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::state::{applied_key, held_key};
use redrive_topology::model::{Pipeline, Topology};
use serde_json::Value;

use crate::binary::Binary;
use crate::control::redrive;
use crate::process::{Process, eventually};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ORDER: &str =
    "guard = \"contiguous\"\nversion = { header = \"rev\" }\ngap-timeout = \"1h\"\n";
const KEY: &str = "order 7";

fn pipeline(topology: &Topology) -> &Pipeline {
    &topology.pipelines[0]
}

pub(crate) fn send(kafka: &Kafka, topology: &Topology, key: &str, versions: &[i64]) {
    let versions = versions.iter().map(ToString::to_string).collect::<Vec<_>>();
    let records = versions.iter().map(|version| {
        let headers = OwnedHeaders::new().insert(Header {
            key: "rev",
            value: Some(version),
        });
        (Some(key.as_bytes()), Some(version.as_bytes()), headers)
    });
    kafka.produce_with_headers(pipeline(topology).source.as_str(), None, records);
}

/// Runs a `versions` command and returns its exit code and JSON output.
fn versions_json(text: &str, arguments: &[&str]) -> (Option<i32>, Value) {
    let (code, stdout, stderr) = redrive(
        text,
        &[&["versions"][..], arguments, &["--output", "json"]].concat(),
    );
    let report = serde_json::from_str(&stdout);
    (
        code,
        report.unwrap_or_else(|error| panic!("{error}: {stdout}{stderr}")),
    )
}

/// The first line of stderr that is not about an open transaction. On a busy machine the worker's
/// own can cause that warning.
fn unexpected(stderr: &str) -> Option<&str> {
    stderr.lines().find(|line| {
        !line.contains("an open transaction hides") && !line.contains("after the transaction ends")
    })
}

/// Waits until `count` records are held for a key.
fn wait_until_held(text: &str, key: &str, count: usize) {
    eventually("the records are held", || {
        let (_, report) = versions_json(text, &["ls", "--held"]);
        let keys = report["keys"].as_array().unwrap();
        let line = keys.iter().find(|line| line["key"] == key);
        line.map_or(0, |line| {
            usize::try_from(line["held"].as_u64().unwrap()).unwrap()
        }) == count
    });
}

#[test]
fn a_gap_is_shown_and_passes_verify_but_a_key_on_two_partitions_fails_it() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 3)
        .tiers(&["30m"])
        .order(ORDER)
        .fail("waits", Some(1), "transient");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let process = Process::start(&topology, "a");
    send(kafka, &topology, KEY, &[10, 13, 12]);
    send(kafka, &topology, "waits", &[1, 2]);
    wait_until_held(&text, KEY, 2);
    wait_until_held(&text, "waits", 1);

    assert_the_gaps_are_shown(&text);
    let (code, stdout, _) = redrive(&text, &["versions", "verify"]);
    let state = pipeline(&topology).state.name.as_str();
    assert_eq!(
        (code, stdout.as_str()),
        (
            Some(0),
            format!("`{state}`: 2 keys, no problems\n").as_str()
        )
    );
    process.end().expect("a graceful shutdown");

    assert_verify_finds_planted_flaws(kafka, &text, state);
}

fn assert_the_gaps_are_shown(text: &str) {
    let (code, report) = versions_json(text, &[KEY, "waits", "nobody"]);
    assert_eq!(
        (code, &report["unknown"][0]["key"]),
        (Some(1), &"nobody".into()),
        "{report}"
    );
    let keys = report["keys"].as_array().unwrap();
    let [one, other] = keys.as_slice() else {
        panic!("{report}")
    };
    assert_eq!(
        (&one["applied"]["version"], &one["applied"]["first"]),
        (&10.into(), &10.into()),
        "{report}"
    );
    let held: Vec<_> = one["held"]
        .as_array()
        .unwrap()
        .iter()
        .map(|held| &held["version"])
        .collect();
    assert_eq!(held, [12, 13]);
    assert_eq!(one["held"][0]["why"], "version 11 is missing");
    let left = one["held"][0]["gap_left_ms"].as_u64().unwrap();
    assert!((60_000..=3_600_000).contains(&left), "{left}");
    let why = other["held"][0]["why"].as_str().unwrap();
    assert!(
        why.starts_with("version 1 is missing; version 1 waits in a tier ("),
        "{why}"
    );
    assert_eq!(
        other["applied"]["version"],
        Value::Null,
        "the key has state but no applied version"
    );

    let (code, stdout, stderr) = redrive(text, &["versions", KEY]);
    assert_eq!((code, unexpected(&stderr)), (Some(0), None));
    assert!(
        stdout.contains("applied  version 10 at 2") && stdout.contains("of processing time"),
        "{stdout}"
    );
}

/// `verify` also works without a worker, and finds a misplaced key whatever put it there.
fn assert_verify_finds_planted_flaws(kafka: &Kafka, text: &str, state: &str) {
    let found = kafka.read(state);
    let entry = found
        .iter()
        .find(|found| found.key.as_deref() == Some(&applied_key(KEY.as_bytes())[..]));
    let entry = entry.expect("the entry of the applied version");
    let elsewhere = (entry.partition + 1) % 3;
    kafka.produce(
        state,
        Some(elsewhere),
        &[(entry.key.as_deref(), entry.value.as_deref())],
    );
    kafka.produce(
        state,
        Some(elsewhere),
        &[(Some(&held_key(b"other", 1)), Some(b"\xff"))],
    );
    let (code, report) = versions_json(text, &["verify"]);
    let kinds: Vec<_> = report["found"]
        .as_array()
        .unwrap()
        .iter()
        .map(|flaw| &flaw["kind"])
        .collect();
    assert_eq!((code, kinds.len()), (Some(1), 2), "{report}");
    let of = |kind: &str| {
        report["found"]
            .as_array()
            .unwrap()
            .iter()
            .find(|flaw| flaw["kind"] == kind)
            .expect(kind)
    };
    let apart = of("two-partitions");
    assert_eq!(
        (&apart["key"], apart["places"].as_array().unwrap().len()),
        (&KEY.into(), 2),
        "{report}"
    );
    let partitions: Vec<_> = apart["places"]
        .as_array()
        .unwrap()
        .iter()
        .map(|place| place["partition"].as_i64().unwrap())
        .collect();
    assert!(
        partitions.contains(&i64::from(elsewhere))
            && partitions.contains(&i64::from(entry.partition))
    );
    assert!(
        of("unreadable")["words"]
            .as_str()
            .unwrap()
            .contains("`other`"),
        "{report}"
    );
}

#[test]
fn a_skip_releases_held_records_and_a_late_skipped_version_is_stale() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 3).tiers(&["30m"]).order(ORDER);
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let output = pipeline(&topology).output().unwrap().as_str();
    let effects = || -> Vec<String> {
        let found = kafka.read(output).into_iter();
        found
            .map(|found| String::from_utf8(found.value.unwrap()).unwrap())
            .collect()
    };
    let process = Process::start(&topology, "a");
    send(kafka, &topology, KEY, &[10, 12, 13, 15]);
    wait_until_held(&text, KEY, 3);

    let skip =
        |arguments: &[&str]| redrive(&text, &[&["versions", "skip"][..], arguments].concat());
    let (code, stdout, stderr) = skip(&[KEY, "--to", "11"]);
    assert_eq!((code, unexpected(&stderr)), (Some(0), None));
    assert!(
        stdout.contains("would send: skip-versions `order 7` to 11  (by grace)"),
        "{stdout}"
    );
    assert!(
        stdout.contains("held behind it: 3\nnext: redrive versions skip --base64 "),
        "{stdout}"
    );
    assert!(stdout.contains(" --by=grace"), "{stdout}");
    assert!(skip(&[KEY, "--to", "9"]).1.contains("it would be refused"));
    assert_eq!(effects(), ["10"], "nothing is sent without --yes");

    let (code, stdout, _) = skip(&[KEY, "--to", "9", "--yes"]);
    assert_eq!(code, Some(1), "{stdout}");
    assert!(
        stdout.contains("refused: version `10` counts as applied"),
        "{stdout}"
    );
    let (code, stdout, stderr) = skip(&["nobody", "--to", "9", "--yes"]);
    assert_eq!((code, stdout.as_str()), (Some(2), ""), "{stderr}");
    assert!(
        stderr.contains("no state found for key `nobody`\nhint: "),
        "{stderr}"
    );

    let (code, stdout, stderr) = skip(&[KEY, "--to", "11", "--ticket", "OPS-7", "--yes"]);
    assert_eq!((code, unexpected(&stderr)), (Some(0), None), "{stdout}");
    assert!(
        stdout.contains("applied: versions `11` to `11` are skipped, the next is `12`"),
        "{stdout}"
    );
    eventually("the following versions are applied", || {
        effects() == ["10", "12", "13"]
    });
    wait_until_held(&text, KEY, 1);
    process.end().expect("a graceful shutdown");

    // The next owner of the task restores the skip.
    let process = Process::start(&topology, "b");
    send(kafka, &topology, KEY, &[11, 14]);
    eventually("the later versions are applied", || {
        effects() == ["10", "12", "13", "14", "15"]
    });
    process.end().expect("a graceful shutdown");
    let (_, report) = versions_json(&text, &[KEY]);
    let applied = &report["keys"][0]["applied"];
    assert_eq!(
        (&applied["version"], &applied["first"]),
        (&15.into(), &12.into()),
        "{report}"
    );
    let (code, stdout, _) = redrive(&text, &["versions", "verify"]);
    assert_eq!(code, Some(0), "{stdout}");

    let audits = kafka.read(topology.audit.name.as_str());
    let audits = audits
        .into_iter()
        .map(|found| serde_json::from_slice::<Value>(&found.value.unwrap()).unwrap());
    let audits: Vec<_> = audits
        .filter(|line| line["pipeline"] == pipeline(&topology).name.as_str())
        .collect();
    let results: Vec<_> = audits.iter().map(|line| &line["result"]).collect();
    assert_eq!(results, ["refused", "obeyed"]);
    let obeyed = &audits[1];
    assert_eq!(
        (&obeyed["what"], &obeyed["ticket"]),
        (&"skip-versions `order 7` to 11".into(), &"OPS-7".into())
    );
}

#[test]
fn a_missing_state_topic_is_reported() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).tiers(&["30m"]).order(ORDER);
    let topology = draft.create(kafka);
    let (code, stdout, _) = redrive(&draft.text(kafka), &["versions", "ls", "--held"]);
    assert_eq!(
        (code, stdout.starts_with("nothing is held")),
        (Some(0), true),
        "{stdout}"
    );
    kafka.delete(pipeline(&topology).state.name.as_str());
    let (code, stdout, stderr) = redrive(&draft.text(kafka), &["versions", "verify"]);
    assert_eq!((code, stdout.as_str()), (Some(1), ""), "{stderr}");
    assert!(stderr.contains("hint: `redrive topics plan`"), "{stderr}");
}

#[test]
fn stale_records_of_a_recreated_row_are_logged_and_shown_by_status() {
    let kafka = Kafka::shared();
    let order = "guard = 'latest'\nversion.header = 'rev'\ntombstone-without-version = 'next'\n";
    let draft = TopologyBuilder::new(kafka, 1).tiers(&["30m"]).order(order);
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    send(kafka, &topology, KEY, &[1, 2]);
    kafka.produce(&draft.source_topic(), None, &[(Some(KEY.as_bytes()), None)]);
    send(kafka, &topology, KEY, &[1]);
    let (worker, log) = Binary::run_captured(&text, 0);
    let warnings = || {
        log.contents()
            .matches("stale source records dropped")
            .count()
    };
    eventually("the first drop is logged", || warnings() == 1);

    send(kafka, &topology, KEY, &[2]);
    eventually("status counts both drops and stays OK", || {
        let (code, json, _) = redrive(&text, &["status", "--strict", "--output", "json"]);
        let report = &serde_json::from_str::<Value>(&json).unwrap()["pipelines"][0];
        report["stale"]["source"]["count"] == 2 && report["state"] == "OK" && code == Some(0)
    });
    let (_, status, _) = redrive(&text, &["status", "--verbose"]);
    assert!(
        status.contains("stale      2 source records dropped, last "),
        "{status}"
    );

    assert!(worker.end().success());
    assert_eq!(warnings(), 2, "the second drop is logged by the shutdown");
    for shown in [status, log.contents()] {
        let steps = ["redrive versions KEY", "order.stale-output"];
        assert!(steps.iter().all(|step| shown.contains(step)), "{shown}");
    }
}
