//! Checks every committed transaction against the logs: R1 (one fate for each consumed record).

use std::collections::BTreeMap;

use redrive_core::record::position::Lane;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::log::Stored;
use super::super::cluster::transactions::{TxnEnd, TxnNumber};
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::held_records::{count, held_in};
use super::super::lineage::{self, RecordOrigin};
use super::super::model::{Fate, Pass};
use super::super::out_of_order::HOT_KEY;
use super::super::versions::order_key;
use super::calls::HandlerResponse;
use super::copies::Consumed;
use super::finished::NewlyCommitted;
use super::withdrawn::is_cancelled;
use super::{Checker, CommitAuthor, State, broken};

/// The writes of a transaction for one source record.
#[derive(Debug, Default)]
struct Written {
    outputs: usize,
    tiers: Vec<(TopicPartition, i64)>,
    dead: Vec<(TopicPartition, i64)>,
    stale: Vec<(TopicPartition, i64)>,
    held: Vec<(TopicPartition, i64)>,
}

impl Checker {
    /// Runs the checks for a transaction that the coordinator has decided to commit.
    pub(crate) fn committed(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        let mut unlisted = self.take_deferrals(cluster, serial);
        // `withdrawals` checks those that an operator has cancelled.
        let copies = || cluster.written(serial, Topic::Replay);
        unlisted.retain(|root| copies().all(|(.., copy)| copy.origin != Some(*root)));
        let newly = self.advance(cluster, serial, by.now)?;
        let mut written = writes(cluster, serial)?;
        self.cases.note_dead_letters(cluster, serial);
        let undeferred =
            self.undeferred(cluster, unlisted, |root| written.contains_key(&root), by)?;
        self.take_losses(cluster, &newly, by)?;
        self.check_responses(cluster, serial, &newly)?;
        let mut consumed = self.released(cluster, serial, by)?;
        // A stored retry that is withdrawn has its fate in the replay lane.
        consumed.retain(|record| copies().all(|(.., copy)| copy.origin != Some(record.source)));
        consumed.extend(undeferred);
        consumed.extend(self.consume(cluster, serial, &newly, by)?);
        self.holds.consumed = consumed.iter().map(|record| record.source).collect();
        for record in &mut consumed {
            let fate = written.remove(&record.source).unwrap_or_default();
            if self.is_failure(record) {
                let copy = fate.tiers.iter().chain(&fate.dead).next();
                let copy = copy.and_then(|(place, offset)| cluster.log(*place).at(*offset));
                self.take_failure(cluster, record, copy);
            }
            self.check_fate(cluster, record, &fate, by)?;
            let reason = fate.dead.first().and_then(|(place, offset)| {
                lineage::text(
                    &cluster.log(*place).at(*offset)?.record.headers,
                    "redrive-reason",
                )
            });
            let ending = match self.histories[&record.source].state {
                State::Emitted => Some(Fate::Handled),
                State::Dropped => Some(Fate::Dropped),
                State::Dead => reason.map(|reason| Fate::Dead(reason.to_owned())),
                State::Unread | State::Deferred | State::Waiting(..) => None,
            };
            if let Some(fate) = ending {
                self.note_ending(
                    record.source,
                    fate,
                    Some(by.holding(record.place.partition)),
                );
            }
            if self.unverified.get(&record.source) == Some(&by.holding(record.place.partition)) {
                self.unverified.remove(&record.source);
            }
        }
        if let Some((source, fate)) = written.first_key_value() {
            let detail =
                format!("{serial:?} writes {fate:?} for {source:?}, which it does not consume");
            return broken(Invariant::ONE_FATE_PER_RECORD, detail);
        }
        self.withdrawals(cluster, serial)?;
        if !Exemption::LargeScenario.covers(self.skips_scans) {
            self.check_key_order(cluster, &consumed)?;
            self.check_deferred_order(cluster, &consumed)?;
        }
        self.versions(cluster, serial, &consumed)?;
        self.counts(cluster, serial, &consumed)?;
        self.parked_in_order(cluster, serial)?;
        self.notes(cluster, serial)?;
        self.check_backlogs(cluster, serial)?;
        self.check_overtaken(cluster, serial, &consumed)?;
        self.check_case_writes(cluster, serial, &consumed)?;
        self.check_stops(cluster, serial)?;
        self.note_key_state(cluster, serial);
        if self.skips_scans {
            return Ok(());
        }
        self.check_tier_counts(cluster, serial, by)?;
        self.check_conservation(cluster)
    }

