//! Fetches the offsets, retention and record timestamps of a pipeline's lanes.
//!
//! This module joins no group, writes nothing and does not interpret the offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use std::{panic, thread};

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::config::SettingsError;
use crate::client::connection::{RequestClient, serve, unreachable};
use crate::client::error::AdminError;
use crate::client::offsets::{self, CHUNK, fetch_committed, list_at};
use crate::client::raw;
use crate::client::session::SessionClient;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::reader::LaneId;
use crate::drained::Drained;
use crate::operator::group_info::PAUSE;
use redrive_core::record::position::{Lane, Offset, Partition, TopicId};
use redrive_core::state::commit_mark::{CommitMark, LaneMark};
use redrive_core::state::deferred::{BackloggedTopics, DeferredSummary};
use redrive_core::state::finished::FinishedField;
use redrive_core::state::provenance::{IdMatches, Provenance};
use redrive_core::state::tier_counts::TierCounts;
use redrive_core::time::Timestamp;
use redrive_topology::model::{Kafka, Pipeline, Topology};

mod batches;
mod deferred;
mod log_clients;
mod peek;
mod retention;
mod source_details;
mod sources;

use deferred::UncountedDeferrals;
use log_clients::LogClients;
use peek::PeekClients;
pub use peek::{Peek, Peeked};
pub use retention::Retention;
pub use source_details::{DetailsRequest, SourceDetails};
use sources::SourcesReader;
pub use sources::{Absence, SourcePartition, SourcesSnapshot};

/// Timeout of one request. The first request also has to connect.
pub(crate) const WITHIN: Duration = Duration::from_secs(5);

/// Refresh interval for retention settings, which an operator may raise during an incident.
const RETENTION_REFRESH: Duration = Duration::from_secs(60);

/// The log offsets and the committed offset of one lane partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// The log start offset.
    pub start: Offset,
    /// The committed offset, fetched before the others.
    pub committed: Option<Offset>,
    /// The first offset of a tier that is not due yet.
    pub first_waiting: Option<Offset>,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub high: Offset,
}

/// A snapshot of the offsets of all lanes.
#[derive(Clone, Debug, Default)]
pub struct OffsetSnapshot {
    /// The partition count of each lane whose topic exists.
    pub partitions: BTreeMap<Lane, usize>,
    /// Only partitions that have a leader.
    pub offsets: BTreeMap<LaneId, Offsets>,
    pub marks: BTreeMap<Partition, CommitMark>,
    /// The tasks whose commit mark has format 2.
    pub format_2: BTreeSet<Partition>,
    /// Only partitions that have finished offsets above the committed one.
    pub finished: BTreeMap<LaneId, FinishedField>,
    /// Only tasks that have deferred records.
    pub deferred: BTreeMap<Partition, DeferredSummary>,
    /// The source topics for which some task wants no further copies.
    pub backlogged: BackloggedTopics,
    pub tier_counts: BTreeMap<Partition, TierCounts>,
    pub retention: BTreeMap<Lane, Retention>,
    /// How the topic ids in the offsets of each task compare with the current ones.
    pub id_matches: BTreeMap<Partition, IdMatches>,
    /// Set for a pipeline with `sources`.
    pub sources: Option<SourcesSnapshot>,
}

impl OffsetSnapshot {
    /// Whether the offsets of some task were committed on another cluster.
    pub fn is_from_other_cluster(&self) -> bool {
        self.id_matches.values().any(|offsets| {
            Provenance::of(*offsets, IdMatches::default()) == Provenance::OtherCluster
        })
    }

    /// Returns one task per source partition.
    pub fn tasks(&self) -> impl Iterator<Item = Partition> + use<> {
        offsets::partitions(self.partitions.get(&Lane::Source).copied().unwrap_or(0))
    }
}

/// Fetches the offsets of one pipeline.
pub struct OffsetFetcher {
    kafka: Kafka,
    pipeline: Pipeline,
    session: SessionClient,
    logs: Arc<LogClients>,
    peek_clients: PeekClients,
    uncounted: Option<UncountedDeferrals>,
    /// The leaders at the last snapshot.
    leaders: BTreeMap<Lane, raw::Leaders>,
    topic_ids: BTreeMap<Lane, TopicId>,
    retention: BTreeMap<Lane, Retention>,
    described: Option<MonotonicTimer>,
    looks_for_tiers: bool,
    sources: Option<SourcesReader>,
    /// Whether the last attempt has failed.
    is_failing: bool,
}

