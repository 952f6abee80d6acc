//! The first look at a record of the replay lane: is its case still to be replayed, and what is asked for?

use std::sync::Arc;
use std::time::Duration;

use super::Processor;
use super::look::{Look, SOON, order_key_in};
use crate::lane::Disposition;
use redrive_core::case::CaseId;
use redrive_core::class::{Class, Reason};
use redrive_core::decoded::Decoding;
use redrive_core::envelope::{DeliveryId, Envelope};
use redrive_core::event::Dropped;
use redrive_core::headers::{self, Copied, NoOperationId};
use redrive_core::outcome::Verdict;
use redrive_core::position::Origin;
use redrive_core::record::Record;
use redrive_core::replay::ReplayKind;
use redrive_core::route;
use redrive_core::time::{Now, Timestamp};

/// What the owner of a task says to a copy.
enum Admission {
    Taken,
    /// A change of its case is not committed.
    NotYet,
    Dropped,
}

impl Processor {
    pub(super) fn look_at_copy(
        &mut self,
        id: DeliveryId,
        mut record: Record,
        here: Origin,
        now: Now,
    ) -> Look {
        let Copied {
            mut envelope,
            errand,
            due,
            operator,
            named,
        } = match headers::read_copy(&record, &self.policy) {
            Ok(copied) => copied,
            Err(bad) => return self.unbelievable(id, record, here, &bad, now),
        };
        let admission = match errand {
            ReplayKind::Replay | ReplayKind::Edit | ReplayKind::Import => {
                self.admission(id, &envelope, (&errand, operator.as_deref()), now.wall)
            }
            // Its request was judged.
            ReplayKind::Expedite | ReplayKind::Cancel(_) => Admission::Taken,
        };
        match admission {
            Admission::Taken => {}
            Admission::NotYet => {
                return Look::Wait {
                    record,
                    remaining: SOON,
                };
            }
            Admission::Dropped => return dropped(envelope.into()),
        }
        let (decoding, class) = (
            record.decoded.take(),
            envelope.life.last_failure.as_ref().map(|last| last.class),
        );
        match errand {
            ReplayKind::Import => {
                if let Some(id) = self.default_id.of(&envelope) {
                    envelope.identity.event_id = Some(id);
                }
                let verdict = envelope.life.last_failure.as_ref().map(|last| Verdict {
                    class: last.class,
                    reason: last.reason.clone(),
                });
                let verdict = verdict.unwrap_or(Verdict {
                    class: Class::Poison,
                    reason: Reason::BadControlHeader,
                });
                Look::Decided {
                    envelope: envelope.into(),
                    fate: Disposition::DeadLetter(verdict),
                }
            }
            ReplayKind::Cancel(words) => {
                envelope.order_key = order_key_in(&decoding);
                let verdict = Verdict {
                    class: class.unwrap_or(Class::Permanent),
                    reason: Reason::Cancelled,
                };
                self.dead(id, envelope.into(), verdict, words, now)
            }
            ReplayKind::Expedite => self.ordered(id, envelope.into(), decoding, None, now),
            ReplayKind::Replay | ReplayKind::Edit => {
                let wait = due.map(|due| due.since(record.timestamp));
                self.anew(id, (envelope.into(), named), decoding, wait, now)
            }
        }
    }

    /// A record that begins another life, after `wait` where that is asked for.
    fn anew(
        &self,
        id: DeliveryId,
        (envelope, named): (Arc<Envelope>, Result<(), NoOperationId>),
        decoding: Decoding,
        wait: Option<Duration>,
        now: Now,
    ) -> Look {
        let look = self.identified(id, (envelope, named), decoding, now);
        let (Look::Deliver { envelope, .. } | Look::Decided { envelope, .. }) = &look else {
            return look;
        };
        let waits = self.tasks.get(&id.partition).and_then(|task| {
            let of_key = task
                .guarded
                .as_deref()?
                .held
                .get(task.hash(self.policy.order.key_of(envelope)?))?;
            Some(of_key.blockers.waits(&envelope.origin))
        });
        // What holds a key up is known by its origin: a second record of that origin would take its place.
        if waits == Some(true) {
            return dropped(Arc::clone(envelope));
        }
        let hop = wait.and_then(|wait| {
            Some(Disposition::Hop {
                tier: route::hop(&self.policy.ladder, wait)?,
                due: now.wall.plus(wait),
            })
        });
        match (look, hop) {
            (Look::Deliver { envelope, .. }, Some(fate)) => Look::Decided { envelope, fate },
            (look, _) => look,
        }
    }

    /// Whether a copy is taken. Its case is then that of the replay lane until its fate is committed.
    fn admission(
        &mut self,
        id: DeliveryId,
        envelope: &Envelope,
        (errand, operator): (&ReplayKind, Option<&str>),
        now: Timestamp,
    ) -> Admission {
        let Some(number) = envelope.life.replay.as_ref().and_then(|replay| replay.case) else {
            return Admission::Taken;
        };
        let case = CaseId {
            origin: envelope.origin.clone(),
            number,
        };
        if !self.knows_case(id.partition, &case) {
            return Admission::NotYet;
        }
        let Some(casework) = self
            .tasks
            .get_mut(&id.partition)
            .map(|task| &mut task.casework)
        else {
            return Admission::NotYet;
        };
        let Some(docket) = casework
            .docket
            .as_ref()
            .filter(|_| !casework.asked.contains_key(&case))
        else {
            return Admission::NotYet;
        };
        let is_free = match errand {
            ReplayKind::Import => !docket.has_record(&case, envelope.origin_timestamp),
            ReplayKind::Replay
            | ReplayKind::Edit
            | ReplayKind::Expedite
            | ReplayKind::Cancel(_) => {
                docket.case(&case).is_none_or(|case| {
                    // It may have been claimed since the replay was planned.
                    let is_of_another = case
                        .owner(now)
                        .zip(operator)
                        .is_some_and(|(owner, operator)| owner != operator);
                    case.state_at(now).awaits_person() && !is_of_another
                })
            }
        };
        match casework.copied.get(&case) {
            // Whether that is the same record shows once it is committed.
            Some(_) if *errand == ReplayKind::Import => Admission::NotYet,
            None if is_free => {
                casework.copied.insert(case, id.offset);
                Admission::Taken
            }
            Some(_) | None => Admission::Dropped,
        }
    }
}

const fn dropped(envelope: Arc<Envelope>) -> Look {
    Look::Decided {
        envelope,
        fate: Disposition::Drop(Dropped::Withdrawn),
    }
}
