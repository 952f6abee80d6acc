//! The released batches.

use super::envelope::DeliveryId;
use super::event::Delivery;
use super::filter::{exclusion, is_exclusion};
use super::{each, keys};
use crate::failure::outcome::Outcome;
use crate::worker::batch as internal;
use crate::worker::batch::{BatchId, OutcomeScope};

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

impl From<internal::BatchResult> for BatchResult {
    fn from(result: internal::BatchResult) -> Self {
        let internal::BatchResult {
            id,
            outcomes,
            scope,
            excluded,
        } = result;
        let excluded = excluded
            .into_iter()
            .map(|id| (id, Outcome::Failed(exclusion())));
        Self {
            id,
            outcomes: keys(excluded.chain(outcomes)),
            scope,
        }
    }
}

impl From<BatchResult> for internal::BatchResult {
    fn from(
        BatchResult {
            id,
            mut outcomes,
            scope,
        }: BatchResult,
    ) -> Self {
        let excluded = outcomes.extract_if(.., |(_, outcome)| is_exclusion(outcome));
        let excluded = excluded.map(|(id, _)| id.into()).collect();
        Self {
            id,
            outcomes: keys(outcomes),
            scope,
            excluded,
        }
    }
}
