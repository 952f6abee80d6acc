//! Judges each record that the scan of a plan finds, and builds the plan from those that remain.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::digest::Digest;
use crate::dlq::filter::{AWAITING, Filter, FilterArgs};
use crate::dlq::key_tasks::KeyTasks;
use crate::dlq::payload_ref::PayloadRefChecker;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::replay::edit::Edit;
use crate::dlq::replay::feed::PlanReader;
use crate::dlq::replay::forecast::Predictor;
use crate::dlq::replay::job::Job;
use crate::dlq::replay::left_out::{
    CHANGED, CLAIMED, EVIDENCE_LOST, HISTORY_LOST, LIMIT, MAX_REPLAYS, MOVED, NOT_READ_YET,
    OVERTAKEN, UNORDERED, all_excluded,
};
use crate::dlq::replay::mirror_place::{PlaceSearch, Places};
use crate::dlq::replay::overtaking::{Overtaking, ReadAt, Schedule};
use crate::dlq::replay::overwrite::{self, Unranked};
use crate::dlq::replay::plan::candidate::{Candidate, apply_predictions, keep_oldest};
use crate::dlq::replay::plan::{OvertakenCases, Preview, ReplayPlan, unmatched};
use crate::dlq::replay::remainder::Remainder;
use crate::dlq::replay::{ParsedOptions, ReplayMode, ReplaySpec, copy};
use crate::dlq::select::{CaseReader, NamedCases};
use crate::dlq::stored_origin::{Fingerprint, LastFailover};
use crate::dlq::tails::Tails;
use crate::dlq::versions::{OffsetOrder, Versions};
use crate::error::DlqError;
use redrive_core::operator::case::{Case, State};
use redrive_core::record::class::{Class, OTHER_GROUP, Reason};
use redrive_core::record::headers::name;
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::record::replay::ReplayKind;
use redrive_core::time::Timestamp;
use redrive_core::worker::forecast::approximate;
use redrive_kafka::reader::progress::LaneProgress;

pub(super) struct Planner<'a, 'b> {
    client: &'a PipelineClient,
    order: &'b ReplaySpec,
    rules: ParsedOptions,
    by: &'b str,
    now: Timestamp,
    versions: Versions<'a>,
    key_tasks: KeyTasks,
    /// The tasks of the records that [have moved](DeadLetter::move_to).
    moved: BTreeMap<ReadAt, Partition>,
    /// Set if the job is resumed. It then sends nothing that it skipped at the start.
    pub(super) remainder: Option<Remainder>,
    payload_refs: PayloadRefChecker<'a>,
    /// For a resend: the source records that are committed, and those that are dead letters.
    pub(super) committed: Option<BTreeMap<Partition, LaneProgress>>,
    /// The timestamp tells a record from that of a recreated topic. Only one that was read from the
    /// input topic has it, because an import may have made it up.
    dead: BTreeSet<(Origin, Option<Timestamp>)>,
    /// The dead letters whose origins may be offsets of the cluster before `failover`.
    dead_elsewhere: BTreeSet<Fingerprint>,
    failover: Option<LastFailover<'a>>,
    failed: Result<(), DlqError>,
    groups: BTreeMap<String, u32>,
    candidates: Vec<Candidate>,
    unranked: Unranked,
    sought: PlaceSearch,
    has_unknown_keys: bool,
    overtaking: Overtaking,
    /// Whether a matching case was closed by an operator.
    has_closed: bool,
    /// The value that an edit sends.
    value: Option<Bytes>,
    edit_refusal: Option<String>,
    pub(super) preview: Preview,
}

