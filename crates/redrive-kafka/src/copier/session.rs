//! One initialisation of the copier's transactional id, with its clients and its loop.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::{Consumer, ConsumerGroupMetadata};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use super::lookup::{self, LogLookup};
use super::origin_reader::OriginReader;
use super::{Context, Failure, Ownership, PAUSE, TIMEOUT, backlog, doubt};
use crate::client::background::CancelFlag;
use crate::client::config;
use crate::client::offsets::{self, Place};
use crate::client::raw;
use crate::client::raw::fetch_queue::FetchQueue;
use crate::transaction::producer::{InitError, Producer};
use redrive_core::record::headers::Packer;
use redrive_core::record::position::{TopicId, TopicName};
use redrive_core::time::Monotonic;
use redrive_core::worker::copier::{
    Copier, CopierSettings, DISCOVERY_INTERVAL, LEAD_RECORDS, LIST_PARTITION,
};

/// How long a topic that cannot be copied is left alone.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The longest wait for a record. Ownership and timers are checked in between.
const IDLE_WAIT: Duration = Duration::from_millis(100);

pub(super) struct Session<'a> {
    pub(super) context: &'a mut Context,
    pub(super) copier: Copier,
    pub(super) producer: Producer,
    /// A consumer of the copier's group. It is shared so that a record can outlive a call.
    pub(super) fetches: Rc<FetchQueue>,
    pub(super) group: ConsumerGroupMetadata,
    pub(super) lookup: LogLookup,
    pub(super) packer: Packer,
    pub(super) origins: OriginReader,
    /// Every source topic that these clients have known.
    pub(super) seen: BTreeMap<TopicName, Option<TopicId>>,
    /// Whether each topic of the cluster is a source. Matching takes long with a long list.
    pub(super) matches: BTreeMap<TopicName, bool>,
    pub(super) discover_at: Monotonic,
    pub(super) live_check_at: Monotonic,
    pub(super) ending: CancelFlag,
    input: Vec<Place>,
}

impl<'a> Session<'a> {
    /// Copies until the ownership ends.
    pub(super) fn run(context: &'a mut Context, ownership: &mut Ownership) -> Result<(), Failure> {
        let Some(producer) = fence(context, ownership)? else {
            return Ok(());
        };
        doubt::resolve(context, &producer, &ownership.ending)?;
        let mut session = Self::open(context, producer, ownership.ending.clone())?;
        session.context.log.started();
        while ownership.is_held() {
            session.step()?;
        }
        Ok(())
    }

    fn open(
        context: &'a mut Context,
        producer: Producer,
        ending: CancelFlag,
    ) -> Result<Self, Failure> {
        let settings = &context.settings;
        let now = context.now();
        let pipeline = &settings.pipeline;
        let sources = Arc::clone(&context.sources);
        let topic = &pipeline.source;
        let count = raw::partition_count(producer.client(), topic, TIMEOUT)?;
        let count = count.and_then(|count| u32::try_from(count).ok());
        let count = count.and_then(NonZeroU32::new).ok_or_else(|| {
            Failure::Other(format!(
                "the input topic `{topic}` does not exist\nhint: run `redrive topics apply`"
            ))
        })?;
        let partitions = *context.partitions.get_or_insert(count);
        let count = usize::try_from(partitions.get()).unwrap_or(usize::MAX);
        let input = Vec::from_iter(offsets::places(topic, count));
        let config = config::copier_consumer(&settings.kafka, pipeline, &sources, context.memory);
        let consumer = lookup::create(&config, settings)?;
        let group = consumer
            .group_metadata()
            .ok_or_else(|| Failure::Other("the consumer has no group".to_owned()))?;
        let list = offsets::committed(&consumer, &[(topic.clone(), LIST_PARTITION)], TIMEOUT)?;
        let mut lookup = LogLookup::default();
        let mut copier = Copier::new(
            CopierSettings {
                sources,
                input: topic.clone(),
                partitions,
                lead_records: LEAD_RECORDS,
                recommit: pipeline.policy.flow.recommit,
                list_bytes: context.list_bytes,
            },
            list.into_values().next().map(|stored| stored.metadata),
            &lookup.progress(settings, &input)?,
            now,
        );
        for (topic, id) in &context.adopted {
            copier.remember(topic, *id);
        }
        Ok(Self {
            context,
            copier,
            producer,
            fetches: Rc::new(FetchQueue::new(consumer)),
            group,
            lookup,
            packer: Packer::default(),
            origins: OriginReader::default(),
            seen: BTreeMap::new(),
            matches: BTreeMap::new(),
            discover_at: now,
            live_check_at: now,
            ending,
            input,
        })
    }

