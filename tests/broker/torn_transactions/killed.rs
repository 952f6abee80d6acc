//! A transaction tears and its worker is killed. The next owner blocks the task until an operator
//! runs `redrive repair`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};

use super::outdated_coordinator::{Offsets, OutdatedCoordinator, Part, Response};
use super::{Scene, WORKER, values};
use crate::binary::{Binary, CapturedLog};
use crate::failover::run_command;
use crate::fixture::{Plan, TestPipeline};
use crate::probe::Probes;
use crate::process::eventually;
use crate::proxy::Intercepting;

const LATEST: &str = "guard = 'latest'\nversion.header = 'rev'";
const TORN: &str = "is torn";

struct Incident {
    coordinator: Intercepting<OutdatedCoordinator>,
    scene: Scene,
    probes: Probes,
}

impl Incident {
    fn new(partitions: i32, order: &str) -> Self {
        Self::with(partitions, order, OutdatedCoordinator::default())
    }

    fn with(partitions: i32, order: &str, coordinator: OutdatedCoordinator) -> Self {
        let probes = Probes::on_free_port();
        let scene = Scene::new(partitions, |draft| {
            draft
                .tiers(&["300ms"])
                .order(order)
                // Larger transactions have more kinds of records.
                .workers("commit-interval", "'500ms'")
                .listen(probes.address())
        });
        Self {
            coordinator: scene.intercept(WORKER, coordinator),
            scene,
            probes,
        }
    }

    const fn test(&self) -> &TestPipeline {
        &self.scene.test
    }

    fn output(&self) -> String {
        self.test().output().to_owned()
    }

    fn state(&self) -> String {
        self.test().pipeline.state.name.to_string()
    }

    /// Starts a process, and waits until it has committed this many batches of records.
    fn start(&self, batches: usize) -> Binary {
        let process = self.test().run(0);
        for _ in 0..batches {
            self.scene.send_distinct();
            self.test().await_outputs(self.test().sent());
        }
        process
    }

    fn tear_and_kill(&self, process: Binary, offsets: Offsets, parts: Vec<Part>, send: impl Fn()) {
        self.coordinator.lock().tear(offsets, parts, Response::None);
        self.scene
            .load_until(|| self.coordinator.lock().has_torn(), send);
        process.kill();
    }

    /// Starts a process, and waits until it logs a torn transaction.
    fn restart_blocked(&self) -> (Binary, CapturedLog) {
        let (process, log) = self.test().run_captured(0);
        eventually("the log reports the tear", || self.reports(&log.contents()));
        (process, log)
    }

    fn reports(&self, text: &str) -> bool {
        let command = format!("redrive repair {}", self.test().pipeline.name);
        text.contains(TORN) && text.contains(&command) && !self.ranges(text).is_empty()
    }

    /// The partition and the offsets of each `SOURCE/PARTITION/FROM-TO`.
    fn ranges(&self, text: &str) -> Vec<(i32, RangeInclusive<i64>)> {
        let prefix = format!("{}/", self.test().source());
        let parse = |after: &str| {
            let (partition, offsets) = after.split_once('/')?;
            let (from, rest) = offsets.split_once('-')?;
            let to = rest.split(|next: char| !next.is_ascii_digit()).next()?;
            Some((
                partition.parse().ok()?,
                from.parse().ok()?..=to.parse().ok()?,
            ))
        };
        text.split(&prefix).skip(1).filter_map(parse).collect()
    }

    /// Whether some outputs are aborted, and the text has a range for each of their records.
    fn names_every_aborted_output(&self, text: &str) -> bool {
        let test = self.test();
        let written = values(&test.kafka.read_uncommitted(test.output()));
        let aborted = &written - &values(&test.outputs());
        let ranges = self.ranges(text);
        let mut records = test.kafka.read(test.source());
        records.retain(|record| aborted.contains(record.value.as_ref().unwrap()));
        !records.is_empty()
            && records.iter().all(|record| {
                ranges.iter().any(|(partition, offsets)| {
                    *partition == record.partition && offsets.contains(&record.offset)
                })
            })
    }

    /// Runs `redrive repair` and returns its output. The exit code is ignored, because a request
    /// also applies after the command has stopped waiting for the response.
    fn repair(&self, arguments: &str) -> String {
        let line = format!("repair {} {arguments}", self.test().pipeline.name);
        run_command(&self.test().text, &line, None).1
    }

