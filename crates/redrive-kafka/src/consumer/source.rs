//! The source consumer: the member of the group, from which tasks come and whose membership fences every commit.
//!
//! Owns the subscription and the dialogue with the group. An assignment is answered at once, empty, so that the other
//! members go on; the partitions themselves are begun by hand once their tasks are restored. A revocation is answered
//! when the worker says so. Measured on librdkafka 2.12: it takes both, and lets partitions that were never begun go
//! with an empty answer.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;

use crate::client::config;
use crate::client::context::GroupChange;
use crate::client::error::ClientError;
use crate::client::raw;
use crate::client::raw::Membership;
use crate::client::stopwatch::Stopwatch;
use crate::consumer::group::GroupMetadata;
use crate::consumer::reader::{Begin, Corrupt, Fetch, LaneId, Reader, Wake};
use crate::fail_point;
use redrive_core::position::{Lane, Offset, Partition, TopicName};
use redrive_telemetry::event::ClientSampled;
use redrive_topology::model::{self, Kafka, Pipeline, Protocol};

mod assignment;

use assignment::AssignmentCheck;

const CLIENT: &str = "source";

/// Nothing tells that it has.
const LOOK_WHETHER_LEFT: Duration = Duration::from_millis(10);

/// Between two tries to join under a name that is taken; each makes a client anew.
const NAME_TAKEN_PAUSE: Duration = Duration::from_secs(1);
/// How much later than its session the brokers may give a dead member up.
const NAME_TAKEN_SLACK: Duration = Duration::from_secs(10);

/// The group's member and the source partitions it reads.
#[derive(Debug)]
pub struct Source {
    reader: Reader,
    member: Member,
    topic: TopicName,
    admission: Admission,
    /// What nobody was told of yet.
    name_taken: Option<NameTaken>,
    asked_back: AskedBack,
    /// For a static member of a classic group, from its first assignment on.
    assignment_check: Option<AssignmentCheck>,
}

/// Whether the group waits for partitions that it has asked back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AskedBack {
    Nothing,
    Some,
}

/// What it takes to become a member.
struct Member {
    name: String,
    partitions: usize,
    kafka: Kafka,
    pipeline: Pipeline,
    wake: Arc<dyn Wake>,
}

/// Whether the group has taken the member in.
#[derive(Clone, Copy, Debug)]
enum Admission {
    /// Not yet.
    Asked {
        since: Stopwatch,
        /// By this client.
        last: Stopwatch,
        name: Name,
    },
    /// It has given it partitions, or none.
    Granted,
}

/// Whether somebody else has the member's name.
#[derive(Clone, Copy, Debug)]
enum Name {
    /// Nobody is known to.
    Free,
    Taken,
}

/// The group does not take this process in under its name: another one has it, or had it and its session goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameTaken {
    /// The name.
    pub name: String,
    /// For how long it is asked for.
    pub within: Duration,
    /// The client's words.
    pub detail: String,
}

impl Admission {
    fn asked() -> Self {
        Self::Asked {
            since: Stopwatch::start(),
            last: Stopwatch::start(),
            name: Name::Free,
        }
    }
}

