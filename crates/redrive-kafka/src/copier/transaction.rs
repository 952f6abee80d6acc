//! One transaction of the copier. Records go from the consumer's buffers straight to the producer.

use std::mem;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::consumer::ConsumerGroupMetadata;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use super::doubt::InDoubt;
use super::origin_reader::Lookup;
use super::session::Session;
use super::{Failure, PAUSE, TIMEOUT};
use crate::client::config;
use crate::client::error::is_corrupt;
use crate::client::offsets;
use crate::client::raw::DescribedTopic;
use crate::client::raw::fetch_queue::Fetched;
use crate::transaction::doubt::Doubt;
use crate::transaction::producer::{
    Producer, RecordContent, SendError, TransactionCallError, record_defect,
};
use redrive_core::record::class::{OTHER_GROUP, Reason};
use redrive_core::record::headers::input::Copied;
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::consumer::FailureCopy;
use redrive_core::worker::copier::{Form, Listed, Trouble};
use redrive_core::worker::event::RecordDefect;

/// A transaction ends when no record is waiting, or at one of these limits. The next one cannot
/// begin for about 25 ms, so smaller ones would limit the throughput.
const MOST_RECORDS: usize = 20_000;
const LONGEST: Duration = Duration::from_millis(200);

/// The copies of the open transaction.
#[derive(Default)]
struct Copies {
    /// By the index that the producer reports.
    origins: Vec<Origin>,
    bytes: usize,
    not_copied: Vec<(Origin, Reason)>,
}

/// A source record. Its key and value are not copied in memory.
struct Incoming<'a> {
    timestamp: Timestamp,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: Vec<Header>,
    unnamed_headers: usize,
    bytes: usize,
}

impl<'a> Incoming<'a> {
    fn of_fetched(fetched: &'a Fetched<'_>) -> Self {
        let (key, value) = fetched.key_and_value();
        let mut incoming = Self {
            timestamp: fetched.timestamp(),
            key,
            value,
            headers: Vec::new(),
            unnamed_headers: 0,
            bytes: length(key) + length(value),
        };
        for header in fetched.headers() {
            incoming.bytes += header.name.len() + length(header.value);
            match str::from_utf8(header.name) {
                Ok(name) => incoming.headers.push(Header {
                    name: HeaderName::new(name),
                    value: header.value.map(Bytes::copy_from_slice),
                }),
                Err(_) => incoming.unnamed_headers += 1,
            }
        }
        incoming
    }

    fn of_record(record: &'a Record) -> Self {
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let size = |header: &Header| header.name.as_str().len() + length(header.value.as_deref());
        Self {
            timestamp: record.timestamp,
            key,
            value,
            headers: record.headers.clone(),
            unnamed_headers: record.unnamed_headers,
            bytes: length(key) + length(value) + record.headers.iter().map(size).sum::<usize>(),
        }
    }

    /// Moves the headers into the record.
    fn take_record(&mut self, offset: Offset) -> Record {
        Record {
            offset,
            timestamp: self.timestamp,
            key: self.key.map(Bytes::copy_from_slice),
            value: self.value.map(Bytes::copy_from_slice),
            headers: mem::take(&mut self.headers),
            unnamed_headers: self.unnamed_headers,
            decoded: None,
        }
    }
}