    /// Repairs the tasks, and waits until every record, including new ones, has an output.
    fn repair_and_close(&self, process: Binary) {
        let test = self.test();
        println!("{}", self.repair("--ticket OPS-1 --yes"));
        self.scene.send_distinct();
        eventually("every record has an output", || {
            values(&test.outputs()).len() == test.sent()
        });
        test.drain();
        eventually("/ready no longer reports the tear", || {
            self.probes.are_healthy() && !self.probes.responds_with("/ready", 200, TORN)
        });
        assert_eq!(process.end().code(), Some(0));
        assert!(test.dead_letters().is_empty());
    }

    /// Tears a transaction of records that succeed. Only its records may be handled again.
    fn assert_blocked_until_repaired(&self, batches: usize, offsets: Offsets, parts: Vec<Part>) {
        let test = self.test();
        let process = self.start(batches);
        let earlier = values(&test.outputs());
        self.tear_and_kill(process, offsets, parts, || self.scene.send_distinct());

        let (process, log) = self.restart_blocked();
        eventually("the log names the records", || {
            self.names_every_aborted_output(&log.contents())
        });
        self.repair_and_close(process);

        let mut outputs = test.outputs();
        outputs.retain(|output| earlier.contains(output.value.as_ref().unwrap()));
        assert_eq!(
            outputs.len(),
            earlier.len(),
            "the outputs of earlier commits"
        );
    }
}

#[test]
fn an_aborted_output_blocks_its_task_until_the_repair() {
    let incident = Incident::new(2, "");
    let parts = vec![Part::Split(incident.output())];
    incident.assert_blocked_until_repaired(1, Offsets::Committed, parts);
}

mod full {
    use super::*;

    #[test]
    fn the_block_is_reported_and_outlasts_restarts_and_a_dry_run() {
        let incident = Incident::new(1, "");
        let test = incident.test();
        let parts = vec![Part::Opposite(incident.output())];
        let send = || incident.scene.send_distinct();
        incident.tear_and_kill(incident.start(1), Offsets::Committed, parts, send);
        let outputs = test.outputs();
        let calls = test.handler().calls();
        send();

        let (process, _) = incident.restart_blocked();
        let is_named =
            |text: &str| incident.reports(text) && incident.names_every_aborted_output(text);
        eventually("/ready reports the tear", || {
            let response = incident.probes.ask("/ready");
            response.is_some_and(|response| is_named(&response.text))
        });
        eventually("`status` reports the tear", || {
            is_named(&run_command(&test.text, "status", None).1)
        });
        eventually("the dry run names the records", || {
            incident.names_every_aborted_output(&incident.repair(""))
        });
        assert_eq!(process.end().code(), Some(0));
        incident.restart_blocked().0.kill();
        let (process, log) = incident.restart_blocked();

        assert!(is_named(&log.contents()));
        assert_eq!(test.outputs(), outputs);
        // Calls of the killed process can still have arrived, but none for the records after the kill.
        assert!(test.handler().calls() < calls + 20);
        incident.repair_and_close(process);
        assert_eq!(test.outputs().len(), test.sent());
    }

    #[test]
    fn a_repair_far_behind_the_aborted_records_is_found() {
        let incident = Incident::new(1, "");
        let (kafka, output) = (incident.test().kafka, &incident.output());
        let parts = vec![Part::Opposite(incident.output())];
        let send = || incident.scene.send_distinct();
        incident.tear_and_kill(incident.start(1), Offsets::Committed, parts, send);
        assert_eq!(incident.restart_blocked().0.end().code(), Some(0));
        let mut aborted = kafka.read_uncommitted(output);
        let committed = kafka.read(output);
        aborted.retain(|record| !committed.contains(record));
        let partitions: BTreeSet<_> = aborted.iter().map(|record| record.partition).collect();
        for partition in partitions {
            kafka.produce(output, Some(partition), &vec![(None, None); 100_001]);
        }
        eventually("the tear is found", || {
            incident.repair("").contains("would handle")
        });

        for record in &aborted {
            let id = record.text("redrive-event-id");
            let headers = OwnedHeaders::new().insert(Header {
                key: "redrive-event-id",
                value: Some(&id),
            });
            let copy = (record.key.as_deref(), record.value.as_deref(), headers);
            kafka.produce_with_headers(output, Some(record.partition), [copy]);
        }

        let line = format!("repair {}", incident.test().pipeline.name);
        let (code, report) = run_command(&incident.test().text, &line, None);
        assert_eq!(code, Some(0), "{report}");
        assert!(!report.contains("would handle"), "{report}");
    }

