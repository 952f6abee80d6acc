//! Resolves `start` for source partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rdkafka::Offset as ClientOffset;
use rdkafka::consumer::Consumer;

use super::lookup::{self, Client};
use super::{Failure, TIMEOUT};
use crate::client::config;
use crate::client::offsets::{self, Place};
use crate::client::raw::group::{self, AssignedTopics};
use crate::reader::cursor::{Cursor, Span, Step};
use crate::transaction::TransactorSettings;
use redrive_core::record::position::{Offset, TopicName};
use redrive_core::state::commit_mark::CommitMark;
use redrive_core::worker::copier::{StoredOffset, Trouble, group_start};
use redrive_topology::model::Start;

#[derive(Default)]
pub(super) struct Starts {
    /// A partition without one starts at its log start.
    pub(super) offsets: BTreeMap<Place, Offset>,
    pub(super) refused: BTreeMap<TopicName, Trouble>,
}

/// `client` must use `read_committed`. A failure refuses only the topics of `places`.
pub(super) fn resolve(client: &Client, settings: &TransactorSettings, places: &[Place]) -> Starts {
    try_resolve(client, settings, places).unwrap_or_else(|failure| {
        let trouble = Trouble::Unreadable(format!("cannot resolve `start`: {failure}"));
        let refused = places
            .iter()
            .map(|(topic, _)| (topic.clone(), trouble.clone()));
        Starts {
            offsets: BTreeMap::new(),
            refused: refused.collect(),
        }
    })
}

fn try_resolve(
    client: &Client,
    settings: &TransactorSettings,
    places: &[Place],
) -> Result<Starts, Failure> {
    let mut starts = Starts::default();
    let at = |offset| offsets::in_logs(client, places, offset, TIMEOUT);
    match &settings.pipeline.start {
        _ if places.is_empty() => {}
        Start::Earliest => {}
        Start::Latest => starts.offsets = at(ClientOffset::End)?,
        Start::At(time) => {
            // If all records are older, start at the end.
            starts.offsets = at(ClientOffset::End)?;
            starts
                .offsets
                .extend(at(ClientOffset::Offset(time.as_millis()))?);
        }
        Start::Group(_) => return of_groups(settings, places),
    }
    Ok(starts)
}

fn of_groups(settings: &TransactorSettings, places: &[Place]) -> Result<Starts, Failure> {
    let mut starts = Starts::default();
    let mut groups = Vec::new();
    for group in settings.pipeline.start.groups().iter().map(String::as_str) {
        // Offsets that are read after the last member has left are final.
        let members = group::describe(&settings.kafka, &settings.pipeline, group, TIMEOUT)
            .map_err(|cause| {
                Failure::Other(format!("cannot describe the group `{group}`: {cause}"))
            })?;
        let config = config::lane_consumer(&settings.kafka, &settings.pipeline);
        let mut config = config::with_log_ends(config);
        let client = lookup::create(config.set("group.id", group), settings)?;
        let offsets = offsets::committed(&client, places, TIMEOUT)?;
        let read: BTreeSet<_> = offsets.keys().map(|(topic, _)| topic).collect();
        let is_active = |topic: &&TopicName| match &members {
            AssignedTopics::NoMembers => false,
            AssignedTopics::Rebalancing => true,
            AssignedTopics::Known(all) => read.contains(topic) || all.contains(topic.as_str()),
        };
        for topic in places.iter().map(|(topic, _)| topic).filter(is_active) {
            starts
                .refused
                .insert(topic.clone(), Trouble::GroupActive(group.to_owned()));
        }
        let is_pipeline = offsets
            .values()
            .any(|stored| stored.metadata.parse::<CommitMark>().is_ok());
        if is_pipeline
            && matches!(members, AssignedTopics::NoMembers)
            && let Some(lane) = unread_lane(&client, group, &read)?
        {
            let trouble = Trouble::GroupRetries(group.to_owned(), lane);
            starts
                .refused
                .extend(read.iter().map(|topic| ((*topic).clone(), trouble.clone())));
        }
        groups.push((group, offsets));
    }
    for place in places {
        let offsets = groups
            .iter()
            .filter_map(|(group, all)| Some((*group, all.get(place)?)));
        match group_start(offsets) {
            Ok(start) => starts
                .offsets
                .extend(start.map(|offset| (place.clone(), offset))),
            Err(trouble) => {
                starts.refused.entry(place.0.clone()).or_insert(trouble);
            }
        }
    }
    Ok(starts)
}

/// A tier or replay topic in which the group of a stopped pipeline has a record left. Offsets alone
/// do not show that, since the rest of a log may be transaction markers and aborted records.
fn unread_lane(
    client: &Client,
    group: &str,
    sources: &BTreeSet<&TopicName>,
) -> Result<Option<TopicName>, Failure> {
    let mut lanes = offsets::committed(client, &offsets::all_places(client, TIMEOUT)?, TIMEOUT)?;
    lanes.retain(|(topic, _), _| !sources.contains(topic) && !topic.as_str().ends_with(".control"));
    let places = Vec::from_iter(lanes.keys().cloned());
    let logs = offsets::logs(client, &places, TIMEOUT)?;
    let mut behind = BTreeMap::<_, Vec<Span>>::new();
    for (place, StoredOffset { next, .. }) in &lanes {
        let log = logs.get(place);
        let unread = log.map_or(*next..*next, |log| log.start.max(*next)..log.end);
        if log.is_none() || !unread.is_empty() {
            let span = Span::new(place.clone(), unread);
            behind
                .entry(&place.0)
                .or_default()
                .push(span.until_log_end());
        }
    }
    // One topic at a time, because an EOF event does not name it.
    for (topic, spans) in behind {
        let mut cursor = Cursor::open(client, spans)?;
        // Otherwise librdkafka may take a second to look up the leaders.
        client.fetch_metadata(Some(topic.as_str()), TIMEOUT)?;
        while !cursor.is_done() {
            match cursor.step(client, Duration::from_millis(100))? {
                Step::Record(_) => return Ok(Some(topic.clone())),
                Step::Idle(Some(error)) => return Err(error.into()),
                Step::Idle(None) if cursor.silence() >= TIMEOUT => {
                    let detail = format!("cannot read the retry topics of the group `{group}`");
                    return Err(Failure::Other(detail));
                }
                Step::Ended(_) | Step::Short(_) | Step::Idle(None) => {}
            }
        }
    }
    Ok(None)
}
