//! With `sources`, neither a key nor a topic holds up the others. The real copier fills the input
//! topic, and every setting has its default.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use redrive_core::failure::outcome::{Cause, Outcome};
use redrive_core::record::position::TopicName;
use redrive_core::worker::batch::OutcomeScope;
use redrive_core::worker::event::Delivery;
use redrive_core::worker::waiting::{WaitPlace, WaitReason};
use redrive_engine::{Output, Router};

use super::{
    MS, SECOND, check_end, compile, empty_plan, latency_seed, micros, record, run_until, source,
    start,
};
use crate::plan::{Fault, WorkerFault};
use crate::script::{Response, Script};
use crate::source::failed;
use crate::swarm::sources::Sources;
use crate::world::{Faults, World};

const TASKS: i32 = 3;
const BUSY: usize = 0;
const QUIET: usize = 1;

/// A record's value says how the handler treats it.
const SUCCEEDS: &str = "succeeds";
const HANGS: &str = "hangs";
const FAILS: &str = "fails";
const IS_THROTTLED: &str = "is throttled";
const IS_FAST: &str = "is fast";
/// These two have a route to a second server.
const IS_REFUSED: &str = "other server: refuses";
const GETS_NO_RESPONSE: &str = "other server: hangs";

struct Handler {
    timeout: Duration,
    /// The delays of the records whose value is the time when they were written.
    delays: Vec<u64>,
    calls: usize,
    /// The deferred records that were read again.
    loaded: usize,
    servers: usize,
}

impl Script for Handler {
    fn respond(&mut self, records: &[Delivery], now: Duration) -> Response {
        self.calls += 1;
        let usual = Duration::from_millis(50);
        let hour = Some(Duration::from_hours(1));
        let value = records[0].envelope.value.as_ref().unwrap();
        let (outcome, takes) = match str::from_utf8(value).unwrap() {
            SUCCEEDS => (Outcome::Done(Vec::new()), usual),
            IS_FAST => (Outcome::Done(Vec::new()), Duration::from_millis(1)),
            IS_REFUSED => (failed(Cause::NotSent, None), Duration::from_millis(1)),
            HANGS | GETS_NO_RESPONSE => (failed(Cause::TimedOut, None), self.timeout),
            FAILS => (failed(Cause::status(500), None), usual),
            IS_THROTTLED => (failed(Cause::status(429), hour), usual),
            written_at => {
                let written_at: u64 = written_at.parse().unwrap();
                self.delays.push(micros(now) - written_at);
                (Outcome::Done(Vec::new()), usual)
            }
        };
        Response {
            takes,
            outcomes: vec![outcome],
            scope: OutcomeScope::Call,
        }
    }

    fn observe(&mut self, output: &Output) {
        if let Output::LoadDeferred(load) = output {
            self.loaded += load.offsets.len();
        }
    }

    fn routing(&self) -> Option<(usize, Router)> {
        let router: Router = Box::new(|record| {
            usize::from(record.value.as_ref().unwrap().starts_with(b"other server"))
        });
        Some((self.servers, router))
    }
}

struct Pipeline {
    world: World,
    handler: Rc<RefCell<Handler>>,
}

impl Pipeline {
    fn start(settings: &str) -> Self {
        Self::with_servers(settings, 1)
    }

