//! A pipeline with a new name continues the old one, or does not start.

use std::collections::BTreeSet;

use super::*;

/// The topology with another name for its pipeline, and a further line.
fn renamed(test: &TestPipeline, name: &str, line: &str) -> String {
    let heading = format!("[pipeline.{}", test.pipeline.name);
    let text = test.text.replace(&heading, &format!("[pipeline.{name}"));
    text.replace("\nstart = ", &format!("\n{line}\nstart = "))
}

fn line(key: &str, test: &TestPipeline) -> String {
    format!("{key} = \"{}\"", test.pipeline.name)
}

fn distinct_ids(test: &TestPipeline) -> usize {
    let starts = test.handler().starts().into_iter();
    BTreeSet::from_iter(starts.map(|start| start.event_id)).len()
}

#[test]
fn a_new_name_needs_one_line_and_then_keeps_the_offsets_retries_and_ids() {
    let test = deployment(|draft| draft);
    fill_tier(&test, &test.text, test.tier(0));
    test.handler().hold();
    test.produce([("k", "cut off")]);
    let old = test.run(0);
    eventually("the call runs", || test.handler().unanswered() == 1);
    let line = line("renamed-from", &test);

    assert_cannot_start(&renamed(&test, "new", ""), &line);

    old.kill();
    test.handler().release();
    run_until(&test, &applied(renamed(&test, "new", &line)), RETRIES + 1);
    assert_eq!(distinct_ids(&test), RETRIES + 1);
}

mod full {
    use serde_json::Value;

    use super::*;

    fn has_run(test: TestPipeline) -> TestPipeline {
        test.produce([("k", "first")]);
        run_until(&test, &test.text, 1);
        test
    }

    #[test]
    fn processes_with_both_names_share_the_group_and_the_reports() {
        let test = deployment(TopologyBuilder::dynamic);
        fill_tier(&test, &test.text, test.tier(0));
        let text = renamed(&test, "new", &line("renamed-from", &test));
        let old = Worker::start(&test.text, 0);
        let new = Worker::start(&text, 1);
        eventually("the report under the new name has both workers", || {
            let (_, report, _) = redrive(&text, &["lag", "new", "--output=json"]);
            let report: Value = serde_json::from_str(&report).unwrap();
            report["pipelines"][0]["workers"].as_array().map(Vec::len) == Some(2)
        });
        old.stop();
        test.produce([("k", "later")]);
        test.await_outputs(RETRIES + 1);
        new.stop();
        assert_eq!(test.outputs().len(), RETRIES + 1);
        assert_eq!(distinct_ids(&test), RETRIES + 1);
    }

    #[test]
    fn a_second_rename_or_a_misspelling_is_refused_with_the_first_name() {
        let test = has_run(deployment(|draft| draft));
        let first = line("renamed-from", &test);
        test.produce([("k", "second")]);
        run_until(&test, &renamed(&test, "second", &first), 2);

        assert_cannot_start(&renamed(&test, "third", "renamed-from = 'second'"), &first);

        test.produce([("k", "third")]);
        run_until(&test, &renamed(&test, "third", &first), 3);
    }

    #[test]
    fn a_separate_pipeline_starts_afresh_and_cannot_become_the_old_one() {
        let test = has_run(deployment(|draft| draft));
        let separate = line("separate-from", &test);
        let fresh = applied(renamed(&test, "new", &separate));
        // Its topics exist now, as if another team had created them.
        let unconfirmed = renamed(&test, "new", "");
        assert_cannot_start(&unconfirmed, &separate);

        run_until(&test, &fresh, 2);
        assert_eq!(distinct_ids(&test), 2);
        test.produce([("k", "later")]);
        run_until(&test, &unconfirmed, 3);

        let late = renamed(&test, "new", &line("renamed-from", &test));
        assert_cannot_start(&late, "remove `renamed-from`");
    }

    #[test]
    fn the_state_shows_an_old_pipeline_whose_offsets_are_gone() {
        let test = has_run(deployment(|draft| draft));
        delete_group(test.kafka, &test.pipeline);
        assert_cannot_start(&renamed(&test, "new", ""), &line("renamed-from", &test));
    }

    #[test]
    fn a_renamed_pipeline_starts_on_a_cluster_that_never_had_the_old_one() {
        let test = deployment(|draft| draft);
        test.produce([("k", "first")]);
        let text = renamed(&test, "new", "renamed-from = 'elsewhere'");
        run_until(&test, &applied(text), 1);
    }

    #[test]
    fn a_start_at_the_old_group_is_refused_after_a_kill_during_a_call() {
        let mut test = deployment(|draft| draft.dynamic().default_timeouts());
        test.produce([("k", "first")]);
        let old = test.run(0);
        test.await_outputs(1);
        test.handler().hold();
        test.produce([("k", "cut off")]);
        eventually("the call runs", || test.handler().unanswered() == 1);
        old.kill();
        test.handler().release();

        let start = format!("{{ group = '{}' }}", test.pipeline.group);
        test.text = test.changed(|draft| draft.start(&start));
        let successor = renamed(&test, "new", "");
        eventually("the group has no members", || {
            let (_, stdout, _) = redrive(&successor, &["topics", "apply"]);
            !stdout.contains("is still running")
        });
        assert_cannot_start(&successor, "was not shut down gracefully");
    }

    #[test]
    fn a_start_at_the_old_group_waits_until_that_has_nothing_left() {
        let mut test = deployment(TopologyBuilder::dynamic);
        fill_tier(&test, &test.text, test.tier(0));
        let old = test.text.clone();
        let start = format!("{{ group = '{}' }}", test.pipeline.group);
        test.text = test.changed(|draft| draft.start(&start));
        let successor = renamed(&test, "new", "");
        assert_cannot_start(&successor, &line("renamed-from", &test));

        run_until(&test, &old, RETRIES);
        test.produce([("k", "later")]);
        run_until(&test, &applied(successor), RETRIES + 1);
    }
}
