//! Finding dead letters and changing their cases.

use rdkafka::message::{Header, OwnedHeaders};
use redrive_core::record::class::Class;
use serde_json::json;

use super::incident::{Incident, NONE_FAILS, assert_contains, file};
use crate::process::eventually;
use crate::support::Kafka;
use redrive_registry_testkit::{Stub, counted, framed};

#[test]
fn dead_letters_are_listed_grouped_shown_and_traced() {
    let incident = Incident::begin(1, |draft| {
        draft
            .tiers(&["100ms"])
            .key("dead-letter.owner", "\"team-orders\"")
    });
    assert_contains(
        &incident.run(0, "dlq ls"),
        &[
            "no open cases in the last 24 hours",
            "next: redrive dlq groups",
        ],
    );
    incident.set_failures(|value| {
        Some(if value == "order-7" {
            Class::Transient
        } else {
            Class::Permanent
        })
    });
    incident.send_dead_letters(70);

    assert_listed_and_grouped(&incident);
    assert_bad_selections_are_reported(&incident);

    incident.set_failures(NONE_FAILS);
    incident.run(
        0,
        &format!(
            "dlq replay {} --ticket OPS-1 --replay-id first --yes",
            incident.case(7, 1)
        ),
    );
    assert_the_recovery_is_shown_and_traced(&incident);
}

