//! Checks the contents of retry copies and dead letters: R4 (attempts), R7 (bytes, lineage), R3
//! (due time).

use bytes::Bytes;
use redrive_core::config::options::BreakerCounts;
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::failure::rule::Rule;
use redrive_core::record::Header;
use redrive_core::record::position::TierIndex;
use redrive_core::time::Timestamp;
use redrive_core::worker::invariant::{Breach, Invariant};

use super::super::cluster::log::Stored;
use super::super::cluster::{Cluster, Topic, TopicPartition};
use super::super::exemption::Exemption;
use super::super::lineage::{self, RecordOrigin};
use super::super::model::Pass;
use super::super::replays::IGNORES_EXPIRY;
use super::calls::HandlerResponse;
use super::jobs::is_open_job;
use super::{Checker, CommitAuthor, broken};

/// R7: the key, value and user headers equal those of `original`.
pub(super) fn same_bytes(
    original: &Stored,
    key: &Option<Bytes>,
    value: &Option<Bytes>,
    headers: &[Header],
) -> Result<(), Breach> {
    let record = &original.record;
    let what = if record.key != *key {
        "key"
    } else if record.value != *value {
        "value"
    } else if !lineage::foreign(&record.headers).eq(lineage::foreign(headers)) {
        "foreign headers"
    } else {
        return Ok(());
    };
    broken(
        Invariant::COPIES_PRESERVE_RECORD,
        format!(
            "the {what} of {:?} changed in {key:?} {value:?} {headers:?}",
            record
        ),
    )
}

/// A consumed record, its position, and the handler's response to the worker that decided its fate.
pub(super) struct Consumed {
    pub(super) source: RecordOrigin,
    pub(super) place: TopicPartition,
    pub(super) offset: i64,
    pub(super) answer: Option<HandlerResponse>,
}

