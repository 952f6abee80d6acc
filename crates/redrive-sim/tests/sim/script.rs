//! A hand-written handler in place of the seeded one. Its Kafka is always prompt, so that a scenario
//! can measure latencies.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use redrive_core::failure::outcome::Outcome;
use redrive_core::worker::batch::{BatchId, BatchResult, OutcomeScope};
use redrive_core::worker::event::{Delivery, Write};
use redrive_engine::{Output, Router};

use super::lineage::RecordOrigin;
use super::source;
use super::world::{WorkerStep, World};

/// The longest wait for Kafka or for the group.
const LONGEST_DELAY: u64 = 3;

pub(crate) trait Script {
    /// A call starts, with one record or a batch.
    fn respond(&mut self, records: &[Delivery], now: Duration) -> Response;

    /// A call that began at `started` ends. The response may still change.
    fn finish(&mut self, _records: &[Delivery], _response: &mut Response, _started: Duration) {}

    /// Sees every output of every engine.
    fn observe(&mut self, output: &Output);

    fn routing(&self) -> Option<(usize, Router)> {
        None
    }

    /// Whether the brokers reject a write.
    fn is_refused(&self, _write: &Write) -> bool {
        false
    }
}

pub(crate) type SharedScript = Rc<RefCell<dyn Script>>;

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) takes: Duration,
    /// One for each record. The world adds the outputs of a success.
    pub(crate) outcomes: Vec<Outcome>,
    pub(crate) scope: OutcomeScope,
}

/// A call in flight.
#[derive(Debug)]
pub(crate) struct ScriptedCall {
    batch: Option<BatchId>,
    records: Vec<Delivery>,
    response: Response,
}

impl World {
    /// A wait for Kafka or for the group, between these many milliseconds unless there is a script.
    pub(crate) fn delay(&mut self, low: u64, high: u64) -> Duration {
        match self.script {
            Some(_) => self.random.millis(0, high.min(LONGEST_DELAY)),
            None => self.random.millis(low, high),
        }
    }

    /// Shows an output to the script. Returns it, unless it is a call that the script has taken.
    pub(crate) fn offer_to_script(&mut self, slot: usize, output: Output) -> Option<Output> {
        let Some(script) = self.script.clone() else {
            return Some(output);
        };
        script.borrow_mut().observe(&output);
        let (batch, records) = match output {
            Output::Handle(record) => (None, vec![record]),
            Output::Batch(batch) => (Some(batch.id), batch.deliveries),
            other => return Some(other),
        };
        let mut response = script.borrow_mut().respond(&records, self.now);
        for (record, outcome) in records.iter().zip(&mut response.outcomes) {
            if let Outcome::Done(_) = outcome {
                let root = RecordOrigin::of(&record.envelope);
                *outcome = source::done(&self.plan, root, record);
            }
            let survives = self.begin_execution(slot, record, outcome);
            assert!(survives, "a script has no poison pills");
        }
        let takes = response.takes;
        let call = ScriptedCall {
            batch,
            records,
            response,
        };
        self.worker_after(slot, takes, WorkerStep::ScriptedCallEnds(Box::new(call)));
        None
    }

    pub(crate) fn scripted_call_ends(&mut self, slot: usize, mut call: ScriptedCall) {
        let script = self.script.as_ref().expect("it took the call");
        let started = self.now - call.response.takes;
        script
            .borrow_mut()
            .finish(&call.records, &mut call.response, started);
        let ids = call.records.iter().map(|record| record.id);
        let mut outcomes: Vec<_> = ids.zip(call.response.outcomes).collect();
        let Some(id) = call.batch else {
            let (id, outcome) = outcomes.remove(0);
            return self.handler_ends(slot, id, outcome);
        };
        let result = BatchResult {
            id,
            excluded: Vec::new(),
            outcomes,
            scope: call.response.scope,
        };
        self.batch_ends(slot, result);
    }
}
