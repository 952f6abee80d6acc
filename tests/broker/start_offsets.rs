//! Readiness on the first start of a pipeline that skips existing records.

use crate::binary::Binary;
use crate::fixture::TestPipeline;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

#[test]
fn a_record_produced_after_ready_survives_an_immediate_kill() {
    let probes = Probes::on_free_port();
    let folder = tempfile::tempdir().unwrap();
    let draft = TopologyBuilder::new(Kafka::shared(), 4).start("\"latest\"");
    let payments = TestPipeline::of(&draft.listen(probes.address()));
    let pause = folder.path().join("pause");
    let process = Binary::run_with_fail_points(
        &payments.text,
        0,
        &format!("before-committed=park({})", pause.display()),
    );
    eventually("the first task looks for its offsets", || pause.exists());
    assert!(
        probes.responds_with("/ready", 503, "start offsets"),
        "{:?}",
        probes.ask("/ready")
    );

    std::fs::remove_file(pause).unwrap();
    eventually("the process is ready", || probes.are_healthy());
    process.kill();
    payments.send_words(40, |_| "after ready");

    let process = payments.run(0);
    payments.drain();
    payments.close([process]);
}
