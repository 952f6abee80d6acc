//! The source of a pipeline without an order gains partitions before redrive's internal topics do.
//! Existing tasks continue, and new tasks report that they are blocked.

use redrive_topology::model::Pipeline;

use crate::binary::Binary;
use crate::expired_offsets::outputs;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Writes to one partition; every second record fails once.
fn write(kafka: &Kafka, pipeline: &Pipeline, partition: i32, numbers: std::ops::Range<usize>) {
    let pairs: Vec<(String, String)> = numbers
        .map(|number| {
            (
                format!("{}{number}", if number % 2 == 0 { "fails" } else { "" }),
                number.to_string(),
            )
        })
        .collect();
    let records: Vec<_> = pairs
        .iter()
        .map(|(key, value)| (Some(key.as_bytes()), Some(value.as_bytes())))
        .collect();
    kafka.produce(pipeline.source.as_str(), Some(partition), &records);
}

fn draft(kafka: &Kafka, probes: &Probes) -> TopologyBuilder {
    let draft = TopologyBuilder::new(kafka, 2)
        .order("guard = 'none'")
        .tiers(&["1s"])
        .fail("fails", Some(1), "transient");
    draft
        .property("topic.metadata.refresh.interval.ms", "\"1000\"")
        .listen(probes.address())
}

/// Waits until `/ready`, the log and the metrics report the missing partitions.
fn wait_for_report(probes: &Probes, pipeline: &Pipeline, log_text: impl Fn() -> String) {
    let tier = pipeline.tiers[0].topic.name.as_str();
    eventually("/ready reports the missing partitions", || {
        probes.responds_with("/ready", 200, "too few partitions")
            && probes.responds_with("/ready", 200, "hint: redrive topics apply")
    });
    eventually("the log reports the missing partitions", || {
        log_text().contains(tier) && log_text().contains("redrive topics apply")
    });
    eventually("the blocked time is counted", || {
        let metrics = probes
            .ask("/metrics")
            .map(|response| response.text)
            .unwrap_or_default();
        let blocked = metrics
            .lines()
            .find(|line| line.contains("by=\"partitions\""));
        blocked.is_some_and(|line| !line.ends_with(" 0"))
    });
}

#[test]
fn a_source_that_grows_while_running_blocks_only_the_new_partition() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = draft(kafka, &probes);
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    let (process, log) = Binary::run_captured(&draft.text(kafka), 0);
    write(kafka, pipeline, 0, 0..10);
    write(kafka, pipeline, 1, 10..20);
    eventually("the first records are handled", || {
        outputs(kafka, pipeline).len() == 20
    });

    kafka.grow(pipeline.source.as_str(), 3);
    write(kafka, pipeline, 2, 1_000..1_020);
    wait_for_report(&probes, pipeline, || log.contents());
    for round in 0..3_usize {
        write(kafka, pipeline, 0, 20 + round * 20..30 + round * 20);
        write(kafka, pipeline, 1, 30 + round * 20..40 + round * 20);
        eventually("the other partitions continue", || {
            outputs(kafka, pipeline).len() == 40 + round * 20
        });
    }
    assert_eq!(
        outputs(kafka, pipeline),
        (0..80).collect::<Vec<_>>(),
        "the new partition waits"
    );

    draft.apply(kafka);
    eventually("the new partition is handled", || {
        outputs(kafka, pipeline).len() >= 100
    });
    assert!(
        probes.are_healthy() && !probes.responds_with("/ready", 200, "partitions"),
        "no task is blocked"
    );
    assert_eq!(process.end().code(), Some(0), "{}", log.contents());
    assert_eq!(
        outputs(kafka, pipeline),
        (0..80).chain(1_000..1_020).collect::<Vec<_>>()
    );
}

#[test]
fn a_process_starts_on_a_grown_source_and_handles_the_old_partitions_until_apply() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = draft(kafka, &probes);
    let topology = draft.create(kafka);
    let pipeline = topology.pipelines.first().unwrap();
    write(kafka, pipeline, 0, 0..10);
    kafka.grow(pipeline.source.as_str(), 3);
    write(kafka, pipeline, 2, 1_000..1_020);
    let planned = draft.topics("plan", kafka);
    assert_eq!(
        planned.status.code(),
        Some(1),
        "there is something to apply: {planned:?}"
    );

    for round in 1..=2_usize {
        let (process, log) = Binary::run_captured(&draft.text(kafka), 0);
        wait_for_report(&probes, pipeline, || log.contents());
        write(kafka, pipeline, 1, round * 10..round * 10 + 10);
        eventually("the other partitions continue", || {
            outputs(kafka, pipeline).len() == round * 10 + 10
        });
        assert_eq!(process.end().code(), Some(0), "{}", log.contents());
    }
    draft.apply(kafka);
    let process = Binary::run(&draft.text(kafka), 0);
    eventually("all records are handled", || {
        outputs(kafka, pipeline).len() >= 50
    });
    assert!(
        !probes.responds_with("/ready", 200, "partitions"),
        "no task is blocked"
    );
    assert_eq!(process.end().code(), Some(0));
    assert_eq!(
        outputs(kafka, pipeline),
        (0..30).chain(1_000..1_020).collect::<Vec<_>>()
    );
}