impl Session<'_> {
    /// Commits the offsets that are due. With `wait`, it first copies what arrives within that time.
    pub(super) fn transact(&mut self, wait: Option<Duration>) -> Result<(), Failure> {
        let mut copies = Copies::default();
        let result = wait.map_or(Ok(()), |wait| self.copy_fetched(wait, &mut copies));
        if let Err(failure) = result.and_then(|()| self.commit(&copies)) {
            // The next initialisation aborts too, but it may be far off, and tasks wait for it.
            if !self.producer.is_spent() {
                let _ = self.producer.abort(PAUSE, &self.ending);
            }
            return Err(failure);
        }
        let context = &mut *self.context;
        context.refusals.on_committed(&copies.origins);
        let now = context.now();
        context
            .log
            .committed(copies.origins.len(), &copies.not_copied, now);
        Ok(())
    }

    /// Leaves half of a transaction to the other topics.
    fn copy_merged(&mut self, copies: &mut Copies) -> Result<(), Failure> {
        let mut now = self.context.now();
        let until = now.plus(LONGEST / 2);
        while copies.origins.len() < MOST_RECORDS / 2
            && copies.bytes < self.context.memory / 4
            && now < until
            && let Some((origin, record)) = self.copier.next_merged(now)
        {
            self.copy(Incoming::of_record(&record), origin, now, copies)?;
            now = self.context.now();
        }
        Ok(())
    }

    fn copy_fetched(&mut self, wait: Duration, copies: &mut Copies) -> Result<(), Failure> {
        self.copy_merged(copies)?;
        let wait = if copies.origins.is_empty() {
            wait
        } else {
            Duration::ZERO
        };
        let fetches = Rc::clone(&self.fetches);
        let mut next = fetches.next(wait);
        let mut now = self.context.now();
        let until = now.plus(LONGEST);
        let mut topic = self.context.settings.pipeline.source.clone();
        while let Some(fetched) = next {
            if let Some((name, partition, offset)) = fetched.place() {
                if topic.as_str() != name {
                    topic = TopicName::new(name);
                }
                let origin = Origin {
                    topic: topic.clone(),
                    partition,
                    offset,
                };
                match fetched.error() {
                    None if self.copier.is_merging(&topic) => {
                        let record = Incoming::of_fetched(&fetched).take_record(offset);
                        self.copier.queue(&topic, partition, record);
                    }
                    None => self.copy(Incoming::of_fetched(&fetched), origin, now, copies)?,
                    Some(code) => self.on_fetch_error(&origin, code),
                }
            }
            now = self.context.now();
            let has_room = copies.origins.len() < MOST_RECORDS
                && copies.bytes < self.context.memory / 2
                && now < until;
            next = has_room.then(|| fetches.next(Duration::ZERO)).flatten();
        }
        Ok(())
    }

    fn on_fetch_error(&mut self, at: &Origin, code: RDKafkaErrorCode) {
        let now = self.context.now();
        if code == RDKafkaErrorCode::PartitionEOF {
            self.copier.passed(at, now);
        } else if code == RDKafkaErrorCode::TopicAuthorizationFailed {
            self.refuse(&at.topic, &Trouble::Forbidden);
        } else if matches!(
            code,
            RDKafkaErrorCode::AutoOffsetReset
                | RDKafkaErrorCode::UnknownPartition
                | RDKafkaErrorCode::UnknownTopic
                | RDKafkaErrorCode::UnknownTopicOrPartition
        ) {
            // A discovery finds out whether records or the topic were deleted.
            self.copier.suspend(&at.topic, now);
            self.discover_at = self.discover_at.min(now.plus(PAUSE));
        } else {
            // The client would continue behind a corrupt batch.
            let what = if is_corrupt(&KafkaError::MessageConsumption(code)) {
                "corrupt record batch"
            } else {
                "cannot fetch"
            };
            let detail = format!("{what} at `{at}`: {code}");
            self.refuse(&at.topic, &Trouble::Unreadable(detail));
        }
    }

    fn copy(
        &mut self,
        mut incoming: Incoming<'_>,
        origin: Origin,
        now: Monotonic,
        copies: &mut Copies,
    ) -> Result<(), Failure> {
        let mut failure = None;
        if self.context.settings.pipeline.policy.consumer.is_some() {
            let record = incoming.take_record(origin.offset);
            failure = self.normalise(&origin, &record);
            if failure.is_none() {
                return Ok(());
            }
        }
        let Incoming {
            timestamp,
            mut key,
            mut value,
            headers: mut given,
            unnamed_headers,
            mut bytes,
        } = incoming;
        let mut not_copied = (unnamed_headers > 0).then_some(Reason::BadHeaderName);
        let admitted = match &failure {
            Some(failure) => {
                let record = &failure.record;
                key = record.key.as_deref();
                value = record.value.as_deref();
                given = record.headers.clone();
                not_copied = failure.not_copied.clone();
                bytes = bytes.max(length(key) + length(value));
                self.copier.admit_failure(&origin, failure, bytes, now)
            }
            None => self.copier.admit(&origin, key, bytes, now),
        };
        let Some(partition) = admitted else {
            return Ok(());
        };
        let form = self.context.refusals.form(&origin);
        if form.is_some_and(|form| form != Form::Alone) {
            not_copied = Some(Reason::TooLarge);
        }
        if !form.is_none_or(Form::has_headers) {
            given.clear();
        }
        let copied = Copied {
            origin,
            timestamp,
            not_copied,
        };
        let mut headers = copied.headers(&given, &mut self.packer);
        if let Some(failure) = &failure {
            headers = failure.report.added_to(&headers);
        }
        let has_key = form.is_none_or(Form::has_key);
        let has_value = copied.not_copied.is_none();
        let content = RecordContent {
            timestamp: None,
            key: if has_key { key } else { None },
            value: if has_value { value } else { None },
            headers: &headers,
        };
        let index = copies.origins.len();
        if index == 0 {
            self.producer.begin()?;
        } else if form.is_some() {
            self.deliver(copies)?;
        }
        let problem = copied.not_copied.filter(|problem| *problem != OTHER_GROUP);
        copies
            .not_copied
            .extend(problem.map(|problem| (copied.origin.clone(), problem)));
        copies.origins.push(copied.origin);
        copies.bytes += bytes;
        self.send(content, partition, index, form, copies)
    }

    /// Sends the copy at `index` of `copies`. One with a `form` is delivered at once.
    fn send(
        &mut self,
        content: RecordContent<'_>,
        partition: Partition,
        index: usize,
        form: Option<Form>,
        copies: &Copies,
    ) -> Result<(), Failure> {
        let input = self.context.settings.pipeline.source.clone();
        let send = |session: &Self| {
            session
                .producer
                .send(input.as_str(), Some(partition), index, content)
        };
        let mut sent = send(self);
        if sent == Err(SendError::QueueFull) {
            self.deliver(copies)?;
            sent = send(self);
        }
        let code = match sent {
            Ok(()) if form.is_some() => return self.deliver(copies),
            Ok(()) => return Ok(()),
            // It does not fit into the empty queue.
            Err(SendError::QueueFull) => RDKafkaErrorCode::MessageSizeTooLarge,
            Err(SendError::Failed(code)) => code,
        };
        Err(self.on_send_error(code, &[index], copies))
    }

    /// Normalises the failure at `origin`. With `None` it is discarded, and is fetched again later.
    fn normalise(&mut self, origin: &Origin, record: &Record) -> Option<FailureCopy> {
        let settings = &self.context.settings;
        let now = self.context.now();
        let mut failure = FailureCopy::of(record, &settings.pipeline.policy)?;
        let Some(wanted) = failure.wanted() else {
            return Some(failure);
        };
        if !self.copier.is_reading(origin) {
            return None;
        }
        match self.origins.read(settings, wanted, now) {
            Lookup::Done(found) => {
                failure.complete(found);
                Some(failure)
            }
            Lookup::Unavailable(detail) => {
                self.context
                    .log
                    .origin_unavailable(&origin.topic, &detail, now);
                self.copier.suspend(&origin.topic, now);
                self.discover_at = self.discover_at.min(now.plus(PAUSE));
                None
            }
        }
    }

    /// Waits until the broker has every copy.
    fn deliver(&mut self, copies: &Copies) -> Result<(), Failure> {
        let timeout = config::message_timeout(&self.context.settings.pipeline).min(TIMEOUT * 2);
        let waited = self.producer.wait_within_transaction(timeout);
        let timed_out = waited.err().map(|_| RDKafkaErrorCode::MessageTimedOut);
        let code = self.producer.delivery_failure().map(|failure| failure.code);
        code.or(timed_out).map_or(Ok(()), |code| {
            Err(self.on_send_error(code, &self.producer.refused(code), copies))
        })
    }

    fn on_send_error(
        &mut self,
        code: RDKafkaErrorCode,
        refused: &[usize],
        copies: &Copies,
    ) -> Failure {
        let origins = refused
            .iter()
            .filter_map(|index| copies.origins.get(*index));
        if record_defect(code) == Some(RecordDefect::TooLarge) {
            match self.on_too_large(&Vec::from_iter(origins.cloned())) {
                Ok(true) => return Failure::Outdated,
                Ok(false) => {}
                Err(failure) => return failure,
            }
        }
        let cause = self.producer.transaction_error();
        let cause = cause.map_or_else(|| code.to_string(), |error| error.into_detail());
        let input = &self.context.settings.pipeline.source;
        Failure::Other(format!(
            "cannot write to the input topic `{input}`: {cause}"
        ))
    }

    fn commit(&mut self, copies: &Copies) -> Result<(), Failure> {
        let mut offsets = self.copier.take_offsets(self.context.now());
        if offsets.is_empty() {
            return Ok(());
        }
        if copies.origins.is_empty() {
            self.producer.begin()?;
        } else {
            self.deliver(copies)?;
        }
        self.check_topics(&offsets)?;
        let input = self.context.settings.pipeline.source.clone();
        // No other transaction has this first copy, so the offsets show whether this one committed.
        if let Some((partition, offset)) = self.producer.first_delivery() {
            let word = format!(" first={partition}:{offset}");
            for (_, metadata) in offsets.iter_mut().filter(|(next, _)| next.topic != input) {
                metadata.push_str(&word);
            }
        }
        for chunk in offsets.chunks(offsets::CHUNK) {
            send_offsets(&self.producer, chunk, &self.group)
                .map_err(|error| self.on_offsets_error(error, chunk))?;
        }
        if let Err(error) = self.producer.commit(&self.ending) {
            if !copies.origins.is_empty() {
                let records = Doubt::new(&self.producer.deliveries(), |_| Some(&input));
                self.context.in_doubt = Some(InDoubt::new(records, &copies.origins, offsets));
            }
            return Err(error.into());
        }
        self.context.has_failed = false;
        Ok(())
    }

    fn on_offsets_error(
        &mut self,
        error: TransactionCallError,
        offsets: &[(Origin, String)],
    ) -> Failure {
        let TransactionCallError::Abort {
            code: RDKafkaErrorCode::OffsetMetadataTooLarge,
            ..
        } = error
        else {
            return error.into();
        };
        let lengths = offsets.iter().map(|(_, metadata)| metadata.len());
        let refused = lengths.max().unwrap_or_default();
        if refused <= self.context.list_bytes {
            self.context.list_bytes = refused.saturating_sub(1);
            self.context.log.list_refused(refused);
            return Failure::Outdated;
        }
        Failure::Other(format!(
            "the brokers refuse {refused} bytes of offset metadata\nhint: raise `offset.metadata.max.bytes`"
        ))
    }

    /// Checks that the topics are still those that were discovered. The offset of a deleted topic
    /// would be retried until the timeout. And a recreated one would be copied twice:
    ///
    /// 1. The new topic grows past the position in the old one, and the consumer continues there.
    /// 2. The next discovery sees the new id, and starts at the beginning.
    ///
    /// In one that has grown, a key that has moved could be copied before its earlier records.
    fn check_topics(&self, offsets: &[(Origin, String)]) -> Result<(), Failure> {
        let input = &self.context.settings.pipeline.source;
        let mut names = Vec::from_iter(offsets.iter().map(|(next, _)| &next.topic));
        names.dedup();
        names.retain(|name| *name != input);
        let is_same = |(name, found): (&&TopicName, DescribedTopic)| match found {
            DescribedTopic::There { id, partitions } => {
                self.copier.is_unchanged(name, Listed { id, partitions })
            }
            DescribedTopic::Missing => false,
        };
        let are_same = names.iter().zip(self.describe(&names)?).all(is_same);
        are_same.then_some(()).ok_or(Failure::Outdated)
    }
}

pub(super) fn send_offsets(
    producer: &Producer,
    offsets: &[(Origin, String)],
    group: &ConsumerGroupMetadata,
) -> Result<(), TransactionCallError> {
    let mut list = TopicPartitionList::with_capacity(offsets.len());
    for (next, metadata) in offsets {
        let mut element = list.add_partition(next.topic.as_str(), next.partition.0);
        element
            .set_offset(ClientOffset::Offset(next.offset.0))
            .map_err(|error| TransactionCallError::Broken(error.to_string()))?;
        element.set_metadata(metadata);
    }
    producer.send_offsets_as_non_member(&list, group, TIMEOUT)
}

fn length(part: Option<&[u8]>) -> usize {
    part.map_or(0, <[u8]>::len)
}