impl<'a, 'b> Planner<'a, 'b> {
    pub(super) fn new(
        client: &'a PipelineClient,
        order: &'b ReplaySpec,
        by: &'b str,
        now: Timestamp,
        versions: Versions<'a>,
    ) -> Result<Self, DlqError> {
        let policy = &client.pipeline.policy;
        let may_search = policy.order.uses_offsets() || policy.order.stops_overtaken_replays();
        Ok(Self {
            client,
            order,
            rules: order.options.read(&client.pipeline)?,
            by,
            now,
            remainder: None,
            dead: BTreeSet::new(),
            dead_elsewhere: BTreeSet::new(),
            failover: if order.kind == ReplayMode::Resend || may_search {
                LastFailover::of(client)?
            } else {
                None
            },
            failed: Ok(()),
            overtaking: Overtaking::new(Tails::empty()),
            versions,
            // A case is in the task of its key, unless only a stop shows which that is.
            key_tasks: if order.kind == ReplayMode::Resend || policy.order.is_strict() {
                KeyTasks::read(client)?
            } else {
                KeyTasks::Unknown
            },
            moved: BTreeMap::new(),
            payload_refs: PayloadRefChecker::new(client),
            committed: None,
            groups: BTreeMap::new(),
            candidates: Vec::new(),
            unranked: Unranked::new(client, order.kind),
            sought: PlaceSearch::new(),
            has_unknown_keys: false,
            has_closed: false,
            value: None,
            edit_refusal: None,
            preview: Preview::default(),
        })
    }

    /// The filter without `--overtaken`, which depends on all the records that it selects.
    pub(super) fn filter(&self, resumed: Option<&Job>) -> Result<Filter, DlqError> {
        let terms = FilterArgs {
            overtaken: false,
            ..self.order.filter.clone()
        };
        let mut filter = terms.read(AWAITING, self.now)?;
        filter.exact_reason = resumed.is_some_and(|job| !job.matches_last_failure);
        Ok(filter)
    }

    pub(super) fn take_dead_letters(&mut self, filter: &Filter) -> Result<(), DlqError> {
        let reader = CaseReader::new(self.client);
        let ranges = match &self.remainder {
            Some(remainder) if !self.order.filter.overtaken => remainder.ranges.clone(),
            Some(_) | None => reader.candidate_ranges(filter)?,
        };
        let filled = ranges.iter().filter(|range| range.from < range.to);
        let tasks = Vec::from_iter(filled.map(|range| range.partition));
        self.overtaking = Overtaking::new(Tails::read(self.client, &tasks)?);
        let mut named = NamedCases::default();
        reader.scan_in(ranges, filter, |letter| {
            named.add(filter, letter.task, &letter.id);
            self.take(letter)
        })?;
        named.check()
    }

