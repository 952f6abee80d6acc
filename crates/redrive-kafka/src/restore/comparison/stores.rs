//! Refuses another state, cases or dead letter topic, unless the file abandons the old one.
//!
//! Processes with the old name can write to it until the end of a rollout, so it makes no difference
//! whether it is empty.

use std::collections::BTreeSet;

use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::{Comparison, refuse};
use crate::client::offsets;
use crate::client::raw::{self, DescribedTopic};
use crate::restore::backlog::Backlog;
use crate::restore::committed::Committed;
use crate::restore::entries::{NotRead, RestoredState};
use crate::restore::other_group;
use crate::transaction::stored_topology::{Hashes, stores};
use redrive_core::record::position::{Partition, TopicName};
use redrive_core::state::commit_mark::ResumeState;
use redrive_topology::model::Pipeline;

/// Their keys in `topics.names`, in the order of [`stores`].
const ROLES: [&str; 3] = ["state", "cases", "dlq"];

type Names = [TopicName; 3];

pub(super) fn check(
    comparison: &Comparison<'_>,
    partition: Partition,
    committed: &Committed,
    state: &RestoredState,
) -> Result<(), NotRead> {
    let pipeline = comparison.pipeline;
    let earlier = earlier_names(comparison, partition, committed, state)?;
    check_confirmed(pipeline, &earlier)?;
    let now = stores(pipeline);
    if earlier.each_ref() == now {
        return Ok(());
    }
    let has_stops = state.keys.iter().any(|keys| !keys.stops.is_empty());
    if has_stops {
        return refuse(
            "`topics.names` has changed, but dead letters still stop their keys; revert the change until \
             `redrive versions ls --held` lists nothing",
        );
    }
    let [old_state, ..] = &earlier;
    if *old_state != pipeline.state.name
        && let Some(work) = work_in_state(comparison, partition, committed)?
    {
        return refuse(&format!(
            "`{old_state}` is abandoned, but {work}; revert the change until `redrive lag` shows nothing \
             waiting, held, deferred or paused"
        ));
    }
    Ok(())
}

/// The names under which the task has last run.
fn earlier_names(
    comparison: &Comparison<'_>,
    partition: Partition,
    committed: &Committed,
    state: &RestoredState,
) -> Result<Names, NotRead> {
    let pipeline = comparison.pipeline;
    let now = stores(pipeline);
    let all = || committed.hashes.values().copied();
    // A tier that has been out of the schedule has older hashes than the other lanes.
    if all().any(|hashes| hashes.has_stores(now)) {
        return Ok(now.map(TopicName::clone));
    }
    let Some(hashes) = all().next() else {
        return Ok(without_hashes(comparison, partition, state)?);
    };
    if let Some(names) = with_hashes(pipeline, hashes, &BTreeSet::new()) {
        return Ok(names);
    }
    let topics = offsets::topic_names(comparison.client, other_group::TIMEOUT)?;
    match with_hashes(pipeline, hashes, &topics) {
        Some(names) => Ok(names),
        None => refuse(
            "`topics.names` has changed for `state`, `cases` or `dlq`, and redrive copies nothing to a new \
             topic; restore the old names, or list them in `topics.abandoned`",
        ),
    }
}

/// Searches the names that have the stored hash. One of the three can be any of `topics`.
fn with_hashes(pipeline: &Pipeline, hashes: Hashes, topics: &BTreeSet<String>) -> Option<Names> {
    let topics = Vec::from_iter(topics.iter().map(|topic| TopicName::new(topic)));
    let likely = |role: &str, now: &TopicName| {
        let default = default_name(pipeline, role);
        let prefixed = topics
            .iter()
            .filter(|topic| topic.as_str().ends_with(default.as_str()));
        let known = [now, &default]
            .into_iter()
            .chain(&pipeline.topics.abandoned);
        Vec::from_iter(known.chain(prefixed).cloned())
    };
    let now = stores(pipeline);
    let likely = Vec::from_iter(ROLES.iter().zip(now).map(|(role, now)| likely(role, now)));
    let [states, cases, letters] = likely.as_slice() else {
        return None;
    };
    let search = |states: &[TopicName], cases: &[TopicName], letters: &[TopicName]| {
        for state in states {
            for case in cases {
                let mut names = letters.iter().map(|letter| [state, case, letter]);
                if let Some(names) = names.find(|names| hashes.has_stores(*names)) {
                    return Some(names.map(TopicName::clone));
                }
            }
        }
        None
    };
    search(states, cases, letters)
        .or_else(|| search(&topics, cases, letters))
        .or_else(|| search(states, &topics, letters))
        .or_else(|| search(states, cases, &topics))
}

/// For offsets that have expired, or that a tool has written. The state names the other two topics. If
/// it is empty, the task may have run with the default name.
fn without_hashes(
    comparison: &Comparison<'_>,
    partition: Partition,
    state: &RestoredState,
) -> Result<Names, KafkaError> {
    let pipeline = comparison.pipeline;
    let mut names = stores(pipeline).map(TopicName::clone);
    let [state_topic, others @ ..] = &mut names;
    for (name, old) in others
        .iter_mut()
        .zip(state.settings.stores().into_iter().flatten())
    {
        if !pipeline.may_mirror(name, &old) {
            *name = old;
        }
    }
    let default = default_name(pipeline, "state");
    if state.positions.is_empty()
        && default != *state_topic
        && is_written(comparison, &default, partition)?
    {
        *state_topic = default;
    }
    Ok(names)
}

