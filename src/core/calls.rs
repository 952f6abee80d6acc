//! Counts of successful and failed handler calls, for logs and status.

use std::collections::BTreeMap;

use crate::core::class::{Class, Reason, ReasonName};

/// Handlers choose reasons freely, so the number of kinds needs a bound.
const MAX_KINDS: usize = 64;

/// The reason under which kinds beyond [`MAX_KINDS`] are counted.
const OTHER: ReasonName = ReasonName::from_static("other");

/// What failures are grouped by. Holds no free text of a handler.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FailureKind {
    pub(crate) class: Class,
    pub(crate) reason: Reason,
    /// The HTTP status, if there was a response.
    pub(crate) status: Option<u16>,
}

/// The failures of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    /// The detail of the first one, masked.
    pub(crate) detail: String,
}

/// How calls ended during one period. Records that become dead letters without a call count as failures too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallCounts {
    pub(crate) succeeded: u64,
    pub(crate) failed: BTreeMap<FailureKind, Failures>,
}

impl CallCounts {
    pub(crate) fn add_failure(&mut self, mut kind: FailureKind, detail: &str) {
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
            })
            .count += 1;
    }
}