impl OffsetFetcher {
    /// Creates a fetcher for each of `pipelines`.
    pub fn open_all(
        topology: &Topology,
        pipelines: &[Pipeline],
    ) -> Result<Vec<Self>, SettingsError> {
        let mut fetchers = Vec::new();
        for sharing in pipelines.chunks(log_clients::PIPELINES) {
            let logs = Arc::new(LogClients::open(&topology.kafka, &topology.app)?);
            for pipeline in sharing {
                fetchers.push(Self::open(topology, pipeline, Arc::clone(&logs))?);
            }
        }
        Ok(fetchers)
    }

    fn open(
        topology: &Topology,
        pipeline: &Pipeline,
        logs: Arc<LogClients>,
    ) -> Result<Self, SettingsError> {
        let kafka = &topology.kafka;
        Ok(Self {
            session: SessionClient::of(kafka, pipeline)?,
            logs,
            peek_clients: PeekClients::default(),
            uncounted: UncountedDeferrals::of(pipeline),
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            leaders: BTreeMap::new(),
            topic_ids: BTreeMap::new(),
            retention: BTreeMap::new(),
            described: None,
            looks_for_tiers: true,
            sources: SourcesReader::of(kafka, pipeline)?,
            is_failing: false,
        })
    }

    /// After the first snapshot, this includes the tiers that are being drained.
    pub const fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    /// Schedules a new search for drained tiers within a minute. The search lists all topics of the
    /// cluster.
    pub const fn discover_tiers(&mut self) {
        self.looks_for_tiers = true;
    }

    /// Fetches the group's offsets, then four kinds of log offsets concurrently. Calls `now` between
    /// the two steps.
    pub fn read(
        &mut self,
        mut now: impl FnMut() -> Timestamp,
    ) -> Result<OffsetSnapshot, AdminError> {
        let clock = MonotonicTimer::start();
        loop {
            self.session.serve();
            self.peek_clients.serve();
            if let Some(sources) = &mut self.sources {
                sources.serve();
            }
            serve(&self.logs.stable);
            serve(&self.logs.uncommitted);
            let read = self.attempt(&mut now);
            self.is_failing = read.is_err();
            match read {
                Ok(mut reading) => {
                    if let Some(uncounted) = &mut self.uncounted {
                        uncounted.add_to(&mut reading, &self.kafka, &self.pipeline)?;
                    }
                    return Ok(reading);
                }
                // A leader or the coordinator may be moving.
                Err(_) if clock.remaining_of(WITHIN).is_some() => {
                    thread::sleep(clock.elapsed().clamp(PAUSE, WITHIN / 5))
                }
                Err(error) => return Err(self.explain(&error)),
            }
        }
    }

    /// Only the session client sees errors of the group, such as a missing ACL. Only the others connect
    /// to every leader.
    fn explain(&self, error: &KafkaError) -> AdminError {
        if let Some(sources) = &self.pipeline.policy.sources
            && *error == KafkaError::OffsetFetch(RDKafkaErrorCode::GroupAuthorizationFailed)
        {
            return AdminError::Refused {
                topic: self.pipeline.source.to_string(),
                detail: format!(
                    "cannot read how far its sources are copied: the ACL DESCRIBE on the group `{}` is missing",
                    sources.group
                ),
            };
        }
        self.session.serve();
        match self.session.context().current() {
            Some(_) => unreachable(&self.session, error),
            None => unreachable(&self.logs.uncommitted, error),
        }
    }