    /// The records at the newly committed offsets.
    fn consume(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        newly: &NewlyCommitted,
        by: &CommitAuthor<'_>,
    ) -> Result<Vec<Consumed>, Breach> {
        let mut consumed = Vec::new();
        for (place, offsets) in newly {
            let log = cluster.log(*place);
            let lane = match place.topic {
                Topic::Source => Lane::Source,
                Topic::Tier(tier) => Lane::Tier(tier),
                Topic::Replay => Lane::Replay,
                Topic::Control => continue,
                Topic::Output
                | Topic::StaleOutput
                | Topic::DeadLetter
                | Topic::State
                | Topic::Cases
                | Topic::Audit => {
                    return broken(
                        Invariant::ONE_FATE_PER_RECORD,
                        format!("offsets are committed for {place:?}"),
                    );
                }
            };
            for (offset, stored) in offsets.iter().filter_map(|at| Some((*at, log.at(*at)?))) {
                match stored.by.map_or(TxnEnd::Committed, |by| cluster.ending(by)) {
                    TxnEnd::Committed => {}
                    TxnEnd::Aborted => continue,
                    TxnEnd::Open => {
                        let detail = format!(
                            "{place:?} is committed past {offset}, whose transaction is open"
                        );
                        return broken(Invariant::ONE_FATE_PER_RECORD, detail);
                    }
                }
                // Operators write outside transactions.
                let is_sent = lane == Lane::Replay && stored.by.is_none();
                if self.withdrawn.contains(&(*place, offset))
                    || self.loss.contains(*place, offset)
                    || is_sent && !self.takes_copy(cluster, serial, *place, stored)?
                {
                    continue;
                }
                let root = match is_sent || stored.by.is_some() && lane != Lane::Source {
                    true => stored.origin,
                    false => Some(RecordOrigin {
                        place: *place,
                        offset,
                    }),
                };
                let Some(root) = root.filter(|root| self.histories.contains_key(root)) else {
                    return broken(
                        Invariant::COPIES_PRESERVE_RECORD,
                        format!("{place:?} {offset} leads to no source record"),
                    );
                };
                if lane == Lane::Source && self.deferrals.listed.contains(&root) {
                    self.defer(root, self.answer_of(by, *place, offset, root))?;
                    continue;
                }
                let is_here = match self.histories[&root].state {
                    State::Unread => root.place == *place && root.offset == offset,
                    State::Waiting(waits, at) => waits == *place && at == offset,
                    State::Deferred | State::Emitted | State::Dropped | State::Dead => false,
                };
                if !is_here {
                    let state = self.histories[&root].state;
                    let detail =
                        format!("{root:?} is consumed at {place:?} {offset}, but it is {state:?}");
                    return broken(Invariant::ONE_FATE_PER_RECORD, detail);
                }
                if let Some(arrived) = self.histories[&root].arrived
                    && lane == Lane::Source
                    && stored.record.key != Some(HOT_KEY)
                {
                    self.longest_delay = self.longest_delay.max(by.now - arrived);
                }
                let answer = self.answer_of(by, *place, offset, root);
                // The simulated filter applies only to the source, so it passes the replay of a
                // record that was cancelled while it was deferred.
                let is_replayed = self.histories[&root].pass == Pass::Replayed;
                // It is left out, so that a write for it counts as one for an unconsumed record.
                if self.histories[&root].is_filtered && !is_cancelled(stored) && !is_replayed {
                    if answer.is_some() {
                        return broken(
                            Invariant::ONE_FATE_PER_RECORD,
                            format!("{root:?} is filtered but was handled"),
                        );
                    }
                    self.end_unhandled(root, Fate::Filtered);
                    continue;
                }
                consumed.push(Consumed {
                    source: root,
                    place: *place,
                    offset,
                    answer,
                });
            }
        }
        Ok(consumed)
    }

    /// Under `strict`, a record that was taken back is held without its attempt, and can be given up.
    fn is_given_up_after_call(
        &self,
        cluster: &Cluster,
        root: RecordOrigin,
        fate: &Written,
    ) -> bool {
        let is_given_up = fate.dead.iter().any(|(place, offset)| {
            let letter = cluster.log(*place).at(*offset).expect("it was written");
            lineage::text(&letter.record.headers, "redrive-reason") == Some("predecessor-dead")
        });
        let key = || self.task_key(cluster, root).map(|(_, key)| key);
        Exemption::RejectedOutput
            .covers(is_given_up && self.may_be_reevaluated(cluster, root.place, key()))
    }

