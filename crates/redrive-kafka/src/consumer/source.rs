//! The source consumer: the group member that receives tasks and whose membership fences every
//! commit.
//!
//! An assignment is acknowledged immediately with an empty list, so that other members can
//! continue. Each partition is assigned manually once its task is restored. A revocation is
//! acknowledged when the worker is ready. librdkafka 2.12 was observed to accept both, and to
//! release never-opened partitions on an empty unassign.
//!
//! When a membership ends, all of its partitions are lost and the client is replaced. No member id,
//! assignment or queued event carries over to the next membership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem, thread};

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::error::{KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::config;
use crate::client::context::GroupChange;
use crate::client::error::ClientError;
use crate::client::raw;
use crate::client::stopwatch::MonotonicTimer;
use crate::consumer::errors::ConsumerErrors;
use crate::consumer::group::GroupMetadata;
use crate::consumer::lease::{Lease, MembershipEnd};
use crate::consumer::prefetch::PrefetchLimit;
use crate::consumer::reader::{Begin, Corrupt, Fetch, LaneId, Reader, Wake};
use crate::fail_point;
use redrive_core::record::position::{Lane, Offset, Partition, TopicName};
use redrive_core::worker::copier::StoredOffset;
use redrive_telemetry::event::ClientSampled;
use redrive_topology::model::{self, Kafka, Pipeline, Protocol};

mod assignment;
mod departure;
mod join_failure;
mod membership;
mod session;

use assignment::AssignmentCheck;
use departure::Departure;
use membership::Membership;
use session::SessionMonitor;

const CLIENT: &str = "source";

/// Backoff between attempts to join with an instance id that is in use. Each attempt recreates the
/// client.
const NAME_TAKEN_PAUSE: Duration = Duration::from_secs(1);
/// How long after the session timeout the brokers may take to evict a dead member.
const NAME_TAKEN_SLACK: Duration = Duration::from_secs(10);

/// The group's member and the source partitions it reads.
#[derive(Debug)]
pub struct SourceConsumer {
    reader: Reader,
    member: Member,
    membership: Membership,
    session: SessionMonitor,
    /// The previous client, from the end of a membership until `reader` subscribes.
    departure: Option<Departure>,
    /// An end of the membership that has not been reported yet.
    ended: Option<MembershipEnd>,
    topic: TopicName,
    admission: JoinState,
    /// A conflict that has not been reported yet.
    name_taken: Option<NameTaken>,
    pending_revocation: PendingRevocation,
    /// For a static member of a classic group, from its first assignment on.
    assignment_check: Option<AssignmentCheck>,
    subscription: Subscription,
    /// The error of the last join, until one succeeds.
    join_rejection: Option<RDKafkaErrorCode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subscription {
    Active,
    Suspended,
}

/// Whether a revocation is waiting to be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingRevocation {
    Nothing,
    Some,
}

/// The settings needed to join the group.
struct Member {
    name: String,
    prefetch: PrefetchLimit,
    kafka: Kafka,
    pipeline: Pipeline,
    wake: Arc<dyn Wake>,
}

/// Whether the member has joined the group.
#[derive(Clone, Copy, Debug)]
enum JoinState {
    /// The join is pending.
    Asked {
        since: MonotonicTimer,
        /// When the current client was created.
        last: MonotonicTimer,
        name: InstanceIdState,
    },
    /// The member has received an assignment, which may be empty.
    Granted,
}

/// Whether another process uses the member's instance id.
#[derive(Clone, Copy, Debug)]
enum InstanceIdState {
    /// No conflict is known.
    Free,
    Taken,
}

/// The group rejected the instance id. Another process uses it, or its previous session has not
/// expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameTaken {
    pub name: String,
    /// How long the join is retried.
    pub within: Duration,
    pub detail: String,
}

impl JoinState {
    fn asked() -> Self {
        Self::Asked {
            since: MonotonicTimer::start(),
            last: MonotonicTimer::start(),
            name: InstanceIdState::Free,
        }
    }
}

impl Member {
    fn subscribe(&self) -> Result<Reader, ClientError> {
        let reader = self.create_reader()?;
        self.join(&reader)?;
        Ok(reader)
    }