fn assert_listed_and_grouped(incident: &Incident) {
    let listed = incident.run(0, "dlq ls");
    assert_eq!(
        listed
            .lines()
            .filter(|line| line.contains(" open "))
            .count(),
        50,
        "{listed}"
    );
    assert_contains(
        &listed,
        &[
            "\n20 more",
            &format!("next: redrive dlq show '{}'", incident.case(7, 1)),
        ],
    );
    let groups = incident.json(0, "dlq groups");
    let sizes = |kind: &str| {
        let all = groups["by"][kind].as_array().unwrap().iter();
        all.map(|group| format!("{} {}", group["count"], group["name"].as_str().unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(sizes("class"), ["69 permanent", "1 transient"]);
    assert_eq!(
        sizes("detail"),
        [
            "69 no-stock: cannot ship #",
            "1 exhausted (no-stock): cannot ship #"
        ]
    );
    assert_eq!(
        incident
            .lines(0, "dlq ls --attempts 2- --detail-matches order-7$")
            .len(),
        1
    );
}

fn assert_bad_selections_are_reported(incident: &Incident) {
    for command in ["ls", "groups", "export", "claim", "replay"] {
        assert_contains(
            &incident.run(1, &format!("dlq {command} --reason none")),
            &["nothing matches"],
        );
    }
    assert_contains(
        &incident.run(2, "dlq ls --since yesterday"),
        &["`yesterday` is not a time"],
    );
    assert_contains(
        &incident.run(1, &format!("dlq show {}", incident.case(7, 2))),
        &["there is no case"],
    );
}

fn assert_the_recovery_is_shown_and_traced(incident: &Incident) {
    let shown = incident.run(0, &format!("dlq show {}", incident.case(7, 1)));
    assert_contains(
        &shown,
        &[
            "team-orders",
            "<7 bytes text>",
            "retry.100ms",
            "failed: transient no-stock",
            "replay first by grace (OPS-1) → recovered",
        ],
    );
    let way = incident.lines(
        0,
        &format!("trace {}/0/7", incident.fixture.pipeline.source),
    );
    let way: Vec<&str> = way
        .iter()
        .map(|moment| moment["what"].as_str().unwrap().split(' ').next().unwrap())
        .collect();
    assert_eq!(
        way[..5],
        ["written", "waits", "dead", "dead-letter", "sent"]
    );
    assert!(
        way.len() == 7 && way.contains(&"handled") && way.contains(&"replay"),
        "{way:?}"
    );
    assert_contains(&incident.run(1, "trace nobody"), &["nothing matches"]);
}

#[test]
fn a_case_has_one_owner_and_every_action_is_audited_once() {
    let mut incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(3);
    let [one, two, three] = [0, 1, 2].map(|offset| incident.case(offset, 1));
    assert_contains(
        &incident.run(0, &format!("dlq claim {one} --by ada")),
        &["1 would be applied", "nothing was changed"],
    );
    assert_eq!(incident.states(), json!({ "open": 3 }));
    incident.run(0, &format!("dlq claim {one} --by ada --yes"));
    incident.restart();
    incident.await_task();

    assert_contains(
        &incident.run(1, &format!("dlq claim {one} --yes")),
        &["refused", "claimed by `ada`"],
    );
    assert_contains(
        &incident.run(1, &format!("dlq release {one} --claim-version 1 --yes")),
        &["claim-version is `2`", "`ada`"],
    );
    assert_eq!(
        incident.json(0, "dlq replay --all")["left_out"],
        json!({ "claimed": 1 })
    );
    assert_eq!(incident.lines(0, "dlq ls --owner ada").len(), 1);
    incident.run(
        0,
        &format!("dlq close {one} --as compensated --note refunded --by ada --yes"),
    );
    incident.run(
        0,
        &format!("dlq close {two} --as wont-fix --note test --yes"),
    );
    incident.run(0, &format!("dlq reopen {two} --yes"));
    incident.run(0, &format!("dlq claim {three} --lease 1s --yes"));
    eventually("the lease ends", || {
        incident.states() == json!({ "open": 2, "compensated": 1 })
    });
    assert_contains(
        &incident.run(0, &format!("dlq show {one}")),
        &[
            "claim by ada → claimed",
            "close by ada → closed as compensated: refunded",
        ],
    );
    assert_contains(&incident.run(1, "dlq replay --all --yes"), &["no ticket"]);
    assert_contains(
        &incident.run(1, "dlq claim --reason none --yes"),
        &["nothing matches"],
    );
    assert_contains(&incident.run(2, "dlq claim --yes"), &["no filter"]);

    let by_workers = [
        "claim obeyed",
        "claim refused",
        "release refused",
        "close obeyed",
        "close obeyed",
        "reopen obeyed",
        "claim obeyed",
    ];
    assert_eq!(
        incident.audit(),
        [&by_workers[..], &["replay refused", "claim refused"]].concat()
    );
}

#[test]
fn a_case_whose_dead_letter_is_deleted_is_listed_and_can_be_closed() {
    let incident = Incident::begin(1, |draft| draft);
    incident.send_dead_letters(2);
    Kafka::shared().delete_before(
        incident.fixture.pipeline.dead_letter.name.as_str(),
        0,
        incident.fixture.dead_letters()[1].offset + 1,
    );
    assert_eq!(incident.lines(0, "dlq ls --state evidence-lost").len(), 2);
    assert_contains(
        &incident.run(0, "dlq groups"),
        &["2 dead letters are unresolved", "evidence-lost"],
    );
    assert_contains(
        &incident.run(0, &format!("dlq show {}", incident.case(0, 1))),
        &["evidence-lost"],
    );
    incident.run(
        0,
        &format!(
            "dlq close {} --as failed --note gone --yes",
            incident.case(0, 1)
        ),
    );
    assert_eq!(
        incident.json(0, "dlq ls --state evidence-lost")["case"],
        incident.case(1, 1)
    );
}

#[test]
fn an_edit_is_replayed_only_if_allowed_and_keeps_the_original() {
    let registry = Stub::start();
    registry.has(7, r#""string""#);
    let incident = Incident::begin(1, |draft| {
        draft
            .registry(&registry.url, "")
            .key("decode", "'avro'")
            .key("dead-letter.allow-edit", "true")
    });
    incident.set_failures(|value| (!value.ends_with("corrected")).then_some(Class::Permanent));
    let original = framed(7, &counted("order-0"));
    Kafka::shared().produce(incident.fixture.source(), None, &[(None, Some(&original))]);
    incident.await_dead_letters(1);
    let case = incident.case(0, 1);
    for (wrong, cause) in [("7", "should be a string"), ("", "has no schema id")] {
        let wrong = file(wrong);
        for yes in ["", " --ticket OPS-1 --yes"] {
            let edit = format!("dlq edit {case} --value {}{yes}", wrong.path().display());
            assert_contains(&incident.run(1, &edit), &[cause]);
        }
    }
    let value = file("\"corrected\"\n");
    let edit = format!(
        "dlq edit {case} --value {} --ticket OPS-1 --yes",
        value.path().display()
    );
    let forbidden = incident
        .fixture
        .text
        .replace("allow-edit = true", "allow-edit = false");
    let (code, _, stderr) =
        crate::control::redrive(&forbidden, &edit.split(' ').collect::<Vec<_>>());
    assert!(
        code == Some(1) && stderr.contains("allows no edits"),
        "{stderr}"
    );
    incident.run(0, &edit);
    assert_eq!(
        incident.fixture.outputs()[0].value,
        Some(framed(7, &counted("corrected")))
    );
    assert_contains(
        &incident.run(0, &format!("dlq show {case} --show-values")),
        &["order-0", "recovered", "with the value of"],
    );
}

/// Produces a version of a key. The value is the key followed by the version.
fn send_version(incident: &Incident, key: &str, version: u32) {
    let rev = version.to_string();
    let value = format!("{key}{version}");
    let headers = OwnedHeaders::new().insert(Header {
        key: "rev",
        value: Some(&rev),
    });
    let record = (Some(key.as_bytes()), Some(value.as_bytes()), headers);
    Kafka::shared().produce_with_headers(incident.fixture.source(), None, [record]);
}

fn effects(incident: &Incident) -> Vec<String> {
    incident
        .fixture
        .outputs()
        .into_iter()
        .map(|found| String::from_utf8(found.value.unwrap()).unwrap())
        .collect()
}

#[test]
fn replaying_a_duplicate_or_stale_version_has_no_effect() {
    let incident = Incident::begin(1, |draft| {
        draft.order("guard = \"latest\"\nversion = { header = \"rev\" }\n")
    });
    ["a", "b", "c"]
        .into_iter()
        .for_each(|key| send_version(&incident, key, 1));
    incident.await_dead_letters(3);
    incident.set_failures(NONE_FAILS);
    send_version(&incident, "a", 1);
    send_version(&incident, "b", 2);
    eventually("both are applied", || incident.fixture.outputs().len() == 2);
    assert_contains(
        &incident.run(0, &format!("dlq show {}", incident.case(1, 1))),
        &["1; 2 is applied now"],
    );

    assert_eq!(
        incident.json(0, "dlq replay --all")["foreseen"],
        json!({ "duplicate": 1, "stale": 1 })
    );
    let all = json!({ "duplicate": 1, "stale": 1, "recovered": 1 });
    assert_eq!(
        incident.json(
            0,
            "dlq replay --all --ticket OPS-1 --expect duplicate=1,stale=1 --yes"
        )["results"],
        all
    );
    assert_eq!((incident.states(), incident.calls().len()), (all, 3));
    assert_eq!(effects(&incident), ["a1", "b2", "c1"]);

    let stale = incident.case(1, 1);
    incident.run(0, &format!("dlq reopen {stale} --yes"));
    assert_contains(
        &incident.run(0, &format!("dlq replay {stale} --ticket OPS-2 --yes")),
        &["nothing was applied", "1 stale: "],
    );
    incident.run(0, &format!("dlq reopen {stale} --yes"));
    assert_contains(
        &incident.run(
            1,
            &format!("dlq replay {stale} --force-version --ticket OPS-2 --yes"),
        ),
        &["--yes=force-version"],
    );
    incident.run(
        0,
        &format!("dlq replay {stale} --force-version --ticket OPS-2 --yes=force-version"),
    );
    assert_eq!(effects(&incident), ["a1", "b2", "c1", "b1"]);
}

#[test]
fn previews_agree_with_the_guard_about_attempted_versions_and_tombstones() {
    let order = "guard = 'latest'\nversion.header = 'rev'\ntombstone-without-version = 'next'\n";
    let incident = Incident::begin(1, |draft| draft.tiers(&["1s"]).order(order));
    incident.set_failures(|value| match value {
        "attempted1" | "deleted7" => Some(Class::Permanent),
        "attempted2" => Some(Class::Transient),
        _ => None,
    });
    for (key, version) in [
        ("attempted", 1),
        ("attempted", 2),
        ("deleted", 7),
        ("late", 2),
        ("late", 1),
    ] {
        send_version(&incident, key, version);
    }
    let tombstones = ["deleted", "late"].map(|key| (Some(key.as_bytes()), None));
    Kafka::shared().produce(incident.fixture.source(), None, &tombstones);
    incident.await_dead_letters(4);
    incident.set_failures(NONE_FAILS);
    // The preview reads the state topic, whose commit marker can be the last.
    Kafka::shared().read_stable(incident.fixture.pipeline.state.name.as_str());

    let foreseen = &incident.json(0, "dlq replay --all")["foreseen"];
    assert_eq!(*foreseen, json!({ "stale": 1, "failed": 2 }));
    let key = incident.run(0, "versions attempted --output json");
    assert_contains(&key, &["\"attempted_version\": 2"]);
    let case = incident.run(0, &format!("dlq show {}", incident.case(0, 1)));
    assert_contains(&case, &["1; 2 was attempted"]);
    incident.run(
        0,
        "dlq replay --all --ticket OPS-1 --expect recovered=1,stale=1,failed=2 --yes",
    );
}

#[test]
fn versions_held_behind_a_dead_letter_resume_when_it_is_recovered_or_skipped() {
    let order =
        "guard = \"contiguous\"\nversion = { header = \"rev\" }\ngap-timeout = \"1h\"\nfirst = 1\n";
    let incident = Incident::begin(1, |draft| draft.tiers(&["1s"]).order(order));
    [("a", 1), ("b", 1), ("a", 2), ("b", 2)]
        .into_iter()
        .for_each(|(key, version)| send_version(&incident, key, version));
    incident.await_dead_letters(2);
    incident.set_failures(NONE_FAILS);
    incident.run(0, "dlq replay --key a --ticket OPS-1 --yes");
    eventually("the next version follows", || {
        effects(&incident) == ["a1", "a2"]
    });
    assert_contains(
        &incident.run(2, "dlq close --key b --as wont-fix --note test --yes"),
        &["--skip-version", "--keep-blocked"],
    );
    assert_contains(
        &incident.run(
            0,
            "dlq close --key b --as wont-fix --note test --skip-version",
        ),
        &["would count as applied"],
    );
    incident.run(
        0,
        "dlq close --key b --as wont-fix --note test --skip-version --yes",
    );
    eventually("the version after the skipped one is applied", || {
        effects(&incident) == ["a1", "a2", "b2"]
    });
}

#[test]
fn closing_a_case_skips_no_version_but_its_own() {
    let order = "guard = \"contiguous\"\nversion = { header = \"rev\" }\ngap-timeout = \"100ms\"\nfirst = 1\n";
    let incident = Incident::begin(1, |draft| draft.tiers(&["100ms"]).order(order));
    send_version(&incident, "a", 2);
    incident.await_dead_letters(1);
    let forecast = &incident.json(0, "dlq replay --all")["forecast"];
    assert_eq!(forecast["not_called"][0]["cause"], "version-gap");
    assert_contains(
        &incident.run(
            2,
            "dlq close --all --as wont-fix --note test --skip-version --yes",
        ),
        &["would also skip"],
    );
    assert_eq!(incident.states(), json!({ "open": 1 }));
}

#[test]
fn a_dead_letter_without_a_case_record_has_an_open_case() {
    let incident = Incident::begin(1, |draft| draft);
    let case = incident.case(9, 1);
    let kafka = Kafka::shared();
    let named = [
        ("redrive-case", case.as_str()),
        ("redrive-class", "permanent"),
        ("redrive-reason", "http-422"),
    ];
    let headers = named
        .into_iter()
        .fold(OwnedHeaders::new(), |all, (key, value)| {
            all.insert(Header {
                key,
                value: Some(value),
            })
        });
    kafka.produce_with_headers(
        incident.fixture.pipeline.dead_letter.name.as_str(),
        None,
        [(None, Some(&b"old"[..]), headers)],
    );
    let exported = file(&incident.json(0, "dlq export --show-values").to_string());
    assert_eq!(
        incident.json(0, &format!("dlq import {}", exported.path().display()))["left_out"],
        json!({ "there-already": 1 })
    );
    incident.set_failures(NONE_FAILS);
    incident.run(0, &format!("dlq claim {case} --yes"));
    incident.run(0, &format!("dlq replay {case} --ticket OPS-1 --yes"));
    assert_eq!(
        (incident.states(), effects(&incident)),
        (json!({ "recovered": 1 }), vec!["old".to_owned()])
    );
}