    fn attempt(&mut self, now: &mut impl FnMut() -> Timestamp) -> KafkaResult<OffsetSnapshot> {
        if self.is_failing {
            // librdkafka reconnects without backoff while a `DescribeTopics` waits for a broker. A
            // metadata request keeps the backoff.
            let source = Some(self.pipeline.source.as_str());
            [&self.logs.uncommitted, &self.logs.stable]
                .into_iter()
                .try_for_each(|client| client.fetch_metadata(source, WITHIN).map(drop))?;
        }
        let describes = self
            .described
            .is_none_or(|since| since.elapsed() >= RETENTION_REFRESH);
        if describes && self.looks_for_tiers {
            let names = self.logs.topic_names()?;
            self.pipeline = self
                .pipeline
                .clone()
                .draining(Drained::tiers_among(&self.pipeline, &names));
            self.looks_for_tiers = false;
        }
        self.describe_topics()?;
        let partitions: BTreeMap<_, _> = self
            .leaders
            .iter()
            .map(|(lane, leaders)| (*lane, leaders.len()))
            .collect();
        if describes {
            self.retention
                .extend(retention::of(&self.logs.uncommitted, &self.pipeline));
            self.described = Some(MonotonicTimer::start());
        }
        let of_lane = |(&lane, &count)| {
            offsets::partitions(count).map(move |partition| LaneId { partition, lane })
        };
        let ids: Vec<LaneId> = partitions.iter().flat_map(of_lane).collect();
        let mut reading = OffsetSnapshot {
            partitions,
            retention: self.retention.clone(),
            ..OffsetSnapshot::default()
        };
        if ids.is_empty() {
            return Ok(reading);
        }
        // An empty snapshot would look like zero lag.
        if self
            .leaders
            .values()
            .flat_map(BTreeMap::values)
            .all(Option::is_none)
        {
            return Err(KafkaError::MetadataFetch(
                RDKafkaErrorCode::LeaderNotAvailable,
            ));
        }
        // Before the input topic, so that a record that is copied in between is not missed.
        if let Some(sources) = &mut self.sources {
            reading.sources = Some(sources.read(&self.logs)?);
        }
        let mut committed = BTreeMap::new();
        for ids in ids.chunks(CHUNK) {
            committed.extend(self.committed(ids, &mut reading)?);
        }
        let this = &*self;
        let now = now();
        let all = |client, at| this.list_offsets(client, ids.iter().map(|id| (*id, at)));
        let [start, stable, high, waiting] = thread::scope(|scope| {
            [
                scope.spawn(|| all(&this.logs.uncommitted, ClientOffset::Beginning)),
                scope.spawn(|| all(&this.logs.stable, ClientOffset::End)),
                scope.spawn(|| all(&this.logs.uncommitted, ClientOffset::End)),
                scope.spawn(|| this.by_due(&ids, now)),
            ]
            .map(|asked| asked.join().unwrap_or_else(|bug| panic::resume_unwind(bug)))
        });
        let start = start?;
        let stable = stable?;
        let high = high?;
        let waiting = waiting?;
        let offsets = |id| {
            Some(Offsets {
                start: *start.get(id)?,
                committed: committed.get(id).copied(),
                first_waiting: waiting.get(id).copied(),
                stable: *stable.get(id)?,
                high: *high.get(id)?,
            })
        };
        reading.offsets = ids
            .iter()
            .filter_map(|id| Some((*id, offsets(id)?)))
            .collect();
        Ok(reading)
    }

    /// Returns, for each tier lane that has one, the first offset that is due at `time` or later.
    pub fn first_due_from(
        &self,
        ids: &[LaneId],
        time: Timestamp,
    ) -> Option<BTreeMap<LaneId, Offset>> {
        self.by_due(ids, time).ok()
    }

    fn by_due(&self, ids: &[LaneId], time: Timestamp) -> KafkaResult<BTreeMap<LaneId, Offset>> {
        let written = |id: &LaneId| {
            Some(
                time.minus(self.pipeline.policy.delay_of(id.lane)?)
                    .as_millis()
                    .max(0),
            )
        };
        self.list_offsets(
            &self.logs.uncommitted,
            ids.iter()
                .filter_map(|id| Some((*id, ClientOffset::Offset(written(id)?)))),
        )
    }

    /// Uses both clients, so that both learn of new leaders and partitions.
    fn describe_topics(&mut self) -> KafkaResult<()> {
        let lanes = || self.pipeline.policy.topic_lanes();
        let names: Vec<_> = lanes().map(|lane| self.pipeline.topic_of(lane)).collect();
        let found = raw::leaders(&self.logs.uncommitted, &names, WITHIN)?;
        let topics = raw::topics(&self.logs.stable, &names, WITHIN)?;
        self.topic_ids = lanes()
            .zip(topics)
            .filter_map(|(lane, topic)| Some((lane, topic.id()?)))
            .collect();
        self.leaders = lanes()
            .zip(found)
            .filter_map(|(lane, leaders)| Some((lane, leaders?)))
            .collect();
        Ok(())
    }