impl Checker {
    /// Checks that a write preserves the required parts of its source record.
    pub(super) fn kept(
        &self,
        cluster: &Cluster,
        source: RecordOrigin,
        place: TopicPartition,
        copy: &Stored,
    ) -> Result<(), Breach> {
        let Some(original) = cluster.log(source.place).at(source.offset) else {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("{source:?} is not a source record"),
            );
        };
        let headers = &copy.record.headers;
        self.check_bytes_kept(source, original, place, copy)?;
        let origins = self.failures.origins(source, &original.record);
        let leads = lineage::origin_text(headers).is_some_and(|origin| origins.contains(&origin))
            && place.partition == source.place.partition
            && lineage::text(headers, "redrive-event-id").is_some();
        if !leads {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("{headers:?} does not lead to {source:?}"),
            );
        }
        let mut names: Vec<&str> = headers.iter().map(|header| header.name.as_str()).collect();
        names.retain(|name| name.starts_with("redrive-"));
        names.sort_unstable();
        if names.contains(&"redrive-x") || names.windows(2).any(|pair| pair[0] == pair[1]) {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("a user-supplied control header of {source:?} was kept: {names:?}"),
            );
        }
        let history = &self.histories[&source];
        for (name, known) in [
            ("redrive-first-attempt-at", history.first_attempt_at),
            ("redrive-deadline-at", history.deadline_at),
        ] {
            let now = lineage::number(headers, name);
            if known.is_some() && now != known {
                return broken(
                    Invariant::COPIES_PRESERVE_RECORD,
                    format!("{name} of {source:?} went from {known:?} to {now:?}"),
                );
            }
        }
        Ok(())
    }

    /// The attempt count of a write, which is either unchanged or one higher.
    fn attempt_of(
        &self,
        consumed: &Consumed,
        copy: &Stored,
        by: &CommitAuthor<'_>,
    ) -> Result<(i64, Option<HandlerResponse>), Breach> {
        let source = consumed.source;
        let before = self.histories[&source].attempt;
        let attempt = lineage::number(&copy.record.headers, "redrive-attempt").unwrap_or(0);
        // A success is undone if the output of the preceding version was rejected. It is not an
        // attempt: the record is deferred instead.
        let headers = &copy.record.headers;
        let is_deferred = lineage::text(headers, "redrive-gap-due")
            .or(lineage::text(headers, "redrive-case"))
            .is_some();
        let taken_back =
            self.policy.order.gap_timeout().is_some() && is_deferred && attempt == before;
        let answer = consumed.answer.filter(|answer| {
            !Exemption::SuccessUndone.covers(taken_back && *answer == HandlerResponse::Done)
        });
        // An open job that is given up ends its attempt.
        let is_given_up = is_open_job(copy)
            && matches!(
                lineage::text(headers, "redrive-reason"),
                Some("deadline" | "job-location" | "job-vanished")
            )
            && lineage::text(headers, "redrive-due").is_none();
        let expected = before
            + i64::from(
                answer.is_some_and(|answer| answer != HandlerResponse::Pending || is_given_up),
            );
        // While the circuit breaker is open, or all calls fail, a record keeps its position in the retry
        // schedule. A record that ends at the limiter may not have been executed.
        let counts_outages = self.breaker_counts == BreakerCounts::Outages;
        let may_be_probe =
            (self.policy.limits.breaker.is_some() || self.policy.tenants.is_some()) && before > 0;
        let is_unsent = counts_outages && answer == Some(HandlerResponse::NotSent);
        let has_ended = matches!(
            lineage::text(headers, "redrive-reason"),
            Some("expired" | "lethal")
        );
        let most = i64::from(self.policy.schedule.most_attempts());
        // After the schedule was shortened, a retry repeats the last step of the new schedule.
        let before_last = i64::from(by.policy.schedule.most_attempts()) - 1;
        let is_retry = lineage::text(headers, "redrive-due").is_some();
        let is_shortened = is_retry && before > before_last && attempt == before_last;
        if attempt != expected
            && !((attempt == before || is_shortened)
                && (Exemption::EndedBeforeCall.covers(has_ended)
                    || Exemption::ConnectionFailed.covers(is_unsent)
                    || Exemption::BreakerMayBeOpen.covers(may_be_probe)))
            || attempt > most
        {
            let detail = format!(
                "{source:?} counts {attempt} attempts after {before} and {answer:?}, most {most}"
            );
            return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
        }
        Ok((attempt, answer))
    }

    pub(super) fn retried(
        &mut self,
        cluster: &Cluster,
        consumed: &Consumed,
        tier: TierIndex,
        (place, offset): (TopicPartition, i64),
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        let source = consumed.source;
        let skew = by.skew;
        let Some(copy) = cluster.log(place).at(offset) else {
            return Ok(());
        };
        self.kept(cluster, source, place, copy)?;
        let (attempt, answer) = self.attempt_of(consumed, copy, by)?;
        let headers = &copy.record.headers;
        self.check_rejection_reason(source, answer, place, headers)?;
        let asked = self
            .policy
            .due
            .as_ref()
            .and_then(|name| lineage::number(headers, name.as_str()));
        let scheduled = asked.filter(|_| answer.is_none() && attempt == 0);
        if scheduled.is_some()
            && consumed.place.topic == Topic::Source
            && lineage::number(headers, "redrive-due") < scheduled
        {
            return broken(
                Invariant::NOT_HANDLED_BEFORE_DUE,
                format!("{source:?} is due before {scheduled:?}"),
            );
        }
        // A replay may request a starting tier.
        let begins = self.histories[&source].is_replayed() && answer.is_none() && attempt == 0;
        if scheduled.is_some() || begins || self.is_put_aside(answer, copy) {
            let due = lineage::number(headers, "redrive-due").unwrap_or_default();
            self.due_skews.insert((place, offset), skew);
            self.put_aside(source, by.now);
            if scheduled.is_none() && !begins {
                self.journal.put_aside.entry(source).or_insert(by.now);
            }
            if let Some(history) = self.histories.get_mut(&source) {
                history.state = super::State::Waiting(place, offset);
                history.due = due;
            }
            return Ok(());
        }
        let due = lineage::number(headers, "redrive-due");
        let (Some(due), Some(first), Some(deadline)) = (
            due,
            lineage::number(headers, "redrive-first-attempt-at"),
            lineage::number(headers, "redrive-deadline-at"),
        ) else {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("a retry copy of {source:?} lacks headers: {headers:?}"),
            );
        };
        let delays = by.policy.schedule.delays.len() as i64;
        let due_skew = match (answer, self.histories[&source].state) {
            (Some(HandlerResponse::Failed | HandlerResponse::NotSent), _)
                if i64::from(tier.0) != attempt.max(1).min(delays) - 1 =>
            {
                let detail = format!(
                    "{source:?} waits in tier {} after attempt {attempt}",
                    tier.0
                );
                return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
            }
            (Some(HandlerResponse::Done), _) => {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{source:?} was handled and is retried"),
                );
            }
            (
                Some(
                    HandlerResponse::Failed
                    | HandlerResponse::NotSent
                    | HandlerResponse::FailedUntil
                    | HandlerResponse::Pending,
                ),
                _,
            ) => {
                self.holds.aside.remove(&source);
                skew
            }
            (None, super::State::Waiting(from, at)) => {
                self.hopped(source, tier, copy, due, by)?;
                let written_by = self.due_skews.get(&(from, at)).copied().unwrap_or(0);
                skew.max(written_by)
            }
            (None, _) => {
                return broken(
                    Invariant::ONE_FATE_PER_RECORD,
                    format!("{source:?} is retried and was never handled"),
                );
            }
        };
        self.due_skews.insert((place, offset), due_skew);
        if let Some(history) = self.histories.get_mut(&source) {
            history.state = super::State::Waiting(place, offset);
            history.attempt = attempt;
            history.first_attempt_at = Some(first);
            history.deadline_at = Some(deadline);
            history.due = due;
        }
        Ok(())
    }

    /// Checks that a copy which moves to another tier without a call keeps its due time.
    fn hopped(
        &mut self,
        source: RecordOrigin,
        tier: TierIndex,
        copy: &Stored,
        due: i64,
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        let known_due = self.histories[&source].due;
        if lineage::number(&copy.record.headers, "redrive-gap-due").is_some() {
            self.put_aside(source, by.now);
        }
        let delay = by.policy.schedule.delay(tier).unwrap_or_default();
        let lane_due = copy.record.timestamp.plus(delay).as_millis();
        // The simulated clocks differ by less than the minute from which a hop corrects them.
        let latest = known_due.max(lane_due);
        let may_restart = self.policy.jobs.is_some() && (due - latest).abs() <= self.widest_skew;
        // A due record without room to be held starts a new wait, on its worker's clock.
        let may_overflow =
            self.policy.order.holds() && due == lane_due && latest - due <= self.widest_skew;
        if due != latest
            && !Exemption::ClockSkew.covers(may_overflow)
            && !Exemption::JobWaitRestarts.covers(may_restart)
        {
            let detail =
                format!("a hop of {source:?} moved its due time from {known_due} to {due}");
            return broken(Invariant::NOT_HANDLED_BEFORE_DUE, detail);
        }
        Ok(())
    }

    pub(super) fn dead_lettered(
        &mut self,
        cluster: &Cluster,
        consumed: &Consumed,
        (place, offset): (TopicPartition, i64),
        by: &CommitAuthor<'_>,
    ) -> Result<(), Breach> {
        assert_eq!(place.topic, Topic::DeadLetter);
        let source = consumed.source;
        let Some(copy) = cluster.log(place).at(offset) else {
            return Ok(());
        };
        self.kept(cluster, source, place, copy)?;
        let (attempt, answer) = self.attempt_of(consumed, copy, by)?;
        let headers = &copy.record.headers;
        let reason = lineage::text(headers, "redrive-reason");
        let replay = lineage::text(headers, "redrive-replay-id");
        if reason == Some("expired") && replay.is_some_and(|id| id.starts_with(IGNORES_EXPIRY)) {
            let detail = format!("the replay {replay:?} has expired in spite of --ignore-expiry");
            return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
        }

        let mut most = i64::from(by.policy.schedule.most_attempts());
        // A plan's rule has one tier, and matches either a 429 or every failure of its run.
        let is_ruled = |rule: &Rule| match rule.when.status.is_empty() {
            true => answer.is_some(),
            false => answer == Some(HandlerResponse::FailedUntil),
        };
        if by.policy.failure.rules.iter().any(is_ruled) {
            most = most.min(1 + i64::from(by.policy.schedule.last_tier_repeats));
        }
        let is_spent = lineage::number(headers, "redrive-executions")
            >= Some(most * i64::from(by.policy.in_place.executions));
        if reason == Some("lethal")
            && self
                .suspects
                .get(&source)
                .is_none_or(|marks| marks.len() < 2)
        {
            return broken(
                Invariant::LETHAL_ONLY_AFTER_TWO_CRASHES,
                format!(
                    "{source:?} is lethal after {:?}",
                    self.suspects.get(&source)
                ),
            );
        }
        let original = cluster.log(source.place).at(source.offset);
        if !original.is_some_and(|stored| lineage::is_uncopied(&stored.record)) {
            self.check_rejection_reason(source, answer, place, headers)?;
        }
        if reason == Some("exhausted")
            && attempt < most
            && !has_failed_for_a_schedule(headers, copy.record.timestamp, by.policy)
            && !Exemption::ExecutionsSpent
                .covers(by.policy.verifies() && answer.is_none() && is_spent)
        {
            let detail = format!("{source:?} is exhausted after {attempt} attempts of {most}");
            return broken(Invariant::ATTEMPTS_WITHIN_LIMIT, detail);
        }
        if reason == Some("exhausted") && answer.is_some() {
            let holding = by.holding(consumed.place.partition);
            let holds_records = || {
                let log = cluster.log(source.place);
                let key = original.map(|stored| &stored.record.key);
                let mut later = log.data(source.offset + 1, log.end());
                by.policy.order.parks()
                    && (by.policy.order.key != OrderKey::Record
                        || later.any(|(_, stored)| Some(&stored.record.key) == key))
            };
            self.outages
                .check_exhausted(holding, source, holds_records, by.policy)?;
        }
        if reason.is_none() || lineage::text(headers, "redrive-class").is_none() {
            return broken(
                Invariant::COPIES_PRESERVE_RECORD,
                format!("the dead letter of {source:?} has no reason"),
            );
        }
        self.quarantined(cluster, consumed, reason.unwrap_or_default(), by.now)?;
        let is_shared = self.cases.shares_origin(headers);
        let history = self.histories.get_mut(&source).expect("it was consumed");
        history.ends.dead += 1;
        let number = lineage::text(headers, "redrive-case")
            .and_then(|case| case.rsplit('#').next()?.parse().ok())
            .unwrap_or(1_usize);
        let is_continued =
            self.policy.consumer.is_some() || matches!(history.pass, Pass::Resent(_));
        if number != history.ends.dead + history.skipped_cases
            && (Exemption::CaseNumberFromHistory.covers(is_continued)
                || Exemption::SharedOrigin.covers(is_shared))
        {
            history.skipped_cases = number - history.ends.dead;
        }
        self.finish(source, super::State::Dead);
        Ok(())
    }

    pub(super) fn finish(&mut self, source: RecordOrigin, state: super::State) {
        if let Some(history) = self.histories.get_mut(&source) {
            history.state = state;
            if state == super::State::Emitted {
                history.ends.outputs += history.outputs;
            }
            self.unfinished -= 1;
        }
    }
}

/// Whether a record whose attempts an outage has spared has been failing for as long as it would have
/// taken to use them.
fn has_failed_for_a_schedule(headers: &[Header], now: Timestamp, policy: &Policy) -> bool {
    let first = lineage::number(headers, "redrive-first-attempt-at");
    let failing_for = first.map(|first| now.since(Timestamp::from_millis(first)));
    // A plan's rule has only one of the tiers.
    let schedule = if policy.failure.rules.is_empty() {
        policy.schedule.delays.iter().sum()
    } else {
        policy.schedule.delays.first().copied().unwrap_or_default()
    };
    policy.limits.breaker.is_some() && policy.order.parks() && failing_for >= Some(schedule)
}
