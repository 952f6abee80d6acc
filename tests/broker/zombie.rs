//! A process that is frozen past its session timeout, while another gets its tasks, commits none of
//! its old work.

use crate::fixture::{KEYS, Plan, TestPipeline};
use crate::process::eventually;
use crate::size;
use crate::topology::TopologyBuilder;

fn freeze_and_thaw(kind: impl FnOnce(TopologyBuilder) -> TopologyBuilder) {
    let scene = TestPipeline::with(|draft| {
        kind(
            draft
                .tiers(&["500ms"])
                .default_timeouts()
                .without_adaptive_concurrency(),
        )
    });
    let zombie = scene.run(0);
    scene.send(size::records(1_000), Plan::mixed);
    scene.next_commit();
    let other = scene.run(1);
    scene.wait_under_load("both processes have tasks", |scene| {
        scene.writers().len() == 2
    });

    // The zombie's calls are answered while it is frozen, so it has results that it could commit
    // when it resumes.
    scene.handler().hold();
    scene.send(500, Plan::mixed);
    eventually("a record of every key is in flight", || {
        scene.handler().unanswered() == KEYS
    });
    zombie.freeze();
    scene.handler().release();
    scene.wait_under_load("the other process has all tasks", |scene| {
        scene.writers().len() == 1
    });
    zombie.thaw();

    scene.wait_under_load("the zombie has rejoined", |scene| {
        scene.writers().len() == 2
    });
    scene.drain();
    assert_eq!(zombie.end().code(), Some(0));
    assert_eq!(other.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
    assert!(
        report.repeated > 0,
        "the other process repeated the zombie's calls"
    );
}

#[test]
fn a_zombie_of_the_classic_protocol_commits_nothing_and_rejoins() {
    freeze_and_thaw(|draft| draft);
}

#[test]
fn a_zombie_of_the_consumer_protocol_commits_nothing_and_rejoins() {
    freeze_and_thaw(|draft| draft.protocol("consumer"));
}