    fn with_servers(settings: &str, servers: usize) -> Self {
        let mut policy = compile(&format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n\
             [pipeline.orders]\nsources = ['db.*']\nstart = 'earliest'\nretry.tiers = ['10m']\n\
             handler.http.url = 'http://localhost:8080'\n{settings}"
        ));
        policy.source = TopicName::new("orders");
        let handler = Rc::new(RefCell::new(Handler {
            timeout: policy.handler_timeout,
            delays: Vec::new(),
            calls: 0,
            loaded: 0,
            servers,
        }));
        let plan = empty_plan(policy, 0, 1, TASKS);
        let mut world = start(plan, handler.clone(), usize::MAX, latency_seed());
        world.sources = Some(Sources::with_topics(10, latency_seed()));
        world.faults = Faults::Over;
        let mut pipeline = Self { world, handler };
        pipeline.wait(5 * SECOND);
        pipeline
    }

    fn write(&mut self, topic: usize, key: impl ToString, value: impl ToString) {
        let key = Some(key.to_string().into());
        let value = Some(value.to_string().into());
        let record = record(micros(self.world.now), key, value, Vec::new());
        self.world.write_to_topic(topic, record, None);
    }

    fn wait(&mut self, time: u64) {
        let until = micros(self.world.now) + time;
        run_until(&mut self.world, until, |_| false);
    }

    /// Writes records of new keys, 400 ms apart. Each must reach the handler within `limit`.
    #[track_caller]
    fn assert_prompt(&mut self, topic: usize, count: usize, limit: u64) {
        for _ in 0..count {
            let now = micros(self.world.now);
            self.write(topic, format!("at {now}"), now);
            self.wait(400 * MS);
        }
        self.wait(limit);
        let delays = std::mem::take(&mut self.handler.borrow_mut().delays);
        let prompt = delays.iter().filter(|delay| **delay <= limit);
        assert_eq!(
            prompt.count(),
            count,
            "{}\n{delays:?}",
            self.world.trace.tail()
        );
        check_end(&self.world);
    }

    /// The worker must report this reason for at least these many records.
    #[track_caller]
    fn assert_waiting(&mut self, places: &[WaitPlace], reason: WaitReason, records: u64) {
        let worker = &mut self.world.slots[0];
        let now = worker.clocks(self.world.now);
        let counts = worker.machine.as_mut().unwrap().waiting(now);
        let found: u64 = places.iter().map(|place| counts.of(*place, reason)).sum();
        assert!(found >= records, "{counts:?}");
    }

    /// Includes transaction markers.
    fn input_offsets(&self) -> i64 {
        let logs = (0..TASKS).map(|task| self.world.cluster.log(source(task)));
        logs.map(|log| log.end()).sum()
    }

    fn restart(&mut self) {
        for strike in [WorkerFault::Expel, WorkerFault::Crash] {
            let strike = strike(Duration::ZERO);
            self.world.inject_fault(Fault::Now { slot: 0, strike });
        }
        self.wait(5 * SECOND);
    }
}

#[test]
fn other_keys_pass_a_hot_key_of_their_topic() {
    for (order, updates, limit) in [
        ("key", 2_500, 2),
        ("key", 22_000, 2),
        ("partition", 2_500, 10),
    ] {
        let mut pipeline = Pipeline::start(&format!("workers.commit-order = '{order}'"));
        (0..updates).for_each(|_| pipeline.write(BUSY, "hot", SUCCEEDS));
        pipeline.assert_prompt(BUSY, 20, limit * SECOND);
        pipeline.assert_waiting(&WaitPlace::ALL, WaitReason::Key, updates - 400);
    }
}

#[test]
fn a_topic_passes_an_import_under_a_rate_limit() {
    for order in ["key", "partition"] {
        let settings = format!("workers.commit-order = '{order}'\nlimits.rate = '20/s'");
        let mut pipeline = Pipeline::start(&settings);
        (0..6_000).for_each(|key| pipeline.write(BUSY, key, SUCCEEDS));
        pipeline.wait(SECOND);
        pipeline.assert_prompt(QUIET, 5, 3 * SECOND);
        pipeline.assert_waiting(&[WaitPlace::Deferred], WaitReason::Capacity, 5_500);
    }
}

#[test]
fn a_topic_passes_many_that_exceed_a_rate_limit_together() {
    let mut pipeline = Pipeline::start("limits.rate = '20/s'");
    for key in 0..300 {
        (2..10).for_each(|topic| pipeline.write(topic, key, SUCCEEDS));
        pipeline.wait(50 * MS);
    }
    pipeline.assert_prompt(QUIET, 5, 3 * SECOND);
}

#[test]
fn a_topic_whose_calls_hang_leaves_slots_to_another() {
    let mut pipeline = Pipeline::start("");
    (0..2_000).for_each(|key| pipeline.write(BUSY, key, HANGS));
    pipeline.wait(SECOND);
    pipeline.assert_prompt(QUIET, 150, 3 * SECOND);
    pipeline.assert_waiting(&[WaitPlace::Deferred], WaitReason::Outage, 1_800);
}

#[test]
fn a_backlog_with_free_keys_waits_for_capacity_although_each_key_has_several_records() {
    let mut pipeline = Pipeline::start("");
    (0..900).for_each(|index| pipeline.write(BUSY, index % 300, HANGS));
    pipeline.wait(10 * SECOND);
    pipeline.assert_waiting(&[WaitPlace::Deferred], WaitReason::Capacity, 600);
}

