//! Decides who fails: the parties whose calls fail more often than those of their kind, and the
//! pipeline if failures remain that they do not explain.
//!
//! Each decision has a high threshold to begin and a lower one to last, so that it does not change
//! back and forth.

use std::cmp::Reverse;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use super::shares::Tally;
use super::{Evidence, MIN_FAILURES, PartySummary, Subject, deferred, subject_or_unknown};
use crate::lag::calls::{WINDOW, sum};
use crate::lag::memory::{MAX_ENTRIES, Memory};
use crate::lag::report::{PipelineLag, RecentCalls};
use crate::lag::tenants::Tenants;

/// A party has had no success for this many milliseconds before it is named. An outage of the whole
/// handler reaches the other parties in that time.
const MIN_FAILING_MILLIS: u64 = 5_000;

/// The heartbeats of two workers can be this many milliseconds apart.
const MAX_SKEW_MILLIS: u64 = 2_000;

/// The rest of a pipeline works if it has this many successes for each failure.
const SUCCESSES_PER_FAILURE: u64 = 4;

/// When a party's share of failures stands out from that of the others of its kind.
struct Threshold {
    failed: f64,
    difference: f64,
    deviations: f64,
}

const BEGINS: Threshold = Threshold {
    failed: 10.0,
    difference: 0.1,
    deviations: 5.0,
};

/// Also that for a suspect, whose failures do not count for the pipeline.
const LASTS: Threshold = Threshold {
    failed: 3.0,
    difference: 0.05,
    deviations: 2.5,
};

/// A healthy pipeline may have this share of failed calls.
const USUAL_SHARE: f64 = 0.02;

/// A pipeline begins to fail at this share of its calls, and goes on failing above the second.
const FAILING_SHARE: f64 = 0.05;
const STILL_FAILING_SHARE: f64 = 0.035;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::lag) struct FailingParty {
    #[serde(deserialize_with = "subject_or_unknown")]
    pub(in crate::lag) subject: Subject,
    /// Epoch milliseconds.
    pub(in crate::lag) since: i64,
}

impl Threshold {
    fn is_met(&self, own: Tally, others: Tally) -> bool {
        own.failed >= self.failed
            && own.share() - others.share() >= self.difference
            && own.deviations_above(others) >= self.deviations
    }
}

impl PartySummary {
    fn tally(&self) -> Tally {
        Tally::new(self.succeeded, self.failed)
    }
}

/// The parties that fail while others succeed. The one that explains the most calls comes first.
pub(in crate::lag) fn failing(lag: &PipelineLag, before: &[FailingParty]) -> Vec<FailingParty> {
    let Some(all) = lag.recent_calls.filter(|_| !lag.nothing_succeeds) else {
        return Vec::new();
    };
    let earlier = |it: &PartySummary| before.iter().find(|was| was.subject == it.subject);
    let suspects = Suspects::of(&lag.evidence, all);
    let fails = |it: &&PartySummary| {
        let stands_out = suspects
            .others_of(it)
            .is_some_and(|others| earlier(it).is_some() || BEGINS.is_met(it.tally(), others));
        !is_paused(lag, &it.subject) && (stands_out || fails_alone(lag, it, all))
    };
    let mut failing = Vec::from_iter(lag.evidence.parties.iter().filter(fails));
    failing.sort_by_key(|it| Reverse((it.hung, it.failed)));
    let dated = |it: &PartySummary| {
        let age = it.failing_for.map_or(0, |age| age.max(it.hung_for));
        FailingParty {
            subject: it.subject.clone(),
            since: earlier(it).map_or(lag.at.saturating_sub_unsigned(age), |was| was.since),
        }
    };
    failing.into_iter().take(MAX_ENTRIES).map(dated).collect()
}

/// Whether too many calls fail, apart from those of the parties that stand out.
pub(in crate::lag) fn rest_fails(lag: &PipelineLag, before: &Memory) -> bool {
    let is_current = |it: &RecentCalls| it.age_seconds < Some(WINDOW.as_secs_f64());
    let Some(all) = lag.recent_calls.filter(is_current) else {
        return false;
    };
    let suspects = Suspects::of(&lag.evidence, all);
    let share = suspects.unexplained_share();
    let failed = share * suspects.all.calls;
    if before.failing_since.is_some() {
        return share >= STILL_FAILING_SHARE && failed >= LASTS.failed;
    }
    // The estimate varies with all failures, also with those that it leaves out.
    let explained = suspects.all.share() - share;
    let variance = suspects.all.calls * (USUAL_SHARE + explained);
    let by_chance = suspects.all.calls * USUAL_SHARE + BEGINS.deviations * variance.sqrt();
    share >= FAILING_SHARE && failed >= by_chance && all.failed >= MIN_FAILURES
}

