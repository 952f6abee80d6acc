//! Wrappers for librdkafka functions that the safe `rdkafka` API lacks: raw header names, group
//! membership, positions of selected partitions, topic ids and leaders, bootstrapping, a prompt
//! flush, and per-topic properties.
//!
//! The safe API panics on a header name that is not UTF-8, which any producer can write. It does
//! not show whether group metadata has a member id. It returns positions only for all partitions,
//! and it has no topic ids.
#![expect(
    unsafe_code,
    reason = "the safe API panics on non-UTF-8 header names and lacks the other calls"
)]

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::time::Duration;
use std::{ptr, slice};

use rdkafka::TopicPartitionList;
use rdkafka::bindings;
use rdkafka::client::{Client, ClientContext};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::types::RDKafkaRespErr;

use redrive_core::record::position::{Partition, TopicId, TopicName};
use redrive_core::worker::event::Generation;

pub(crate) mod authorization;
mod code;
pub(crate) mod configs;
pub(crate) mod create;
pub(crate) mod fetch;
pub(crate) mod fetch_queue;
pub(crate) mod group;
pub(crate) mod main_queue;
mod response;

/// A header borrowed from librdkafka.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawHeader<'record> {
    /// The bytes of the name, up to the first NUL: the client holds names as C strings.
    pub(crate) name: &'record [u8],
    /// The value; `None` is Kafka's null.
    pub(crate) value: Option<&'record [u8]>,
}

/// The headers of a record, in order.
pub(crate) fn headers<'record>(
    record: &'record BorrowedMessage<'_>,
) -> impl Iterator<Item = RawHeader<'record>> + Clone + use<'record> {
    // SAFETY: the pointer of a borrowed message is valid as long as the message.
    unsafe { headers_of(record.ptr()) }
}

/// # Safety
///
/// The message must live for `'record`.
unsafe fn headers_of<'record>(
    message: *const bindings::rd_kafka_message_t,
) -> impl Iterator<Item = RawHeader<'record>> + Clone + use<'record> {
    let mut list = ptr::null_mut();
    // SAFETY: by the caller; the list is owned by the message.
    let found = unsafe { bindings::rd_kafka_message_headers(message, &raw mut list) };
    let present = found == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
    // SAFETY: the list lives as long as the message.
    (0..).map_while(move |index| present.then(|| unsafe { header(list, index) })?)
}

/// # Safety
///
/// The list must live for `'record`.
unsafe fn header<'record>(
    list: *const bindings::rd_kafka_headers_t,
    index: usize,
) -> Option<RawHeader<'record>> {
    let mut name: *const c_char = ptr::null();
    let mut value: *const c_void = ptr::null();
    let mut length: usize = 0;
    // SAFETY: by the caller; an index behind the last is answered with an error.
    let found = unsafe {
        bindings::rd_kafka_header_get_all(
            list,
            index,
            &raw mut name,
            &raw mut value,
            &raw mut length,
        )
    };
    if found != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR || name.is_null() {
        return None;
    }
    // SAFETY: the client ends each name with a NUL and keeps it as long as the list.
    let name = unsafe { CStr::from_ptr(name) }.to_bytes();
    // SAFETY: a value that is not null has `length` bytes and lives as long as the list.
    let value =
        (!value.is_null()).then(|| unsafe { slice::from_raw_parts(value.cast::<u8>(), length) });
    Some(RawHeader { name, value })
}

/// Whether a consumer is a member of its group at this moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupMembership {
    /// The consumer has joined. Both fields come from one snapshot.
    Member { id: CString, generation: Generation },
    /// The consumer has not joined, or has left.
    Outside,
}

