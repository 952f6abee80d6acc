//! Finds records by key or id in all topics of a pipeline, and reports what happened to each.
//!
//! A record's outcome is committed together with its offset. The search therefore fetches the committed
//! offsets first, then reads the held and stored records, and then the other topics. Whatever it
//! takes as finished has its outcome among the records that it reads later.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;

pub use self::coverage::{Coverage, TopicCoverage};
use self::evidence::{Evidence, Place, RecordId};
use self::mirrored::{Mirrored, written_at};
use self::snapshot::{Progress, Snapshot};
use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::details::{StepWriter, TimelineEntry};
use crate::dlq::filter::parse_key;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::select::CaseReader;
use crate::dlq::stored_origin::LastFailover;
use crate::dlq::versions::Versions;
use crate::error::DlqError;
use crate::keys::record_ref::RecordRef;
use crate::ranges;
use crate::record::{parsed, text};
use redrive_core::config::options::DefaultId;
use redrive_core::config::sources::TopicPattern;
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::case::CaseId;
use redrive_core::record::headers::report::{HistoryId, Returned};
use redrive_core::record::headers::{input, job, name};
use redrive_core::record::position::{Origin, Partition, TopicName};
use redrive_core::record::unique_id;
use redrive_core::record::{HeaderName, Record};
use redrive_core::redact::{Redacted, Redaction, Redactor};
use redrive_core::state::deferred::{DeferredEntry, read_body};
use redrive_core::state::{Blockers, StateEntry};
use redrive_core::time::Timestamp;

mod coverage;
mod evidence;
mod mirrored;
mod snapshot;
mod source;

/// What to search for, as an operator types it.
#[derive(Clone, Debug)]
pub enum TraceSubject {
    /// An event id, or an origin such as `orders/3/17`.
    EventId(String),
    OperationId(String),
    Key(String),
    /// Any of these.
    Any(String),
}

impl TraceSubject {
    fn event_id(&self) -> Option<&str> {
        match self {
            Self::EventId(id) | Self::Any(id) => Some(id),
            Self::OperationId(_) | Self::Key(_) => None,
        }
    }

    fn operation_id(&self) -> Option<&str> {
        match self {
            Self::OperationId(id) | Self::Any(id) => Some(id),
            Self::EventId(_) | Self::Key(_) => None,
        }
    }

    fn key(&self) -> Result<Option<Vec<u8>>, DlqError> {
        Ok(match self {
            Self::Key(text) => Some(parse_key(text)?),
            Self::Any(text) => Some(parse_key(text).unwrap_or_else(|_| text.clone().into())),
            Self::EventId(_) | Self::OperationId(_) => None,
        })
    }
}

#[derive(Clone, Debug)]
pub struct TraceRequest {
    pub subject: TraceSubject,
    /// Only records of these source topics.
    pub source_topic: Option<TopicPattern>,
    /// Only records of this tenant.
    pub tenant: Option<Tenant>,
    /// Each topic is read from this time on.
    pub since: Option<Timestamp>,
    /// How many of the newest records to return.
    pub limit: usize,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Trace {
    /// Oldest first.
    pub records: Vec<TracedRecord>,
    /// Whether the limit has left out older records.
    pub has_older: bool,
    pub coverage: Coverage,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct TracedRecord {
    /// `None` if only its output is left.
    pub origin: Option<String>,
    /// Empty if only its output is left.
    pub source_topic: String,
    #[schema(value_type = Option<String>)]
    pub tenant: Option<Redacted>,
    /// Oldest first.
    pub timeline: Vec<TimelineEntry>,
    pub verdict: Verdict,
    /// The verdict as a phrase, with its time, cause or case.
    pub detail: String,
    /// The records of a search are in this order.
    #[serde(skip)]
    pub(crate) position: (Timestamp, Option<Origin>),
}

/// The state of a record when the search started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    NotYetHandled,
    Waiting,
    Held,
    Succeeded,
    /// Written to `return-to`. The result in the consumer is unknown.
    Returned,
    Dropped,
    Dead,
    /// Kafka does not show what happened to it.
    Unknown,
}

struct Search<'a> {
    client: &'a PipelineClient,
    request: &'a TraceRequest,
    since: Option<Timestamp>,
    key: Option<Vec<u8>>,
    /// The wanted event id, if it names a source record.
    origin: Option<Origin>,
    default_id: DefaultId,
    versions: Versions<'a>,
    found: BTreeMap<RecordId, Evidence>,
    failover: Option<LastFailover<'a>>,
    mirrored: Option<Mirrored<'a>>,
    has_older: bool,
    coverage: Coverage,
}

