//! `topics plan`, `topics apply` and `doctor` compare the file with what is deployed.

use super::{KEYS, OFFSET_GUARD, Scene, assert_printed, command};
use crate::support::Kafka;

#[test]
fn a_change_that_the_tasks_would_refuse_is_refused_while_the_old_topology_runs() {
    let scene = Scene::new(1, OFFSET_GUARD);
    let _process = scene.run();
    scene.send(1, 1);
    scene.assert_rows(KEYS, 1);
    assert_printed(scene.command("topics plan"), 0, "0 refused");

    let sources = scene.draft.clone().sources().text(Kafka::shared());
    let reason = "`source` has changed to `sources`";
    assert_printed(command(&sources, "topics plan"), 2, reason);
    assert_printed(command(&sources, "topics apply"), 2, "no changes applied");
    assert!(command(&sources, "doctor").1.contains(reason));
    let version = scene
        .draft
        .clone()
        .order("guard = 'latest'\nversion.header = 'rev'\n");
    let version = version.text(Kafka::shared());
    assert_printed(
        command(&version, "topics plan"),
        2,
        "`order.version` has changed",
    );
    assert_printed(
        command(&version, "topics plan --before-run"),
        0,
        "0 refused",
    );
}

mod full {
    use super::*;

    /// The topology with a second pipeline, which reads the same source.
    fn with_other_pipeline(scene: &Scene) -> String {
        let source = &scene.source;
        format!(
            "{}\n[pipeline.other]\nsource = {source:?}\nstart = 'earliest'\nretry.tiers = ['1s']\n\
             handler.passthrough = {{}}\ntopics = {{ replication = 1, min-isr = 1 }}\n",
            scene.text()
        )
    }

    #[test]
    fn a_pipeline_is_applied_although_another_is_refused() {
        let scene = Scene::new(2, OFFSET_GUARD);
        let topology = scene.draft.compile(Kafka::shared());
        Kafka::shared().grow(topology.pipelines[0].dead_letter.name.as_str(), 3);
        let both = with_other_pipeline(&scene);
        let applied = command(&both, "topics apply");
        assert_printed(
            applied,
            2,
            "only the pipelines without a refusal were changed",
        );
        assert_printed(command(&both, "topics plan"), 2, "0 to create");
    }

    #[test]
    fn a_renamed_pipeline_is_refused_and_listed_with_its_retries() {
        let scene = Scene::new(1, "");
        let process = scene.run();
        scene.fail_first_revision(1);
        process.end();
        let name = scene
            .draft
            .compile(Kafka::shared())
            .pipelines
            .remove(0)
            .name;
        let renamed = scene
            .text()
            .replace(&format!("[pipeline.{name}"), "[pipeline.renamed");
        let (code, printed) = command(&renamed, "topics plan");
        let left =
            format!("left behind: pipeline `{name}` is not in this file, but has topics: up to");
        assert!(code == 2 && printed.contains(&left), "{printed}");
        assert!(printed.contains("`renamed-from = "), "{printed}");
    }

    #[test]
    fn a_start_group_without_offsets_is_refused_by_the_plan_and_by_the_tasks() {
        let mut scene = Scene::new(1, "");
        let missing = format!("{{ group = '{}-typo' }}", scene.group());
        scene.draft = scene.draft.clone().start(&missing);
        scene.send(1, 1);
        assert_printed(
            scene.command("topics plan"),
            2,
            "has no offsets for the source",
        );
        let _process = scene.run();
        scene.await_status("has no offsets for the source");
        assert!(scene.table.rows.lock().unwrap().is_empty());
    }
}