/// Returns the consumer's current group membership.
pub(crate) fn membership<C: ConsumerContext>(consumer: &BaseConsumer<C>) -> GroupMembership {
    // SAFETY: the client lives as long as the consumer; the snapshot is destroyed below and used
    // only before.
    unsafe {
        let snapshot = bindings::rd_kafka_consumer_group_metadata(consumer.client().native_ptr());
        if snapshot.is_null() {
            return GroupMembership::Outside;
        }
        let member = bindings::rd_kafka_consumer_group_metadata_member_id(snapshot);
        let id = (!member.is_null()).then(|| CStr::from_ptr(member).to_owned());
        let generation = bindings::rd_kafka_consumer_group_metadata_generation_id(snapshot);
        bindings::rd_kafka_consumer_group_metadata_destroy(snapshot);
        // A classic group starts at generation 1. Under KIP-848, a client that has generated its id
        // but not joined has 0.
        if let Some(id) = id
            && !id.is_empty()
            && generation > 0
        {
            GroupMembership::Member {
                id,
                generation: Generation(generation),
            }
        } else {
            GroupMembership::Outside
        }
    }
}

/// Fills `list` with the consumer's positions: the offset after the last record or transaction
/// marker that was dequeued.
pub(crate) fn position<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    list: &mut TopicPartitionList,
) -> KafkaResult<()> {
    // SAFETY: client and list live as long as their owners, which are borrowed; the call writes
    // into the list's elements.
    let answer = unsafe { bindings::rd_kafka_position(consumer.client().native_ptr(), list.ptr()) };
    if answer == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
        Ok(())
    } else {
        Err(KafkaError::MetadataFetch(answer.into()))
    }
}

/// Sends lingering records and waits until another thread has served all delivery reports. Returns
/// `false` on timeout. The safe API checks only every 100 ms and lets records linger in between.
pub(crate) fn flush<C: ClientContext>(producer: &Client<C>, within: Duration) -> bool {
    let millis = c_int::try_from(within.as_millis()).unwrap_or(c_int::MAX);
    // SAFETY: the client lives as long as the producer, which is borrowed.
    let answer = unsafe { bindings::rd_kafka_flush(producer.native_ptr(), millis) };
    answer == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR
}

/// Overrides a property of the producer for one topic. Has no effect once the producer has used the
/// topic.
pub(crate) fn configure_topic<C: ClientContext>(
    producer: &Client<C>,
    topic: &str,
    (name, value): (&CStr, &CStr),
) {
    let Ok(topic) = CString::new(topic) else {
        return;
    };
    // SAFETY: the client is borrowed and copies the strings. `rd_kafka_topic_new` takes the
    // configuration, also if it fails. The client keeps the topic until it is destroyed itself, so
    // the handle is released at once.
    unsafe {
        let config = bindings::rd_kafka_default_topic_conf_dup(producer.native_ptr());
        bindings::rd_kafka_topic_conf_set(
            config,
            name.as_ptr(),
            value.as_ptr(),
            ptr::null_mut(),
            0,
        );
        let handle = bindings::rd_kafka_topic_new(producer.native_ptr(), topic.as_ptr(), config);
        if !handle.is_null() {
            bindings::rd_kafka_topic_destroy(handle);
        }
    }
}

/// Non-blocking access to a client's view of the cluster.
pub(crate) trait Cluster {
    /// Returns whether the latest metadata named a controller.
    fn has_controller(&self) -> bool;
    /// Adds a comma-separated list of bootstrap servers.
    fn add_brokers(&self, servers: &CStr);
    /// Sets the OAUTHBEARER token. In `extensions`, each name is followed by its value.
    fn set_token(&self, token: &CStr, extensions: &[CString]) -> KafkaResult<()>;
}

impl<C: ClientContext> Cluster for Client<C> {
    fn has_controller(&self) -> bool {
        // SAFETY: the client is borrowed.
        unsafe { bindings::rd_kafka_controllerid(self.native_ptr(), 0) != -1 }
    }

    fn add_brokers(&self, servers: &CStr) {
        // SAFETY: the client is borrowed, and copies the text.
        unsafe { bindings::rd_kafka_brokers_add(self.native_ptr(), servers.as_ptr()) };
    }

