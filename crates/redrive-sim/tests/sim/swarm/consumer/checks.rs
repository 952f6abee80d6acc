//! Judges the returns, and the fate of each failure, against what the consumer has done.

use std::time::Duration;

use redrive_core::record::{Header, Record};
use redrive_core::worker::event::Delivery;
use redrive_sim::swarm::MIRROR_HEADER;
use redrive_sim::swarm::interruption::Event;

use super::EVENTS;
use super::publisher::Quirk;
use super::{MESSAGE, Publisher, Return, TOKEN};
use crate::cluster::Topic;
use crate::cluster::transactions::TxnNumber;
use crate::coverage::Situation;
use crate::exemption::Exemption;
use crate::lineage::{self, RecordOrigin, STAMP};
use crate::model::{Fate, Finding, found};
use crate::replays::RESEND;
use crate::world::World;

impl World {
    /// The built-in handler is called.
    pub(crate) fn begin_return(&mut self, call: &Delivery) -> Result<(), Finding> {
        let envelope = &call.envelope;
        let root = RecordOrigin::of(&call.envelope);
        let life = &envelope.life;
        let skew = self.widest_skew();
        let replay = life.replay.as_ref();
        let returned = Return {
            origin: envelope.origin.to_string(),
            attempt: life.attempt,
            replay: replay.map(|replay| replay.id.to_string()),
            at: self.now,
        };
        let message = &mut self.consumer.messages[message_in(&envelope.foreign)?];
        message.replays.extend(returned.replay.clone());
        let is_resent = message
            .replays
            .iter()
            .any(|replay_id| replay_id.starts_with(RESEND));
        message.is_linear &= !is_resent && message.replays.len() <= message.dead_letters;
        self.consumer.calls.insert(root, returned);

        let delay = self.plan.policy.delay_of(call.id.lane);
        let report = self
            .consumer
            .roots
            .get(&root)
            .map(|index| &self.consumer.reports[*index]);
        let policy = &self.plan.policy;
        // A delay that no attempt could wait for is taken to be in another unit.
        let is_plausible = |asked: &Duration| *asked + policy.handler_timeout < policy.deadline;
        if let Some(report) = report.filter(|_| delay.is_some() && life.attempt > 0)
            && let asked = Some(report.retry_after).filter(is_plausible)
            && let wait = asked.unwrap_or_default().max(policy.schedule.delays[0])
            && self.now + skew < report.at + wait
        {
            return found("early return", format!("{root:?} is {report:?}"));
        }
        Ok(())
    }

    /// Judges a committed transaction, and lets the consumer read its returns.
    pub(crate) fn check_returns(&mut self, serial: TxnNumber) -> Result<(), Finding> {
        for (place, offset) in self.cluster.transactions.of(serial).writes.clone() {
            let stored = self.cluster.log(place).at(offset).expect("it was written");
            let Some(root) = stored.origin else { continue };
            let record = stored.record.clone();
            match place.topic {
                Topic::Output => self.check_return(root, record)?,
                Topic::Tier(_) | Topic::DeadLetter => {
                    if place.topic == Topic::DeadLetter
                        && let Ok(message) = message_in(&record.headers)
                    {
                        self.consumer.messages[message].dead_letters += 1;
                    }
                    self.check_failure(root, Some((place.topic, &record.headers)))?;
                }
                _ => {}
            }
        }
        let endings = self.checker.endings();
        let first = std::mem::replace(&mut self.consumer.endings, endings.len());
        let dropped = endings[first..]
            .iter()
            .filter(|ending| ending.fate == Fate::Dropped);
        let dropped: Vec<_> = dropped.map(|ending| ending.root).collect();
        dropped
            .into_iter()
            .try_for_each(|root| self.check_failure(root, None))
    }

    fn check_return(&mut self, root: RecordOrigin, record: Record) -> Result<(), Finding> {
        let index = message_in(&record.headers)?;
        let message = &self.consumer.messages[index];
        let original = &message.record;
        let headers = &record.headers;
        let first = lineage::text(headers, "redrive-first-origin");
        let has_time = lineage::text(headers, "redrive-first-timestamp").is_some();
        let is_faithful = (&record.key, &record.value) == (&original.key, &original.value)
            && lineage::foreign(headers)
                .filter(|header| ![STAMP, MIRROR_HEADER].contains(&header.name.as_str()))
                .eq(lineage::foreign(&original.headers))
            && lineage::text(headers, TOKEN).is_some()
            && headers.len()
                == lineage::foreign(headers).count()
                    + 1
                    + first.iter().count()
                    + usize::from(has_time)
            && first.is_none_or(|origin| origin.starts_with(EVENTS));
        if !is_faithful {
            return found("return", format!("{record:?} returns {original:?}"));
        }
        // Equal messages share their attempts.
        let equal = Vec::from_iter(self.consumer.equal_to(message));
        let returns: u32 = equal.iter().map(|message| message.returns).sum();
        let histories: u32 = equal.iter().map(|message| message.most_histories()).sum();
        let most = histories * self.plan.policy.schedule.most_attempts();
        // A failure that names its return cannot loop: without an entry, it is a dead letter.
        let may_restart = equal.iter().any(|message| {
            message.publisher == Publisher::PlainWithoutToken && message.may_lack_entry
        });
        if returns >= most
            && !Exemption::ForkedHistory.covers(equal.iter().any(|message| message.was_repeated))
            && !Exemption::ReturnEntryGone.covers(may_restart)
            && !Exemption::FailureRepeatedOnMirror.covers(
                matches!(message.interrupted_by, Some(Event::Failover(_))) && returns < most * 2,
            )
        {
            return found(
                "loop",
                format!("message {index} returns after {most} returns"),
            );
        }
        self.reached.insert(Situation::Swarm("returned"));
        self.read_return(index, record, self.consumer.calls[&root].clone());
        Ok(())
    }

