//! Requests of operators: read, carried out or refused, and answered.
//!
//! A request is decided once, when it is read, and keeps its answer until that is committed together with what it changed. A
//! request that cannot be read is refused like any other: nothing on the control lane holds it up.

use bytes::Bytes;

use super::Processor;
use super::look::{Look, SOON};
use super::write::{entry, state_entry};
use crate::lane::Disposition;
use redrive_core::control::{self, Answer, Command, Head, Refusal, Reply, Trace, Withdrawal};
use redrive_core::event::{Part, Target, Write};
use redrive_core::guard::Version;
use redrive_core::headers;
use redrive_core::policy::{Guard, Policy};
use redrive_core::position::{Lane, Offset, Origin, Partition};
use redrive_core::record::Record;
use redrive_core::replay::ReplayKind;
use redrive_core::state::{PAUSE_KEY, Pause, withdrawn_value};
use redrive_core::time::{Now, Timestamp};

/// What a request has come to that is carried out.
struct Done {
    /// What was done.
    words: String,
    /// What counts as applied of a key once it is committed.
    skips: Option<(Bytes, Version)>,
    trace: Trace,
}

impl Processor {
    pub(super) fn look_at_request(&mut self, record: Record, place: Origin, now: Now) -> Look {
        let (head, command) = control::read(&record);
        if command
            .as_ref()
            .is_ok_and(|command| self.waits_for(place.partition, command))
        {
            return Look::Wait {
                record,
                remaining: SOON,
            };
        }
        let done = command.and_then(|command| self.carry_out(&place, &head, &command, now));
        let (result, skips, trace) = match done {
            Ok(Done {
                words,
                skips,
                trace,
            }) => (Ok(words), skips, trace),
            Err(refusal) => (Err(refusal), None, Trace::Audit),
        };
        let answer = Answer::new(result, now.wall, self.writer);
        // Of the record itself nothing is written.
        let spent = Record {
            key: None,
            value: None,
            headers: Vec::new(),
            ..record
        };
        let mut envelope = headers::lenient(spent, place.clone());
        let reply = Box::new(Reply {
            head,
            place,
            answer,
            trace,
        });
        let Some((key, to)) = skips else {
            return Look::Decided {
                envelope: envelope.into(),
                fate: Disposition::Obeyed(reply),
            };
        };
        // So it is one of the records of that key, wherever those have it.
        envelope.order_key = Some(key.clone());
        envelope.key = Some(key);
        envelope.version = Some(to);
        Look::Skips {
            envelope: envelope.into(),
            reply,
        }
    }

    /// Whether something has to be read before a command can be judged.
    fn waits_for(&mut self, partition: Partition, command: &Command) -> bool {
        match command {
            Command::Case { id, .. } => !self.knows_case(partition, id),
            Command::Expedite { lane, offset } | Command::Cancel { lane, offset } => {
                self.seeks(partition, lane, *offset)
            }
            Command::Pause
            | Command::Resume
            | Command::AcknowledgeLoss(_)
            | Command::AcceptRepeats(_)
            | Command::SkipVersions { .. } => false,
        }
    }

    /// Does what is asked, and says in words what was done.
    fn carry_out(
        &mut self,
        place: &Origin,
        head: &Head,
        command: &Command,
        now: Now,
    ) -> Result<Done, Refusal> {
        let (partition, declined) = (place.partition, |why| Refusal::Declined { why });
        match command {
            Command::Case {
                id,
                seen,
                opened,
                change,
            } => {
                let step = self
                    .change_case(place, head, (id, *seen, *opened), change, now.wall)
                    .map_err(declined)?;
                let words = format!("case `{id}` is {}", step.case.in_words(now.wall));
                Ok(Done {
                    words,
                    skips: None,
                    trace: Trace::Case(step),
                })
            }
            Command::Expedite { lane, offset } | Command::Cancel { lane, offset } => {
                let ticket = head
                    .ticket
                    .as_ref()
                    .map(|ticket| format!(" for `{ticket}`"))
                    .unwrap_or_default();
                let (errand, is) = if matches!(command, Command::Cancel { .. }) {
                    let by = head.by.as_deref().unwrap_or_default();
                    (
                        ReplayKind::Cancel(format!("cancelled by `{by}`{ticket}")),
                        "is not handled, and ends as a dead letter `cancelled`",
                    )
                } else {
                    (ReplayKind::Expedite, "is due now")
                };
                let withdrawal = self
                    .withdraw(place, (lane, *offset), &errand)
                    .map_err(declined)?;
                Ok(Done {
                    words: format!("`{}` {is}", withdrawal.origin),
                    skips: None,
                    trace: Trace::Withdrawn(withdrawal),
                })
            }
            Command::Pause => {
                let pause = Some(Pause {
                    by: head.by.clone(),
                    at: head.at,
                    ticket: head.ticket.clone(),
                });
                self.set_pause(partition, pause.clone(), now);
                Ok(Done {
                    words: format!("task `{partition}` is paused"),
                    skips: None,
                    trace: Trace::Pause(pause),
                })
            }
            Command::Resume => {
                self.set_pause(partition, None, now);
                self.gate.breaker.reset(now.mono);
                Ok(Done {
                    words: format!("task `{partition}` is resumed"),
                    skips: None,
                    trace: Trace::Pause(None),
                })
            }
            Command::AcknowledgeLoss(seen) => match self.acknowledge(partition, *seen) {
                Ok(words) => Ok(Done {
                    words,
                    skips: None,
                    trace: Trace::Acknowledged(*seen),
                }),
                Err(why) => Err(Refusal::Declined { why }),
            },
            Command::AcceptRepeats(ranges) => match self.accept_repeats(partition, ranges, now) {
                Ok(()) => Ok(Done {
                    words: format!("task `{partition}` goes on"),
                    skips: None,
                    trace: Trace::Audit,
                }),
                Err(why) => Err(Refusal::Declined {
                    why: why.to_string(),
                }),
            },
            Command::SkipVersions { key, to } => match self.skip_versions(partition, key, *to) {
                Ok(words) => Ok(Done {
                    words,
                    skips: Some((key.clone(), *to)),
                    trace: Trace::Audit,
                }),
                Err(why) => Err(Refusal::Declined { why }),
            },
        }
    }