    /// Ends the scan at an error, which [`Self::finish`] returns.
    pub(super) fn take(&mut self, letter: DeadLetter) -> ControlFlow<()> {
        self.failed = self.consider(letter);
        if self.failed.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn consider(&mut self, mut letter: DeadLetter) -> Result<(), DlqError> {
        self.preview.matched += 1;
        self.has_closed |= letter.case.state.is_closed() && letter.case.replay().is_none();
        if let Some(edited) = &self.order.value {
            self.edit(&letter, edited)?;
            letter.record.value.clone_from(&self.value);
            let is_kept = self.client.pipeline.policy.order.uses_offsets();
            let headers = &mut letter.record.headers;
            headers.retain(|header| is_kept || header.name != name::VERSION);
        }
        let policy = &self.client.pipeline.policy;
        let home = self.key_tasks.of(&letter, policy);
        if self.order.kind == ReplayMode::Resend
            && let Some(home) = home.filter(|home| *home != letter.task)
        {
            letter.move_to(home);
        }
        let task = letter.task;
        let key = self.versions.key_of(&letter).map(|(key, _)| key);
        let key = key.as_ref();
        let known_to = key.and_then(|key| self.versions.task_of(key, task));
        let has_moved = home.or(known_to).is_some_and(|home| home != task);
        let kind = match self.order.kind {
            ReplayMode::Edit => ReplayKind::Edit,
            ReplayMode::Replay | ReplayMode::Resend => ReplayKind::Replay,
        };
        let failover = self
            .failover
            .filter(|failover| self.committed.is_none() && !failover.trusts_origin(&letter));
        let by_offset = match key {
            Some(key) if !self.order.options.forces(&letter, &policy.order) => self
                .versions
                .order_by_offset(key, &letter, &kind, failover.is_some(), self.now),
            Some(_) | None => None,
        };
        let is_unordered = by_offset == Some(OffsetOrder::Unknown) && self.committed.is_some();
        let is_lost = self.order.kind != ReplayMode::Edit && self.payload_refs.is_gone(&letter)?;
        let is_dead = self.is_dead(&letter);
        let obstacle = self
            .obstacle(&letter, is_dead)
            .or(is_lost.then_some(EVIDENCE_LOST))
            .or(has_moved.then_some(MOVED))
            .or(is_unordered.then_some(UNORDERED));
        // A list calls these overtaken too, and `--overtaken` must select them.
        let is_judged = matches!(obstacle, None | Some(CLAIMED | MAX_REPLAYS))
            && self.add_for_overtaking(&letter, obstacle, failover)?;
        if let Some(why) = obstacle {
            if !is_judged {
                self.preview
                    .leave_out(why, || self.order.kind.name_of(&letter));
            }
            return Ok(());
        }
        // A copy in the input topic has its origin on the old cluster.
        let is_source_record = self.committed.is_some() && letter.place == letter.id.origin;
        if let Some(failover) = self.failover
            && is_source_record
        {
            let is_new = failover.may_change_key(&letter, &mut self.versions);
            self.preview.new_keys_at_most += u64::from(is_new);
        }
        let name = if self.committed.is_some() {
            format!("{}/{}", letter.id.origin.topic, letter.id.origin.partition)
        } else {
            format!("{} {}", letter.class(), letter.reason())
        };
        let next = u32::try_from(self.groups.len()).unwrap_or(u32::MAX);
        self.has_unknown_keys |= key.is_some() && known_to.is_none();
        if let Some(key) = key
            && by_offset == Some(OffsetOrder::Scanned)
        {
            let index = self.candidates.len();
            self.unranked.add(index, key, &letter, &mut self.versions);
            if let Some(failover) = failover {
                self.sought.add(failover, key, &letter);
            }
        }
        if letter.has_moved {
            let at = (letter.place.partition, letter.place.offset);
            self.moved.insert(at, task);
        }
        self.candidates.push(Candidate {
            at: letter.failed_at,
            offset: letter.place.offset,
            partition: letter.place.partition,
            group: *self.groups.entry(name).or_insert(next),
            by_offset,
            was_replayed: letter.replays() > 0,
            is_unknown: letter.parsed(&name::CLASS) == Some(Class::Unknown),
        });
        Ok(())
    }

    /// Returns whether the record can be overtaken. `failover` is set if its origin may be older.
    fn add_for_overtaking(
        &mut self,
        letter: &DeadLetter,
        obstacle: Option<&'static str>,
        failover: Option<LastFailover<'_>>,
    ) -> Result<bool, DlqError> {
        let policy = &self.client.pipeline.policy;
        if !policy.order.stops_overtaken_replays() && !letter.arrived_overtaken() {
            return Ok(false);
        }
        let mut key = self.versions.order_key(letter);
        if key.is_none() && letter.text(&name::PAYLOAD_REF).is_some() {
            let whole = RecordReader::new(self.client).with_payload(letter.clone())?;
            key = whole.and_then(|whole| self.versions.order_key(&whole));
        }
        let is_on_mirror = failover.is_some();
        let Some(key) = key.or_else(|| letter.arrived_overtaken().then(Bytes::new)) else {
            return Ok(false);
        };
        let Some(record) = self.overtaking.add(policy, (letter, &key), is_on_mirror) else {
            return Ok(false);
        };
        record.obstacle = obstacle;
        let is_own_origin = self.committed.is_some() && letter.id.origin == letter.place;
        record.name = (!is_own_origin).then(|| self.order.kind.name_of(letter).into());
        if let Some(failover) = failover
            && record.is_sought()
        {
            self.sought.add(failover, &key, letter);
        }
        Ok(true)
    }

    fn edit(&mut self, letter: &DeadLetter, edited: &[u8]) -> Result<(), DlqError> {
        let copy = |value| {
            let job = Job {
                id: self.order.kind.as_str().to_owned(),
                order: ReplaySpec {
                    value: Some(value),
                    ..self.order.clone()
                },
                ..Job::default()
            };
            let order = &self.client.pipeline.policy.order;
            copy::of(
                letter.clone(),
                &Places::new(),
                &job,
                &self.rules,
                order,
                self.now,
            )
        };
        let edit = Edit::of(self.client, letter, edited, copy)?;
        self.value = Some(edit.value);
        self.edit_refusal = edit.refusal;
        self.preview.kept_masked = edit.kept_masked;
        Ok(())
    }

    pub(super) fn has_changed(&self, case: &Case) -> bool {
        self.remainder.is_some() && may_have_changed_since(case, self.now)
    }

    pub(super) fn note_dead(&mut self, letter: &DeadLetter) {
        match self
            .failover
            .filter(|failover| !failover.trusts_origin(letter))
        {
            // A resend is the only way to send the record of an unresolved payload reference.
            Some(_) if letter.is_lost => {}
            Some(failover) => self.dead_elsewhere.extend(failover.of_copy(&letter.record)),
            None => {
                let is_copy = letter.position() != letter.id.origin;
                self.dead.insert((
                    letter.id.origin.clone(),
                    is_copy.then_some(letter.case.born),
                ));
            }
        }
    }

    /// Whether a source record has a dead letter with an unfinished case.
    fn is_dead(&mut self, source: &DeadLetter) -> bool {
        let own = match self.failover {
            Some(failover) if !self.dead_elsewhere.is_empty() => {
                Some(failover.of_source(source, &mut self.versions))
            }
            Some(_) | None => None,
        };
        own.iter()
            .flatten()
            .any(|fingerprint| self.dead_elsewhere.contains(fingerprint))
            || [None, Some(source.case.born)]
                .into_iter()
                .any(|born| self.dead.contains(&(source.id.origin.clone(), born)))
    }

    fn obstacle(&self, letter: &DeadLetter, is_dead: bool) -> Option<&'static str> {
        let case = &letter.case;
        let is_edit = self.order.kind == ReplayMode::Edit;

        let obstacles = [
            (
                NOT_READ_YET,
                self.committed.as_ref().is_some_and(|committed| {
                    let position = letter.position();
                    let progress = committed.get(&position.partition);
                    // No task will read a record that has no copy in the input topic.
                    position.topic == self.client.pipeline.source
                        && progress.is_none_or(|progress| !progress.is_committed(position.offset))
                }),
            ),
            ("finished", case.state.is_finished()),
            ("replaying", case.state == State::Replaying),
            (
                CLAIMED,
                case.owner(self.now).is_some_and(|owner| owner != self.by),
            ),
            (
                MAX_REPLAYS,
                letter.has_max_replays && !self.order.options.ignore_max_replays,
            ),
            (
                "bad-header-name",
                letter.record.unnamed_headers > 0
                    || !is_edit && letter.parsed(&name::REASON) == Some(Reason::BadHeaderName),
            ),
            (
                HISTORY_LOST,
                letter.is_history_lost && !self.order.options.ignore_lost_history,
            ),
            ("dead-letter", is_dead),
            (
                "other-group",
                letter.is_of_other_group
                    && self.order.filter.reason != Some(OTHER_GROUP.to_string()),
            ),
            ("repeat-failure", letter.is_repeat_failure),
            (
                CHANGED,
                self.has_changed(case) && case.owner(self.now) != Some(self.by),
            ),
        ];
        obstacles
            .into_iter()
            .find(|(_, holds)| *holds)
            .map(|(why, _)| why)
    }

