//! The first look at a record: is it readable, whose is it, must it wait on?

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Processor;
use super::gate::floods;
use crate::lane::Disposition;
use redrive_core::class::{Class, Reason};
use redrive_core::classify::classify_undecodable;
use redrive_core::control::Reply;
use redrive_core::decoded::{Decoded, Decoding, Undecodable, schema_id_in};
use redrive_core::envelope::{DeliveryId, Envelope, FirstFailure, LastFailure, RetryState};
use redrive_core::guard::extract::{no_key, no_version, version_of};
use redrive_core::headers::{self, BadControlHeader, NoOperationId, Waiting};
use redrive_core::outcome::Verdict;
use redrive_core::policy::{Guard, TombstoneVersion};
use redrive_core::position::{Lane, Origin};
use redrive_core::record::Record;
use redrive_core::replay::{Replay, ReplayKind};
use redrive_core::route;
use redrive_core::time::{Now, Timestamp};

/// A record that a flood holds back is looked at again this often.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// A record that waits for a commit, or for something to be read, is looked at again this often.
pub(super) const SOON: Duration = Duration::from_millis(10);

/// What becomes of a record when it is first looked at.
pub(super) enum Look {
    /// It goes to the handler.
    Deliver {
        envelope: Arc<Envelope>,
        due: Option<Timestamp>,
    },
    /// It must wait on where it is.
    Wait { record: Record, remaining: Duration },
    /// Its fate is already clear.
    Decided {
        envelope: Arc<Envelope>,
        fate: Disposition,
    },
    /// A request that skips versions of a key: what is applied of that key changes with its answer.
    Skips {
        envelope: Arc<Envelope>,
        reply: Box<Reply>,
    },
}

impl Processor {
    pub(super) fn look(&mut self, id: DeliveryId, record: Record, now: Now) -> Look {
        let kept = self.gate.breaker.is_flooded().then(|| record.clone());
        let mut look = self.look_at(id, record, now);
        // A dead letter that needs no handler goes as a probe too, and only where no new record waits that could succeed.
        if let (Some(record), Look::Decided { envelope, fate }) = (kept, &look)
            && floods(envelope, fate)
        {
            let until_probe = self
                .gate
                .breaker
                .shut_until(now.mono)
                .map(|at| at.since(now.mono).min(LOOK_AGAIN));
            if let Some(remaining) =
                until_probe.or(self.gate.has_new_records().then_some(LOOK_AGAIN))
            {
                return Look::Wait { record, remaining };
            }
            self.gate.breaker.pass(now.mono);
        }
        if self.policy.verifies()
            && let Look::Deliver { envelope, .. } | Look::Decided { envelope, .. } = &mut look
            && let Some(task) = self.tasks.get(&id.partition)
            && let Some(lane) = task.lanes.get(id.lane.index())
        {
            let life = &mut Arc::make_mut(envelope).life;
            // The last failure tells of a copy that was written before the topology had `verify`.
            life.in_doubt |=
                lane.is_inherited(lane.window.len(), id.offset, task.tenure.inherited.doubt)
                    || life
                        .last_failure
                        .as_ref()
                        .is_some_and(|last| last.class == Class::Unknown);
        }
        look
    }

    fn look_at(&mut self, id: DeliveryId, record: Record, now: Now) -> Look {
        let unnamed = record.unnamed_headers;
        let topic = self.policy.topic(id.lane).clone();
        let here = Origin {
            topic,
            partition: id.partition,
            offset: id.offset,
        };
        let look = match id.lane {
            Lane::Source => self.look_at_source(id, record, here, now),
            // Whatever it holds, it gets an answer and nothing else.
            Lane::Control => return self.look_at_request(record, here, now),
            Lane::Replay => self.look_at_copy(id, record, here, now),
            // Read from no topic.
            Lane::Held | Lane::Tier(_) => self.look_at_waiting(id, record, here, now),
        };
        if unnamed == 0 {
            return look;
        }
        let mut envelope = match look {
            Look::Deliver { envelope, .. } | Look::Decided { envelope, .. } => envelope,
            Look::Wait { .. } | Look::Skips { .. } => return look,
        };
        Arc::make_mut(&mut envelope).life = RetryState {
            replay: envelope.life.replay.clone(),
            ..RetryState::default()
        };
        let detail = format!(
            "`{unnamed}` header names are not UTF-8; the whole record stands at its origin"
        );
        self.dead(
            id,
            envelope,
            Verdict {
                class: Class::Poison,
                reason: Reason::BadHeaderName,
            },
            detail,
            now,
        )
    }

