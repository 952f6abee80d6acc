//! Finds records by key or id in all topics of a pipeline, and reports what happened to each.
//!
//! A record's outcome is committed together with its offset. The search therefore fetches the committed
//! offsets first, then reads the held records, and then the other topics. Whatever it takes as
//! finished has its outcome among the records that it reads later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use serde::Serialize;

use self::evidence::{Evidence, Place, RecordId, SourceState};
use self::snapshot::{Progress, Snapshot};
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::details::TimelineEntry;
use crate::dlq::filter::parse_key;
use crate::dlq::versions::Versions;
use crate::dlq::{DlqClient, DlqError};
use redrive_core::case::CaseId;
use redrive_core::headers::name;
use redrive_core::options::DefaultId;
use redrive_core::position::{Origin, Partition, TopicName};
use redrive_core::record::Record;
use redrive_core::state::{Blockers, StateEntry};
use redrive_core::time::Timestamp;
use redrive_core::unique_id;
use redrive_topology::config::PipelineConfig;

mod evidence;
mod snapshot;

/// What to search for, as an operator types it.
#[derive(Clone, Debug)]
pub enum TraceSubject {
    /// An event id, or an origin such as `orders/3/17`.
    EventId(String),
    OperationId(String),
    Key(String),
}

#[derive(Clone, Debug)]
pub struct TraceRequest {
    pub subject: TraceSubject,
    /// Each topic is read from this time on.
    pub since: Option<Timestamp>,
    /// How many of the newest records to return.
    pub limit: usize,
}

#[derive(Debug)]
pub struct Trace {
    /// Oldest first.
    pub records: Vec<TracedRecord>,
    /// Whether the limit has left out older records.
    pub has_older: bool,
}

#[derive(Debug)]
pub struct TracedRecord {
    /// `None` if only its output is left.
    pub origin: Option<Origin>,
    /// Oldest first.
    pub timeline: Vec<TimelineEntry>,
    pub verdict: Verdict,
    /// The verdict as a phrase, with its time, cause or case.
    pub detail: String,
}

/// The state of a record when the search started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    NotYetHandled,
    Waiting,
    Held,
    Succeeded,
    Dropped,
    Dead,
    /// Kafka does not show what happened to it.
    Unknown,
}

struct Search<'a> {
    client: &'a DlqClient,
    request: &'a TraceRequest,
    since: Option<Timestamp>,
    /// The bytes of a wanted key.
    key: Vec<u8>,
    default_id: DefaultId,
    versions: Versions<'a>,
    found: BTreeMap<RecordId, Evidence>,
    has_older: bool,
}

impl DlqClient {
    /// Reads every topic of the pipeline. Memory depends only on the limit and on the parked keys.
    pub fn trace(&self, request: &TraceRequest) -> Result<Trace, DlqError> {
        let (pipeline, policy) = (&self.pipeline, &self.pipeline.policy);
        let config = PipelineConfig::of(&self.topology, pipeline);
        let mut search = Search {
            client: self,
            request,
            since: request.since,
            key: match &request.subject {
                TraceSubject::Key(text) => parse_key(text)?,
                TraceSubject::EventId(_) | TraceSubject::OperationId(_) => Vec::new(),
            },
            default_id: config.engine.default_id,
            versions: self.no_versions(),
            found: BTreeMap::new(),
            has_older: false,
        };
        let snapshot = Snapshot::take(self)?;
        search.read_source(&snapshot.source)?;
        // A record that its id names can be older than `since`.
        if let Some((since, oldest)) = search.since.as_mut().zip(search.found.keys().next()) {
            *since = oldest.written.min(*since);
        }
        if policy.order.holds() {
            search.read_held()?;
        }
        for (tier, progress) in &snapshot.tiers {
            search.read_copies(&tier.topic.name, Place::Tier(tier.delay), Some(progress))?;
        }
        search.read_copies(
            &pipeline.replay.name,
            Place::Replay,
            Some(&snapshot.replays),
        )?;
        search.read_copies(&pipeline.dead_letter.name, Place::DeadLetter, None)?;
        if let Some(topic) = policy.order.stale_output() {
            search.read_copies(topic, Place::Stale, None)?;
        }
        search.read_cases()?;
        for topic in BTreeSet::from_iter(pipeline.output.iter().chain(pipeline.outputs.values())) {
            search.read_outputs(topic)?;
        }
        search.finish(&snapshot)
    }

    fn each_record(
        &self,
        topic: &TopicName,
        since: Option<Timestamp>,
        mut each: impl FnMut(Partition, Record),
    ) -> Result<(), DlqError> {
        let mut ranges = self.logs.ranges(topic)?;
        if let Some(since) = since {
            ranges = self.logs.since(ranges, |_| since)?;
        }
        Ok(self.logs.read(&ranges, |partition, record| {
            each(partition, record);
            ControlFlow::Continue(())
        })?)
    }
}