#[test]
fn other_keys_and_topics_pass_a_parked_key_beyond_its_limit() {
    for order in ["key", "partition"] {
        let parking = "order = { while-retrying = 'park', held-per-key = 50 }";
        let mut pipeline = Pipeline::start(&format!("workers.commit-order = '{order}'\n{parking}"));
        pipeline.write(BUSY, "parked", FAILS);
        (0..600).for_each(|_| pipeline.write(BUSY, "parked", SUCCEEDS));
        pipeline.wait(5 * SECOND);
        pipeline.assert_prompt(QUIET, 20, SECOND);
        pipeline.assert_prompt(BUSY, 20, SECOND);
        pipeline.assert_waiting(&[WaitPlace::Held], WaitReason::Predecessor, 50);
        pipeline.assert_waiting(&[WaitPlace::Deferred], WaitReason::Predecessor, 550);
    }
}

#[test]
fn the_failures_of_some_records_do_not_stop_their_topic() {
    let mut pipeline = Pipeline::start("limits.breaker = 'off'");
    (0..10).for_each(|key| pipeline.write(BUSY, key, IS_THROTTLED));
    pipeline.wait(5 * SECOND);
    pipeline.assert_prompt(BUSY, 5, SECOND);
}

#[test]
fn a_server_that_is_down_holds_up_no_record_of_another() {
    let mut pipeline = Pipeline::with_servers("", 2);
    (0..2_000).for_each(|key| pipeline.write(BUSY, key, IS_REFUSED));
    pipeline.assert_prompt(BUSY, 5, 3 * SECOND);
    pipeline.assert_prompt(QUIET, 5, SECOND);
}

#[test]
fn the_responses_of_another_server_to_another_topic_do_not_hide_an_outage() {
    for value in [IS_REFUSED, GETS_NO_RESPONSE] {
        let mut pipeline = Pipeline::with_servers("handler.http.timeout = '2s'", 2);
        (0..1_000).for_each(|key| pipeline.write(BUSY, key, value));
        for key in 0..100 {
            pipeline.write(QUIET, key, SUCCEEDS);
            pipeline.wait(50 * MS);
        }
        pipeline.assert_prompt(BUSY, 5, SECOND);
    }
}

#[test]
fn a_server_that_hangs_holds_up_the_records_of_another_for_one_timeout() {
    let mut pipeline = Pipeline::with_servers("handler.http.timeout = '5s'", 2);
    (0..1_000).for_each(|key| pipeline.write(BUSY, key, GETS_NO_RESPONSE));
    pipeline.assert_prompt(BUSY, 5, 7 * SECOND);
    pipeline.assert_prompt(BUSY, 20, SECOND);
}

#[test]
fn backlogs_are_read_once_if_the_handler_is_very_fast() {
    let mut pipeline = Pipeline::start("");
    for topic in 2..6 {
        (0..1_500).for_each(|key| pipeline.write(topic, key, IS_FAST));
    }
    pipeline.assert_prompt(QUIET, 2, SECOND);
    let handler = pipeline.handler.borrow();
    assert_eq!((handler.calls, handler.loaded), (6_002, 0));
}

mod full {
    use super::*;

    #[test]
    fn a_topic_passes_many_long_backlogs_that_are_read_once() {
        let mut pipeline = Pipeline::start("");
        for topic in 2..10 {
            (0..30_000).for_each(|key| pipeline.write(topic, key, IS_FAST));
        }
        pipeline.assert_prompt(QUIET, 15, 2_500 * MS);
        let handler = pipeline.handler.borrow();
        assert_eq!((handler.calls, handler.loaded), (240_015, 0));
    }

    #[test]
    fn an_import_stays_in_its_source_topic_across_restarts() {
        let mut pipeline = Pipeline::start("limits.rate = '20/s'");
        (0..120_000).for_each(|key| pipeline.write(BUSY, key, SUCCEEDS));
        pipeline.wait(10 * SECOND);
        let copied = pipeline.input_offsets();
        assert!(copied < 80_000, "{copied}");
        let calls = pipeline.handler.borrow().calls;
        pipeline.restart();
        pipeline.restart();
        assert_eq!(pipeline.input_offsets(), copied);
        assert!(pipeline.handler.borrow().calls > calls + 100);
        pipeline.assert_prompt(QUIET, 5, SECOND);
    }
}
