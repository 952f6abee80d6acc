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
    use super::*;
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
    fn a_skip_is_counted_and_blocks_nothing() {
        let test = stopped();
        test.send_words(20, |_| "late");
        rewind(test.kafka, &test.pipeline, 25);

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
