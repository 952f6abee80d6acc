//! The flags and the rarer procedures of `docs/operations/failover.md`, judged by the handler's calls.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};

use super::{SHIFT, Scene, content_draft, draft, records, write, write_to};
use crate::fixture::{TestPipeline, runtime};
use crate::handler::now;
use crate::process::eventually;
use crate::rejected_records::incompressible;
use crate::server::{RecordedRequest, Server, answer};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Rejects a value that starts with `bad` unless an operator sends it again, and always one that starts
/// with `worse`. Echoes the others.
pub(super) fn handler() -> Server {
    runtime().block_on(Server::start(|call: RecordedRequest| {
        let is_bad = call.body.starts_with(b"bad") && call.header("redrive-replay-id").is_none();
        ready(match is_bad || call.body.starts_with(b"worse") {
            true => answer(422, &[], b""),
            false => answer(200, &[], &call.body),
        })
    }))
}

/// The idempotency key of each call with this value.
pub(super) fn keys(handler: &Server, value: impl AsRef<[u8]>) -> Vec<String> {
    let calls = handler.seen().into_iter();
    let calls = calls.filter(|call| call.body == value.as_ref());
    Vec::from_iter(calls.map(|call| call.header("idempotency-key").unwrap().to_owned()))
}

#[track_caller]
pub(super) fn assert_repeated_with_its_key(handler: &Server, value: impl AsRef<[u8]>) {
    let keys = keys(handler, value);
    assert!(keys.len() == 2 && keys[0] == keys[1], "{keys:?}");
}

/// A pipeline whose source starts where that of its mirrors will, so that they keep its offsets.
fn with_preserved_offsets(draft: &TopologyBuilder) -> Scene {
    let scene = Scene::new(draft);
    scene.send(&["expired 1", "expired 2"]);
    Kafka::shared().delete_before(scene.test.source(), 0, SHIFT);
    scene
}

/// The JSON lines of a command.
fn lines(scene: &Scene, line: &str) -> Vec<Value> {
    let (_, text) = scene.command(&format!("{line} --output=json"), None);
    Vec::from_iter(text.lines().map(|line| serde_json::from_str(line).unwrap()))
}

/// Runs a replay or a resend beside a worker, and returns the number of records that it has sent.
pub(super) fn sent_by(scene: &Scene, line: &str) -> u64 {
    let process = scene.test.run(0);
    let report = lines(scene, &format!("{line} --ticket=OPS-1 --yes")).remove(0);
    assert_eq!(process.end().code(), Some(0));
    let sent = report["sent"].as_u64();
    sent.unwrap_or_else(|| panic!("{report}"))
}

/// The origin and the verdict of each record that `trace` finds.
fn traced(scene: &Scene, subject: &str) -> Vec<String> {
    let lines = lines(scene, &format!("trace {subject}"));
    let verdict = |line: &Value| {
        let origin = line["origin"].as_str().unwrap_or_default();
        Some(format!("{origin} {}", line["verdict"].as_str()?))
    };
    Vec::from_iter(lines.iter().filter_map(verdict))
}

#[test]
fn failing_back_reuses_no_id_or_case_id_and_offset_versions_still_rise() {
    let handler = handler();
    let by_offset = "guard = \"latest\"\nversion = \"offset\"";
    let scene = with_preserved_offsets(&draft().http(&handler.url).order(by_offset));
    let test = &scene.test;
    let mut cases = BTreeSet::new();
    write(test.source(), &records(&["a 0"], now() - 60_000));
    scene.work();
    for cluster in 1..=3 {
        if cluster > 1 {
            // Each mirror lacks the last two records and their case, and reuses their offsets.
            scene.mirror(|topic, all| match topic {
                _ if topic == test.source() => Some(all - 2),
                _ if topic == test.dlq() || topic == test.pipeline.cases.name.as_str() => Some(0),
                _ => Some(all),
            });
            assert_eq!(scene.failover("--yes", "done")["repeats_at_most"], 0);
            // Without the cases topic, only the clock's second tells two failovers apart.
            let second = now() / 1_000;
            eventually("the next second begins", || now() / 1_000 > second);
        }
        scene.send(&[&format!("bad {cluster}"), &format!("a {cluster}")]);
        scene.work();
        cases.insert(test.kafka.read_stable(test.dlq())[0].text("redrive-case"));
    }

    assert_eq!(cases.len(), 3, "{cases:?}");
    let calls = handler.seen();
    let ids = BTreeSet::from_iter(calls.iter().map(|call| call.header("idempotency-key")));
    assert_eq!((calls.len(), ids.len()), (7, 7));
    let version = |call: &RecordedRequest| call.header("redrive-version").unwrap().parse().unwrap();
    let of_key = calls.iter().filter(|call| call.body.starts_with(b"a"));
    let versions: Vec<u64> = of_key.map(version).collect();
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
}

