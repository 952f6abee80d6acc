//! The released batches.

use super::envelope::DeliveryId;
use super::event::Delivery;
use super::{each, keys};
use crate::config::batch::{self as internal, BatchId, OutcomeScope};
use crate::failure::outcome::Outcome;

/// The records of one handler call. They may belong to different tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub id: BatchId,
    pub deliveries: Vec<Delivery>,
}

twin! { struct Batch = internal::Batch { id, deliveries: each } }

/// How a batch has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchResult {
    pub id: BatchId,
    pub outcomes: Vec<(DeliveryId, Outcome)>,
    pub scope: OutcomeScope,
}

twin! { struct BatchResult = internal::BatchResult { id, outcomes: keys, scope } }