    #[test]
    fn topics_grow_refuses_to_move_the_keys_of_a_torn_task() {
        let incident = Incident::new(1, LATEST);
        let test = incident.test();
        let parts = vec![
            Part::Opposite(incident.output()),
            Part::Same(incident.state()),
        ];
        let send = || incident.scene.send_distinct();
        incident.tear_and_kill(incident.start(1), Offsets::Committed, parts, send);
        assert_eq!(incident.restart_blocked().0.end().code(), Some(0));
        test.kafka.grow(test.source(), 2);

        let grow = || {
            run_command(
                &test.text,
                "topics grow --settle 0s --partitioner java",
                None,
            )
        };
        eventually("the command refuses", || {
            grow().1.contains("is torn; run `redrive repair")
        });

        incident.repair("--ticket OPS-1 --yes");
        assert!(!grow().1.contains(TORN));
    }

    /// After three slow commits, a worker sends its offsets before it knows where its outputs are.
    #[test]
    fn an_aborted_output_is_detected_with_distant_brokers() {
        let coordinator = OutdatedCoordinator::distant(Duration::from_millis(50));
        let incident = Incident::with(2, "", coordinator);
        let parts = vec![Part::Split(incident.output())];
        incident.assert_blocked_until_repaired(4, Offsets::Committed, parts);
    }

    #[test]
    fn under_a_guard_a_committed_version_does_not_drop_the_record_whose_output_aborted() {
        let incident = Incident::new(2, LATEST);
        let parts = vec![Part::Split(incident.output()), Part::Same(incident.state())];
        incident.assert_blocked_until_repaired(1, Offsets::Committed, parts);
    }

    #[test]
    fn under_a_guard_versions_that_committed_alone_block_their_tasks_until_the_repair() {
        let incident = Incident::new(2, LATEST);
        let parts = vec![
            Part::Same(incident.output()),
            Part::Opposite(incident.state()),
        ];
        incident.assert_blocked_until_repaired(1, Offsets::Aborted, parts);
    }

    fn assert_parked_records_get_outputs(offsets: Offsets, parts: impl Fn(&Incident) -> Vec<Part>) {
        let incident = Incident::new(1, "while-retrying = 'park'");
        let plan = |number| match Plan::mixed(number) {
            Plan::Succeeds => Plan::Succeeds,
            Plan::FailsOnce | Plan::FailsForEver => Plan::FailsOnce,
        };
        let send = || incident.test().send(120, plan);
        incident.tear_and_kill(incident.start(1), offsets, parts(&incident), send);

        let (process, _log) = incident.restart_blocked();

        incident.repair_and_close(process);
    }

    #[test]
    fn under_park_a_retry_copy_that_committed_with_the_offsets_loses_no_record() {
        assert_parked_records_get_outputs(Offsets::Committed, |incident| {
            vec![
                Part::Same(incident.test().tier(0).to_owned()),
                Part::Same(incident.state()),
                Part::Opposite(incident.output()),
            ]
        });
    }

    #[test]
    fn under_park_a_retry_copy_that_committed_without_the_offsets_loses_no_record() {
        assert_parked_records_get_outputs(Offsets::Aborted, |incident| {
            vec![
                Part::Opposite(incident.test().tier(0).to_owned()),
                Part::Opposite(incident.state()),
                Part::Same(incident.output()),
            ]
        });
    }

    #[test]
    fn under_park_an_aborted_retry_copy_loses_no_record() {
        assert_parked_records_get_outputs(Offsets::Committed, |incident| {
            vec![
                Part::Opposite(incident.test().tier(0).to_owned()),
                Part::Same(incident.state()),
            ]
        });
    }

    #[test]
    fn under_park_aborted_state_loses_no_record() {
        assert_parked_records_get_outputs(Offsets::Committed, |incident| {
            vec![
                Part::Same(incident.test().tier(0).to_owned()),
                Part::Opposite(incident.state()),
            ]
        });
    }

    #[test]
    fn a_kill_during_a_commit_that_does_not_tear_blocks_nothing() {
        let incident = Incident::new(2, LATEST);
        let test = incident.test();
        for offsets in [Offsets::Committed, Offsets::Aborted] {
            let parts = vec![Part::Same(incident.output()), Part::Same(incident.state())];
            let send = || incident.scene.send_distinct();
            incident.tear_and_kill(incident.start(1), offsets, parts, send);
        }

        let (process, log) = test.run_captured(0);
        incident.scene.send_distinct();

        test.drain();
        test.close([process]);
        assert!(!log.contents().contains("torn"));
    }
}
