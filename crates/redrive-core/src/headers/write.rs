//! Which headers each kind of record is written with: foreign ones first.

use super::{LONGEST_DETAIL, Packed, Packer, Payload, is_foreign, name};
use crate::class::{Class, Reason};
use crate::envelope::{Envelope, FirstFailure, Identity, LastFailure, RetryState};
use crate::outcome::Verdict;
use crate::record::Header;
use crate::time::Timestamp;

impl Packer {
    /// The headers of an output record: the handler's, then the identity.
    pub fn of_output(&mut self, given: &[Header], envelope: &Envelope) -> Packed {
        self.identity(given, envelope);
        self.finish()
    }

    /// The headers of a record that is stale: its own, identity, origin, version, and what has happened to it.
    pub fn of_stale(&mut self, envelope: &Envelope) -> Packed {
        self.story(envelope);
        self.finish()
    }

    /// The headers of a copy in a tier that is due at `due`.
    pub fn of_waiting(&mut self, envelope: &Envelope, due: Timestamp) -> Packed {
        self.unfinished(envelope);
        self.number(&name::DUE, due.as_millis());
        self.finish()
    }

    /// The headers of a record that is held: as of a copy in a tier, but for when it is due.
    pub fn of_held(&mut self, envelope: &Envelope) -> Packed {
        self.unfinished(envelope);
        self.finish()
    }

    /// The headers of a dead letter that ends with `verdict`, and is the `case`-th of its origin.
    pub fn of_dead_letter(
        &mut self,
        envelope: &Envelope,
        verdict: &Verdict,
        case: u32,
        payload: Payload,
    ) -> Packed {
        self.story(envelope);
        if envelope.life.executions > 0 {
            self.counts(&envelope.life);
        }
        self.verdict(verdict.class, &verdict.reason);
        self.text(&name::CASE, format_args!("{}#{case}", envelope.origin));
        match payload {
            Payload::Carried => {}
            Payload::AtOrigin => self.text(&name::PAYLOAD_REF, &envelope.origin),
        }
        self.finish()
    }

    /// What every record begins with.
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
        envelope.origin.spelled(|origin| {
            for (name, id) in [name::EVENT_ID, name::OPERATION_ID].iter().zip(ids) {
                match id {
                    Some(id) => self.add(name, id),
                    None => self.joined(name, &origin.map(str::as_bytes)),
                }
            }
        });
        if let Some(replay) = &envelope.life.replay {
            self.add(&name::REPLAY_ID, replay.id.as_str());
            self.number(&name::REPLAYS, replay.count);
        }
    }

    /// Foreign headers, identity, origin, first and last failure, as tiers and the dead letter topic share them.
    fn story(&mut self, envelope: &Envelope) {
        let Envelope { origin, life, .. } = envelope;
        self.identity(&envelope.foreign, envelope);
        self.add(&name::ORIGIN_TOPIC, origin.topic.as_str());
        self.number(&name::ORIGIN_PARTITION, origin.partition.0);
        self.number(&name::ORIGIN_OFFSET, origin.offset.0);
        self.number(
            &name::ORIGIN_TIMESTAMP,
            envelope.origin_timestamp.as_millis(),
        );
        if let Some(version) = envelope.version {
            self.text(&name::VERSION, version);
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

    /// Of a record that is to be delivered later.
    fn unfinished(&mut self, envelope: &Envelope) {
        self.story(envelope);
        self.counts(&envelope.life);
        if let Some(replay) = &envelope.life.replay {
            replay.case.into_iter().for_each(|case| {
                self.text(&name::CASE, format_args!("{}#{case}", envelope.origin))
            });
            if replay.is_forced {
                self.add(&name::FORCED, "true");
            }
        }
        if let Some(failure) = &envelope.life.last_failure {
            self.verdict(failure.class, &failure.reason);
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