    /// Ends the scan with its error, or searches the source for the records that need it.
    pub(super) fn search(&mut self) -> Result<Places, DlqError> {
        let sought = mem::replace(&mut self.sought, PlaceSearch::new());
        let places = sought.run(self.client, &mut self.versions)?;
        self.versions.check_decoded()?;
        mem::replace(&mut self.failed, Ok(()))?;
        self.overtaking.search(self.client, &places)?;
        Ok(places)
    }

    /// The records that are overtaken although all others are sent.
    pub(super) fn overtaken(&self) -> OvertakenCases {
        let schedule = self.overtaking.schedule(|record| record.obstacle.is_none());
        OvertakenCases {
            all: schedule.overtaken,
            unknown: schedule.unknown,
        }
    }

    const fn sends_overtaken(&self) -> bool {
        self.order.options.force_version || self.order.options.send_overtaken
    }

    /// Applies `--overtaken` and `--send-overtaken` to the records of `topic`.
    fn leave_out_overtaken(&mut self, topic: &TopicName) {
        let OvertakenCases {
            all: overtaken,
            unknown,
        } = self.overtaken();
        let sends = self.sends_overtaken();
        if !sends {
            self.client.read_warnings.maybe_overtaken.set(unknown.len());
        }
        let is_only = self.order.filter.overtaken;
        if is_only {
            self.preview.matched = u64::try_from(overtaken.len()).unwrap_or(u64::MAX);
            self.preview.left_out.clear();
            self.preview.left_out_first.clear();
            self.has_closed = false;
        }
        self.candidates.retain(|candidate| {
            if overtaken.contains(&candidate.read_at()) {
                sends
            } else {
                !is_only
            }
        });
        for record in self.overtaking.records() {
            let why = match overtaken.contains(&record.at) {
                true if !sends => Some(OVERTAKEN),
                false if is_only => None,
                true | false => record.obstacle,
            };
            let (partition, offset) = record.at;
            let name = || match &record.name {
                Some(name) => name.to_string(),
                None => format!("{topic}/{partition}/{offset}"),
            };
            if let Some(why) = why {
                self.preview.leave_out(why, name);
            }
        }
    }

