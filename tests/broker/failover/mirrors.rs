//! Mirrors that rename topics or add headers, that continue after a drill or stall, or that producers write to.

use std::thread;

use super::procedures::{assert_repeated_with_its_key, handler, keys};
use super::{Scene, content_draft, records, write};
use crate::handler::now;

#[test]
fn a_mirror_that_continues_after_a_drill_is_recognised() {
    let handler = handler();
    let scene = Scene::new(&content_draft().http(&handler.url));
    scene.send(&["a 1"]);
    scene.work();
    let at_drill = scene.originals();
    scene.send(&["a 2"]);
    scene.work();
    let at_loss = scene.originals();

    scene.recreate(&at_drill);
    at_drill
        .iter()
        .for_each(|original| scene.copy(original, 0..original.records.len()));
    scene.failover("--yes", "done");
    scene.assert_refused("--check", "after a drill");
    for (before, after) in at_drill.iter().zip(&at_loss) {
        if after.records.len() > before.records.len() {
            scene.copy(after, before.records.len()..after.records.len());
        }
    }

    scene.assert_blocked(|| {});
    scene.assert_refused("--yes", "such as a drill");
    scene.failover("--since=1h --yes", "done");
    scene.work();
    assert_repeated_with_its_key(&handler, "a 2");
}

#[test]
fn a_rehearsal_fails_if_the_mirror_copies_records_but_no_offsets() {
    let scene = Scene::new(&content_draft());
    scene.send(&["a 1"]);
    scene.work();
    let at_stall = scene.originals();
    scene.send(&["a 2"]);
    scene.work();
    let mut at_check = scene.originals();
    scene.recreate(&at_check);
    for (original, earlier) in at_check.iter_mut().zip(at_stall) {
        original.committed = earlier.committed;
        scene.copy(original, 0..original.records.len());
    }

    scene.failover("--check --max-lag=1d", "ready");
    scene.assert_refused("--check --max-lag=1ms", "has not copied the offsets");
}

#[test]
fn without_internal_topics_the_records_that_were_retrying_at_since_repeat() {
    for (order, repeats) in [("guard = 'none'", 1), ("", 2)] {
        let scene = Scene::new(&content_draft().retry("deadline", "'2h'").order(order));
        write(
            scene.test.source(),
            &records(&["old 1"], now() - 4 * 3_600_000),
        );
        write(
            scene.test.source(),
            &records(&["retrying 1"], now() - 2 * 3_600_000),
        );
        let report = scene.failover("--since=1h", "dry-run");
        assert_eq!(report["repeats_at_most"], repeats, "{report}");
    }
}

#[test]
fn a_header_that_the_mirror_adds_is_named_until_it_is_ignored() {
    for name in ["__mskmr", "copied-by"] {
        let handler = handler();
        let mut scene = Scene::new(&content_draft().without_output().http(&handler.url));
        scene.send(&["a 1"]);
        scene.work();
        let mut old = scene.originals();
        scene.recreate(&old);
        for original in &mut old {
            for record in &mut original.records {
                record
                    .headers
                    .push((name.to_owned(), Some(b"main".to_vec())));
            }
            scene.copy(original, 0..original.records.len());
        }

        let warnings = scene.failover("--check", "refused")["warnings"].to_string();
        assert!(warnings.contains(&format!("`{name}`")), "{warnings}");
        scene
            .test
            .change(|draft| draft.key("identity.ignore-headers", &format!("['{name}']")));
        assert_eq!(
            scene.failover("--since=1h --yes", "done")["ids_confirmed"],
            0
        );
        scene.work();
        assert_repeated_with_its_key(&handler, "a 1");
    }
}

#[test]
fn a_mirror_with_prefixed_topics_continues_and_then_changes_to_the_local_source() {
    let handler = handler();
    let mut scene = Scene::new(&content_draft().http(&handler.url));
    write(scene.test.source(), &records(&["a 1"], now() - 60_000));
    scene.work();
    scene.send(&["bad 1", "b 1"]);
    scene.work();
    let kafka = scene.test.kafka;
    let source = scene.test.source().to_owned();
    let output = scene.test.output().to_owned();
    let mut old = scene.originals();
    scene.recreate(&old);
    for topic in [&source, &output] {
        kafka.create(&format!("main.{topic}"), 1, &[]);
    }
    let unchanged = scene.test.draft.clone();
    let local = unchanged.clone().topic_prefix("main.");
    scene
        .test
        .change(|_| local.clone().source(&format!("main.{source}")));
    scene.test.draft.apply(kafka);
    for original in &mut old {
        original.topic.insert_str(0, "main.");
        let lag = usize::from(original.topic == scene.test.dlq());
        scene.copy(original, 0..original.records.len() - lag);
    }
    let prefixed = scene.test.draft.clone();
    scene.test.change(|_| unchanged);
    scene.assert_refused("--check", "set `topics.prefix = ");
    scene.test.change(|_| prefixed);

    scene.assert_blocked(|| {});
    assert_eq!(scene.failover("--yes", "done")["repeats_at_most"], 2);
    scene.work();
    assert_repeated_with_its_key(&handler, "b 1");
    scene.test.change(|_| local);
    scene.send(&["c 1"]);
    scene.work();
    assert_eq!(
        ["a 1", "c 1"].map(|value| keys(&handler, value).len()),
        [1, 1]
    );
}

#[test]
fn the_records_of_producers_that_have_moved_are_handled() {
    let handler = handler();
    let scene = Scene::new(&content_draft().http(&handler.url));
    // The last commit is long after the move, and the clock of the producer that has moved is behind.
    let sent = now() - 1_200_000;
    write(scene.test.source(), &records(&["a 1"], sent));
    scene.work();
    let old = scene.originals();
    scene.recreate(&old);
    // It arrives before the mirror's last record, and so lies below the group's offset.
    write(scene.test.source(), &records(&["early 1"], sent - 2_000));
    old.iter()
        .for_each(|original| scene.copy(original, 0..original.records.len()));

    scene.send(&["late 1"]);
    thread::scope(|scope| {
        let command = scope.spawn(|| scene.failover("--quiet-for=2s --yes", "done"));
        while !command.is_finished() {
            scene.send(&["late 1"]);
        }
    });
    scene.work();
    assert_eq!(keys(&handler, "early 1").len(), 1);
    assert!(!keys(&handler, "late 1").is_empty());
}

#[test]
fn a_drained_fail_back_without_an_output_repeats_nothing() {
    let draft = content_draft().without_output().tiers(&["100ms"]);
    let scene = Scene::new(&draft.fail("slow", Some(1), "transient").fail(
        "bad",
        None,
        "permanent",
    ));
    scene.send(&["slow 1", "bad 1", "a 1"]);
    for cluster in 0..3 {
        let tier = scene.test.tier(0);
        scene.work_until(|| {
            let last = scene
                .test
                .kafka
                .read(tier)
                .last()
                .map(|record| record.offset);
            last.is_some() && scene.committed(tier).map(|(offset, _)| offset) > last
        });
        scene.mirror(|_, all| Some(all));
        let report = scene.failover("--yes", "done");
        let counts = [
            "repeats_at_most",
            "waiting_restarted",
            "waiting_dead_lettered",
        ];
        assert_eq!(
            counts.map(|field| report[field].as_u64().unwrap()),
            [0; 3],
            "{cluster}: {report}"
        );
    }
}