    /// Whether the versions of a key may count as applied up to `to`, and what that means.
    fn skip_versions(
        &self,
        partition: Partition,
        key: &[u8],
        to: Version,
    ) -> Result<String, String> {
        if !matches!(self.policy.order.guard, Guard::Contiguous(_)) {
            let pipeline = &self.policy.name;
            return Err(format!(
                "pipeline `{pipeline}` counts no versions: its guard is not `contiguous`"
            ));
        }
        let next = to
            .next()
            .ok_or_else(|| format!("behind version `{to}` there is none"))?;
        let task = self.tasks.get(&partition);
        let known = task.and_then(|task| Some((task.hash(key), task.guarded.as_deref()?)));
        let (key, guarded) =
            known.ok_or_else(|| format!("task `{partition}` does not know its keys"))?;
        let (newest, follows) = guarded.newest(key, (Lane::Control, Offset(i64::MAX)));
        if task.zip(follows).is_some_and(|(task, follows)| {
            task.block_of(Part::Records).is_some() || !task.is_whole(follows)
        }) {
            // It would wait for that, and all requests behind it.
            return Err(format!(
                "task `{partition}` is blocked with a record of this key: ask again once it goes on"
            ));
        }
        let newest = newest.map(|newest| newest.version);
        if let Some(newest) = newest.filter(|newest| *newest > to) {
            return Err(format!(
                "version `{newest}` counts as applied: `{to}` is before that"
            ));
        }
        let held = guarded.held.get(key);
        let held = held.map_or(0, |of_key| of_key.records.range(..=to.0).count());
        let dropped = if held > 0 {
            format!("; `{held}` that are held end without effect")
        } else {
            String::new()
        };
        Ok(match newest.and_then(Version::next) {
            Some(first) if first <= to => {
                format!("versions `{first}` to `{to}` are skipped, the next is `{next}`{dropped}")
            }
            Some(_) | None => format!("the next version is `{next}`{dropped}"),
        })
    }
}

/// Adds what an answered request writes: its answer, where somebody waits for one, and its line in the audit.
pub(super) fn writes_of(
    reply: &Reply,
    partition: Partition,
    policy: &Policy,
    now: Timestamp,
    writes: &mut Vec<Write>,
) {
    let write = |target, key, value| entry(target, partition, key, value, now);
    if let Some(id) = &reply.head.id {
        writes.push(write(
            Target::Cases,
            Some(Answer::key(id)),
            reply.answer.to_bytes(),
        ));
    }
    writes.push(write(Target::Audit, None, reply.audit(&policy.name)));
    if let Trace::Withdrawn(Withdrawal { note, origin, copy }) = &reply.trace {
        writes.push(write(
            Target::State,
            Some(note.clone()),
            withdrawn_value(origin),
        ));
        let (key, value, headers) = (
            copy.key.clone(),
            copy.value.clone(),
            copy.headers.clone().into(),
        );
        writes.push(Write {
            target: Target::Replay,
            partition,
            timestamp: Some(now),
            key,
            value,
            headers,
        });
    }
    if let Trace::Pause(pause) = &reply.trace {
        writes.push(state_entry(
            partition,
            Bytes::from_static(PAUSE_KEY),
            pause.as_ref().map(Pause::to_bytes),
            now,
        ));
    }
}