/// A mirror with the same offsets, and without the output of `a 3`.
fn mirrored_with_preserved_offsets(draft: &TopologyBuilder) -> Scene {
    let scene = with_preserved_offsets(draft);
    scene.send(&["a 1", "a 2", "a 3"]);
    scene.work();
    scene.mirror_with_lag(scene.test.output(), 1);
    scene
}

#[test]
fn a_repeat_keeps_its_unique_id_if_the_offsets_are_preserved() {
    let handler = handler();
    let scene = mirrored_with_preserved_offsets(&draft().http(&handler.url));
    scene.assert_refused("--yes", "--offsets-preserved");
    let report = scene.failover("--offsets-preserved --yes", "done");
    assert_eq!(report["new_keys_at_most"], 0);
    scene.work();
    assert_repeated_with_its_key(&handler, "a 3");
    assert_eq!(handler.seen().len(), 6);
}

#[test]
fn origin_ids_are_kept_for_the_catch_up_and_then_replaced() {
    let handler = handler();
    let draft = draft().key("identity.default-id", "\"origin\"");
    let mut scene = mirrored_with_preserved_offsets(&draft.http(&handler.url));
    scene.assert_refused("--offsets-preserved --yes", "the default ids are offsets");
    let report = scene.failover("--offsets-preserved --keep-origin-ids --yes", "done");
    let warnings = report["warnings"].to_string();
    assert!(warnings.contains("identity.default-id"), "{warnings}");
    scene.work();
    let origin = format!("{}/0/{}", scene.test.source(), SHIFT + 2);
    assert_eq!(keys(&handler, "a 3"), [origin.as_str(); 2]);

    scene.test.text = scene.test.text.replace("\"origin\"", "\"content\"");
    scene.send(&["a 4"]);
    scene.work();
    assert!(keys(&handler, "a 4")[0].starts_with("c1-"));
    assert_eq!(handler.seen().len(), 7);
}

#[test]
fn only_heartbeats_tell_an_idle_mirror_from_a_stopped_one() {
    // On the shared broker, the heartbeats would prevent the failovers of other tests.
    let kafka = Kafka::start().leak();
    let handler = handler();
    let test = TestPipeline::on(kafka, &content_draft().http(&handler.url));
    let scene = Scene { test };
    write_to(
        kafka,
        scene.test.source(),
        &records(&["a 1"], now() - 7_200_000),
    );
    let check = "--check --since=1h --max-lag=1h";
    let dry_run = || scene.command("failover --since=1h --quiet-for=1ms", None);
    scene.assert_refused(check, "no heartbeat");
    let (code, printed) = dry_run();
    assert!(
        code == Some(2) && printed.contains("cannot tell"),
        "{printed}"
    );

    kafka.create("heartbeats", 1, &[]);
    kafka.produce("heartbeats", None, &[(None, Some(b"beat"))]);
    scene.failover(check, "ready");
    assert_eq!(dry_run().0, Some(1));

    let flags = "--since=1h --quiet-for=3s --yes";
    thread::scope(|scope| {
        let commands = scope.spawn(|| {
            scene.assert_refused(flags, "--ignore-heartbeats");
            scene.failover(&format!("{flags} --ignore-heartbeats"), "done");
        });
        while !commands.is_finished() {
            kafka.produce("heartbeats", None, &[(None, Some(b"beat"))]);
        }
    });
    scene.work();
    assert_eq!(keys(&handler, "a 1").len(), 1);
}

/// Fails over with a dead letter that only refers to its record, and returns that record's value.
/// The record is the last of three with one timestamp, so only an id tells them apart.
fn fail_over_with_a_payload_reference(scene: &Scene, flags: &str) -> Vec<u8> {
    let test = &scene.test;
    let mut all = records(&["a 1", "b 1", "bad 1"], now());
    let value = [&b"bad"[..], &incompressible(150_000)].concat();
    all[2].value = Some(value.clone());
    let process = test.run(0);
    write(test.source(), &all[..2]);
    test.await_outputs(2);
    // Lowered after the start, at which a worker checks the limits of its topics.
    test.kafka.alter(test.dlq(), "max.message.bytes", "100000");
    write(test.source(), &all[2..]);
    eventually("the dead letter is written", || test.fates() == 3);
    assert_eq!(process.end().code(), Some(0));

    scene.mirror(|_, all| Some(all));
    assert_eq!(scene.failover(flags, "done")["payload_references"], 1);
    value
}

