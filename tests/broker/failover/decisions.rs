//! Repeats that reach back over what operators have decided on the lost cluster.

use super::procedures::{handler, keys, sent_by};
use super::{Scene, content_draft, records, write};
use crate::handler::now;
use crate::process::eventually;
use crate::server::Server;

/// The key `a` has the values `a 1` and `bad 2`, and then these. The handler has rejected `bad 2`.
fn with_a_dead_letter(handler: &Server, order: &str, later: &[&str]) -> Scene {
    let draft = content_draft().order(order).http(&handler.url);
    let scene = Scene::new(&draft.key("dead-letter.allow-edit", "true"));
    let mut all = records(&[&["a 1", "a 2"][..], later].concat(), now());
    all[1].value = Some(b"bad 2".into());
    write(scene.test.source(), &all);
    scene.work();
    scene
}

fn first_case(scene: &Scene) -> String {
    scene.test.kafka.read_stable(scene.test.dlq())[0].text("redrive-case")
}

fn edit(scene: &Scene, value: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, value).unwrap();
    let case = first_case(scene);
    let line = format!("dlq edit {case} --value {}", file.path().display());
    assert_eq!(sent_by(scene, &line), 1);
}

/// The mirror has no output, and with `lagging` nothing of that topic either.
fn mirror_without_outputs(scene: &Scene, lagging: Option<&str>) {
    scene.mirror(|topic, all| {
        let is_empty = topic == scene.test.output() || Some(topic) == lagging;
        Some(if is_empty { 0 } else { all })
    });
}

/// The values of the dead letters with this reason.
fn dead(scene: &Scene, reason: &str) -> Vec<String> {
    let letters = scene.test.kafka.read_stable(scene.test.dlq()).into_iter();
    let letters = letters.filter(|letter| letter.text("redrive-reason") == reason);
    Vec::from_iter(letters.map(|letter| String::from_utf8(letter.value.unwrap()).unwrap()))
}

fn calls(handler: &Server) -> Vec<String> {
    let seen = handler.seen().into_iter();
    Vec::from_iter(seen.map(|call| String::from_utf8_lossy(&call.body).into_owned()))
}

#[test]
fn a_corrected_record_is_sent_again_only_with_its_corrected_value() {
    let contiguous =
        "guard = 'contiguous'\nversion = { header = 'rev' }\nfirst = 1\ngap-timeout = '1h'";
    for (order, lacks_letter) in [
        ("guard = 'none'", false),
        ("", true),
        ("guard = 'strict'", false),
        (contiguous, false),
    ] {
        let handler = handler();
        let scene = with_a_dead_letter(&handler, order, &[]);
        edit(&scene, "good 2");
        mirror_without_outputs(&scene, lacks_letter.then(|| scene.test.dlq()));

        let report = scene.failover("--yes", "done");
        assert_eq!(report["decided_dead_lettered"], 1, "{order}: {report}");
        scene.work_until(|| dead(&scene, "failover") == ["good 2"]);
        assert_eq!(
            sent_by(&scene, "dlq replay --reason=failover --verified"),
            1
        );
        let expected = ["a 1", "bad 2", "good 2", "a 1", "good 2"];
        assert_eq!(calls(&handler), expected, "{order}");
        assert_eq!(keys(&handler, "good 2"), [&*keys(&handler, "bad 2")[0]; 2]);
    }
}

#[test]
fn a_key_that_a_failed_edit_has_stopped_stays_stopped_and_repeats_nothing() {
    let handler = handler();
    let scene = with_a_dead_letter(&handler, "guard = 'strict'", &["a 3"]);
    edit(&scene, "worse 2");
    mirror_without_outputs(&scene, None);

    scene.failover("--yes", "done");
    scene.work_until(|| dead(&scene, "failover") == ["a 1"]);
    assert_eq!(calls(&handler), ["a 1", "bad 2", "worse 2"]);
}

#[test]
fn a_closed_case_and_its_given_up_backlog_are_not_sent() {
    for lacks_backlog in [false, true] {
        let handler = handler();
        let scene = with_a_dead_letter(&handler, "guard = 'strict'", &["a 3"]);
        let process = scene.test.run(0);
        let close = format!(
            "dlq close {} --as failed --note gone --dead-letter-backlog --ticket OPS-1 --yes",
            first_case(&scene)
        );
        assert_eq!(scene.command(&close, None).0, Some(0));
        let is_given_up = || dead(&scene, "predecessor-dead") == ["a 3"];
        eventually("the backlog is given up", is_given_up);
        assert_eq!(process.end().code(), Some(0));
        scene.mirror(|topic, all| match topic {
            _ if topic == scene.test.output() => Some(0),
            _ if topic == scene.test.dlq() => Some(all - usize::from(lacks_backlog)),
            _ => Some(all),
        });

        assert_eq!(scene.failover("--yes", "done")["waiting_dead_lettered"], 0);
        scene.work_until(is_given_up);
        assert_eq!(calls(&handler), ["a 1", "bad 2", "a 1"]);
    }
}
