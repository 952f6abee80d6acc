//! Checks R15: every dead letter has one case, a case changes one step at a time, only one replay
//! owns its record, and cases and receipts agree with the topics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use redrive_core::operator::case::{self, Case, CaseId, Change, Receipt, Step};
use redrive_core::operator::control::{self, Answer, Command, RequestStatus};
use redrive_core::record::Header;
use redrive_core::record::position::Lane;
use redrive_core::record::replay::{ReplayId, ReplayResult};
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::log::Stored;
use super::super::cluster::transactions::TxnNumber;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::coverage::Situation;
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::super::model::Pass;
use super::super::replays::RESEND;
use super::copies::Consumed;
use super::withdrawn::is_cancelled;
use super::{Checker, Ownership, State, broken};

/// The state of all cases, read from the logs.
#[derive(Debug, Default)]
pub(super) struct Cases {
    known: BTreeMap<CaseId, Case>,
    /// The same by [`born_in`], for the records of a recreated topic that share a case id.
    by_birth: BTreeMap<(CaseId, i64), Case>,
    /// The end offset of the replay lane when each case was last closed or being replayed. Copies
    /// before that offset may have seen the case in that state.
    taken_until: BTreeMap<CaseId, i64>,
    reopened: BTreeSet<CaseId>,
    /// The cases of the first phase. The second lacks them, but a stored return can name one.
    earlier: BTreeSet<CaseId>,
    /// The records that have a dead letter, by origin.
    roots: BTreeMap<String, BTreeSet<RecordOrigin>>,
    /// The replay for which an owner has called the handler.
    runs: BTreeMap<(Ownership, CaseId), ReplayId>,
    /// The requests that the current transaction responds to.
    pub(super) requests: Vec<RecordOrigin>,
    /// The copies that the current transaction drops, with their positions.
    dropped: Vec<(ReplayId, CaseId, TopicPartition, i64)>,
}

impl Cases {
    /// An overtaken replay has reserved its case without a step.
    pub(super) fn note_overtaken(&mut self, cluster: &Cluster, copy: &Stored, partition: i32) {
        let replays = cluster.log(TopicPartition::lane(Lane::Replay, partition));
        let case = replay_of(copy).map(|(_, id)| (id, replays.end()));
        self.taken_until.extend(case);
    }

    /// Notes all dead letters of a transaction at once, because they are not judged in the order of
    /// their case numbers.
    pub(super) fn note_dead_letters(&mut self, cluster: &Cluster, serial: TxnNumber) {
        for (.., letter) in cluster.written(serial, Topic::DeadLetter) {
            if let Some((origin, _)) = lineage::origin_text(&letter.record.headers) {
                self.roots.entry(origin).or_default().extend(letter.origin);
            }
        }
    }

    /// Whether two records can have a case with this id.
    pub(super) fn is_shared(&self, id: &CaseId) -> bool {
        self.has_several_roots(&id.origin.to_string())
    }

    /// Whether another record with the origin of a dead letter has one, as after a source topic was
    /// recreated. Those records may share their case numbers.
    pub(super) fn shares_origin(&self, headers: &[Header]) -> bool {
        let (origin, _) = lineage::origin_text(headers).expect("it is judged");
        self.has_several_roots(&origin)
    }

    fn has_several_roots(&self, origin: &str) -> bool {
        self.roots.get(origin).is_some_and(|roots| roots.len() > 1)
    }
}

/// A case step: the case, the action, the resulting state and the resulting owner.
type CaseStepSummary = (CaseId, String, case::State, Option<String>);

/// Whether a transaction changes a case in this task.
pub(super) fn has_step(cluster: &Cluster, serial: TxnNumber, task: i32, id: &CaseId) -> bool {
    let written = cluster.written(serial, Topic::Cases);
    written
        .filter(|(place, ..)| place.partition == task)
        .filter_map(|(.., stored)| {
            Step::read(stored.record.key.as_ref()?, stored.record.value.as_ref())
        })
        .any(|step| step.id == *id)
}

/// Whether a record of the cases topic is a step or a receipt.
pub(super) fn is_case_record(stored: &Stored) -> bool {
    matches!(
        stored.record.key.as_deref(),
        Some([0, 0, 0, 1, b'c' | b'r', ..])
    )
}

impl Checker {
    /// The committed state of a case.
    pub(crate) fn case(&self, id: &CaseId) -> Option<&Case> {
        self.cases.known.get(id)
    }

    pub(crate) fn note_earlier_cases(&mut self, old: &Self) {
        self.cases.earlier = old.cases.known.keys().cloned().collect();
    }

