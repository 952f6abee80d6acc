//! Runs one row of the table.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use redrive_core::failure::outcome::Outcome;
use redrive_core::worker::event::{Delivery, Report, Target};
use redrive_engine::{Output, Router};

use super::handler::Handler;
use super::measurement::Measurement;
use super::scenario::{Scenario, Who};
use crate::scenarios::{
    SECOND, check_end, compile, empty_plan, micros, record, run_until, source, start,
};
use crate::script::{Response, Script};
use crate::world::Step;

/// Runs until all good records have ended, or the retry schedule of the last one has.
pub(crate) fn run(scenario: Scenario) -> Measurement {
    let good = (0..scenario.records).filter(|record| !scenario.is_bad(*record));
    let until = scenario.produced_at(scenario.records) + 1_500 * SECOND;
    let good = good.count();
    measure(scenario, until, |script| script.good_ended == good)
}

/// Runs until all records have ended, or for two hours.
pub(crate) fn run_to_end(scenario: Scenario) -> Measurement {
    run_to_end_within(scenario, 7_200)
}

pub(crate) fn run_to_end_within(scenario: Scenario, seconds: u64) -> Measurement {
    measure(scenario, seconds * SECOND, |script| {
        script.ended == scenario.records
    })
}

pub(crate) fn run_for(scenario: Scenario, seconds: u64) -> Measurement {
    measure(scenario, seconds * SECOND, |_| false)
}

fn measure(scenario: Scenario, until: u64, is_done: impl Fn(&Measured) -> bool) -> Measurement {
    let policy = compile(&scenario.topology());
    let script = Rc::new(RefCell::new(Measured {
        scenario,
        handler: Handler::new(scenario, policy.handler_timeout),
        in_flight: 0,
        ended: 0,
        good_ended: 0,
        measurement: Measurement::new(scenario),
    }));
    let partitions = scenario.partitions as i32;
    let plan = empty_plan(policy, scenario.seed, scenario.workers, partitions);
    let mut world = start(
        plan,
        script.clone(),
        scenario.records,
        scenario.latency_seed,
    );
    let is_done = |_: &_| is_done(&script.borrow());
    for number in 0..scenario.records {
        let at = scenario.produced_at(number);
        let key = scenario.key(number);
        if at > until || at > micros(world.now) && !run_until(&mut world, at, is_done) {
            break;
        }
        let text = |number: usize| Some(Bytes::from(number.to_string()));
        let record = record(at, text(key), text(number), Vec::new());
        world.write_source(source(key as i32 % partitions), record);
    }
    if let Some(seconds) = scenario.killed_after {
        run_until(&mut world, seconds * SECOND, is_done);
        world.end_process(0);
        world.after(Duration::from_secs(60), Step::Start(0));
    }
    run_until(&mut world, until, is_done);
    check_end(&world);
    script.borrow_mut().measurement.ended_at = micros(world.now);
    drop(world);
    let mut script = Rc::into_inner(script).unwrap().into_inner();
    script.measurement.work = script.handler.work;
    script.measurement
}

struct Measured {
    scenario: Scenario,
    handler: Handler,
    in_flight: usize,
    /// The records that have succeeded or become dead letters.
    ended: usize,
    good_ended: usize,
    measurement: Measurement,
}

impl Script for Measured {
    fn respond(&mut self, records: &[Delivery], now: Duration) -> Response {
        let numbers = records.iter().map(|call| number_in(&call.envelope.value));
        let numbers: Vec<usize> = numbers.collect();
        for number in &numbers {
            self.measurement.first_called_at[*number].get_or_insert(micros(now));
        }
        self.in_flight += 1;
        self.measurement.most_in_flight = self.measurement.most_in_flight.max(self.in_flight);
        self.handler.call(&numbers, micros(now))
    }

    fn finish(&mut self, records: &[Delivery], response: &mut Response, started: Duration) {
        self.handler.finish(response, micros(started));
        self.in_flight -= 1;
        let mut has_success = false;
        for (record, outcome) in records.iter().zip(&response.outcomes) {
            if matches!(outcome, Outcome::Done(_)) {
                let number = number_in(&record.envelope.value);
                let at = &mut self.measurement.succeeded_at[number];
                let earlier = at.replace(micros(started + response.takes));
                assert_eq!(earlier, None, "{}", self.scenario);
                self.ended += 1;
                self.good_ended += usize::from(!self.scenario.is_bad(number));
                has_success = true;
            }
        }
        self.measurement.calls.push((micros(started), has_success));
    }

    /// No transaction is aborted.
    fn observe(&mut self, output: &Output) {
        if let Output::Report(Report::Breaker(_)) = output {
            self.measurement.breaker_reports += 1;
        }
        let Output::Transact(transaction) = output else {
            return;
        };
        for write in &transaction.writes {
            match write.target {
                Target::Tier(_) => self.measurement.retry_copies += 1,
                Target::DeadLetter => {
                    let number = number_in(&write.value);
                    self.ended += 1;
                    self.good_ended += usize::from(!self.scenario.is_bad(number));
                    self.measurement.dead_letters.push(number);
                }
                _ => {}
            }
        }
    }

    fn routing(&self) -> Option<(usize, Router)> {
        let scenario = self.scenario;
        let router: Router =
            Box::new(move |record| usize::from(scenario.is_routed(number_in(&record.value))));
        matches!(scenario.who, Who::Route | Who::RouteFor(_)).then_some((2, router))
    }
}

/// The value of a record is its number.
fn number_in(value: &Option<Bytes>) -> usize {
    let value = value.as_ref().unwrap();
    str::from_utf8(value).unwrap().parse().unwrap()
}