    fn set_token(&self, token: &CStr, extensions: &[CString]) -> KafkaResult<()> {
        // The start of the year 2200. librdkafka uses the expiry only to schedule its refresh
        // callback. The broker decides when a token expires.
        const EXPIRY_MILLIS: i64 = 7_258_118_400_000;
        let mut extensions: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
        // The message can quote the token, so it is not used.
        let mut message = [0; 64];
        // SAFETY: the client is borrowed and copies the strings. It writes at most the length of
        // `message`.
        let answer = unsafe {
            bindings::rd_kafka_oauthbearer_set_token(
                self.native_ptr(),
                token.as_ptr(),
                EXPIRY_MILLIS,
                c"".as_ptr(),
                extensions.as_mut_ptr(),
                extensions.len(),
                message.as_mut_ptr(),
                message.len(),
            )
        };
        (answer == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR)
            .then_some(())
            .ok_or(KafkaError::Global(answer.into()))
    }
}

/// The result of describing a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DescribedTopic {
    There {
        /// `None` if the broker has no topic ids.
        id: Option<TopicId>,
        partitions: usize,
    },
    Missing,
}

impl DescribedTopic {
    /// Returns the topic id, if the topic exists and has one.
    pub(crate) const fn id(self) -> Option<TopicId> {
        match self {
            Self::There { id, .. } => id,
            Self::Missing => None,
        }
    }

    /// Returns the partition count if the topic exists but lacks `partition`.
    pub(crate) fn too_few_for(self, partition: Partition) -> Option<usize> {
        match self {
            Self::There { partitions, .. } => usize::try_from(partition.0)
                .is_ok_and(|place| place >= partitions)
                .then_some(partitions),
            Self::Missing => None,
        }
    }
}

/// Fetches the id and partition count of each topic, in the order of `names`.
pub(crate) fn topics<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    names: &[&TopicName],
    within: Duration,
) -> KafkaResult<Vec<DescribedTopic>> {
    topics_of(consumer.client(), names, within)
}

/// Like [`topics`], for any client.
pub(crate) fn topics_of<C: ClientContext>(
    client: &Client<C>,
    names: &[&TopicName],
    within: Duration,
) -> KafkaResult<Vec<DescribedTopic>> {
    let found = describe(client, names, within, Description::topic)?;
    Ok(found
        .into_iter()
        .map(|topic| topic.unwrap_or(DescribedTopic::Missing))
        .collect())
}

/// Fetches a topic's partition count, or `None` if the topic does not exist.
pub(crate) fn partition_count<C: ClientContext>(
    client: &Client<C>,
    topic: &TopicName,
    within: Duration,
) -> KafkaResult<Option<usize>> {
    let count = |topic: &Description| topic.partitions().len();
    Ok(describe(client, &[topic], within, count)?.pop().flatten())
}

/// The leader's broker id, if any, for each partition of a topic.
pub(crate) type Leaders = BTreeMap<Partition, Option<i32>>;

/// Fetches the partition leaders of each topic, in the order of `names`. `None` marks a missing
/// topic.
pub(crate) fn leaders<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    names: &[&TopicName],
    within: Duration,
) -> KafkaResult<Vec<Option<Leaders>>> {
    describe(consumer.client(), names, within, Description::leaders)
}

/// Describes the topics and applies `read` to each one that exists.
fn describe<C: ClientContext, T>(
    client: &Client<C>,
    names: &[&TopicName],
    within: Duration,
    read: fn(&Description) -> T,
) -> KafkaResult<Vec<Option<T>>> {
    let texts: Vec<CString> = names
        .iter()
        .filter_map(|name| CString::new(name.as_str()).ok())
        .collect();
    let mut pointers: Vec<*const c_char> = texts.iter().map(|text| text.as_ptr()).collect();
    let millis = c_int::try_from(within.as_millis()).unwrap_or(c_int::MAX);
    let client = client.native_ptr();
    // SAFETY: every object created here is destroyed here, once, after its last use. The names live
    // until the collection has copied them. Results are read while their event lives.
    unsafe {
        let queue = bindings::rd_kafka_queue_new(client);
        let wanted = bindings::rd_kafka_TopicCollection_of_topic_names(
            pointers.as_mut_ptr(),
            pointers.len(),
        );
        let options = bindings::rd_kafka_AdminOptions_new(
            client,
            bindings::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
        );
        // A timeout that is out of range leaves the client's default.
        let _ = bindings::rd_kafka_AdminOptions_set_request_timeout(
            options,
            millis,
            ptr::null_mut(),
            0,
        );
        bindings::rd_kafka_DescribeTopics(client, wanted, options, queue);
        let event = bindings::rd_kafka_queue_poll(queue, millis.saturating_add(500));
        let found = described(event, names.len(), read);
        bindings::rd_kafka_event_destroy(event);
        bindings::rd_kafka_AdminOptions_destroy(options);
        bindings::rd_kafka_TopicCollection_destroy(wanted);
        bindings::rd_kafka_queue_destroy(queue);
        found
    }
}

