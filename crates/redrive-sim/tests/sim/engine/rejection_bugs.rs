//! Planted bugs in the handling of rejected records.

use bytes::Bytes;
use redrive_core::record::{Header, HeaderName};
use redrive_core::worker::event::{
    AbortCause, RecordDefect, Suspects, Transaction, TransactionResult, Write,
};

use super::super::lineage;
use super::super::planted_bugs::Bug;

/// Blames the wrong record.
pub(super) fn accuse(bug: Bug, result: &mut TransactionResult, open: &Transaction) {
    let TransactionResult::Aborted(cause) = result else {
        return;
    };
    match (bug, &mut *cause) {
        (Bug::GroupErrorAccuses, AbortCause::Transient { detail }) => {
            if let Some(first) = open.writes.first() {
                *cause = AbortCause::Refused {
                    target: first.target,
                    partition: first.partition,
                    defect: RecordDefect::TooLarge,
                    suspects: Suspects::Each(vec![0]),
                    detail: detail.clone(),
                };
            }
        }
        (
            Bug::MateAccused,
            AbortCause::Refused {
                target, suspects, ..
            },
        ) => {
            let (Suspects::Each(places) | Suspects::OneOf(places)) = &*suspects;
            let is_mate =
                |place: usize| open.writes[place].target == *target && !places.contains(&place);
            if let Some(mate) = (0..open.writes.len()).find(|place| is_mate(*place)) {
                *suspects = Suspects::Each(vec![mate]);
            }
        }
        _ => {}
    }
}

/// Whether results are forgotten after this abort.
pub(super) fn forgets(bug: Bug, cause: &AbortCause) -> bool {
    match bug {
        Bug::ResultsForgotten => true,
        Bug::RefusedHandledAgain => matches!(cause, AbortCause::Refused { .. }),
        _ => false,
    }
}

/// Replaces the value of a dead letter with a reference to its origin.
pub(super) fn omit_value(write: &mut Write) {
    let headers = write.headers.to_vec();
    let text = |name| lineage::text(&headers, name).unwrap_or_default();
    let topic = text("redrive-origin-topic");
    let partition = text("redrive-origin-partition");
    let origin = format!("{topic}/{partition}/{}", text("redrive-origin-offset"));
    let name = HeaderName::from_static("redrive-payload-ref");
    write.headers = [
        headers,
        vec![Header {
            name,
            value: Some(Bytes::from(origin)),
        }],
    ]
    .concat()
    .into();
    write.value = None;
}