/// The parties that meet [`LASTS`].
struct Suspects<'a> {
    all: Tally,
    /// Each with the calls of its kind that remain without it and the worse suspects.
    parties: Vec<(&'a PartySummary, Tally)>,
}

impl<'a> Suspects<'a> {
    fn of(evidence: &'a Evidence, all: RecentCalls) -> Self {
        let mut this = Self {
            all: Tally::new(all.succeeded, all.failed),
            parties: Vec::new(),
        };
        let mut worst_first = Vec::from_iter(&evidence.parties);
        worst_first.sort_by(|one, other| other.tally().share().total_cmp(&one.tally().share()));
        for party in worst_first {
            let others = this.rest_of_kind(&party.subject).without(party.tally());
            if LASTS.is_met(party.tally(), others) {
                this.parties.push((party, others));
            }
        }
        this
    }

    /// The calls that belong to no suspect of this kind.
    fn rest_of_kind(&self, subject: &Subject) -> Tally {
        let mut parties = self.parties.iter();
        let last = parties.rfind(|(it, _)| discriminant(&it.subject) == discriminant(subject));
        last.map_or(self.all, |(_, rest)| *rest)
    }

    /// The calls that a suspect is compared with. `None` if the party is no suspect.
    fn others_of(&self, party: &PartySummary) -> Option<Tally> {
        let is_suspect = self
            .parties
            .iter()
            .any(|(it, _)| it.subject == party.subject);
        is_suspect.then(|| self.rest_of_kind(&party.subject))
    }

    /// A call has a party of each kind. If their faults are independent, each takes its own factor
    /// off the share of successes.
    fn unexplained_share(&self) -> f64 {
        let mut succeeding = 1.0 - self.all.share();
        for (party, rest) in &self.parties {
            let with = Tally {
                calls: rest.calls + party.tally().calls,
                failed: rest.failed + party.tally().failed,
            };
            // A suspect's share is above that of the rest, so `with` has successes.
            succeeding *= (1.0 - rest.share()) / (1.0 - with.share());
        }
        (1.0 - succeeding).max(0.0)
    }
}

/// A paused tenant has no calls, so its last failures say nothing about the present.
fn is_paused(lag: &PipelineLag, subject: &Subject) -> bool {
    let mut paused = lag.tenants.iter().flat_map(Tenants::paused);
    paused.any(|it| matches!(subject, Subject::Tenant(name) if name == it.tenant.as_str()))
}

/// For a party with too few calls for a comparison: it is down or hangs, and the others are not.
fn fails_alone(lag: &PipelineLag, it: &PartySummary, all: RecentCalls) -> bool {
    let evidence = &lag.evidence;
    let others_succeed =
        it.failing_for
            .zip(evidence.success_age)
            .is_some_and(|(failing, success)| {
                failing >= MIN_FAILING_MILLIS && success.saturating_add(MAX_SKEW_MILLIS) < failing
            });
    let is_down = it.is_down() && others_succeed;
    // Old failures can be all that the party ever sent.
    let is_current = it.failed > 0 && it.consecutive_failures >= MIN_FAILURES
        || deferred(lag, &it.subject) > Some(0);
    // One hung call can be one bad record.
    is_down && it.hung > 1
        || (it.mostly_fails() || is_down && is_current) && rest_works(evidence, &it.subject, all)
}

/// Whether the parties of this kind that look healthy are healthy together.
fn rest_works(evidence: &Evidence, subject: &Subject, all: RecentCalls) -> bool {
    let suspects = || {
        let parties = evidence.parties.iter();
        parties.filter(|it| it.is_suspect() && discriminant(&it.subject) == discriminant(subject))
    };
    let succeeded = all
        .succeeded
        .saturating_sub(sum(suspects().map(|it| it.succeeded)));
    let failed = all
        .failed
        .saturating_sub(sum(suspects().map(|it| it.failed)));
    succeeded > failed.saturating_mul(SUCCESSES_PER_FAILURE)
}
