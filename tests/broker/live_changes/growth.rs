//! `topics grow` beside running workers, and the growth of the topics of `sources`.

use std::sync::atomic::Ordering;

use super::{KEYS, OFFSET_GUARD, Scene, assert_printed};
use crate::support::Kafka;

const GROW: &str = "topics grow --settle 1s --partitioner java";
const JAVA: [&str; 2] = ["java", "murmur2_random"];

mod full {
    use super::*;
    use crate::process::eventually;

    #[test]
    fn the_command_returns_while_keys_with_retries_still_wait() {
        let scene = Scene::new(2, OFFSET_GUARD);
        let _process = scene.run();
        scene.fail_first_revision(2);
        Kafka::shared().grow(&scene.source, 3);
        scene.send(3, 2);
        assert_printed(scene.command(GROW), 0, "after their unfinished records");
        assert!(scene.table.rows.lock().unwrap().is_empty());
        scene.heal();
        scene.assert_rows(2 * KEYS, 2);
    }

    #[test]
    fn the_workers_follow_a_producer_that_switches_after_the_command() {
        let scene = Scene::new(2, OFFSET_GUARD);
        let _process = scene.run();
        let old = scene.writer(JAVA[1], 2);
        old.send(0..KEYS, 1);
        scene.assert_rows(KEYS, 1);
        Kafka::shared().grow(&scene.source, 3);
        scene.writer(JAVA[1], 3);
        assert_printed(scene.command(GROW), 0, "all tasks can run");
        old.send(0..KEYS, 2);
        scene.assert_rows(2 * KEYS, 2);
        scene.send(3, 3);
        scene.assert_rows(3 * KEYS, 3);
    }

    #[test]
    fn a_command_that_is_killed_while_the_tasks_are_closed_is_finished_by_the_workers() {
        let scene = Scene::new(2, OFFSET_GUARD);
        let _process = scene.run();
        scene.send(2, 1);
        scene.assert_rows(KEYS, 1);
        Kafka::shared().grow(&scene.source, 3);
        scene.send(3, 2);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, scene.text()).unwrap();
        let killed = std::process::Command::new(env!("CARGO_BIN_EXE_redrive"))
            .args(GROW.split(' '))
            .env("REDRIVE_TOPOLOGY", file.path())
            .env("REDRIVE_FAIL_POINT", "before-commit=kill")
            .status();
        assert_eq!(killed.unwrap().code(), None);
        scene.assert_rows(2 * KEYS, 2);
    }

    #[test]
    fn a_source_topic_with_a_backlog_keeps_its_order_without_a_command() {
        let scene = Scene::with_sources(2, OFFSET_GUARD);
        let process = scene.run();
        let old = scene.writer(JAVA[1], 2);
        old.send(0..KEYS, 1);
        scene.assert_rows(KEYS, 1);
        process.end();
        Kafka::shared().grow(&scene.source, 3);
        let new = scene.writer(JAVA[1], 3);
        for revision in 2..=6 {
            let has_switched = |key: &u32| revision > 2 + 2 * (key % 2);
            new.send((0..KEYS).filter(has_switched), revision);
            old.send((0..KEYS).filter(|key| !has_switched(key)), revision);
        }
        let _process = scene.run();
        scene.assert_rows(6 * KEYS, 6);
        assert_printed(scene.command(GROW), 0, "no source topic waits");
    }

    fn placed_by_source_partition() -> Scene {
        let mut scene = Scene::with_sources(2, OFFSET_GUARD);
        scene.draft = scene
            .draft
            .clone()
            .key("tenants.key.header", "'tenant'")
            .key("tenants.partitioned", "true");
        scene
    }

    #[test]
    fn keys_that_are_placed_by_source_partition_stay_behind_their_retries() {
        let scene = placed_by_source_partition();
        let _process = scene.run();
        scene.fail_first_revision(2);
        Kafka::shared().grow(&scene.source, 3);
        scene.send(3, 2);
        let input = scene.draft.compile(Kafka::shared()).pipelines[0]
            .source
            .clone();
        eventually("the topic is copied while the retries wait", || {
            u32::try_from(Kafka::shared().count(input.as_str())) == Ok(2 * KEYS)
        });
        scene.heal();
        scene.assert_rows(2 * KEYS, 2);
    }

    #[test]
    fn a_source_topic_with_few_keys_waits_for_its_partitioner() {
        let scene = placed_by_source_partition();
        let _process = scene.run();
        scene.writer(JAVA[1], 2).send(0..1, 1);
        eventually("the key is handled", || {
            scene.table.successes.load(Ordering::SeqCst) == 1
        });
        Kafka::shared().grow(&scene.source, 3);
        scene.await_status("has grown from 2 to 3 partitions");
        assert_printed(scene.command(GROW), 0, "no source topic waits");
        scene.send(3, 2);
        scene.assert_rows(KEYS + 1, 2);
    }

    #[test]
    fn a_drained_source_topic_needs_no_command() {
        let scene = Scene::with_sources(2, OFFSET_GUARD);
        let process = scene.run();
        scene.send(2, 1);
        scene.assert_rows(KEYS, 1);
        process.end();
        Kafka::shared().grow(&scene.source, 3);
        scene.send(3, 2);
        let _process = scene.run();
        scene.assert_rows(2 * KEYS, 2);
    }

    #[test]
    fn a_new_partition_of_a_paused_pipeline_is_paused() {
        let scene = Scene::new(1, "guard = 'none'");
        let _process = scene.run();
        scene.send(1, 1);
        scene.assert_rows(KEYS, 1);
        assert_printed(scene.command("pause --by ada --yes"), 0, "");
        Kafka::shared().grow(&scene.source, 2);
        scene.send(2, 2);
        eventually("both tasks are paused", || {
            let (code, printed) = scene.command("status");
            code == 0 && printed.contains("PAUSED") && !printed.contains("partly")
        });
        assert_eq!(scene.table.successes.load(Ordering::SeqCst), KEYS);
        assert_printed(scene.command("resume --by ada --yes"), 0, "");
        scene.assert_rows(2 * KEYS, 2);
    }
}