fn is_written(
    comparison: &Comparison<'_>,
    topic: &TopicName,
    partition: Partition,
) -> Result<bool, KafkaError> {
    let Comparison {
        client, timeout, ..
    } = *comparison;
    let has_partition = |described: &DescribedTopic| {
        *described != DescribedTopic::Missing && described.too_few_for(partition).is_none()
    };
    match raw::topics(client, &[topic], timeout) {
        Ok(topics) if topics.iter().any(has_partition) => {
            Ok(!offsets::log(client, topic, partition, timeout)?.is_empty())
        }
        // A deployment with names of its own needs no ACL for the default ones.
        Ok(_) | Err(KafkaError::MetadataFetch(RDKafkaErrorCode::TopicAuthorizationFailed)) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

fn default_name(pipeline: &Pipeline, role: &str) -> TopicName {
    TopicName::new(&format!("{}.{role}", pipeline.group))
}

fn check_confirmed(pipeline: &Pipeline, earlier: &Names) -> Result<(), NotRead> {
    let [_, old_cases, old_letters] = earlier;
    let mut lines = Vec::new();
    let mut old_names = Vec::new();
    let mut is_confirmed = true;
    for ((role, old), now) in ROLES.iter().zip(earlier).zip(stores(pipeline)) {
        if old != now {
            lines.push(format!("`topics.names.{role} = \"{old}\"`"));
            old_names.push(format!("\"{old}\""));
            is_confirmed &= pipeline.topics.abandoned.contains(old);
        }
    }
    if *old_cases != pipeline.cases.name && *old_letters == pipeline.dead_letter.name {
        return refuse(&format!(
            "`topics.names` has changed for `cases`, so every closed or recovered dead letter would be open \
             again; keep `topics.names.cases = \"{old_cases}\"`, or also rename `dlq`"
        ));
    }
    if is_confirmed {
        return Ok(());
    }
    refuse(&format!(
        "`topics.names` or `topics.prefix` has changed, and redrive copies nothing to a new topic; keep \
         {}, or leave them with `topics.abandoned = [{}]`",
        lines.join(" and "),
        old_names.join(", ")
    ))
}

/// What would be lost with the state, apart from versions. It also knows the order of the retries, and the
/// lanes that the topology no longer names.
fn work_in_state(
    comparison: &Comparison<'_>,
    partition: Partition,
    committed: &Committed,
) -> Result<Option<String>, KafkaError> {
    let Comparison {
        kafka,
        pipeline,
        client,
        timeout,
        ..
    } = *comparison;
    let has_entries = committed.mark.is_some_and(|mark| {
        let holds = matches!(mark.resume, ResumeState::Holding(1..));
        holds || mark.paused || mark.deferred.is_some() || mark.jobs.is_some()
    });
    if has_entries {
        return Ok(Some("it holds records, jobs or a pause".to_owned()));
    }
    let mut places = offsets::all_places(client, other_group::TIMEOUT)?;
    places.retain(|(topic, at)| {
        *at == partition
            && ![&pipeline.source, &pipeline.control.name].contains(&topic)
            && !pipeline.topics.abandoned.contains(topic)
    });
    let lanes = Vec::from_iter(offsets::committed(client, &places, timeout)?.into_keys());
    let backlog = Backlog::of(client, &lanes, timeout)?;
    let unread = backlog.unread_topic(kafka, pipeline);
    Ok(unread.map(|topic| format!("`{topic}` has unread records")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use crate::transaction::stored_topology::StoredTopology;

    fn named(names: [&str; 3], abandoned: &[&str]) -> Pipeline {
        let mut pipeline = fixture::pipeline("p");
        [
            pipeline.state.name,
            pipeline.cases.name,
            pipeline.dead_letter.name,
        ] = names.map(TopicName::new);
        pipeline.topics.abandoned = abandoned.iter().copied().map(TopicName::new).collect();
        pipeline
    }

    const DEFAULT: [&str; 3] = ["t.p.state", "t.p.cases", "t.p.dlq"];

    #[test]
    fn the_earlier_names_are_found_by_their_hash() {
        let prefixed = ["x.t.p.state", "x.t.p.cases", "x.t.p.dlq"];
        let topics = ["a", "b", "c"].into_iter().chain(prefixed);
        let topics: BTreeSet<String> = topics.map(str::to_owned).collect();
        let find = |old: [&str; 3], new: &Pipeline| {
            let hashes = StoredTopology::of(&named(old, &[])).hashes;
            with_hashes(new, hashes, &topics) == Some(old.map(TopicName::new))
        };
        assert!(find(DEFAULT, &named(["a", "b", "c"], &[])));
        assert!(find(prefixed, &named(DEFAULT, &[])));
        assert!(find(["a", "b", "c"], &named(["a", "b", "new"], &[])));
        assert!(find(["a", "b", "c"], &named(DEFAULT, &["a", "b", "c"])));
        assert!(!find(["a", "b", "c"], &named(DEFAULT, &[])));
    }

    #[test]
    fn each_earlier_topic_must_be_abandoned_and_cases_only_with_their_dead_letters() {
        let refusal = |names, abandoned: &[&str]| match check_confirmed(
            &named(names, abandoned),
            &DEFAULT.map(TopicName::new),
        ) {
            Err(NotRead::Unusable(text)) => text,
            checked => format!("{checked:?}"),
        };
        assert_eq!(refusal(DEFAULT, &[]), "Ok(())");
        assert_eq!(refusal(["a", "b", "c"], &DEFAULT), "Ok(())");
        let partly = refusal(["a", "t.p.cases", "c"], &["t.p.dlq"]);
        assert!(
            partly.contains(r#"`topics.names.state = "t.p.state"`"#),
            "{partly}"
        );
        assert!(
            partly.contains(r#"= ["t.p.state", "t.p.dlq"]`"#),
            "{partly}"
        );
        let reopened = refusal(["t.p.state", "b", "t.p.dlq"], &DEFAULT);
        assert!(reopened.contains("would be open again"), "{reopened}");
    }
}