    fn look_at_source(&self, id: DeliveryId, mut record: Record, origin: Origin, now: Now) -> Look {
        let decoding = record.decoded.take();
        let decoded = decoding
            .as_deref()
            .and_then(|decoded| decoded.as_ref().ok());
        let (envelope, named) =
            headers::from_source(record, decoded, origin, &self.policy.identity);
        self.identified(id, (Arc::new(envelope), named), decoding, now)
    }

    /// A record at the beginning of a life, as far as it has an operation id.
    pub(super) fn identified(
        &self,
        id: DeliveryId,
        mut named: (Arc<Envelope>, Result<(), NoOperationId>),
        decoding: Decoding,
        now: Now,
    ) -> Look {
        if let Some(id) = schema_id_in(&decoding) {
            Arc::make_mut(&mut named.0).schema_id = Some(id);
        }
        if let Some(id) = self.default_id.of(&named.0) {
            Arc::make_mut(&mut named.0).identity.event_id = Some(id);
        }
        match named {
            (envelope, Ok(())) => {
                self.scheduled(id, self.ordered(id, envelope, decoding, None, now), now)
            }
            // What cannot be read holds no id either.
            (envelope, Err(_)) if matches!(decoding.as_deref(), Some(Err(_))) => {
                self.ordered(id, envelope, decoding, None, now)
            }
            (envelope, Err(missing)) => {
                let verdict = Verdict {
                    class: Class::Permanent,
                    reason: Reason::NoOperationId,
                };
                self.dead(id, envelope, verdict, missing.to_string(), now)
            }
        }
    }

    /// A source record that says when it is due waits in the tiers until then.
    fn scheduled(&self, id: DeliveryId, look: Look, now: Now) -> Look {
        let Some(name) = &self.policy.due else {
            return look;
        };
        let Look::Deliver { envelope, .. } = look else {
            return look;
        };
        match headers::due_of(&envelope.foreign, name, now.wall) {
            Ok(due) => {
                let hop = |due: Timestamp| {
                    Some(Disposition::Hop {
                        tier: route::hop(&self.policy.ladder, due.since(now.wall))?,
                        due,
                    })
                };
                match due.filter(|due| *due > now.wall).and_then(hop) {
                    Some(fate) => Look::Decided { envelope, fate },
                    None => Look::Deliver {
                        envelope,
                        due: None,
                    },
                }
            }
            Err(bad) => {
                let detail = format!(
                    "{bad}: it takes milliseconds since 1970 or RFC 3339, at most 366 days ahead"
                );
                self.dead(
                    id,
                    envelope,
                    Verdict {
                        class: Class::Poison,
                        reason: Reason::BadControlHeader,
                    },
                    detail,
                    now,
                )
            }
        }
    }

    fn look_at_waiting(&self, id: DeliveryId, record: Record, here: Origin, now: Now) -> Look {
        let delay = self.policy.lane_delay(id.lane).unwrap_or_default();
        // The deadline may have been shortened below a delay since the record was written.
        let longest = self.policy.deadline.max(delay);
        let Waiting { envelope, due } =
            match headers::read_waiting(&record, &self.policy.source, longest) {
                Ok(waiting) => waiting,
                Err(bad) => return self.unbelievable(id, record, here, &bad, now),
            };
        if let Some(look) = self.passed_over(id, &record, &envelope) {
            return look;
        }
        let lane_due = record.timestamp.plus(delay);
        // Counted by the writer's clock where that is less: this reader's may be behind.
        let remaining = due.since(now.wall).min(due.since(lane_due));
        match route::hop(&self.policy.ladder, remaining) {
            Some(tier) if !remaining.is_zero() => {
                // By this reader's clock from now on, or a writer's that was hours ahead would be waited for in full.
                let due = now.wall.plus(remaining);
                let envelope = Arc::new(Envelope {
                    order_key: order_key_in(&record.decoded),
                    ..envelope
                });
                Look::Decided {
                    envelope,
                    fate: Disposition::Hop { tier, due },
                }
            }
            // Without a tier to wait in it waits here, and so does what stands behind it.
            None if !remaining.is_zero() => Look::Wait { record, remaining },
            Some(_) | None => self.ordered(
                id,
                Arc::new(envelope),
                record.decoded,
                Some(due.max(lane_due)),
                now,
            ),
        }
    }

    /// A record of one of redrive's own topics whose control headers are broken.
    pub(super) fn unbelievable(
        &self,
        id: DeliveryId,
        record: Record,
        here: Origin,
        bad: &BadControlHeader,
        now: Now,
    ) -> Look {
        let verdict = Verdict {
            class: Class::Poison,
            reason: Reason::BadControlHeader,
        };
        let order_key = order_key_in(&record.decoded);
        let mut envelope = Envelope {
            order_key,
            ..headers::lenient(record, here)
        };
        // Nobody has looked whether its case was still to be replayed: that stays as it is, and its replay hears of it.
        if let Some(replay) = envelope
            .life
            .replay
            .as_mut()
            .filter(|_| id.lane == Lane::Replay)
        {
            *replay = Arc::new(Replay {
                case: None,
                errand: Some(ReplayKind::Replay),
                ..Replay::clone(replay)
            });
        }
        self.dead(id, Arc::new(envelope), verdict, bad.to_string(), now)
    }