    /// Whether the receipt shows that an operator's copy was accepted. Its record then starts a new
    /// retry history.
    pub(super) fn takes_copy(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        place: TopicPartition,
        copy: &Stored,
    ) -> Result<bool, Breach> {
        let root = copy.origin.expect("a copy has an origin");
        let waiting = State::Waiting(place, copy.record.offset.0);
        if let Some(resend) = resend_of(copy) {
            let index = self.resends.remove(&root).expect("it was resent");
            let is_taken = receipts(cluster, serial, &resend)
                .all(|receipt| receipt.result != ReplayResult::Dropped);
            if is_taken {
                self.reached.insert(Situation::Swarm("resent"));
                self.repeat(root, Pass::Resent(index), waiting);
            }
            return Ok(is_taken);
        }
        let (replay, id) = replay_of(copy).expect("a replay has its headers");
        let offset = copy.record.offset.0;
        if receipts(cluster, serial, &replay).any(|receipt| receipt.result == ReplayResult::Dropped)
        {
            self.cases.dropped.push((replay, id, place, offset));
            return Ok(false);
        }
        let history = &self.histories[&root];
        if !matches!(history.state, State::Dead | State::Dropped)
            || history.ends.dead + history.skipped_cases != id.number as usize
        {
            return broken(
                Invariant::ONE_CASE_PER_DEAD_LETTER,
                format!("`{replay}` takes `{id}`, whose record is {history:?}"),
            );
        }
        self.repeat(root, Pass::Replayed, waiting);
        Ok(true)
    }

