//! Counts of successful and failed handler calls, for logs and status.

use std::collections::{BTreeMap, BTreeSet};

use crate::failure::outcome::Failure;
use crate::record::class::{Class, Reason, ReasonName};
use crate::record::envelope::LastFailure;
use crate::record::position::{Origin, Partition};
use crate::worker::data_warning::{DataWarningKind, DataWarnings};
use crate::worker::party::PartyCounts;

/// Handlers choose reasons freely, so the number of kinds needs a bound.
const MAX_KINDS: usize = 64;

/// The reason under which kinds beyond [`MAX_KINDS`] are counted.
const OTHER: ReasonName = ReasonName::from_static("other");

/// What failures are grouped by. Holds no free text of a handler.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureKind {
    pub class: Class,
    pub reason: Reason,
    /// The HTTP status, if there was a response.
    pub status: Option<u16>,
}

impl FailureKind {
    /// `call` is what the handler has returned, if it was called.
    pub fn of(last: &LastFailure, call: Option<&Failure>) -> Self {
        let status = call.and_then(|call| call.cause.http_status());
        Self {
            class: last.class,
            reason: last.reason.clone(),
            status,
        }
    }
}

/// The [server](Failure::server) of a failed HTTP verify call.
pub const VERIFY_URL: &str = "verify.url";

/// The [server](Failure::server) of a failed poll.
pub const POLL_URL: &str = "the job's `Location`";

/// The failures of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failures {
    pub count: u64,
    /// The detail of the first one, masked.
    pub detail: String,
    /// The record of the first one. `None` if the failure is not a record's, such as a missing token.
    pub origin: Option<Origin>,
    /// The [server](Failure::server) of the first one.
    pub server: Option<Box<str>>,
}

/// How calls ended during one period. Records that become dead letters without a call count as
/// failures too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    pub succeeded: u64,
    pub failed: BTreeMap<FailureKind, Failures>,
    /// Batches that failed as a whole, and were sent again in halves.
    pub splits: u64,
    pub equal_ids: EqualIds,
    /// Polls that found their job running. They are not in `succeeded`.
    pub running_polls: u64,
    /// The polls among `failed`.
    pub failed_polls: u64,
    /// The records among `failed` that became dead letters without a call.
    pub uncalled: u64,
    /// Without polls.
    pub parties: PartyCounts,
    /// Why records of these tasks [wait for another topology](crate::failure::unsettled).
    pub unsettled: BTreeMap<Partition, BTreeSet<String>>,
}

/// The source records that had the content id of another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EqualIds {
    pub count: u64,
    /// The first two records with the same id.
    pub example: Option<[Origin; 2]>,
}

impl EqualIds {
    /// Raises the data warning if there are any.
    pub fn warn(&self, warnings: &DataWarnings) {
        let Some([first, second]) = &self.example else {
            return;
        };
        warnings.raise(DataWarningKind::EqualIds, (), || {
            (
                format!(
                    "the records `{first}` and `{second}` have the same content and timestamp, so they share an \
                     idempotency key and a handler that deduplicates applies only one"
                ),
                "if they are separate operations, set `identity.operation-id`, or have the producer add a header \
                 that tells them apart; duplicates from a producer's retry or a restart of a mirror are harmless"
                    .to_owned(),
            )
        });
    }
}

impl CallCounts {
    /// Notes why a record waits for another topology.
    pub fn add_unsettled(&mut self, task: Partition, why: String) {
        let reasons = self.unsettled.entry(task).or_default();
        if reasons.len() < MAX_KINDS {
            reasons.insert(why);
        }
    }

    /// Counts a failure. `origin` is that of its record, if it is a failure of one.
    pub fn add_failure(
        &mut self,
        mut kind: FailureKind,
        detail: &str,
        origin: Option<&Origin>,
        server: Option<&str>,
    ) {
        if self.failed.len() >= MAX_KINDS && !self.failed.contains_key(&kind) {
            kind = FailureKind {
                class: kind.class,
                reason: Reason::Named(OTHER),
                status: None,
            };
        }
        self.failed
            .entry(kind)
            .or_insert_with(|| Failures {
                count: 0,
                detail: detail.to_owned(),
                origin: origin.cloned(),
                server: server.map(Box::from),
            })
            .count += 1;
    }
}