const fn no_answer() -> KafkaError {
    KafkaError::MetadataFetch(RDKafkaErrorCode::OperationTimedOut)
}

/// # Safety
///
/// The event must be null, or the live result of a `DescribeTopics` request.
unsafe fn described<T>(
    event: *mut bindings::rd_kafka_event_t,
    requested: usize,
    read: fn(&Description) -> T,
) -> KafkaResult<Vec<Option<T>>> {
    // SAFETY: by the caller; everything that is read belongs to the event.
    unsafe {
        response::check_event(event).map_err(KafkaError::MetadataFetch)?;
        let result = bindings::rd_kafka_event_DescribeTopics_result(event);
        if result.is_null() {
            return Err(no_answer());
        }
        let mut count = 0;
        let list = bindings::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
        let list = response::results(list, count, requested).map_err(KafkaError::MetadataFetch)?;
        let one = |topic: &*const _| {
            let error = code::of_error(bindings::rd_kafka_TopicDescription_error(*topic)).known();
            if error == RDKafkaErrorCode::UnknownTopicOrPartition {
                return Ok(None);
            }
            if error != RDKafkaErrorCode::NoError {
                return Err(KafkaError::MetadataFetch(error));
            }
            Ok(Some(read(&Description(*topic))))
        };
        list.iter().map(one).collect()
    }
}

/// The description of an existing topic. It is borrowed from its event and must not outlive it.
struct Description(*const bindings::rd_kafka_TopicDescription_t);

impl Description {
    fn topic(&self) -> DescribedTopic {
        // SAFETY: the description lives, and the id belongs to it.
        let (high, low) = unsafe {
            let id = bindings::rd_kafka_TopicDescription_topic_id(self.0);
            (
                bindings::rd_kafka_Uuid_most_significant_bits(id),
                bindings::rd_kafka_Uuid_least_significant_bits(id),
            )
        };
        let bits = (u128::from(high.cast_unsigned()) << 64) | u128::from(low.cast_unsigned());
        // A broker without topic ids returns zero.
        DescribedTopic::There {
            id: (bits != 0).then(|| TopicId(bits.to_be_bytes())),
            partitions: self.partitions().len(),
        }
    }

    fn leaders(&self) -> Leaders {
        // SAFETY: partitions and their nodes belong to the description; one without a leader has no
        // node.
        let led = |partition: &*const _| unsafe {
            let node = bindings::rd_kafka_TopicPartitionInfo_leader(*partition);
            let leader = (!node.is_null()).then(|| bindings::rd_kafka_Node_id(node));
            (
                Partition(bindings::rd_kafka_TopicPartitionInfo_partition(*partition)),
                leader,
            )
        };
        self.partitions().iter().map(led).collect()
    }

    fn partitions(&self) -> &[*const bindings::rd_kafka_TopicPartitionInfo_t] {
        let mut count = 0;
        // SAFETY: the description lives, and the list of `count` partitions belongs to it.
        unsafe {
            let list = bindings::rd_kafka_TopicDescription_partitions(self.0, &raw mut count);
            if list.is_null() {
                &[]
            } else {
                slice::from_raw_parts(list, count)
            }
        }
    }
}

#[cfg(test)]
mod tests;