#[test]
fn a_payload_reference_is_replayed_if_its_offset_still_has_its_record() {
    let handler = handler();
    let scene = with_preserved_offsets(&content_draft().http(&handler.url));
    let value = fail_over_with_a_payload_reference(&scene, "--yes");
    assert_eq!(sent_by(&scene, "dlq replay --all"), 1);
    assert_repeated_with_its_key(&handler, value);
}

#[test]
fn a_payload_reference_is_replayed_if_origin_ids_are_kept() {
    let handler = handler();
    let draft = draft().key("identity.default-id", "\"origin\"");
    let scene = with_preserved_offsets(&draft.http(&handler.url));
    let flags = "--offsets-preserved --keep-origin-ids --yes";
    let value = fail_over_with_a_payload_reference(&scene, flags);
    assert_eq!(sent_by(&scene, "dlq replay --all"), 1);
    assert_repeated_with_its_key(&handler, value);
}

#[test]
fn a_payload_reference_to_another_record_is_not_replayed_but_its_record_can_be_resent() {
    let handler = handler();
    let scene = Scene::new(&content_draft().http(&handler.url));
    let value = fail_over_with_a_payload_reference(&scene, "--yes");
    let preview = lines(&scene, "dlq replay --all").remove(0);
    assert_eq!(preview["to_send"], 0, "{preview}");
    assert_eq!(preview["left_out"]["evidence-lost"], 1, "{preview}");
    assert_eq!(handler.seen().len(), 3);

    let source = scene.test.source();
    let offset = SHIFT + 2;
    let origin = format!("{source}/0/{offset}");
    let found = traced(&scene, "--key=bad");
    assert!(
        found.iter().any(|line| line.starts_with(&origin)),
        "{found:?}"
    );
    let resend = format!("resend --origin={origin}-{}", offset + 1);
    assert_eq!(sent_by(&scene, &resend), 1);
    assert_repeated_with_its_key(&handler, value);
}

#[test]
fn a_content_id_is_traced_to_its_offset_on_the_mirror_and_a_resend_keeps_it() {
    let handler = handler();
    let scene = Scene::new(&content_draft().http(&handler.url));
    scene.send(&["a 1", "b 1"]);
    scene.work();
    let source = scene.test.source();
    let id = keys(&handler, "a 1").remove(0);
    assert_eq!(traced(&scene, &id), [format!("{source}/0/0 succeeded")]);

    scene.mirror(|_, all| Some(all));
    scene.failover("--yes", "done");
    let origin = format!("{source}/0/{SHIFT}");
    for subject in [&id, &origin] {
        assert_eq!(traced(&scene, subject), [format!("{origin} succeeded")]);
    }
    let resend = format!("resend --origin={origin}-{}", SHIFT + 1);
    assert_eq!(sent_by(&scene, &resend), 1);
    assert_repeated_with_its_key(&handler, "a 1");
    assert_eq!(handler.seen().len(), 3);
}

#[test]
fn a_renamed_source_is_refused_if_the_source_was_created_empty() {
    let scene = Scene::new(&content_draft());
    let renamed = format!("main.{}", scene.test.source());
    Kafka::shared().create(&renamed, 1, &[]);
    write(&renamed, &records(&["a 1"], now()));
    scene.assert_refused("--since=1h --yes", "renames topics");
}

/// Fails over to a mirror that has `a 1` at the old offset of the dead letter `bad 1`.
fn with_a_moved_dead_letter(handler: &Server) -> Scene {
    let scene = Scene::new(&content_draft().http(&handler.url));
    write(scene.test.source(), &records(&["a 1", "b 1"], now() - 1));
    scene.send(&["bad 1"]);
    scene.work();
    scene.mirror(|_, all| Some(all));
    scene.failover("--yes", "done");
    scene
}