/// Reads every topic of the pipeline. Memory depends only on the limit and on the parked keys.
/// The result names the topics that could not be read, or not within the time limit of the scan.
pub fn trace(client: &PipelineClient, request: &TraceRequest) -> Result<Trace, DlqError> {
    let pipeline = &client.pipeline;
    let policy = &client.pipeline.policy;
    if let Some(since) = request.since.filter(|since| *since > client.now()) {
        return Err(DlqError::Input(format!(
            "the search would start in the future, at {}\nhint: a time without a zone is UTC",
            since.to_rfc3339()
        )));
    }
    let mut search = Search {
        client,
        request,
        since: request.since,
        key: request.subject.key()?,
        origin: request.subject.event_id().and_then(Origin::read),
        default_id: policy.default_id.clone(),
        versions: Versions::empty(client),
        found: BTreeMap::new(),
        failover: None,
        mirrored: None,
        has_older: false,
        coverage: Coverage {
            since: request.since.map(Timestamp::as_millis),
            until: client.now().as_millis(),
            topics: Vec::new(),
        },
    };
    let snapshot = Snapshot::take(client)?;
    let scan = client.logs.scan();
    // The records that are found in the source need time for their verdicts.
    client.set_scan(scan.first_half());
    // An error is reported with the cases topic, which has the entry.
    let failover = LastFailover::of(client);
    search.failover = failover.as_ref().ok().copied().flatten();
    search.mirrored = search.failover.map(Mirrored::new);
    let of_source = search.read_sources(&snapshot.source);
    client.set_scan(scan);
    of_source?;
    // A record that its id names can be older than `since`.
    if let Some((since, oldest)) = search.since.as_mut().zip(search.found.keys().next()) {
        *since = oldest.written.min(*since);
    }
    if policy.order.holds() || policy.tenants.is_some() || snapshot.may_have_deferred {
        search.cover(&pipeline.state.name, Search::read_held)?;
    }
    let tiers = snapshot
        .tiers
        .iter()
        .map(|(tier, progress)| (&tier.topic.name, Place::Tier(tier.delay), Some(progress)));
    let others = [
        (
            &pipeline.replay.name,
            Place::Replay,
            Some(&snapshot.replays),
        ),
        (&pipeline.dead_letter.name, Place::DeadLetter, None),
    ];
    for (topic, place, progress) in tiers.chain(others) {
        search.cover(topic, |search| search.read_copies(topic, place, progress))?;
    }
    search.cover(&pipeline.cases.name, |search| {
        // A lookup that has failed leaves the origins unchecked only if there was a failover.
        if search.failover.is_none()
            && !search.found.is_empty()
            && LastFailover::of(client)?.is_some()
        {
            failover?;
        }
        search.read_cases()
    })?;
    // A verdict needs neither the source nor the topics that follow.
    let unread = search
        .coverage
        .incomplete()
        .map(|topic| topic.topic.clone())
        .find(|topic| !is_source(client, topic));
    if let Some(topic) = policy.order.stale_output() {
        search.cover(topic, |search| {
            search.read_copies(topic, Place::Stale, None)
        })?;
    }
    for topic in BTreeSet::from_iter(pipeline.policy.outputs.topics()) {
        search.cover(topic, |search| search.read_outputs(topic))?;
    }
    search.finish(&snapshot, unread.as_deref())
}