    /// Checks that an owner calls the handler for only one replay of a case, unless an operator
    /// reopened the case, and never for a cancelled record.
    pub(super) fn check_single_replay(
        &mut self,
        holding: Ownership,
        stored: &Stored,
    ) -> Result<(), Breach> {
        if is_cancelled(stored) {
            return broken(
                Invariant::ONE_CASE_PER_DEAD_LETTER,
                format!("{:?} is cancelled and handled", stored.origin),
            );
        }
        let Some((replay, id)) = replay_of(stored) else {
            return Ok(());
        };
        match self
            .cases
            .runs
            .insert((holding, id.clone()), replay.clone())
        {
            Some(other)
                if other != replay
                    && !Exemption::CaseReopened.covers(self.cases.reopened.contains(&id)) =>
            {
                broken(
                    Invariant::ONE_CASE_PER_DEAD_LETTER,
                    format!("`{id}` is run by `{other}` and by `{replay}`"),
                )
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The commands that a transaction reports as applied, with their partitions. One that gives up a
    /// backlog counts as its close or cancel.
    pub(super) fn applied_commands(
        &self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Vec<(i32, Command)> {
        let applied = self.applied_requests(cluster, serial).into_iter();
        applied
            .map(|(partition, command)| (partition, command.without_backlog().clone()))
            .collect()
    }

    pub(super) fn applied_requests(
        &self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Vec<(i32, Command)> {
        let obeyed = |root: &RecordOrigin| {
            let (head, command) = control::read(&cluster.log(root.place).at(root.offset)?.record);
            let (_, answer) = cluster
                .written(serial, Topic::Cases)
                .find_map(|(.., stored)| {
                    let answer =
                        Answer::read(stored.record.key.as_ref()?, stored.record.value.as_deref());
                    answer.filter(|(id, _)| head.id.as_ref() == Some(id))
                })?;
            (answer.ok()?.decision.status() == RequestStatus::Obeyed)
                .then_some((root.place.partition, command.ok()?))
        };
        self.cases.requests.iter().filter_map(obeyed).collect()
    }

    /// Checks that a transaction writes exactly the steps and receipts that its dead letters,
    /// requests and replayed records require.
    pub(super) fn check_case_writes(
        &mut self,
        cluster: &Cluster,
        serial: TxnNumber,
        consumed: &[Consumed],
    ) -> Result<(), Breach> {
        let mut expected = self.opened_by(cluster, serial)?;
        let mut seen = Vec::new();
        for (_, command) in self.applied_commands(cluster, serial) {
            let Command::Case {
                id,
                seen: version,
                change,
                ..
            } = command
            else {
                continue;
            };
            let state = match change {
                Change::Claim(_) => case::State::Claimed,
                Change::Close(closed, _) => closed,
                Change::Release | Change::Reopen => case::State::Open,
            };
            seen.push((id.clone(), version + 1));
            expected.push((id, change.word().to_owned(), state, None));
        }
        self.cases.requests.clear();
        let mut results = self.results(cluster, consumed, &mut expected);
        let mut found = Vec::new();
        let mut asked = Vec::new();
        let mut entries = 0;
        for (place, _, stored) in cluster
            .written(serial, Topic::Cases)
            .filter(|(.., stored)| is_case_record(stored))
        {
            let key = stored.record.key.as_ref().expect("a case record has a key");
            let Some(step) = Step::read(key, stored.record.value.as_ref()) else {
                let is_resend = key
                    .windows(RESEND.len())
                    .any(|window| window == RESEND.as_bytes());
                entries += usize::from(!Exemption::ResendReceipt.covers(is_resend));
                continue;
            };
            let what = step.story().what;
            let replay = step.case.replay().map(str::to_owned);
            self.take_step(
                &step,
                &what,
                cluster
                    .log(TopicPartition::lane(Lane::Replay, place.partition))
                    .end(),
            )?;
            asked.extend(
                step.story()
                    .by
                    .map(|_| (step.id.clone(), step.case.version)),
            );
            let state = if step.case.state == case::State::Stale {
                case::State::Duplicate
            } else {
                step.case.state
            };
            found.push((step.id, what, state, replay));
        }
        let continued = self.continued_replays(consumed);
        for steps in [&mut found, &mut expected] {
            steps.retain(|(.., replay)| {
                replay.as_ref().is_none_or(|replay| {
                    !Exemption::ContinuedReplay.covers(continued.contains(replay))
                })
            });
        }
        same("steps", found, expected)?;
        same("claim-versions", asked, seen)?;
        results.extend(self.check_dropped_copies(cluster)?);
        let told = results
            .iter()
            .flat_map(|(replay, ..)| receipts(cluster, serial, replay))
            .map(|receipt| {
                let result = if receipt.result == ReplayResult::Stale {
                    ReplayResult::Duplicate
                } else {
                    receipt.result
                };
                (receipt.replay, receipt.subject, result, receipt.is_first)
            });
        same("receipts", vec![entries], vec![results.len()])?;
        same("receipts", told.collect(), results)
    }

    /// Checks that no copy of a free case is dropped. Returns the results that the drops must have.
    fn check_dropped_copies(
        &mut self,
        cluster: &Cluster,
    ) -> Result<Vec<(ReplayId, String, ReplayResult, bool)>, Breach> {
        let mut results = Vec::new();
        for (replay, id, place, offset) in std::mem::take(&mut self.cases.dropped) {
            let was_taken = self
                .cases
                .taken_until
                .get(&id)
                .is_some_and(|end| offset < *end);
            // Out of order, the earlier copy that has reserved the case may still be running.
            let mut earlier = cluster.log(place).data(self.committed[&place], offset);
            let is_reserved = earlier.any(|(at, copy)| {
                !self.is_committed(place, at) && replay_of(copy).is_some_and(|(_, of)| of == id)
            });
            if is_free(&self.cases.known[&id])
                && !Exemption::CaseTaken.covers(was_taken || is_reserved)
            {
                return broken(
                    Invariant::ONE_CASE_PER_DEAD_LETTER,
                    format!("`{id}` is open, and its copy of `{replay}` is dropped"),
                );
            }
            results.push((replay, id.to_string(), ReplayResult::Dropped, true));
        }
        Ok(results)
    }

    /// The opening case steps for a transaction's dead letters.
    fn opened_by(
        &self,
        cluster: &Cluster,
        serial: TxnNumber,
    ) -> Result<Vec<CaseStepSummary>, Breach> {
        let opened = |(.., letter): (TopicPartition, i64, &Stored)| {
            let root = letter.origin.expect("it is judged");
            let text = |name| lineage::text(&letter.record.headers, name);
            let history = &self.histories[&root];
            let (origin, _) = lineage::origin_text(&letter.record.headers).expect("it is judged");
            let id = format!("{origin}#{}", history.ends.dead + history.skipped_cases);
            if text("redrive-case") != Some(&id) {
                return broken(
                    Invariant::ONE_CASE_PER_DEAD_LETTER,
                    format!("`{id}` says that it is {:?}", text("redrive-case")),
                );
            }
            let cancelled = text("redrive-reason") == Some("cancelled");
            let state = if cancelled {
                case::State::Cancelled
            } else {
                case::State::Open
            };
            Ok((
                id.parse().expect("an id"),
                "dead-letter".to_owned(),
                state,
                None,
            ))
        };
        cluster
            .written(serial, Topic::DeadLetter)
            .map(opened)
            .collect()
    }

    /// Returns the receipts that the fates of replayed records require, and adds their steps. A
    /// record that the guard drops counts as a duplicate.
    fn results(
        &self,
        cluster: &Cluster,
        consumed: &[Consumed],
        steps: &mut Vec<CaseStepSummary>,
    ) -> Vec<(ReplayId, String, ReplayResult, bool)> {
        let mut results = Vec::new();
        for record in consumed
            .iter()
            .filter(|record| self.histories[&record.source].pass == Pass::Replayed)
        {
            let stored = cluster
                .log(record.place)
                .at(record.offset)
                .expect("it was consumed");
            let (replay, id) =
                replay_of(stored).expect("a replayed record keeps its replay headers");
            let is_first = stored.by.is_none();
            let (result, state) = match self.histories[&record.source].state {
                State::Emitted => (ReplayResult::Recovered, case::State::Recovered),
                State::Dropped if self.policy.order.stops_overtaken_replays() => {
                    (ReplayResult::Overtaken, case::State::Open)
                }
                State::Dropped => (ReplayResult::Duplicate, case::State::Duplicate),
                State::Dead => (ReplayResult::Failed, case::State::Failed),
                State::Waiting(..) if is_first => (ReplayResult::Waiting, case::State::Replaying),
                State::Waiting(..) | State::Unread | State::Deferred => continue,
            };
            // An overtaken replay gives its case back, if it has taken it.
            let owner = (state != case::State::Open).then(|| replay.to_string());
            if owner.is_some() || !is_first {
                steps.push((id.clone(), "replay".to_owned(), state, owner));
            }
            results.push((replay, id.to_string(), result, is_first));
        }
        results
    }

    /// Checks that a step is a valid transition from the previous one.
    fn take_step(&mut self, step: &Step, what: &str, replay_end: i64) -> Result<(), Breach> {
        let Step { id, case, .. } = step;
        let is_shared = self.cases.is_shared(id);
        let of_id = self.cases.known.insert(id.clone(), case.clone());
        let birth = (id.clone(), born_in(case));
        let of_record = self.cases.by_birth.insert(birth, case.clone());
        let before = if is_shared { of_record } else { of_id };
        let before =
            before.filter(|_| !Exemption::SharedOrigin.covers(is_shared && what == "dead-letter"));
        let is_continued =
            what == "replay" && self.policy.consumer.is_some() && self.cases.earlier.contains(id);
        let can_begin = || case.version == 1 || Exemption::CaseOfFirstPhase.covers(is_continued);
        let follows = before.as_ref().map_or_else(can_begin, |before| {
            // Workers store these times in whole seconds.
            let has_ended = before
                .lease_end()
                .is_none_or(|end| end.as_millis() - 1_000 < case.changed.as_millis());
            let is_own =
                before.holder.as_ref().map(|holder| &*holder.name) == step.story().by.as_deref();
            let allowed = match what {
                "claim" | "close" => is_free(before) && (has_ended || is_own),
                "release" => before.state == case::State::Claimed,
                "reopen" => {
                    before.state.is_closed()
                        && (before.state != case::State::Failed || before.replay().is_none())
                }
                "replay" => {
                    let is_returned =
                        self.policy.consumer.is_some() && before.state == case::State::Recovered;
                    is_free(before)
                        || (before.state == case::State::Replaying || is_returned)
                            && (before.replay() == case.replay() || case.state == case::State::Open)
                }
                _ => false,
            };
            let facts = |case: &Case| (born_in(case), case.by_reference);
            allowed && case.version == before.version + 1 && facts(case) == facts(before)
        });
        if !follows {
            return broken(
                Invariant::ONE_CASE_PER_DEAD_LETTER,
                format!("`{what}` takes `{id}` from {before:?} to {case:?}"),
            );
        }
        if before.is_some_and(|before| !is_free(&before)) {
            self.cases.taken_until.insert(id.clone(), replay_end);
        }
        self.cases
            .reopened
            .extend((what == "reopen").then(|| id.clone()));
        Ok(())
    }
}

/// The timestamp of a case's record, in the whole seconds that workers store.
fn born_in(case: &Case) -> i64 {
    case.born.as_millis().max(0) / 1_000
}

fn is_free(case: &Case) -> bool {
    matches!(case.state, case::State::Open | case::State::Claimed)
}

/// The replay that a record belongs to, and the case that it comes from.
fn replay_of(stored: &Stored) -> Option<(ReplayId, CaseId)> {
    let text = |name| lineage::text(&stored.record.headers, name);
    Some((
        text("redrive-replay-id")?.parse().ok()?,
        text("redrive-case")?.parse().ok()?,
    ))
}

fn resend_of(stored: &Stored) -> Option<ReplayId> {
    let id = lineage::text(&stored.record.headers, "redrive-replay-id")?;
    id.starts_with(RESEND).then(|| id.parse().expect("an id"))
}

pub(super) fn receipts<'a>(
    cluster: &'a Cluster,
    serial: TxnNumber,
    replay: &'a ReplayId,
) -> impl Iterator<Item = Receipt> {
    let written = cluster
        .written(serial, Topic::Cases)
        .map(|(.., stored)| &stored.record);
    written
        .filter_map(|record| Receipt::read(replay, record.key.as_ref()?, record.value.as_deref()))
}

fn same<T: Ord + Debug>(what: &str, mut found: Vec<T>, mut expected: Vec<T>) -> Result<(), Breach> {
    found.sort();
    expected.sort();
    if found == expected {
        return Ok(());
    }
    broken(
        Invariant::ONE_CASE_PER_DEAD_LETTER,
        format!("the {what} are {found:?}, not {expected:?}"),
    )
}