    /// Checks the retry or the dead letter of a failure. Without either, it is dropped.
    fn check_failure(
        &mut self,
        root: RecordOrigin,
        written: Option<(Topic, &[Header])>,
    ) -> Result<(), Finding> {
        let skew = self.widest_skew();
        let consumer = &mut self.consumer;
        let Some(&index) = consumer.roots.get(&root) else {
            return Ok(());
        };
        let report = &mut consumer.reports[index];
        let message = &mut consumer.messages[report.message];
        message.was_repeated |= self.checker.was_repeated(root);
        if !consumer.judged.insert(root) {
            return Ok(());
        }
        if report.is_invalid {
            return match written {
                Some((Topic::Tier(_), _)) => found("loop", format!("{root:?} is {report:?}")),
                Some(_) | None => Ok(()),
            };
        }
        let since = report
            .after
            .as_ref()
            .map_or(report.at, |previous| previous.at);
        message.may_lack_entry |= self.now + skew >= since + self.plan.policy.deadline;
        let Err(finding) = self.check_history(root, index, written) else {
            return Ok(());
        };
        let message = &self.consumer.messages[self.consumer.reports[index].message];
        // A missing entry never explains a drop.
        let is_gone =
            written.is_some() && (message.may_lack_entry || message.interrupted_by.is_some());
        // An earlier token makes a failure a second report of that return.
        let has_old_token = matches!(message.quirk, Some((_, Quirk::Stale | Quirk::Twice)));
        let is_forked = !message.is_linear && (written.is_some() || has_old_token);
        let is_exempt = Exemption::ForkedHistory.covers(is_forked || message.was_repeated)
            || Exemption::FailureRepeatedOnMirror
                .covers(matches!(message.interrupted_by, Some(Event::Failover(_))))
            || Exemption::ReturnEntryGone.covers(is_gone)
            || Exemption::EqualFailures
                .covers(written.is_some() && self.consumer.equal_to(message).count() > 1);
        if is_exempt { Ok(()) } else { Err(finding) }
    }

    /// Checks that a report continues the history of its return, once.
    fn check_history(
        &mut self,
        root: RecordOrigin,
        report: usize,
        written: Option<(Topic, &[Header])>,
    ) -> Result<(), Finding> {
        let report = &mut self.consumer.reports[report];
        let Some((_, headers)) = written else {
            self.reached.insert(Situation::Swarm("second report"));
            let Some(left) = report.duplicates.checked_sub(1) else {
                return found("history", format!("{root:?} is dropped, and is {report:?}"));
            };
            report.duplicates = left;
            return Ok(());
        };
        let text = |name| lineage::text(headers, name);
        let attempt = lineage::number(headers, "redrive-attempt").unwrap_or(0);
        if Exemption::UnreadableFailure
            .covers(attempt == 0 && text("redrive-reason") != Some("unmatched-return"))
        {
            return Ok(());
        }
        let (origin, _) = lineage::origin_text(headers).expect("an origin");
        let follows = report.after.as_ref().map_or(attempt == 1, |previous| {
            (attempt, &origin) == (i64::from(previous.attempt) + 1, &previous.origin)
                && (previous.replay.is_none()
                    || text("redrive-replay-id") == previous.replay.as_deref())
        });
        if std::mem::replace(&mut report.is_continued, true) || !follows {
            let reason = text("redrive-reason");
            let detail =
                format!("{root:?} is attempt {attempt} of {origin}, {reason:?}: {report:?}");
            return found("history", detail);
        }
        if report
            .after
            .as_ref()
            .is_some_and(|previous| previous.replay.is_some())
        {
            self.reached.insert(Situation::Swarm("failed after replay"));
        }
        Ok(())
    }

    /// The most that two clocks can differ, with the rounding to milliseconds.
    fn widest_skew(&self) -> Duration {
        Duration::from_millis(self.plan.clock_jumps().map(i64::unsigned_abs).sum::<u64>() + 2)
    }
}

fn message_in(headers: &[Header]) -> Result<usize, Finding> {
    match lineage::number(headers, MESSAGE) {
        Some(index) => Ok(index as usize),
        None => found("return", format!("no message has {headers:?}")),
    }
}