    /// Returns the group's offsets, and adds their metadata to `reading`.
    fn committed(
        &self,
        ids: &[LaneId],
        reading: &mut OffsetSnapshot,
    ) -> KafkaResult<BTreeMap<LaneId, Offset>> {
        let list = self.listed(ids.iter().map(|id| (*id, ClientOffset::Invalid)))?;
        let list = fetch_committed(&self.session, &list, WITHIN)?;
        let lanes = self.lanes_by_topic();
        for found in list.elements() {
            let Some(&lane) = lanes.get(found.topic()) else {
                continue;
            };
            let partition = Partition(found.partition());
            let metadata = found.metadata();
            if lane == Lane::Source
                && let Ok(mark) = metadata.parse::<CommitMark>()
            {
                reading.marks.insert(partition, mark);
                if mark.has_entries {
                    reading.format_2.insert(partition);
                }
                reading
                    .deferred
                    .extend(mark.deferred.map(|summary| (partition, summary)));
                reading
                    .tier_counts
                    .insert(partition, TierCounts::read(metadata));
                let backlogged = [&reading.backlogged, &BackloggedTopics::read(metadata)];
                reading.backlogged = BackloggedTopics::union(backlogged.into_iter());
            }
            let stored = if lane == Lane::Source {
                reading.marks.get(&partition).and_then(|mark| mark.topic)
            } else {
                metadata.parse().ok().map(|LaneMark(id)| id)
            };
            let matches = reading.id_matches.entry(partition).or_default();
            matches.add(lane, stored, self.topic_ids.get(&lane).copied());
            // The task's owner reports an unreadable list. Its records count as lag.
            if let Ok(finished) = FinishedField::read(metadata)
                && finished.count > 0
            {
                reading
                    .finished
                    .insert(LaneId { partition, lane }, finished);
            }
        }
        Ok(self.found(&list))
    }

    fn list_offsets(
        &self,
        client: &RequestClient,
        at: impl Iterator<Item = (LaneId, ClientOffset)>,
    ) -> KafkaResult<BTreeMap<LaneId, Offset>> {
        let leader = |id: LaneId| *self.leaders.get(&id.lane)?.get(&id.partition)?;
        // librdkafka fails a request in which no partition has a leader.
        let led = at.filter_map(|asked| Some((leader(asked.0)?, asked)));
        let responses = batches::request(led, |batch| {
            let list = client.offsets_for_times(self.listed(batch.iter().copied())?, WITHIN)?;
            // After an internal retry, librdkafka reports success with the errors of the first
            // attempt.
            let mut errors = offsets::errors_in(&list);
            match errors.find(|error| {
                error.rdkafka_error_code() != Some(RDKafkaErrorCode::LeaderNotAvailable)
            }) {
                Some(error) => Err(error),
                None => Ok(self.found(&list)),
            }
        })?;
        Ok(responses.into_iter().flatten().collect())
    }

    fn listed(
        &self,
        at: impl Iterator<Item = (LaneId, ClientOffset)>,
    ) -> KafkaResult<TopicPartitionList> {
        list_at(at.map(|(id, offset)| (self.pipeline.topic_of(id.lane), id.partition, offset)))
    }

    fn lanes_by_topic(&self) -> BTreeMap<&str, Lane> {
        let lanes = self.pipeline.policy.topic_lanes();
        lanes
            .map(|lane| (self.pipeline.topic_of(lane).as_str(), lane))
            .collect()
    }

    fn found(&self, list: &TopicPartitionList) -> BTreeMap<LaneId, Offset> {
        let lanes = self.lanes_by_topic();
        let answered = list.elements().into_iter().filter_map(|found| {
            let partition = Partition(found.partition());
            let lane = *lanes.get(found.topic())?;
            Some((LaneId { partition, lane }, offsets::offset_of(&found)?))
        });
        answered.collect()
    }
}
