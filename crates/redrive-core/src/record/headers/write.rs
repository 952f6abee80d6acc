//! The headers of each kind of outgoing record. User headers come first.

use super::first_origin::FirstOrigin;
use super::held_fate::{HELD_FATE, HeldFate};
use super::input::{InputCopy, POSITION};
use super::place::{Place, sent_through};
use super::{LONGEST_DETAIL, Packed, Packer, Payload, expiry, is_foreign, job, name};
use crate::record::Header;
use crate::record::class::{Class, Reason, Verdict};
use crate::record::envelope::{Envelope, FirstFailure, Identity, LastFailure, RetryState};
use crate::record::position::Origin;
use crate::time::Timestamp;

impl Packer {
    /// Builds the headers of an output record: the handler's headers, then the ids.
    pub fn of_output(&mut self, given: &[Header], envelope: &Envelope) -> Packed {
        self.identity(given, envelope);
        self.finish()
    }

    /// Builds the headers of a stale record: user headers, ids, origin, version and failure
    /// history.
    pub fn of_stale(&mut self, envelope: &Envelope) -> Packed {
        self.common(envelope);
        self.finish()
    }

    /// Builds the headers of a tier record that is due at `due`.
    pub fn of_waiting(&mut self, envelope: &Envelope, due: Timestamp) -> Packed {
        self.unfinished(envelope);
        self.number(&name::DUE, due.as_millis());
        self.finish_with_fate(envelope)
    }

    /// Builds the headers of a held record: those of a tier record without the due time.
    pub fn of_held(&mut self, envelope: &Envelope) -> Packed {
        self.unfinished(envelope);
        self.finish_with_fate(envelope)
    }

    fn finish_with_fate(&mut self, envelope: &Envelope) -> Packed {
        if let Some(fate) = HeldFate::of(envelope) {
            self.text(&HELD_FATE, fate);
        }
        self.finish()
    }

    /// Builds the headers of a dead letter. `case` is its case number.
    pub fn of_dead_letter(
        &mut self,
        envelope: &Envelope,
        verdict: &Verdict,
        case: u32,
        payload: Payload,
    ) -> Packed {
        self.common(envelope);
        if envelope.life.executions > 0 {
            self.counts(&envelope.life);
        }
        self.verdict(verdict.class, &verdict.reason);
        self.job(envelope);
        self.text(&name::CASE, format_args!("{}#{case}", envelope.origin));
        match payload {
            Payload::Carried => {}
            Payload::AtOrigin => self.text(&name::PAYLOAD_REF, &envelope.origin),
        }
        self.finish()
    }

    /// Starts a record with the user headers, the ids and any replay headers.
    fn identity(&mut self, given: &[Header], envelope: &Envelope) {
        self.begin();
        given
            .iter()
            .filter(|header| is_foreign(header))
            .for_each(|header| self.header(header));
        let Identity {
            event_id,
            operation_id,
        } = &envelope.identity;
        let ids = [
            event_id.as_ref(),
            operation_id.as_ref().or(event_id.as_ref()),
        ];
        for (name, id) in [name::EVENT_ID, name::OPERATION_ID].iter().zip(ids) {
            match id {
                Some(id) => self.add(name, id),
                None => envelope
                    .origin
                    .with_text_parts(|origin| self.joined(name, &origin)),
            }
        }
        if let Some(replay) = &envelope.life.replay {
            self.add(&name::REPLAY_ID, replay.id.as_str());
            self.number(&name::REPLAYS, replay.count);
        }
    }

    /// Adds the headers that tier records and dead letters share: user headers, ids, origin, and
    /// first and last failure.
    fn common(&mut self, envelope: &Envelope) {
        let Envelope { origin, life, .. } = envelope;
        self.identity(&envelope.foreign, envelope);
        self.origin(origin, envelope.origin_timestamp);
        if let Some(first) = FirstOrigin::of(envelope) {
            first.headers().for_each(|header| self.header(&header));
        }
        if let Some(copy) = InputCopy::of(envelope) {
            copy.position
                .with_text(|parts| self.joined(&POSITION, parts));
        }
        if let Some(version) = envelope.version {
            self.text(&name::VERSION, version);
        }
        if let Some(place) = Place::of(envelope) {
            self.text(&name::ORDER_PLACE, place);
        }
        if let Some(id) = envelope.schema_id {
            self.number(&name::SCHEMA_ID, id);
        }
        if let Some(due) = envelope.gap_due {
            self.number(&name::GAP_DUE, due.as_millis());
        }
        if life.in_doubt {
            self.add(&name::IN_DOUBT, "true");
        }
        if let Some(at) = life.first_attempt_at {
            self.number(&name::FIRST_ATTEMPT_AT, at.as_millis());
        }
        if let Some(FirstFailure {
            at,
            class,
            reason,
            lane,
        }) = &life.first_failure
        {
            self.number(&name::FIRST_FAILED_AT, at.as_millis());
            self.add(&name::FIRST_CLASS, class.as_str());
            self.text(&name::FIRST_REASON, reason);
            self.add(&name::FIRST_LANE, lane);
        }
        if let Some(at) = life.deadline_at {
            self.number(&name::DEADLINE_AT, at.as_millis());
        }
        if let Some(LastFailure { detail, .. }) = &life.last_failure
            && !detail.is_empty()
        {
            self.add(
                &name::DETAIL,
                detail
                    .split_at(detail.floor_char_boundary(LONGEST_DETAIL))
                    .0,
            );
        }
        if !life.history.is_empty() {
            self.text(&name::HISTORY, &life.history);
        }
    }

    /// Adds the headers of a record that will be delivered again.
    fn unfinished(&mut self, envelope: &Envelope) {
        self.common(envelope);
        self.counts(&envelope.life);
        self.job(envelope);
        if let Some(replay) = &envelope.life.replay {
            replay.case.into_iter().for_each(|case| {
                self.text(&name::CASE, format_args!("{}#{case}", envelope.origin))
            });
            if replay.is_forced {
                self.add(&name::FORCED, "true");
            }
            if let Some(through) = sent_through(envelope) {
                self.number(&name::SENT_THROUGH, through.0);
            }
            if expiry::is_exempt(envelope) {
                self.add(&expiry::IGNORE_EXPIRY, "true");
            }
        }
        if let Some(failure) = &envelope.life.last_failure {
            self.verdict(failure.class, &failure.reason);
        }
    }

    pub(super) fn origin(&mut self, origin: &Origin, timestamp: Timestamp) {
        self.add(&name::ORIGIN_TOPIC, origin.topic.as_str());
        self.number(&name::ORIGIN_PARTITION, origin.partition.0);
        self.number(&name::ORIGIN_OFFSET, origin.offset.0);
        self.number(&name::ORIGIN_TIMESTAMP, timestamp.as_millis());
    }

    fn job(&mut self, envelope: &Envelope) {
        if let Some(location) = job::location(envelope) {
            self.add(&job::JOB, location.as_stored());
        }
    }

    fn counts(&mut self, life: &RetryState) {
        self.number(&name::ATTEMPT, life.attempt);
        self.number(&name::EXECUTIONS, life.executions);
    }

    fn verdict(&mut self, class: Class, reason: &Reason) {
        self.add(&name::CLASS, class.as_str());
        self.text(&name::REASON, reason);
    }
}