fn each_record(
    client: &PipelineClient,
    topic: &TopicName,
    since: Option<Timestamp>,
    each: impl FnMut(Partition, Record),
) -> Result<(), DlqError> {
    let ranges = ranges::since(&client.logs, client.logs.ranges(topic)?, since)?;
    Ok(client.logs.read_all(&ranges, each)?)
}

impl Search<'_> {
    fn cover(
        &mut self,
        topic: &TopicName,
        read: impl FnOnce(&mut Self) -> Result<(), DlqError>,
    ) -> Result<(), DlqError> {
        let result = read(self);
        self.coverage.add(self.client, topic, result)
    }

    /// `progress` is that of the lane that reads the topic.
    fn read_copies(
        &mut self,
        topic: &TopicName,
        place: Place,
        progress: Option<&Progress>,
    ) -> Result<(), DlqError> {
        let client = self.client;
        let mut letters = BTreeSet::new();
        each_record(client, topic, self.since, |partition, record| {
            let is_wanted = self.is_wanted(&record);
            if !is_wanted && self.mirrored.is_none() {
                return;
            }
            let letter = DeadLetter::new(topic, partition, record);
            if is_wanted && place == Place::DeadLetter {
                let written = letter.record.timestamp;
                let is_new = letters.insert((partition, letter.id.clone(), written));
                let is_renewed = letter.stored_at != written;
                if is_renewed && !is_new {
                    return;
                }
            }
            if is_wanted && self.has_tenant(&letter) {
                let is_finished =
                    progress.is_none_or(|progress| progress.is_committed(&letter.place));
                let id = self.record_of(&letter);
                let detail = error_text(client, place, &letter);
                self.add_record(id, &letter, |evidence| {
                    evidence.add_copy(place, &letter, is_finished, detail)
                });
            }
            if let Some(mirrored) = &mut self.mirrored
                && place == Place::DeadLetter
            {
                mirrored.note_case(&self.found, &letter);
            }
        })
    }

    /// A held or stored record is finished once its entry is deleted or replaced.
    fn read_held(&mut self) -> Result<(), DlqError> {
        let client = self.client;
        let topic = &self.client.pipeline.state.name;
        let mut held = BTreeMap::new();
        let mut blockers = BTreeMap::new();
        let mut stops = BTreeMap::new();
        let mut stored = BTreeMap::new();
        each_record(
            client,
            topic,
            self.since,
            |partition, record| match StateEntry::read(
                record.key.as_deref(),
                record.value.as_deref(),
            ) {
                Ok(StateEntry::Held {
                    key,
                    position: place,
                    held: entry,
                }) => {
                    let slot = ((partition, key.to_vec()), place);
                    held.remove(&slot);
                    if let Some(entry) = entry {
                        let key = entry.record_key.map(Bytes::copy_from_slice);
                        if let Some(id) = self.add_held(partition, Record { key, ..record }) {
                            held.insert(slot, id);
                        }
                    }
                }
                Ok(StateEntry::Deferred(DeferredEntry::Body(position))) => {
                    stored.remove(&(partition, position));
                    if let Some(id) = self.add_stored(partition, record) {
                        stored.insert((partition, position), id);
                    }
                }
                Ok(StateEntry::Stop { key, stop }) => {
                    let key = (partition, key.to_vec());
                    match stop {
                        Some(stop) => stops.insert(key, stop.case),
                        None => stops.remove(&key),
                    };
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
                    | StateEntry::Attempts(_)
                    | StateEntry::Late(_)
                    | StateEntry::OffsetBase
                    | StateEntry::Forgotten(_)
                    | StateEntry::Tail { .. }
                    | StateEntry::Finished(_)
                    | StateEntry::VersionPrecision
                    | StateEntry::JobSlot(_)
                    | StateEntry::Withdrawn(..)
                    | StateEntry::Return(_)
                    | StateEntry::Deferred(_)
                    | StateEntry::PausedTenants
                    | StateEntry::Stage
                    | StateEntry::Placed
                    | StateEntry::Turn(..)
                    | StateEntry::Setting(_)
                    | StateEntry::Unknown,
                )
                | Err(_) => {}
            },
        )?;
        for id in stored.into_values() {
            self.add(id, |evidence| evidence.is_deferred = true);
        }
        let input_topic = client
            .pipeline
            .policy
            .sources
            .as_ref()
            .map(|_| &client.pipeline.source);
        for ((key, _), id) in held {
            // A rewind holds the repeat of a dead letter behind its own case.
            let is_own = |case: &CaseId| id.origin.as_ref() == Some(&case.origin);
            if !stops.get(&key).is_some_and(is_own)
                && let Some(evidence) = self.found.get_mut(&id)
            {
                let origin = blockers
                    .get(&key)
                    .map(|blocker| RecordRef::of(blocker, input_topic).to_string());
                let stop = stops
                    .get(&key)
                    .map(|case| format!("case {case}, which has stopped its key"));
                let blocker = stop.or(origin);
                evidence.held_behind =
                    Some(blocker.unwrap_or_else(|| "an earlier record of its key".to_owned()));
            }
        }
        Ok(())
    }

    /// Adds a held record, if it is wanted.
    fn add_held(&mut self, partition: Partition, record: Record) -> Option<RecordId> {
        let letter = DeadLetter::new(&self.client.pipeline.state.name, partition, record);
        // The entry is not the record's value, so only its header has the tenant.
        let tenant = Tenant::in_headers(&letter.record.headers);
        let has_tenant = self.request.tenant.iter().all(|wanted| *wanted == tenant);
        if !has_tenant || !self.is_wanted(&letter.record) {
            return None;
        }
        let id = self.record_of(&letter);
        self.add(id.clone(), |evidence| {
            evidence.add_copy(Place::Held, &letter, true, None)
        });
        Some(id)
    }

    /// Adds the deferred record that a state entry stores, if it is wanted.
    fn add_stored(&mut self, partition: Partition, entry: Record) -> Option<RecordId> {
        let client = self.client;
        let offset = entry.offset;
        let record = read_body(entry).filter(|body| self.is_wanted(body))?;
        let letter = DeadLetter::new(
            &client.pipeline.state.name,
            partition,
            Record { offset, ..record },
        );
        if !self.has_tenant(&letter) {
            return None;
        }
        let id = self.record_of(&letter);
        self.add_record(id.clone(), &letter, |evidence| {
            let detail = error_text(client, Place::Stored, &letter);
            evidence.add_copy(Place::Stored, &letter, true, detail)
        });
        Some(id)
    }

    /// A case outlives its dead letter, so this also looks for the records that have none.
    fn read_cases(&mut self) -> Result<(), DlqError> {
        let origins = self.found.keys().filter_map(|id| id.origin.clone());
        let cases: Vec<_> = origins.map(|origin| CaseId { origin, number: 1 }).collect();
        if cases.is_empty() {
            return Ok(());
        }
        let reader = CaseReader::new(self.client);
        let mut steps = Vec::new();
        match &self.mirrored {
            None => steps = reader.history(&cases)?,
            Some(mirrored) => reader.steps(&reader.case_ranges()?, |task, step| {
                if mirrored.knows(&step.id)
                    || written_at(&self.found, step.case.born).next().is_some()
                    || cases.iter().any(|case| case.origin == step.id.origin)
                {
                    steps.push((task, step));
                }
            })?,
        }
        // A case that has moved has its steps in several tasks.
        let mut seen = BTreeSet::new();
        steps.retain(|(_, step)| {
            seen.insert((step.id.clone(), step.case.version, step.case.opened))
        });
        let steps = steps.iter().map(|(_, step)| step);
        let writer = StepWriter::new(self.client, steps.clone())?;
        let unknown = self.client.redactor();
        for step in steps {
            for (id, evidence) in &mut self.found {
                let is_own = match &self.mirrored {
                    Some(mirrored) => mirrored.assign_step(id, evidence, step),
                    None => id.is_named_in(step),
                };
                evidence.add_step(is_own, step, &writer, &unknown);
            }
        }
        Ok(())
    }

    /// An output has only the ids of its record.
    fn read_outputs(&mut self, topic: &TopicName) -> Result<(), DlqError> {
        if matches!(self.request.subject, TraceSubject::Key(_)) && self.found.is_empty() {
            return Ok(());
        }
        if self.client.pipeline.policy.return_to() == Some(topic) {
            return self.read_returns(topic);
        }
        let mut by_event = BTreeMap::<Bytes, Vec<RecordId>>::new();
        for (id, evidence) in &self.found {
            for event in &evidence.event_ids {
                by_event.entry(event.clone()).or_default().push(id.clone());
            }
        }
        let client = self.client;
        let identity = &self.client.pipeline.policy.identity;
        // A producer can repeat its own id, in a record that this search has not kept. Records
        // with the same content id have the same timestamp, so `since` does not separate them.
        let is_narrowed = self.request.source_topic.is_some() || self.request.tenant.is_some();
        let is_unfiltered = self.since.is_none() && !is_narrowed;
        let has_all = (is_unfiltered || identity.event_id.is_none())
            && !self.has_older
            && self.origin.is_none()
            && self
                .coverage
                .incomplete()
                .all(|topic| !is_source(client, &topic.topic));
        let is_complete = identity.event_id.is_none() && !self.default_id.is_content() || has_all;
        each_record(client, topic, self.since, |partition, record| {
            let event = text(&record, &name::EVENT_ID).unwrap_or_default();
            let is_known = by_event.contains_key(event.as_bytes());
            // An output does not show its source topic or its tenant.
            if !is_known && (is_narrowed || !self.has_id(&record)) {
                return;
            }
            let output = DeadLetter::new(topic, partition, record);
            let event = output.text(&name::EVENT_ID).unwrap_or_default();
            if !is_known {
                let id = RecordId::without_origin(output.record.timestamp);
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

    /// A return has no ids, but its token names its history.
    fn read_returns(&mut self, topic: &TopicName) -> Result<(), DlqError> {
        let histories = self.found.iter_mut().filter_map(|(id, evidence)| {
            Some((HistoryId::at(id.origin.as_ref()?, id.written), evidence))
        });
        let mut histories = BTreeMap::from_iter(histories);
        each_record(self.client, topic, self.since, |partition, record| {
            if let Returned::As(token) = Returned::of(&record.headers, None, topic)
                && let Some(evidence) = histories.get_mut(&token.history)
            {
                evidence.add_entry(&DeadLetter::new(topic, partition, record), "returned");
            }
        })
    }

    /// For a record that redrive has written.
    fn is_wanted(&self, record: &Record) -> bool {
        (self.has_id(record) || self.has_key(record))
            && self.has_topic(input::topic_in(&record.headers).unwrap_or_default())
            || self
                .mirrored
                .iter()
                .any(|mirrored| !mirrored.sources(&self.found, record).is_empty())
    }

    fn has_topic(&self, topic: &str) -> bool {
        self.request
            .source_topic
            .iter()
            .all(|pattern| pattern.matches(topic))
    }

    fn has_tenant(&self, letter: &DeadLetter) -> bool {
        self.request
            .tenant
            .iter()
            .all(|tenant| RecordReader::new(self.client).has_tenant(letter, tenant))
    }

    /// Like [`Self::add`], for the source record or a copy with its value.
    fn add_record(
        &mut self,
        id: RecordId,
        letter: &DeadLetter,
        change: impl FnOnce(&mut Evidence),
    ) {
        let reader = RecordReader::new(self.client);
        let has_mask = !self.client.pipeline.policy.dead_letters.mask.is_empty();
        self.add(id, |evidence| {
            // A dead letter may only refer to the value that another copy has.
            if has_mask && evidence.redactor.as_ref().is_none_or(Redactor::hides_names) {
                evidence.redactor = Some(reader.redactor(letter, Redaction::Hidden));
            }
            if evidence.tenant.is_none() {
                evidence.tenant = reader.shown_tenant(letter, Redaction::Hidden);
            }
            change(evidence);
        });
    }

    fn record_of(&mut self, copy: &DeadLetter) -> RecordId {
        match &self.mirrored {
            Some(mirrored) => mirrored.assign(&mut self.found, copy),
            None => RecordId::of(copy),
        }
    }

    fn has_id(&self, record: &Record) -> bool {
        let subject = &self.request.subject;
        let header = |name: &HeaderName| text(record, name);
        let is_event = |id| {
            header(&name::EVENT_ID).is_some_and(|event_id| unique_id::is_named_by(event_id, id))
        };
        subject.event_id().is_some_and(is_event)
            || subject
                .operation_id()
                .is_some_and(|id| header(&name::OPERATION_ID) == Some(id))
            || self
                .origin
                .as_ref()
                .is_some_and(|origin| has_origin(record, origin))
    }

    fn has_key(&self, record: &Record) -> bool {
        self.key.as_deref().is_some_and(|key| {
            record.key.as_deref() == Some(key)
                || RecordReader::new(self.client).has_decoded_key(record, key)
        })
    }

    fn add(&mut self, id: RecordId, change: impl FnOnce(&mut Evidence)) {
        change(self.found.entry(id).or_default());
        if self.found.len() > self.request.limit {
            self.found.pop_first();
            self.has_older = true;
        }
    }

    /// `unread` is a topic that verdicts depend on, and that was not read to its end.
    fn finish(mut self, snapshot: &Snapshot, unread: Option<&str>) -> Result<Trace, DlqError> {
        self.versions.check_decoded()?;
        let found = std::mem::take(&mut self.found).into_iter();
        let records = found.map(|(id, evidence)| {
            let alternatives = snapshot.alternatives(self.client, &id, &evidence, self.since);
            let wording = self.client.wording();
            let now = self.client.now();
            evidence.into_record(id, alternatives.as_deref(), unread, wording, now)
        });
        Ok(Trace {
            records: records.collect(),
            has_older: self.has_older,
            coverage: self.coverage,
        })
    }
}

/// The text of the failure that put a copy in this place, as a list of dead letters shows it.
fn error_text(client: &PipelineClient, place: Place, copy: &DeadLetter) -> Option<Redacted> {
    let has_failed = match place {
        Place::Tier(_) | Place::Stored => copy.text(&job::JOB).is_none(),
        Place::DeadLetter => true,
        Place::Held | Place::Replay | Place::Stale => false,
    };
    copy.text(&name::DETAIL)
        .filter(|detail| has_failed && !detail.is_empty())?;
    Some(
        RecordReader::new(client)
            .view(copy, Redaction::Hidden)
            .detail,
    )
}

/// Whether it is the topic that the tasks read, or one of `sources`.
pub(crate) fn is_source(client: &PipelineClient, topic: &str) -> bool {
    let policy = &client.pipeline.policy;
    topic == policy.source.as_str() || policy.sources.iter().any(|sources| sources.matches(topic))
}

/// For a record that redrive has written.
fn has_origin(record: &Record, origin: &Origin) -> bool {
    parsed(record, &name::ORIGIN_OFFSET) == Some(origin.offset.0)
        && parsed(record, &name::ORIGIN_PARTITION) == Some(origin.partition.0)
        && input::topic_in(&record.headers) == Some(origin.topic.as_str())
}

fn first_blocker(blockers: Blockers) -> Option<Origin> {
    let retry = blockers.waiting.into_iter().next();
    retry
        .map(|retry| retry.origin)
        .or(blockers.dead.map(|letter| letter.origin))
}