#[test]
fn a_record_at_the_old_offset_of_a_dead_letter_can_be_resent() {
    let handler = handler();
    let scene = with_a_moved_dead_letter(&handler);
    let source = scene.test.source();
    let resend = format!("resend --origin={source}/0/{SHIFT}-{}", SHIFT + 1);
    assert_eq!(sent_by(&scene, &resend), 1);
    assert_repeated_with_its_key(&handler, "a 1");
}

#[test]
fn a_dead_letter_of_the_old_cluster_is_traced_as_one_dead_record() {
    let scene = with_a_moved_dead_letter(&handler());
    let found = traced(&scene, "--key=bad");
    assert!(found.len() == 1 && found[0].ends_with(" dead"), "{found:?}");
}

#[test]
fn a_retry_of_the_old_cluster_is_traced_with_its_source_record() {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    let handler = runtime().block_on(Server::start(|call: RecordedRequest| {
        ready(match IS_UP.load(Ordering::SeqCst) {
            true => answer(200, &[], &call.body),
            false => answer(500, &[], b""),
        })
    }));
    let scene = Scene::new(&content_draft().http(&handler.url));
    scene.send(&["a 1"]);
    scene.work();
    assert_eq!(scene.test.kafka.read_stable(scene.test.tier(0)).len(), 1);
    scene.mirror(|_, all| Some(all));
    scene.failover("--since=1h --yes", "done");
    IS_UP.store(true, Ordering::SeqCst);
    scene.work();
    let origin = format!("{}/0/{SHIFT}", scene.test.source());
    assert_eq!(traced(&scene, "--key=a"), [format!("{origin} succeeded")]);
}

fn with_offset_versions(handler: &Server) -> Scene {
    let order = "guard = \"latest\"\nversion = \"offset\"\nwhile-retrying = \"park\"";
    Scene::new(&content_draft().order(order).http(&handler.url))
}

/// The `Redrive-Version` of each call with this value.
fn versions(handler: &Server, value: &str) -> Vec<i64> {
    let calls = handler.seen().into_iter();
    let calls = calls.filter(|call| call.body == value.as_bytes());
    Vec::from_iter(calls.map(|call| call.header("redrive-version").unwrap().parse().unwrap()))
}

/// Replays all dead letters, of which the dry run must predict `stale` as stale and none as failed.
#[track_caller]
fn replay_without_a_failure(scene: &Scene, stale: u64) {
    let preview = lines(scene, "dlq replay --all").remove(0);
    assert_eq!(preview["foreseen"], json!({ "stale": stale }), "{preview}");
    let dead_letters = || scene.test.kafka.read_stable(scene.test.dlq()).len();
    let before = dead_letters();
    assert_eq!(preview["to_send"], sent_by(scene, "dlq replay --all"));
    assert_eq!(dead_letters(), before);
}

#[test]
fn an_old_dead_letter_is_ordered_by_its_offset_on_the_mirror() {
    let handler = handler();
    let scene = with_offset_versions(&handler);
    let mut all = records(&["a 1", "a 2", "b 1", "b 2"], now());
    all[1].value = Some(b"bad last".into());
    all[2].value = Some(b"bad superseded".into());
    write(scene.test.source(), &all);
    scene.work();
    scene.mirror(|_, all| Some(all));
    scene.failover("--yes", "done");

    replay_without_a_failure(&scene, 1);
    assert_eq!(keys(&handler, "bad superseded").len(), 1);
    assert_repeated_with_its_key(&handler, "bad last");
    scene.send(&["a 3"]);
    scene.work();
    let of_key = ["a 1", "bad last", "a 3"].map(|value| versions(&handler, value));
    assert!(of_key.concat().is_sorted_by(|a, b| a < b), "{of_key:?}");
}

#[test]
fn an_old_dead_letter_beyond_the_mirrors_end_is_not_taken_for_the_record_at_its_offset() {
    let handler = handler();
    let scene = with_offset_versions(&handler);
    // Within one second, which is all that a case shows of a timestamp.
    let source = scene.test.source();
    let second = now() / 1_000 * 1_000;
    write(source, &records(&["a 1", "b 1", "c 1", "bad 1"], second));
    scene.work();
    scene.mirror_with_lag(source, 3);
    scene.failover("--yes", "done");
    let mut newer = records(&["bad 2"], second + 1);
    newer[0].value = Some(b"newer".into());
    write(source, &newer);
    scene.work();

    replay_without_a_failure(&scene, 1);
    assert_eq!(keys(&handler, "bad 1").len(), 1);
}