impl Member {
    fn subscribe(&self) -> Result<Reader, ClientError> {
        let Self {
            name,
            partitions,
            kafka,
            pipeline,
            wake,
        } = self;
        let config = config::source_consumer(kafka, pipeline, name, *partitions);
        let reader = Reader::new(CLIENT, &config, kafka, &pipeline.policy, Arc::clone(wake))?;
        self.join(&reader)?;
        Ok(reader)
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

    fn check_assignment(&self) -> Result<Option<AssignmentCheck>, ClientError> {
        let Self {
            kafka,
            pipeline,
            partitions,
            ..
        } = self;
        let is_needed = kafka.protocol == Protocol::Classic
            && pipeline.workers.membership == model::Membership::Static;
        is_needed
            .then(|| AssignmentCheck::start(kafka, pipeline, *partitions))
            .transpose()
    }

    fn twin(&self, detail: String) -> ClientError {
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

impl Source {
    /// Makes the consumer and subscribes it to the pipeline's source and nothing else. `name` is the member's where
    /// membership is static; the more `partitions` the source has, the less is fetched ahead of each.
    pub fn subscribe(
        kafka: &Kafka,
        pipeline: &Pipeline,
        name: &str,
        partitions: usize,
        wake: Arc<dyn Wake>,
    ) -> Result<Self, ClientError> {
        let member = Member {
            name: name.to_owned(),
            partitions,
            kafka: kafka.clone(),
            pipeline: pipeline.clone(),
            wake,
        };
        let reader = member.subscribe()?;
        let admission = Admission::asked();
        Ok(Self {
            reader,
            member,
            topic: pipeline.source.clone(),
            admission,
            name_taken: None,
            asked_back: AskedBack::Nothing,
            assignment_check: None,
        })
    }

    /// Serves the group; to be called at least every few hundred milliseconds, and whenever the consumer wakes.
    /// Assignments are answered here; revocations and losses wait for [`Source::answer`].
    pub fn serve(&mut self) -> Result<Vec<GroupChange>, ClientError> {
        match self.reader.listen() {
            Ok(()) => {}
            Err(ClientError::Fatal {
                code: RDKafkaErrorCode::FencedInstanceId,
                detail,
                ..
            }) => {
                return Err(self.member.twin(detail));
            }
            Err(ClientError::Fatal {
                code: RDKafkaErrorCode::UnreleasedInstanceId,
                detail,
                ..
            }) => {
                self.ask_again(detail)?;
                return Ok(Vec::new());
            }
            Err(other) => return Err(other),
        }
        let mut changes = Vec::new();
        while let Some(change) = self.reader.consumer().context().take_change() {
            match &change {
                GroupChange::Assigned(_) => {
                    if matches!(self.admission, Admission::Asked { .. }) {
                        self.assignment_check = self.member.check_assignment()?;
                    }
                    self.admission = Admission::Granted;
                    let answered = self
                        .reader
                        .consumer()
                        .incremental_assign(&TopicPartitionList::new());
                    answered.map_err(|source| ClientError::Call {
                        client: CLIENT,
                        call: "answer the group",
                        source,
                    })?;
                }
                GroupChange::Revoked(_) | GroupChange::Lost(_) => self.asked_back = AskedBack::Some,
            }
            changes.push(change);
        }
        if self.asked_back == AskedBack::Nothing {
            self.reader.bring_back()?;
        }
        Ok(changes)
    }

    /// Starts a rebalance if source partitions have no owner, and returns whether it did.
    pub fn rebalance_if_incomplete(&mut self) -> Result<bool, ClientError> {
        let is_incomplete = self.asked_back == AskedBack::Nothing
            && self
                .assignment_check
                .as_ref()
                .is_some_and(AssignmentCheck::take_incomplete);
        if is_incomplete {
            // librdkafka has no call that requests a rebalance, and ignores an unchanged subscription.
            self.reader.consumer().unsubscribe();
            self.member.join(&self.reader)?;
        }
        Ok(is_incomplete)
    }

    /// The name is taken (KIP-848): by the process before this one, which was killed and whose session goes on, or by one
    /// that lives. Which of the two, time tells. A client that was turned away stays so: it is made anew.
    fn ask_again(&mut self, detail: String) -> Result<(), ClientError> {
        let Admission::Asked {
            since,
            mut last,
            name,
        } = self.admission
        else {
            return Err(self.member.twin(detail));
        };
        let within = self
            .member
            .pipeline
            .workers
            .session_timeout
            .saturating_add(NAME_TAKEN_SLACK);
        if since.left_of(within).is_none() {
            return Err(self.member.twin(detail));
        }
        match name {
            Name::Free => {
                self.name_taken = Some(NameTaken {
                    name: self.member.name.clone(),
                    within,
                    detail,
                });
            }
            Name::Taken => {}
        }
        if last.left_of(NAME_TAKEN_PAUSE).is_none() {
            self.reader = self.member.subscribe()?;
            last = Stopwatch::start();
        }
        self.admission = Admission::Asked {
            since,
            last,
            name: Name::Taken,
        };
        Ok(())
    }

    /// Takes what is to be told of a name that is taken; told once.
    pub fn take_name_taken(&mut self) -> Option<NameTaken> {
        self.name_taken.take()
    }

    /// See [`Reader::take_outage`].
    pub fn take_outage(&mut self) -> Option<String> {
        self.reader.take_outage()
    }

    /// See [`Reader::take_refusals`].
    pub fn take_refusals(&mut self) -> Vec<String> {
        self.reader.take_refusals()
    }

    /// See [`Reader::corrupt`].
    pub fn corrupt(&self) -> impl Iterator<Item = (LaneId, &Corrupt)> {
        self.reader.corrupt()
    }

    /// See [`Reader::take_sample`].
    pub fn take_sample(&self) -> Option<ClientSampled> {
        self.reader.take_sample()
    }

    /// Begins to read a partition.
    pub fn begin(&mut self, partition: Partition, offset: Offset) -> Result<(), ClientError> {
        let id = LaneId {
            partition,
            lane: Lane::Source,
        };
        self.reader.begin(vec![Begin {
            id,
            topic: self.topic.clone(),
            offset,
        }])
    }

    /// See [`Reader::fetch`].
    pub fn fetch(&mut self, partition: Partition, most: usize) -> Fetch {
        self.reader.fetch(
            LaneId {
                partition,
                lane: Lane::Source,
            },
            most,
        )
    }

    /// See [`Reader::position`].
    pub fn position(&self, partition: Partition) -> Option<(&TopicName, Offset)> {
        self.reader.position(LaneId {
            partition,
            lane: Lane::Source,
        })
    }

    /// See [`Reader::passed`].
    pub fn passed(&mut self, idle: &[LaneId]) -> Result<Vec<(LaneId, Offset)>, ClientError> {
        self.reader.passed(idle)
    }

    /// See [`Reader::begin_anew`].
    pub fn begin_anew(&mut self, partition: Partition, offset: Offset) -> Result<(), ClientError> {
        self.reader.begin_anew(
            LaneId {
                partition,
                lane: Lane::Source,
            },
            offset,
        )
    }

    /// Reads no further record of a partition; it is still ours for the group.
    pub fn give_up(&mut self, partition: Partition) {
        self.reader.give_up(partition);
    }

    /// Answers a revocation or loss: lets go what of `partitions` was begun.
    pub fn answer(&mut self, partitions: &BTreeSet<Partition>) -> Result<(), ClientError> {
        self.asked_back = AskedBack::Nothing;
        self.reader.end(|id| partitions.contains(&id.partition))
    }

    /// The membership now, for the offsets of a transaction that is being formed; `None` while there is none.
    ///
    /// 1. the client drops its membership on one of its own threads, at a moment that no callback has told yet;
    /// 2. a snapshot taken then has an empty member, and the broker may take offsets of an empty member unasked.
    ///
    /// It becomes a member again only after the loss was answered from this thread. So a snapshot is good if the client is a
    /// member *after* it was taken.
    pub fn metadata(&self) -> Option<GroupMetadata> {
        let snapshot = self.reader.consumer().group_metadata()?;
        match raw::membership(self.reader.consumer()) {
            Membership::Member(generation) => Some(GroupMetadata {
                snapshot,
                generation,
            }),
            Membership::Outside => None,
        }
    }

    /// Leaves the group and ends the consumer, within about `patience`. Everything must have been committed: what the
    /// group still asks is answered at once.
    pub fn leave(mut self, patience: Duration) -> Result<(), ClientError> {
        self.reader.end(|_| true)?;
        self.reader.consumer().context().end();
        self.reader.consumer().unsubscribe();
        fail_point!(Leaving);
        // The client leaves some time after the group's last change was served, and once it is being closed a static member does not.
        let (consumer, begun) = (self.reader.consumer(), Stopwatch::start());
        while matches!(raw::membership(consumer), Membership::Member(_))
            && begun.elapsed() < patience
        {
            let _ = consumer.poll(LOOK_WHETHER_LEFT);
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(feature = "broker-tests")]
mod tests;
