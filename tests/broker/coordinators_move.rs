//! The group and transaction coordinators move to other nodes under load. No record is lost or
//! duplicated.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use tokio::runtime::Runtime;

use crate::chaos::Mode;
use crate::chaos::Subject;
use crate::chaos::books::AuditResult;
use crate::chaos::fates::Fates;
use crate::chaos::fleet::Fleet;
use crate::chaos::load::{self, Sender};
use crate::chaos::stage::RoundPipeline;
use crate::cluster::{Cluster, wait};
use crate::handler::HttpHandler;
use crate::leaders::{OFFSETS, TRANSACTIONS, end, leader, move_leader, partition_of};
use crate::size;

const PROCESSES: usize = 2;
/// More records than can be in flight, so that some of them start after a coordinator has moved.
const FATES: usize = 1_500;

/// A load of records and the redrive processes that handle it.
struct Flow<'a> {
    cluster: &'a Cluster,
    sender: Sender<'a>,
    fates: Fates,
    fleet: Fleet,
}

impl Flow<'_> {
    /// Keeps sending until `further` more records have a fate and the condition holds.
    fn run_until(
        &mut self,
        further: usize,
        what: &str,
        mut is: impl FnMut(&Cluster) -> Result<bool>,
    ) -> Result<()> {
        let goal = self.fates.seen() + further;
        wait(what, || {
            self.fleet.tick()?;
            self.sender.send(self.fates.seen().max(goal) + further)?;
            self.fates.count(Duration::from_millis(100))?;
            Ok(self.fates.seen() >= goal && is(self.cluster)?)
        })
    }

    fn process_more(&mut self) -> Result<()> {
        self.run_until(FATES, "more records are processed", |_| Ok(true))
    }

    /// Moves the coordinator of a group id or transactional id under load, and waits until the new
    /// coordinator is used.
    fn move_coordinator(&mut self, topic: &str, name: &str) -> Result<()> {
        let partition = partition_of(self.cluster, topic, name)?;
        let asked = format!("the coordinator of `{name}` is in use");
        self.run_until(FATES, &asked, |cluster| {
            Ok(end(cluster, topic, partition)? > 0)
        })?;
        let (from, to) = move_leader(self.cluster, topic, partition)?;
        println!("{topic}/{partition} of {name}: from {from:?} to {to:?}");
        // Wait for a write by the new coordinator, because a busy process may have had no task for
        // a while.
        let moved = end(self.cluster, topic, partition)?;
        let followed = format!("{to:?} is used as the coordinator of `{name}`");
        self.run_until(FATES, &followed, |cluster| {
            Ok(end(cluster, topic, partition)? > moved)
        })
    }
}

#[test]
fn no_record_is_lost_or_duplicated_when_coordinators_move_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path().join("kafka")).unwrap();
    let runtime = Runtime::new().unwrap();
    let handler = runtime
        .block_on(HttpHandler::start("/work", load::answer))
        .unwrap();
    let redrive = Path::new(env!("CARGO_BIN_EXE_redrive"));
    let stage = RoundPipeline::set(
        "moved",
        Mode::InOrder,
        cluster.bootstrap(),
        cluster.bootstrap(),
        &handler.url,
        redrive,
        &runtime,
    )
    .unwrap();
    let program = Subject::Redrive
        .program(&stage, redrive, &handler.url)
        .unwrap();
    let mut flow = Flow {
        cluster: &cluster,
        sender: Sender::to(&stage).unwrap(),
        fates: Fates::of(&stage).unwrap(),
        fleet: Fleet::start(program, PROCESSES, folder.path()).unwrap(),
    };
    flow.process_more().unwrap();
    let group = stage.pipeline.group.clone();
    for _ in 0..size::repetitions() {
        for _ in 0..size::either(1, 2) {
            flow.move_coordinator(OFFSETS, &group).unwrap();
            for slot in 0..2 {
                flow.move_coordinator(TRANSACTIONS, &format!("soak.moved.0.0.{slot}"))
                    .unwrap();
            }
        }
        for (topic, name) in [
            (OFFSETS, group.as_str()),
            (TRANSACTIONS, "soak.moved.1.0.0"),
        ] {
            let partition = partition_of(&cluster, topic, name).unwrap();
            let (node, _) = leader(&cluster, topic, partition).unwrap();
            println!("graceful stop of {node:?}, which leads {topic}/{partition} of {name}");
            cluster.stop(node).unwrap();
            flow.process_more().unwrap();
            cluster.restart(node).unwrap();
            flow.process_more().unwrap();
            cluster.wait_until_whole().unwrap();
        }
    }

    let Flow {
        sender,
        mut fates,
        mut fleet,
        ..
    } = flow;
    sender.finish().unwrap();
    let drained = wait("every record has its fate", || {
        fleet.tick()?;
        fates.count(Duration::from_millis(100))?;
        Ok(fates.are_complete(sender.sent()))
    });
    let unplanned = fleet.end().unwrap();
    cluster.wait_until_stable().unwrap();
    let books = AuditResult::close(&stage, &group, &handler, sender.sent(), [].into()).unwrap();
    assert!(
        books.is_clean(),
        "{drained:?}\n{}\n{:?}",
        books.text,
        books.differences
    );
    assert!(unplanned.is_empty(), "{unplanned:?}");
    drained.unwrap();
    println!(
        "{} records; {} repeated calls",
        sender.sent(),
        books.repeated
    );
}