    fn step(&mut self) -> Result<(), Failure> {
        if self.producer.is_spent() {
            return Err(Failure::Outdated);
        }
        lookup::serve(self.fetches.consumer());
        self.lookup.close_if_unused();
        self.origins.release_unused();
        while let Ok(limit) = self.context.new_limits.try_recv() {
            // This also ends the wait of a refused topic.
            self.discover_at = self.context.now();
            self.copier.suspend(&limit.topic, self.discover_at);
            self.context.limits.insert(limit.topic.clone(), limit);
        }
        if self.context.now() >= self.discover_at {
            self.discover()?;
            self.discover_at = self.context.now().plus(DISCOVERY_INTERVAL);
        }
        if self.copier.needs_progress(self.context.now()) {
            let progress = self.lookup.progress(&self.context.settings, &self.input)?;
            self.copier.on_progress(&progress, self.context.now());
        }
        self.read_ends();
        self.apply_fetch_changes()?;
        self.transact(Some(IDLE_WAIT))?;
        backlog::track(self.context, &self.copier, &mut self.lookup, false);
        Ok(())
    }

    pub(super) fn apply_fetch_changes(&mut self) -> Result<(), Failure> {
        let changes = self.copier.fetch_changes();
        let consumer = self.fetches.consumer();
        for chunk in changes.close.chunks(offsets::CHUNK) {
            let list = offsets::list(chunk.iter().map(|(topic, partition)| (topic, *partition)));
            consumer.incremental_unassign(&list)?;
        }
        for chunk in changes.open.chunks(offsets::CHUNK) {
            let mut list = TopicPartitionList::with_capacity(chunk.len());
            for next in chunk {
                self.fetches.attach(&next.topic, next.partition);
                list.add_partition(next.topic.as_str(), next.partition.0)
                    .set_offset(ClientOffset::Offset(next.offset.0))?;
            }
            consumer.incremental_assign(&list)?;
        }
        Ok(())
    }
}

/// Ends the transaction of any other copier. Returns `None` if the ownership ends first.
fn fence(context: &mut Context, ownership: &mut Ownership) -> Result<Option<Producer>, Failure> {
    let kafka = &context.settings.kafka;
    let pipeline = &context.settings.pipeline;
    let id = format!("{}.copier", pipeline.group);
    let config = config::transactional_producer(kafka, pipeline, &id, context.settings.batch_bytes);
    let config = config::with_role(config, kafka, pipeline, "copier-producer");
    let fast = (!context.needs_strong_codec).then_some((c"compression.codec", c"lz4"));
    let codecs = config::internal_compression(kafka, pipeline)
        .map(|(topic, strong)| (topic, fast.unwrap_or(strong)));
    let producer = Producer::make(&config, kafka)?.with_topic_properties(codecs);
    let begun = context.now();
    while ownership.is_held() {
        match producer.initialise(PAUSE) {
            Ok(()) => return Ok(Some(producer)),
            // Repeating the call resumes the initialisation.
            Err(InitError::Unanswered(_)) if context.now().since(begun) < TIMEOUT => {}
            Err(InitError::Unanswered(detail)) => context.log.failed(&detail, context.now()),
            Err(
                InitError::Again(detail)
                | InitError::Authentication(detail)
                | InitError::Never(detail),
            ) => {
                return Err(Failure::Other(format!(
                    "cannot initialise the transactional id `{id}`: {detail}"
                )));
            }
        }
    }
    Ok(None)
}
