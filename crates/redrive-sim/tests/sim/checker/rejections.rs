//! Checks R1 and R7 for records that the broker rejected: what a copy or dead letter may omit, and
//! when a record may end regardless of the handler's response.

use redrive_core::record::{Header, Record};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::log::Stored;
use super::super::cluster::{Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::super::rejection::has_failure_details;
use super::calls::HandlerResponse;
use super::copies::same_bytes;
use super::{Checker, broken};

/// The form in which a record was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RejectedForm {
    topic: Topic,
    /// It included failure details.
    told: bool,
    /// It included its value.
    carried: bool,
}

impl Checker {
    /// Notes that the broker rejected a write for this record, and that no other record of the
    /// batch caused it.
    pub(crate) fn note_refused(&mut self, root: RecordOrigin, topic: Topic, record: &Record) {
        self.rejected_outputs
            .extend((topic == Topic::Output).then_some(root));
        self.journal
            .rejected
            .extend((topic == Topic::Output).then_some(root));
        let told = has_failure_details(&record.headers);
        let refused = RejectedForm {
            topic,
            told,
            carried: record.value.is_some(),
        };
        self.refusals.entry(root).or_default().insert(refused);
    }

    fn was_refused(&self, root: RecordOrigin, how: impl Fn(&RejectedForm) -> bool) -> bool {
        self.refusals
            .get(&root)
            .is_some_and(|refused| refused.iter().any(how))
    }

    pub(super) fn has_rejected_stale_copy(&self, root: RecordOrigin) -> bool {
        self.was_refused(root, |refused| refused.topic == Topic::StaleOutput)
    }

    /// R7: the bytes equal the original's, except for a value that the dead letter topic rejected.
    pub(super) fn check_bytes_kept(
        &self,
        source: RecordOrigin,
        original: &Stored,
        place: TopicPartition,
        copy: &Stored,
    ) -> Result<(), Breach> {
        let Record {
            key,
            value,
            headers,
            ..
        } = &copy.record;
        let is_reference = lineage::text(headers, "redrive-payload-ref").is_some();
        let is_uncopied = lineage::is_uncopied(&original.record);
        let is_unheld = self.was_refused(source, |refused| refused.topic == Topic::State);
        if place.topic == Topic::State
            && (is_unheld || is_uncopied)
            && is_held_by_reference(headers)
        {
            Exemption::ValueTooLarge.count();
            return same_bytes(original, key, &original.record.value, headers);
        }
        if !is_reference && !is_uncopied {
            return same_bytes(original, key, value, headers);
        }
        let reference = lineage::text(headers, "redrive-payload-ref");
        let origins = self.failures.origins(source, &original.record);
        if origins.iter().all(|(origin, _)| reference != Some(origin)) {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("{reference:?} is not the origin of {source:?}"),
            );
        }
        if Exemption::BadHeaderName.covers(original.record.unnamed_headers > 0) {
            return Ok(());
        }
        if is_uncopied {
            return same_bytes(original, key, value, headers);
        }
        let dead = |refused: &RejectedForm| {
            refused.topic == Topic::DeadLetter && refused.carried && !refused.told
        };
        if place.topic != Topic::DeadLetter
            || value.is_some()
            || !(is_unheld || self.was_refused(source, dead))
        {
            let detail = format!("the value of {source:?} was omitted but never rejected");
            return broken(Invariant::COPIES_PRESERVE_RECORD, detail);
        }
        Exemption::ValueTooLarge.count();
        same_bytes(original, key, &original.record.value, headers)
    }

    /// R1 and R7: only a record that was itself rejected ends for that reason or loses its failure
    /// details.
    pub(super) fn check_rejection_reason(
        &self,
        source: RecordOrigin,
        answer: Option<HandlerResponse>,
        place: TopicPartition,
        headers: &[Header],
    ) -> Result<(), Breach> {
        let blames = matches!(
            lineage::text(headers, "redrive-reason"),
            Some("too-large" | "refused")
        );
        if blames && !self.was_refused(source, |refused| refused.topic != Topic::DeadLetter) {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("{source:?} is marked as rejected but never was"),
            );
        }
        let is_less = self.was_refused(source, |refused| refused.told);
        match answer {
            Some(HandlerResponse::Done) if !blames => broken(
                Invariant::ONE_FATE_PER_RECORD,
                format!("{source:?} was handled and is written to {place:?}"),
            ),
            // An open job has not failed.
            Some(HandlerResponse::Pending) if self.policy.jobs.is_some() => Ok(()),
            Some(_)
                if !has_failure_details(headers)
                    && !Exemption::FailureDetailsRejected.covers(is_less) =>
            {
                broken(
                    Invariant::COPIES_PRESERVE_RECORD,
                    format!("{source:?} lost its history but was never rejected"),
                )
            }
            Some(_) | None => Ok(()),
        }
    }
}

pub(super) fn is_held_by_reference(headers: &[Header]) -> bool {
    lineage::text(headers, "redrive-held-fate").is_some_and(|fate| fate.starts_with("reference "))
}
