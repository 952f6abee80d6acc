//! A network that delivers an EndTxn request late (KAFKA-17754):
//!
//! 1. The connection breaks while the request is on its way.
//! 2. The client repeats the request on a new connection, and the transaction ends.
//! 3. The next transaction of the same transactional id writes records.
//! 4. The first request arrives. If the producer's epoch is the same, it ends that transaction.

use std::net::SocketAddr;

use redrive_testkit::wire::{
    ADD_OFFSETS_TO_TXN, END_TXN, Fields, PRODUCE, Request, TXN_OFFSET_COMMIT,
};

use crate::proxy::{Interceptor, Verdict};

/// No test's group reaches this generation. The broker refuses the offsets as after a rebalance.
const WRONG_GENERATION: i32 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Late {
    /// An abort arrives between later records and their offsets.
    Abort,
    /// The same, after refused offsets have caused the abort.
    ForcedAbort,
    /// A commit arrives between later records and their offsets, which are then refused.
    Commit,
    /// A commit arrives between two Produce requests of a later transaction.
    CommitBetweenRecords,
}

#[derive(Debug)]
pub(super) struct LateEndTxn {
    late: Late,
    refuses_next_offsets: bool,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Waiting,
    Keeping {
        request: Request,
        /// Whether the open transaction of the same id has records.
        has_records: bool,
    },
    Delivered {
        error_code: i16,
    },
}

impl LateEndTxn {
    pub(super) fn new(late: Late) -> Self {
        Self {
            late,
            refuses_next_offsets: late == Late::ForcedAbort,
            step: Step::Waiting,
        }
    }

    pub(super) const fn has_happened(&self) -> bool {
        matches!(self.step, Step::Delivered { .. }) && !self.refuses_next_offsets
    }

    pub(super) const fn was_refused(&self) -> bool {
        matches!(self.step, Step::Delivered { error_code } if error_code != 0)
    }
}

impl Interceptor for LateEndTxn {
    fn on_request(&mut self, request: &mut Request, broker: SocketAddr) -> Verdict {
        if request.api == TXN_OFFSET_COMMIT && std::mem::take(&mut self.refuses_next_offsets) {
            *request = request.with_generation(WRONG_GENERATION).unwrap();
        }
        let wants_abort = matches!(self.late, Late::Abort | Late::ForcedAbort);
        let is_wanted = request.api == END_TXN && request.is_abort() == wants_abort;
        match &mut self.step {
            Step::Waiting if is_wanted => {
                self.step = Step::Keeping {
                    request: request.clone(),
                    has_records: false,
                };
                return Verdict::Disconnect;
            }
            Step::Keeping {
                request: kept,
                has_records,
            } if transactional_id(kept) == transactional_id(request) => {
                let arrives_before = match self.late {
                    Late::Abort | Late::ForcedAbort | Late::Commit => ADD_OFFSETS_TO_TXN,
                    Late::CommitBetweenRecords => PRODUCE,
                };
                if *has_records && request.api == arrives_before {
                    let response = kept.send_to(broker).unwrap();
                    // It follows the correlation id and the throttle time.
                    let error_code = Fields::of(&response[8..]).i16().unwrap();
                    self.step = Step::Delivered { error_code };
                    self.refuses_next_offsets = self.late == Late::Commit;
                } else if request.api == PRODUCE {
                    // This waits until the records are in the log. The broker ignores the repeat.
                    request.send_to(broker).unwrap();
                    *has_records = true;
                } else if request.api == END_TXN {
                    *has_records = false;
                }
            }
            Step::Waiting | Step::Keeping { .. } | Step::Delivered { .. } => {}
        }
        Verdict::Forward
    }
}

fn transactional_id(request: &Request) -> Option<&str> {
    request.transactional().map(|(id, _)| id)
}
