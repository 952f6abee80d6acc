//! Kafka's tools change the group's offsets while the pipeline is stopped.

use axum::http::StatusCode;

use crate::fixture::{TestPipeline, serve};
use crate::handler::text_response;
use crate::handler_data::rewind;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

#[test]
fn an_offset_that_is_written_back_after_a_kill_repeats_no_finished_record() {
    let handler = serve(|_, value| text_response(StatusCode::OK, value));
    handler.hold_only("slow");
    let draft = TopologyBuilder::new(Kafka::shared(), 1).http(&handler.url);
    let test = TestPipeline::of(&draft).served_by(handler);
    test.send_words(5, |_| "before");
    test.produce([("slow", "slow")]);
    test.send_words(50, |_| "after");
    let process = test.run(0);
    test.await_outputs(55);
    process.kill();
    test.expire(0);

    rewind(test.kafka, &test.pipeline, 5);

    let process = test.run(0);
    test.handler().release();
    test.drain();
    assert_eq!(test.close([process]).output, 56);
}

mod full {
    use std::time::Duration;

    use rdkafka::consumer::{CommitMode, Consumer};
    use rdkafka::{Offset, TopicPartitionList};
    use redrive_core::record::position::{InitialPartitionCount, Offset as Position};
    use redrive_core::state::{LanePosition, PositionAccuracy, position_key};
    use redrive_core::time::Timestamp;

    use super::*;
    use crate::control::redrive;
    use crate::out_of_order::committed;
    use crate::process::eventually;
    use crate::tenants::await_report;

    /// A stopped pipeline that has handled ten records.
    fn stopped() -> TestPipeline {
        let test = TestPipeline::of(&TopologyBuilder::new(Kafka::shared(), 1));
        test.send_words(10, |_| "early");
        let process = test.run(0);
        test.drain();
        assert_eq!(process.end().code(), Some(0));
        test
    }

    #[test]
    fn an_offset_past_the_end_blocks_its_task_until_it_is_corrected() {
        let test = stopped();
        rewind(test.kafka, &test.pipeline, 30);
        let process = test.run(0);
        eventually("the offset has its note", || {
            committed(&test).1.contains("past-end=10")
        });
        test.send_words(25, |_| "late");
        assert_eq!(process.end().code(), Some(0));
        assert_is_unknown(&test, 20);

        let (process, log) = test.run_captured(0);
        eventually("the next owner names the remedy", || {
            log.contents().contains("reset the offset to 10")
        });
        assert_eq!(process.end().code(), Some(0));
        assert_eq!(test.outputs().len(), 10);

        rewind(test.kafka, &test.pipeline, 10);
        let process = test.run(0);
        test.drain();
        assert_eq!(test.close([process]).output, 35);
    }

    #[test]
    fn a_truncated_replay_topic_that_has_grown_again_is_read_from_the_correction() {
        let test = stopped();
        let replay = &test.pipeline.replay.name;
        let group = test.kafka.group_client(&test.pipeline.group);
        let set_offset = |offset| {
            let mut offsets = TopicPartitionList::new();
            offsets
                .add_partition_offset(replay.as_str(), 0, Offset::Offset(offset))
                .unwrap();
            eventually("the offset is set", || {
                group.commit(&offsets, CommitMode::Sync).is_ok()
            });
        };
        // The task had read five records, which the topic has lost.
        let checkpoint = LanePosition {
            offset: Position(5),
            standing: PositionAccuracy::Exact,
            at: Timestamp::from_millis(1_700_000_000_000),
            founding: InitialPartitionCount(1),
            topic: replay.clone(),
            id: None,
        };
        let key = position_key("replay");
        let value = checkpoint.to_bytes();
        let state = test.pipeline.state.name.as_str();
        test.kafka
            .produce(state, Some(0), &[(Some(&key[..]), Some(&value[..]))]);
        set_offset(5);
        let process = test.run(0);
        eventually("another lane has the note", || {
            let mut others = TopicPartitionList::new();
            for lane in test.pipeline.policy.topic_lanes() {
                others.add_partition(test.pipeline.topic_of(lane).as_str(), 0);
            }
            let found = group.committed_offsets(others, Duration::from_secs(30));
            found.is_ok_and(|found| {
                let offsets = found.elements();
                offsets
                    .iter()
                    .any(|offset| offset.metadata().contains("cut=replay@"))
            })
        });
        assert_eq!(process.end().code(), Some(0));

        // Without redrive's headers, each of them becomes a dead letter.
        let records = [(None, Some(b"new".as_slice())); 8];
        test.kafka.produce(replay.as_str(), Some(0), &records);
        set_offset(0);

        let _process = test.run(0);
        eventually("all are read", || test.dead_letters().len() == 8);
    }

    /// `trace` must not take a record for handled only because the group's offset is past it.
    fn assert_is_unknown(test: &TestPipeline, offset: i64) {
        let origin = format!("{}/0/{offset}", test.source());
        let (_, trace, _) = redrive(&test.text, &["trace", &origin]);
        assert!(trace.contains("verdict: unknown"), "{trace}");
    }

    #[test]
    fn trace_does_not_apply_the_offsets_of_an_earlier_source_to_a_recreated_one() {
        let test = stopped();
        test.kafka.delete(test.source());
        test.kafka.create(test.source(), 1, &[]);
        let records = [(None, Some(b"new".as_slice())); 12];
        test.kafka.produce(test.source(), Some(0), &records);
        assert_is_unknown(&test, 3);
    }

    #[test]
    fn a_skip_is_counted_and_blocks_nothing() {
        let test = stopped();
        test.send_words(20, |_| "late");
        rewind(test.kafka, &test.pipeline, 25);
        assert_is_unknown(&test, 20);

        let (process, log) = test.run_captured(0);

        test.await_outputs(15);
        await_report(&test, "the skip is shown", |lag| {
            lag["losses"][0]["records"] == 15
        });
        assert_eq!(process.end().code(), Some(0));
        let log = log.contents();
        assert!(log.contains("past unread records"), "{log}");
    }
}