    /// Applies the limit, and leaves out the records that need one which is beyond it.
    fn limit(&mut self) -> Schedule {
        let mut limit = self.order.options.limit;
        if let Some(remainder) = &self.remainder {
            self.candidates
                .retain(|candidate| remainder.contains(candidate.read_at()));
            limit = Some(remainder.count);
        }
        keep_oldest(&mut self.candidates, limit, &mut self.preview);
        let mut sent = Vec::from_iter(self.candidates.iter().map(Candidate::read_at));
        sent.sort_unstable();
        let is_sent = |at: &ReadAt| sent.binary_search(at).is_ok();
        let schedule = self.overtaking.schedule(|record| is_sent(&record.at));
        let overtaken = schedule.overtaken.iter().filter(|at| is_sent(at)).count();
        let overtaken = u64::try_from(overtaken).unwrap_or(u64::MAX);
        if self.sends_overtaken() {
            self.preview.sent_overtaken = overtaken;
        } else if overtaken > 0 {
            self.candidates
                .retain(|candidate| !schedule.overtaken.contains(&candidate.read_at()));
            *self.preview.left_out.entry(LIMIT).or_default() += overtaken;
        }
        schedule
    }

    pub(super) fn finish(
        mut self,
        at: Timestamp,
        topic: &TopicName,
    ) -> Result<ReplayPlan<'a>, DlqError> {
        let places = self.search()?;
        let unranked = mem::replace(
            &mut self.unranked,
            Unranked::new(self.client, self.order.kind),
        );
        let predictions = unranked.predict(self.client, &places)?;
        apply_predictions(&mut self.candidates, &predictions, &mut self.preview);
        self.leave_out_overtaken(topic);
        let schedule = self.limit();
        let policy = &self.client.pipeline.policy;
        if policy.order.stops_overtaken_replays() && !self.candidates.is_empty() {
            // Other keys can hold far more records than the plan has.
            self.versions = Versions::read_keys(self.client, |key| self.overtaking.has_key(key))?;
        }
        let Self {
            client,
            order,
            rules,
            candidates,
            groups,
            mut preview,
            ..
        } = self;
        let mut chosen = BTreeMap::<_, VecDeque<_>>::new();
        let mut counts = BTreeMap::<u32, u64>::new();
        let mut orders = BTreeMap::new();
        let mut unknown = 0_u64;
        for Candidate {
            offset,
            partition,
            group,
            by_offset,
            was_replayed,
            is_unknown,
            ..
        } in candidates
        {
            chosen.entry(partition).or_default().push_back(offset);
            *counts.entry(group).or_default() += 1;
            orders.extend(by_offset.map(|order| ((partition, offset), order)));
            preview.replayed_before += u64::from(was_replayed);
            preview.to_send += 1;
            unknown += u64::from(is_unknown);
        }
        preview.groups = groups
            .into_iter()
            .filter_map(|(name, group)| Some((name, *counts.get(&group)?)))
            .collect();
        let tier = order.options.to.as_ref();
        let tier = tier.map(|tier| format!(", then {tier}"));
        preview.destination = format!("{}{}", policy.replay, tier.unwrap_or_default());
        preview.rate = rules.rate;
        preview.seconds = rules.rate.map(|rate| approximate(preview.to_send) / rate);
        preview.overwrite_warning = if preview.to_send > 0 {
            overwrite::warning(
                &policy.order,
                order.options.force_version,
                self.has_unknown_keys,
                preview.sent_overtaken,
            )
            .or_else(|| match order.kind {
                ReplayMode::Replay => overwrite::deduplication_warning(schedule.sent_through.len()),
                // An edit has one record. A handler that ignores repeats ignores the whole resend.
                ReplayMode::Edit | ReplayMode::Resend => None,
            })
        } else {
            None
        };
        let reopen = if self.has_closed {
            "\nhint: run `redrive dlq reopen` on a cancelled or closed case first"
        } else {
            ""
        };
        let refusals = [
            (order.kind == ReplayMode::Edit && !policy.dead_letters.allow_edit).then(|| {
                format!("pipeline `{}` allows no edits\nhint: `allow-edit = true` under [pipeline.{}.dead-letter]", policy.name, policy.name)
            }),
            unmatched(client),
            preview.refusal.take(),
            self.edit_refusal.clone(),
            (preview.matched == 0).then(|| "nothing matches\nhint: redrive dlq groups --state any".to_owned()),
            (preview.to_send == 0).then(|| all_excluded(preview.matched, &preview.left_out) + reopen),
            (unknown > 0 && !policy.verifies() && !order.options.verified).then(|| {
                format!(
                    "`{unknown}` of them are of class `unknown`: the handler may already have processed them\n\
                     hint: check that and pass --verified, or leave them out: --class permanent,transient,throttled,poison"
                )
            }),
        ];
        preview.refusal = refusals.into_iter().flatten().next();
        Ok(ReplayPlan {
            preview,
            digest: Digest::of(&chosen),
            feed: PlanReader::new(topic.clone(), order.kind, chosen, places, schedule)
                .with_moved(self.moved),
            predictor: Predictor::new(client, self.versions, orders),
            at,
            value: self.value,
            edit_refusal: self.edit_refusal,
        })
    }
}

/// The index of cases truncates times to seconds, so a change in the second of `time` counts too.
fn may_have_changed_since(case: &Case, time: Timestamp) -> bool {
    case.version > 1 && case.changed.as_millis() / 1000 >= time.as_millis() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_in_the_second_in_which_a_job_started_may_have_followed_it() {
        let at = Timestamp::from_millis;
        let opened = Case::open(at(7_000), at(0));
        let changed_at = |millis| opened.next(State::Open, None, at(millis));
        assert!(may_have_changed_since(&changed_at(7_000), at(7_024)));
        assert!(!may_have_changed_since(&changed_at(7_000), at(8_000)));
        assert!(!may_have_changed_since(&opened, at(7_024)));
    }
}
