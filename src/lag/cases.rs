//! The cases of a pipeline, from what the owners of its tasks tell.

use crate::core::case::State;
use crate::core::position::Lane;
use crate::core::time::Timestamp;
use crate::kafka::gauge::{Reading, Retention};
use crate::lag::crew::Crew;
use crate::lag::report::Cases;
use crate::topology::model::Pipeline;

/// `None` unless all have: a sum of some would look like progress.
pub(super) fn of(crew: &Crew<'_>, pipeline: &Pipeline, reading: &Reading, now: Timestamp) -> Option<Cases> {
    let news: Vec<_> =
        reading.tasks().map(|task| crew.owner(task)?.1.cases.as_ref()).collect::<Option<_>>()?;
    let (policy, age) =
        (&pipeline.policy.dead_letters, |since| now.since(Timestamp::from_millis(since)).as_secs_f64());
    let mut cases =
        Cases { owner: policy.owner.clone(), runbook: policy.runbook.clone(), ..Cases::default() };
    for state in State::ALL {
        let told = || news.iter().filter_map(|news| news.states.get(state.as_str()));
        cases.states.insert(state.as_str(), told().map(|(count, _)| *count).fold(0, u64::saturating_add));
        let oldest = told().map(|(_, opened)| *opened).min().filter(|_| !state.is_finished());
        cases.oldest_seconds.extend(oldest.map(|opened| (state.as_str(), age(opened))));
    }
    let awaiting = [State::Open, State::Claimed]
        .into_iter()
        .filter_map(|state| cases.oldest_seconds.get(state.as_str()));
    let referred = match reading.retention.get(&Lane::Source) {
        Some(Retention::Age(kept)) => news
            .iter()
            .filter_map(|news| news.oldest_reference)
            .min()
            .map(|born| kept.as_secs_f64() - age(born)),
        Some(Retention::Size | Retention::Never) | None => None,
    };
    cases.evidence_expires_seconds =
        awaiting.map(|age| policy.retention.as_secs_f64() - age).chain(referred).reduce(f64::min);
    (!news.is_empty()).then_some(cases)
}