    /// A record with what its order goes by in its value, as far as that could be read.
    pub(super) fn ordered(
        &self,
        id: DeliveryId,
        mut envelope: Arc<Envelope>,
        decoding: Decoding,
        due: Option<Timestamp>,
        now: Now,
    ) -> Look {
        let decoded = match decoding.as_deref() {
            None => None,
            Some(Ok(decoded)) => Some(decoded),
            Some(Err(Undecodable { detail, reason, .. })) => {
                let verdict =
                    classify_undecodable(&self.policy.failure.rules, reason.clone()).verdict;
                return self.dead(id, envelope, verdict, detail.clone(), now);
            }
        };
        if let Some(key) = order_key_in(&decoding) {
            Arc::make_mut(&mut envelope).order_key = Some(key);
        }
        self.guarded(id, envelope, decoded, due, now)
    }

    /// A record that goes to the handler where it has what the guard of its order needs.
    fn guarded(
        &self,
        id: DeliveryId,
        mut envelope: Arc<Envelope>,
        decoded: Option<&Decoded>,
        due: Option<Timestamp>,
        now: Now,
    ) -> Look {
        let order = &self.policy.order;
        if !order.keeps_state() {
            return Look::Deliver { envelope, due };
        }
        let dead = |envelope, reason, detail: &str| {
            let verdict = Verdict {
                class: Class::Permanent,
                reason,
            };
            self.dead(id, envelope, verdict, detail.to_owned(), now)
        };
        if order.key_of(&envelope).is_none() {
            let detail = no_key(&order.key, &envelope, decoded);
            return dead(envelope, Reason::NoKey, &detail);
        }
        let (sources, next) = match &order.guard {
            Guard::None => return Look::Deliver { envelope, due },
            Guard::Latest(rules) => (&rules.version, rules.tombstone == TombstoneVersion::Next),
            Guard::Contiguous(rules) => (&rules.version, false),
        };
        // What was settled before it waited stays.
        Arc::make_mut(&mut envelope).version = envelope
            .version
            .or_else(|| version_of(sources, &envelope, decoded));
        let counts_on = envelope.value.is_none() && next;
        if envelope.version.is_none() && !counts_on {
            let detail = no_version(sources, &envelope, decoded);
            return dead(envelope, Reason::NoVersion, &detail);
        }
        Look::Deliver { envelope, due }
    }

    /// A dead letter that no handler ever saw.
    pub(super) fn dead(
        &self,
        id: DeliveryId,
        mut envelope: Arc<Envelope>,
        verdict: Verdict,
        detail: String,
        now: Now,
    ) -> Look {
        let detail = self.masked(&envelope, detail);
        note_failure(
            Arc::make_mut(&mut envelope),
            &verdict,
            detail,
            &self.word(id.lane),
            now.wall,
        );
        Look::Decided {
            envelope,
            fate: Disposition::DeadLetter(verdict),
        }
    }

    /// A text about a record without what stands in its masked fields.
    pub(super) fn masked(&self, envelope: &Envelope, detail: String) -> String {
        self.policy
            .dead_letters
            .mask
            .secrets(envelope.value.as_deref(), &envelope.foreign)
            .scrub_cut(detail)
    }

    /// The word of a lane, for headers.
    pub(super) fn word(&self, lane: Lane) -> Bytes {
        self.words.get(lane.index()).cloned().unwrap_or_default()
    }
}

/// The key of a record's order, where it stands in the value and could be read.
pub(super) fn order_key_in(decoding: &Decoding) -> Option<Bytes> {
    decoding
        .as_deref()?
        .as_ref()
        .ok()?
        .order_key
        .as_ref()?
        .name()
        .cloned()
}

/// Writes a failure into what has happened to a record.
pub(super) fn note_failure(
    envelope: &mut Envelope,
    verdict: &Verdict,
    detail: String,
    lane: &Bytes,
    at: Timestamp,
) {
    let life = &mut envelope.life;
    let Verdict { class, reason } = verdict.clone();
    life.history
        .add(&String::from_utf8_lossy(lane), verdict, at);
    let first = || FirstFailure {
        at,
        class,
        reason: reason.clone(),
        lane: lane.clone(),
    };
    life.first_failure.get_or_insert_with(first);
    life.last_failure = Some(LastFailure {
        class,
        reason,
        detail: headers::cut_detail(detail),
    });
}