    fn create_reader(&self) -> Result<Reader, ClientError> {
        let Self {
            name,
            prefetch,
            kafka,
            pipeline,
            wake,
        } = self;
        let config = config::source_consumer(kafka, pipeline, name, prefetch.partitions);
        Reader::new(
            CLIENT,
            &config,
            kafka,
            &pipeline.policy,
            *prefetch,
            Arc::clone(wake),
        )
    }

    fn join(&self, reader: &Reader) -> Result<(), ClientError> {
        let subscribed = reader
            .consumer()
            .subscribe(&[self.pipeline.source.as_str()]);
        subscribed.map_err(|source| ClientError::Call {
            client: CLIENT,
            call: "subscribe",
            source,
        })
    }

    fn is_classic_static(&self) -> bool {
        self.kafka.protocol == Protocol::Classic
            && self.pipeline.workers.membership == model::Membership::Static
    }

    fn check_assignment(&self) -> Result<Option<AssignmentCheck>, ClientError> {
        let Self {
            kafka,
            pipeline,
            prefetch,
            ..
        } = self;
        self.is_classic_static()
            .then(|| AssignmentCheck::start(kafka, pipeline, prefetch.partitions))
            .transpose()
    }

    fn duplicate_instance(&self, detail: String) -> ClientError {
        ClientError::Twin {
            name: self.name.clone(),
            detail,
        }
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl SourceConsumer {
    /// Creates the consumer and subscribes it to the source. `name` is the instance id under static
    /// membership. `prefetch` has the source's partition count.
    pub fn subscribe(
        kafka: &Kafka,
        pipeline: &Pipeline,
        name: &str,
        prefetch: PrefetchLimit,
        wake: Arc<dyn Wake>,
    ) -> Result<Self, ClientError> {
        let member = Member {
            name: name.to_owned(),
            prefetch,
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            wake,
        };
        let session = SessionMonitor::start(kafka, pipeline)?;
        let membership = Membership::new(session.lease());
        let reader = member.subscribe()?;
        let admission = JoinState::asked();
        Ok(Self {
            reader,
            member,
            membership,
            session,
            departure: None,
            ended: None,
            topic: pipeline.source.clone(),
            admission,
            name_taken: None,
            pending_revocation: PendingRevocation::Nothing,
            assignment_check: None,
            subscription: Subscription::Active,
            join_rejection: None,
        })
    }

    /// Polls for rebalances. Must be called on every wake-up and at least every few hundred
    /// milliseconds. Assignments are acknowledged here; revocations wait for
    /// [`SourceConsumer::answer`].
    pub fn serve(&mut self) -> Result<Vec<GroupChange>, ClientError> {
        match self.reader.listen() {
            Ok(()) => {}
            Err(ClientError::Fatal {
                code: RDKafkaErrorCode::FencedInstanceId,
                detail,
                ..
            }) => {
                return Err(self.member.duplicate_instance(detail));
            }
            Err(ClientError::Fatal {
                code: RDKafkaErrorCode::UnreleasedInstanceId,
                detail,
                ..
            }) => {
                self.retry_join(detail)?;
                return Ok(Vec::new());
            }
            Err(other) => return Err(other),
        }
        if self.departure.is_some() {
            self.rejoin_when_ready()?;
            return Ok(Vec::new());
        }
        let changes = self.take_changes()?;
        if self.pending_revocation == PendingRevocation::Nothing
            && self.membership.lease().remaining().is_ok()
            && self.reader.reopen_pending()?
        {
            self.detect_early_release();
        }
        match self.verify_membership() {
            Ok(_) => Ok(changes),
            Err(cause) => Ok(vec![self.end_membership(cause)?]),
        }
    }

    /// Stops at the end of the membership, because an acknowledgement would let the client rejoin.
    fn take_changes(&mut self) -> Result<Vec<GroupChange>, ClientError> {
        let mut changes = Vec::new();
        while let Some(change) = self.reader.consumer().context().take_change() {
            match &change {
                GroupChange::Assigned(partitions) => {
                    let client = raw::membership(self.reader.consumer());
                    self.membership.assign(partitions, &client);
                    if self.membership.lease().remaining().is_err() {
                        break;
                    }
                    if matches!(self.admission, JoinState::Asked { .. }) {
                        self.assignment_check = self.member.check_assignment()?;
                    }
                    self.admission = JoinState::Granted;
                    self.join_rejection = None;
                    let answered = self
                        .reader
                        .consumer()
                        .incremental_assign(&TopicPartitionList::new());
                    answered.map_err(|source| ClientError::Call {
                        client: CLIENT,
                        call: "acknowledge an assignment",
                        source,
                    })?;
                }
                GroupChange::Revoked(_) => {
                    // One acknowledgement would release the partitions of both revocations.
                    if self.pending_revocation == PendingRevocation::Some {
                        self.membership.lease().end(MembershipEnd::ReleasedEarly);
                    }
                    self.pending_revocation = PendingRevocation::Some;
                }
                GroupChange::Lost(_) => self.membership.lease().end(MembershipEnd::Removed),
            }
            changes.push(change);
        }
        Ok(changes)
    }

    /// Checks the member id and the lease, and returns the time left on the lease. After an error,
    /// [`Self::serve`] reports all partitions as lost.
    pub fn verify_membership(&self) -> Result<Duration, MembershipEnd> {
        self.membership
            .verify(&raw::membership(self.reader.consumer()));
        self.membership.lease().remaining()
    }

    /// The lease under which the partition is owned. It may have ended.
    pub(crate) fn lease_of(&self, partition: Partition) -> Option<&Lease> {
        self.owns(partition).then(|| self.membership.lease())
    }

    /// Whether the partition was assigned, and has not been released or reported as lost.
    pub fn owns(&self, partition: Partition) -> bool {
        self.membership.partitions().contains(&partition)
    }

    /// Must follow every unassign, since librdkafka takes any of them as an acknowledgement:
    ///
    /// 1. librdkafka queues a revocation or a loss.
    /// 2. This thread has not polled it yet, and unassigns a lane in order to reopen it.
    /// 3. The client rejoins with the same member id, while the old tasks are still running.
    ///
    /// Under KIP-848, that is also the only way for a fenced client to rejoin with its partitions.
    fn detect_early_release(&mut self) {
        // A fatal error persists, and `serve` reports it.
        let _ = self.reader.listen();
        if self.reader.consumer().context().has_revocation() {
            self.membership.lease().end(MembershipEnd::ReleasedEarly);
        }
    }

    /// Replaces the client with one that has not subscribed, and returns the loss of all partitions.
    fn end_membership(&mut self, cause: MembershipEnd) -> Result<GroupChange, ClientError> {
        let Member {
            kafka, pipeline, ..
        } = &self.member;
        let previous = mem::replace(&mut self.reader, self.member.create_reader()?);
        self.departure = Some(Departure::start(previous, kafka.protocol, pipeline)?);
        self.pending_revocation = PendingRevocation::Nothing;
        self.ended = Some(cause);
        self.session.wake();
        let lost = self.membership.partitions().clone();
        self.membership.release(&lost);
        Ok(GroupChange::Lost(lost.into_iter().collect()))
    }

    /// Starts the next membership once the coordinator responds and the previous client has left.
    fn rejoin_when_ready(&mut self) -> Result<(), ClientError> {
        let lease = self.session.lease();
        if self.subscription == Subscription::Active
            && lease.remaining().is_ok()
            && self.departure.take_if(Departure::poll_finished).is_some()
        {
            self.membership = Membership::new(lease);
            self.admission = JoinState::asked();
            self.member.join(&self.reader)?;
        }
        Ok(())
    }

    /// Takes the cause of the last [`GroupChange::Lost`], which is reported once.
    pub fn take_membership_end(&mut self) -> Option<MembershipEnd> {
        self.ended.take()
    }

    /// Starts a rebalance if source partitions have no owner, and returns whether it did.
    pub fn rebalance_if_incomplete(&mut self) -> Result<bool, ClientError> {
        let is_incomplete = self.pending_revocation == PendingRevocation::Nothing
            && self.membership.lease().remaining().is_ok()
            && self
                .assignment_check
                .as_ref()
                .is_some_and(AssignmentCheck::take_incomplete);
        if is_incomplete {
            // librdkafka has no call that requests a rebalance, and ignores an unchanged
            // subscription.
            self.reader.consumer().unsubscribe();
            self.member.join(&self.reader)?;
        }
        Ok(is_incomplete)
    }

    /// Retries a join after `UnreleasedInstanceId` (KIP-848). The id belongs to a killed
    /// predecessor or to a live process, and only the session timeout tells them apart. The error
    /// is fatal to the client, so it is recreated.
    fn retry_join(&mut self, detail: String) -> Result<(), ClientError> {
        let JoinState::Asked {
            since,
            mut last,
            name,
        } = self.admission
        else {
            return Err(self.member.duplicate_instance(detail));
        };
        let within = self
            .member
            .pipeline
            .workers
            .session_timeout
            .saturating_add(NAME_TAKEN_SLACK);
        if since.remaining_of(within).is_none() {
            return Err(self.member.duplicate_instance(detail));
        }
        match name {
            InstanceIdState::Free => {
                self.name_taken = Some(NameTaken {
                    name: self.member.name.clone(),
                    within,
                    detail,
                });
            }
            InstanceIdState::Taken => {}
        }
        if last.remaining_of(NAME_TAKEN_PAUSE).is_none() {
            self.reader = self.member.subscribe()?;
            last = MonotonicTimer::start();
        }
        self.admission = JoinState::Asked {
            since,
            last,
            name: InstanceIdState::Taken,
        };
        Ok(())
    }

    /// Takes the instance id conflict, which is reported once.
    pub fn take_name_taken(&mut self) -> Option<NameTaken> {
        self.name_taken.take()
    }

    /// Takes the errors since the last call, and keeps a rejected join for [`Self::join_failure`].
    pub fn take_errors(&mut self) -> ConsumerErrors {
        let mut errors = self.reader.take_errors();
        self.join_rejection = errors.join_rejection.take().or(self.join_rejection);
        errors
    }

    /// Returns why the consumer cannot join its group, with the remedy.
    pub fn join_failure(&self) -> Option<String> {
        if self.departure.is_some() {
            return None;
        }
        if let Some(code) = self.join_rejection {
            return Some(join_failure::rejected(code, &self.member.pipeline));
        }
        let JoinState::Asked {
            since,
            name: InstanceIdState::Free,
            ..
        } = self.admission
        else {
            return None;
        };
        join_failure::unanswered(self.member.kafka.protocol, since.elapsed())
    }

    /// Leaves the group until [`Self::resume`]. [`Self::serve`] reports the partitions as lost,
    /// since nothing more can be committed for them.
    pub fn suspend(&mut self) {
        self.subscription = Subscription::Suspended;
        self.membership.lease().end(MembershipEnd::Suspended);
        self.member.wake.consumer();
    }

    /// Lets [`Self::serve`] join the group again after [`Self::suspend`].
    pub fn resume(&mut self) {
        self.subscription = Subscription::Active;
        self.member.wake.consumer();
    }

    /// See `Reader::corrupt`.
    pub fn corrupt(&self) -> impl Iterator<Item = (LaneId, &Corrupt)> {
        self.reader.corrupt()
    }

    /// See `Reader::sample_prefetch`.
    pub fn sample_prefetch(&mut self) -> usize {
        // A longer wait would delay the first burst of new records.
        self.reader.sample_prefetch(Duration::ZERO)
    }

    /// See `Reader::take_sample`.
    pub fn take_sample(&self) -> Option<ClientSampled> {
        self.reader.take_sample()
    }

    /// Starts reading a partition.
    pub fn begin(&mut self, partition: Partition, offset: Offset) -> Result<(), ClientError> {
        let id = source_lane(partition);
        self.reader.begin(vec![Begin {
            id,
            topic: self.topic.clone(),
            offset,
        }])
    }

    /// See `Reader::fetch`.
    pub fn fetch(&mut self, partition: Partition, most: usize) -> Fetch {
        self.reader.fetch(source_lane(partition), most)
    }

    /// See `Reader::position`.
    pub fn position(&self, partition: Partition) -> Option<(&TopicName, Offset)> {
        self.reader.position(source_lane(partition))
    }

    /// See `Reader::passed`.
    pub fn passed(&mut self, idle: &[LaneId]) -> Result<Vec<(LaneId, Offset)>, ClientError> {
        self.reader.passed(idle)
    }

    /// See `Reader::reopen_at`.
    pub fn reopen_at(&mut self, partition: Partition, offset: Offset) -> Result<(), ClientError> {
        self.reader.reopen_at(source_lane(partition), offset)?;
        self.detect_early_release();
        Ok(())
    }

    /// Stops reading a partition without releasing it to the group.
    pub fn stop_task(&mut self, partition: Partition) {
        self.reader.stop_task(partition);
    }

    /// Unassigns those of `partitions` that are open, which acknowledges a pending revocation.
    pub fn answer(&mut self, partitions: &BTreeSet<Partition>) -> Result<(), ClientError> {
        if self.pending_revocation == PendingRevocation::Some {
            self.pending_revocation = PendingRevocation::Nothing;
            self.membership.release(partitions);
        }
        self.reader.end(|id| partitions.contains(&id.partition))?;
        self.detect_early_release();
        Ok(())
    }

    /// Returns the group metadata for a transaction's offsets, or `None` if the membership under
    /// which the partitions were assigned has ended.
    ///
    /// The snapshot is opaque, and librdkafka can change the member id on its own thread. It never
    /// returns to an earlier id, so the snapshot is valid if the id is unchanged *after* it.
    pub fn metadata(&self) -> Option<GroupMetadata> {
        let snapshot = self.reader.consumer().group_metadata()?;
        let client = raw::membership(self.reader.consumer());
        Some(GroupMetadata {
            snapshot,
            generation: self.membership.verify(&client)?,
            lease: self.membership.lease().clone(),
        })
    }

    /// Commits an offset of a task that has not started, and so has no transaction. The caller repeats
    /// it until the group has the offset, since there is no result.
    ///
    /// The broker checks the membership. librdkafka takes a rejection for a loss of all partitions,
    /// which [`Self::serve`] reports (`rd_kafka_cgrp_op_handle_OffsetCommit`).
    pub fn commit_outside_transaction(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: &StoredOffset,
    ) {
        if !self.owns(partition) || self.verify_membership().is_err() {
            return;
        }
        let commit = || -> KafkaResult<()> {
            let mut list = TopicPartitionList::new();
            let mut element = list.add_partition(topic.as_str(), partition.0);
            element.set_offset(ClientOffset::Offset(offset.next.0))?;
            element.set_metadata(&offset.metadata);
            self.reader.consumer().commit(&list, CommitMode::Async)
        };
        if let Err(error) = commit() {
            tracing::debug!(%error, %topic, %partition, "cannot commit an offset yet");
        }
    }

    /// Makes the group assign new partitions now, and not after the next periodic refresh.
    ///
    /// librdkafka updates the group only from the metadata of all topics (`rd_kafka_metadata`). It does
    /// so when the response arrives, also if the call has timed out. If the request fails, the periodic
    /// refresh remains.
    pub fn refresh_partitions(&self) {
        drop(self.reader.consumer().fetch_metadata(None, Duration::ZERO));
    }

    /// Leaves the group and closes the consumer within about `timeout`. Everything must be
    /// committed already, since remaining revocations are acknowledged immediately.
    pub fn leave(mut self, timeout: Duration) -> Result<(), ClientError> {
        let begun = MonotonicTimer::start();
        self.reader.end(|_| true)?;
        let is_joining = matches!(self.admission, JoinState::Asked { .. })
            && self.join_rejection.is_none()
            && self.membership.lease().remaining().is_ok();
        if is_joining && self.member.is_classic_static() {
            departure::await_member_id(&mut self.reader, timeout);
        }
        let timeout = timeout.saturating_sub(begun.elapsed());
        self.reader.consumer().unsubscribe();
        fail_point!(Leaving);
        thread::scope(|scope| {
            // During an outage, each of these waits for a timeout. If no thread can be spawned, the
            // monitor is dropped here.
            let _ = thread::Builder::new().spawn_scoped(scope, || drop(self.session));
            departure::close(self.reader, timeout);
            // With a departure, the client above never joined and has closed at once.
            if let Some(previous) = self.departure {
                previous.finish(timeout);
            }
        });
        Ok(())
    }
}

const fn source_lane(partition: Partition) -> LaneId {
    LaneId {
        partition,
        lane: Lane::Source,
    }
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