    /// Checks that a record has exactly one fate, and that it matches the handler's response.
    fn check_fate(
        &mut self,
        cluster: &Cluster,
        consumed: &Consumed,
        fate: &Written,
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        let source = consumed.source;
        let expected = self.histories[&source].outputs;
        // A handled record may be re-evaluated because the output of the preceding version was
        // rejected.
        let judged = |(place, offset): &(TopicPartition, i64)| {
            let stored = cluster.log(*place).at(*offset);
            let reason =
                stored.and_then(|stored| lineage::text(&stored.record.headers, "redrive-reason"));
            matches!(
                reason,
                Some("version-gap" | "version-conflict" | "version-before-first")
            )
        };
        let nothing = fate.outputs + fate.tiers.len() + fate.dead.len() + fate.stale.len() == 0;
        let is_late = count(&self.policy.order).is_some()
            && (nothing && expected > 0
                || !fate.stale.is_empty()
                || !fate.held.is_empty()
                || !fate.tiers.is_empty()
                || fate.dead.iter().any(judged));
        let key = || {
            order_key(
                &self.policy.order,
                &cluster.log(source.place).at(source.offset)?.record,
            )
        };
        let answer = consumed.answer.filter(|answer| {
            *answer != HandlerResponse::Done
                || !Exemption::SuccessUndone
                    .covers(is_late && self.may_be_reevaluated(cluster, source.place, key()))
        });
        let answer = if answer.is_some() && self.is_given_up_after_call(cluster, source, fate) {
            None
        } else {
            answer
        };
        let consumed = &Consumed {
            answer,
            ..*consumed
        };
        if let [copy] = fate.held.as_slice() {
            let others = fate.outputs + fate.tiers.len() + fate.dead.len() + fate.stale.len();
            if others > 0 {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{source:?} is held and has another fate: {fate:?}"),
                );
            }
            return self.held(cluster, consumed, *copy, by);
        }
        match (
            fate.outputs,
            fate.tiers.as_slice(),
            fate.dead.as_slice(),
            fate.stale.as_slice(),
        ) {
            (0, [copy], [], []) => match copy.0.topic {
                Topic::Tier(tier) => self.retried(cluster, consumed, tier, *copy, by),
                Topic::Source
                | Topic::Control
                | Topic::Replay
                | Topic::Output
                | Topic::StaleOutput
                | Topic::DeadLetter
                | Topic::State
                | Topic::Cases
                | Topic::Audit => Ok(()),
            },
            (0, [], [letter], []) => self.dead_lettered(cluster, consumed, *letter, by),
            (0, [], [], []) if self.may_be_dropped(consumed) || self.is_failure(consumed) => {
                self.finish(source, State::Dropped);
                Ok(())
            }
            (0, [], [], [copy]) if self.may_be_dropped(consumed) => {
                self.finish(source, State::Dropped);
                self.stale_copied(cluster, consumed, *copy)
            }
            (outputs, [], [], []) if outputs == expected => {
                let answer = consumed.answer;
                if answer != Some(HandlerResponse::Done) {
                    let detail =
                        format!("{source:?} is released although its handler returned {answer:?}");
                    return broken(Invariant::ONE_FATE_PER_RECORD, detail);
                }
                self.finish(source, State::Emitted);
                Ok(())
            }
            _ => {
                let detail = format!(
                    "{source:?} must have one fate but has {fate:?}, {expected} outputs expected"
                );
                broken(Invariant::ONE_FATE_PER_RECORD, detail)
            }
        }
    }
}

/// The writes of a transaction, grouped by source record.
fn writes(cluster: &Cluster, serial: TxnNumber) -> Result<BTreeMap<RecordOrigin, Written>, Breach> {
    let mut written: BTreeMap<RecordOrigin, Written> = BTreeMap::new();
    for (place, offset) in &cluster.transactions.of(serial).writes {
        let stored = cluster.log(*place).at(*offset);
        let holds = |stored: &Stored| matches!(held_in(&stored.record), Some((_, _, true)));
        let is_held = place.topic == Topic::State && stored.is_some_and(holds);
        if !is_held
            && matches!(
                place.topic,
                Topic::State | Topic::Cases | Topic::Audit | Topic::Replay
            )
        {
            continue;
        }
        let origin = stored.and_then(|stored| stored.origin);
        let Some(source) = origin else {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("{place:?} {offset} leads to no source record"),
            );
        };
        if place.topic == Topic::Output
            && stored.is_some_and(|stored| lineage::has_position(&stored.record.headers))
        {
            let detail = format!("the output of {source:?} has its position");
            return broken(Invariant::COPIES_PRESERVE_RECORD, detail);
        }
        let fate = written.entry(source).or_default();
        match place.topic {
            Topic::Output => fate.outputs += 1,
            Topic::Tier(_) => fate.tiers.push((*place, *offset)),
            Topic::DeadLetter => fate.dead.push((*place, *offset)),
            Topic::StaleOutput => fate.stale.push((*place, *offset)),
            Topic::State => fate.held.push((*place, *offset)),
            Topic::Source | Topic::Control | Topic::Replay | Topic::Cases | Topic::Audit => {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{place:?} was written as the fate of a record"),
                );
            }
        }
    }
    Ok(written)
}
