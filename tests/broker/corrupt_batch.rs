//! A corrupt record batch in a broker's log is neither delivered nor skipped.

use std::os::unix::fs::FileExt;

use crate::binary::Binary;
use crate::control::redrive;
use crate::fixture::TestPipeline;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Inverts the last but one byte of the first batch at or after `offset`. A second call repairs it.
fn flip(topic: &str, partition: i32, offset: i64) {
    let path = Kafka::shared().first_segment(topic, partition);
    let log = std::fs::read(&path).unwrap();
    let mut start = 0;
    loop {
        let base = i64::from_be_bytes(log[start..start + 8].try_into().unwrap());
        let length = u32::from_be_bytes(log[start + 8..start + 12].try_into().unwrap());
        start += 12 + usize::try_from(length).unwrap();
        if base >= offset {
            break;
        }
    }
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[!log[start - 2]], u64::try_from(start - 2).unwrap())
        .unwrap();
}

fn error_prefix(topic: &str, partition: i32) -> String {
    format!("corrupt record batch in topic `{topic}`, partition {partition}, at")
}

#[test]
fn a_corrupt_source_batch_stops_its_partition_until_it_is_repaired_or_deleted() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let payments = TestPipeline::of(&TopologyBuilder::new(kafka, 2).listen(probes.address()));
    let source = payments.pipeline.source.as_str();
    for partition in [0, 1] {
        for value in ["first", "second", "third"] {
            kafka.produce(
                source,
                Some(partition),
                &[(Some(value.as_bytes()), Some(value.as_bytes()))],
            );
        }
        flip(source, partition, 1);
    }
    let (_process, log) = Binary::run_captured(&payments.text, 0);
    for partition in [0, 1] {
        let message = format!("{} offset 1", error_prefix(source, partition));
        eventually("the corrupt batch is reported", || {
            probes.responds_with("/ready", 200, &message) && log.contents().contains(&message)
        });
    }
    eventually("the records before it are committed", || {
        payments.fates() == 2
    });

    flip(source, 0, 1);
    kafka.delete_before(source, 1, 2);
    eventually("both resume", || {
        payments.fates() == 5 && !probes.responds_with("/ready", 200, "corrupt")
    });
    let outputs = kafka.read(payments.pipeline.output().unwrap().as_str());
    assert!(
        outputs.iter().all(|output| output.key == output.value),
        "{outputs:?}"
    );
    assert_eq!(
        outputs
            .iter()
            .filter(|output| output.key.as_deref() == Some(b"second"))
            .count(),
        1
    );
}

#[test]
fn corrupt_state_stops_only_its_task_and_a_corrupt_dead_letter_fails_the_listing() {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(kafka, 2)
        .tiers(&["1m"])
        .order("while-retrying = \"park\"\n");
    let payments = TestPipeline::of(
        &draft
            .fail("dead", None, "permanent")
            .listen(probes.address()),
    );
    let source = payments.pipeline.source.as_str();
    let state = payments.pipeline.state.name.as_str();
    let send = |partition, key: &str| {
        kafka.produce(
            source,
            Some(partition),
            &[(Some(key.as_bytes()), Some(b"v"))],
        )
    };
    let process = payments.run(0);
    send(0, "dead");
    send(1, "good");
    eventually("both are processed", || payments.fates() == 2);
    // The broker itself reads the first batch to find an offset by time.
    send(0, "dead again");
    eventually("the record is processed", || payments.fates() == 3);
    assert_eq!(process.end().code(), Some(0));

    let dead_letters = payments.pipeline.dead_letter.name.as_str();
    let second = payments.dead_letters()[1].offset;
    flip(dead_letters, 0, second);
    let (code, _, stderr) = redrive(&payments.text, &["dlq", "ls"]);
    assert!(
        code != Some(0)
            && stderr.contains(dead_letters)
            && stderr.contains("batch in partition 0, at"),
        "{code:?} {stderr}"
    );
    flip(dead_letters, 0, second);

    flip(state, 0, 0);
    let _process = payments.run(0);
    send(1, "later");
    eventually("the other task works", || payments.fates() == 4);
    eventually("the corrupt batch is reported", || {
        probes.responds_with("/ready", 200, &error_prefix(state, 0))
    });
    assert!(!probes.responds_with("/ready", 200, &error_prefix(state, 1)));
    flip(state, 0, 0);
}