impl Search<'_> {
    /// Reads only one record if the id names its offset.
    fn read_source(&mut self, progress: &Progress) -> Result<(), DlqError> {
        let (client, request) = (self.client, self.request);
        let (source, identity) = (&client.pipeline.source, &client.pipeline.policy.identity);
        let (id, is_default) = match &request.subject {
            TraceSubject::Key(_) => ("", false),
            TraceSubject::EventId(id) => (id.as_str(), identity.event_id.is_none()),
            TraceSubject::OperationId(id) => {
                let custom = identity.operation_id.as_ref();
                (id.as_str(), custom.or(identity.event_id.as_ref()).is_none())
            }
        };
        let partitions = client.logs.partitions(source)?.unwrap_or(0);
        let origin = unique_id::origin_in(id).filter(|origin| {
            origin.topic == *source
                && usize::try_from(origin.partition.0).is_ok_and(|number| number < partitions)
        });
        if let Some(Origin {
            partition, offset, ..
        }) = origin
            && let Some(record) = client.logs.record(source, partition, offset)?
        {
            self.take_source(partition, record, progress);
        }
        if is_default || !self.found.is_empty() {
            return Ok(());
        }
        client.each_record(source, self.since, |partition, record| {
            self.take_source(partition, record, progress);
        })
    }

    fn take_source(&mut self, partition: Partition, record: Record, progress: &Progress) {
        if matches!(self.request.subject, TraceSubject::Key(_)) && !self.has_key(&record) {
            return;
        }
        let letter = DeadLetter::outside(&self.client.pipeline.source, partition, record);
        let (event_ids, operation_id) = self.versions.ids(&letter, &self.default_id);
        let is_event = |id: &String| event_ids.iter().any(|own| own == id);
        let is_wanted = match &self.request.subject {
            TraceSubject::Key(_) => true,
            TraceSubject::EventId(id) => is_event(id) || is_origin(&letter, id),
            TraceSubject::OperationId(id) => operation_id.map_or(is_event(id), |own| own == id),
        };
        if !is_wanted {
            return;
        }
        let is_finished = progress.is_committed(&letter.place);
        let state = match is_finished.then(|| self.versions.is_filtered(&letter)) {
            None => SourceState::Unfinished,
            Some(Some(true)) => SourceState::Filtered,
            Some(Some(false)) => SourceState::Finished,
            Some(None) => SourceState::Undecoded,
        };
        self.add(RecordId::of(&letter), |evidence| {
            evidence.source = Some(state);
            evidence.event_ids.extend(event_ids);
        });
    }

    /// `progress` is that of the lane that reads the topic.
    fn read_copies(
        &mut self,
        topic: &TopicName,
        place: Place,
        progress: Option<&Progress>,
    ) -> Result<(), DlqError> {
        let client = self.client;
        client.each_record(topic, self.since, |partition, record| {
            let letter = DeadLetter::new(topic, partition, record);
            if self.is_wanted(&letter) {
                let is_finished = progress.is_none_or(|it| it.is_committed(&letter.place));
                self.add(RecordId::of(&letter), |evidence| {
                    evidence.add_copy(place, &letter, is_finished);
                });
            }
        })
    }

    /// A held record is finished once its entry is deleted or replaced.
    fn read_held(&mut self) -> Result<(), DlqError> {
        let (client, topic) = (self.client, &self.client.pipeline.state.name);
        let (mut held, mut blockers) = (BTreeMap::new(), BTreeMap::new());
        client.each_record(
            topic,
            self.since,
            |partition, record| match StateEntry::read(
                record.key.as_deref(),
                record.value.as_deref(),
            ) {
                Ok(StateEntry::Held {
                    key,
                    place,
                    held: entry,
                }) => {
                    let slot = ((partition, key.to_vec()), place);
                    held.remove(&slot);
                    let Some(entry) = entry else { return };
                    let key = entry.record_key.map(Bytes::copy_from_slice);
                    let letter = DeadLetter::new(topic, partition, Record { key, ..record });
                    if self.is_wanted(&letter) {
                        let id = RecordId::of(&letter);
                        self.add(id.clone(), |it| it.add_copy(Place::Held, &letter, true));
                        held.insert(slot, id);
                    }
                }
                Ok(StateEntry::Blockers { key, blockers: of }) => {
                    let key = (partition, key.to_vec());
                    match of.and_then(first_blocker) {
                        Some(origin) => blockers.insert(key, origin),
                        None => blockers.remove(&key),
                    };
                }
                Ok(
                    StateEntry::Position { .. }
                    | StateEntry::Applied { .. }
                    | StateEntry::Clock(_)
                    | StateEntry::Pause(_)
                    | StateEntry::Unknown,
                )
                | Err(_) => {}
            },
        )?;
        for ((key, _), id) in held {
            if let Some(evidence) = self.found.get_mut(&id) {
                let origin = blockers.get(&key).map(Origin::to_string);
                evidence.held_behind =
                    Some(origin.unwrap_or_else(|| "an earlier record of its key".to_owned()));
            }
        }
        Ok(())
    }

    /// A case outlives its dead letter, so this also looks for the records that have none.
    fn read_cases(&mut self) -> Result<(), DlqError> {
        let origins = self.found.keys().filter_map(|id| id.origin.clone());
        let cases: Vec<_> = origins.map(|origin| CaseId { origin, number: 1 }).collect();
        if cases.is_empty() {
            return Ok(());
        }
        let steps = self.client.history(&cases.iter().collect())?;
        let steps = steps.iter().map(|(_, step)| step);
        for (step, entry) in steps.clone().zip(self.client.moments(steps)?) {
            for (id, evidence) in &mut self.found {
                evidence.add_step(id, step, &entry);
            }
        }
        Ok(())
    }

    /// An output has only the ids of its record.
    fn read_outputs(&mut self, topic: &TopicName) -> Result<(), DlqError> {
        let is_key = matches!(self.request.subject, TraceSubject::Key(_));
        if is_key && self.found.is_empty() {
            return Ok(());
        }
        let mut by_event = BTreeMap::<Bytes, Vec<RecordId>>::new();
        for (id, evidence) in &self.found {
            for event in &evidence.event_ids {
                by_event.entry(event.clone()).or_default().push(id.clone());
            }
        }
        let (client, identity) = (self.client, &self.client.pipeline.policy.identity);
        // A producer can repeat its own id, in a record that this search has not kept.
        let has_all = self.since.is_none()
            && !self.has_older
            && !matches!(&self.request.subject, TraceSubject::EventId(id) if Origin::read(id).is_some());
        let is_complete = identity.event_id.is_none() || has_all;
        client.each_record(topic, self.since, |partition, record| {
            let output = DeadLetter::new(topic, partition, record);
            let event = output.text(&name::EVENT_ID).unwrap_or_default();
            if !is_key && !by_event.contains_key(event.as_bytes()) && self.is_wanted(&output) {
                let id = RecordId {
                    written: output.record.timestamp,
                    origin: None,
                };
                self.add(id.clone(), |_| ());
                by_event.insert(Bytes::copy_from_slice(event.as_bytes()), vec![id]);
            }
            let ids = by_event
                .get(event.as_bytes())
                .map_or(&[][..], Vec::as_slice);
            for id in ids {
                if let Some(evidence) = self.found.get_mut(id) {
                    evidence.add_output(
                        &output,
                        id.origin.is_none() || is_complete && ids.len() == 1,
                    );
                }
            }
        })
    }

    /// For a record that redrive has written.
    fn is_wanted(&self, letter: &DeadLetter) -> bool {
        match &self.request.subject {
            TraceSubject::Key(_) => self.has_key(&letter.record),
            TraceSubject::OperationId(id) => letter.text(&name::OPERATION_ID) == Some(id),
            TraceSubject::EventId(id) => {
                let own = letter.text(&name::EVENT_ID);
                own.is_some_and(|own| unique_id::is_named_by(own, id))
                    || letter.text(&name::ORIGIN_OFFSET).is_some() && is_origin(letter, id)
            }
        }
    }

    fn has_key(&self, record: &Record) -> bool {
        record.key.as_deref() == Some(&self.key) || self.client.has_decoded_key(record, &self.key)
    }

    fn add(&mut self, id: RecordId, change: impl FnOnce(&mut Evidence)) {
        change(self.found.entry(id).or_default());
        if self.found.len() > self.request.limit {
            self.found.pop_first();
            self.has_older = true;
        }
    }

    fn finish(mut self, snapshot: &Snapshot) -> Result<Trace, DlqError> {
        self.versions.check_decoded()?;
        let found = std::mem::take(&mut self.found).into_iter();
        let records = found.map(|(id, evidence)| {
            let alternatives = snapshot.alternatives(self.client, (&id, &evidence), self.since);
            evidence.into_record(id, alternatives.as_deref(), self.client.now())
        });
        Ok(Trace {
            records: records.collect(),
            has_older: self.has_older,
        })
    }
}

fn is_origin(letter: &DeadLetter, text: &str) -> bool {
    Origin::read(text).is_some_and(|origin| origin == letter.id.origin)
}

fn first_blocker(blockers: Blockers) -> Option<Origin> {
    let retry = blockers.waiting.into_iter().next();
    (retry.map(|it| it.origin)).or(blockers.dead.map(|it| it.origin))
}
