//! Requests for the committed offsets and the log offsets of many partitions.
//!
//! A group's offsets are read by a consumer that has the group's id and never subscribes. The admin
//! call `ListConsumerGroupOffsets` is not usable in librdkafka 2.16: on a client without a group,
//! NOT_COORDINATOR dereferences null in `rd_kafka_handle_OffsetFetch`. It also has the faults of
//! every admin request to a coordinator, which [`raw::group`](super::raw::group) describes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::topic_partition_list::TopicPartitionListElem;
use rdkafka::{Offset as ClientOffset, TopicPartitionList};

use crate::client::error::is_refusal;
use crate::client::stopwatch::MonotonicTimer;
use redrive_core::record::position::{Offset, Partition, TopicName};
use redrive_core::worker::copier::StoredOffset;

/// The partitions of one request. librdkafka's cost is quadratic in it, and the offsets of one
/// commit request must fit into one batch of the offsets topic.
pub(crate) const CHUNK: usize = 1_000;
/// The pause before a request to a coordinator is repeated, as librdkafka's `retry.backoff.ms`.
pub(crate) const BACKOFF: Duration = Duration::from_millis(100);

pub(crate) type Place = (TopicName, Partition);

/// A group's offsets in one topic, with their metadata.
type TopicOffsets = BTreeMap<Partition, (Offset, String)>;

/// The first `count` partitions of a topic.
pub(crate) fn partitions(count: usize) -> impl Iterator<Item = Partition> {
    (0..).take(count).map(Partition)
}

pub(crate) fn places(topic: &TopicName, count: usize) -> impl Iterator<Item = Place> + use<> {
    let topic = topic.clone();
    partitions(count).map(move |partition| (topic.clone(), partition))
}

/// Lists partitions for a call that takes no offsets.
pub(crate) fn list<'a>(
    places: impl IntoIterator<Item = (&'a TopicName, Partition)>,
) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for (topic, partition) in places {
        list.add_partition(topic.as_str(), partition.0);
    }
    list
}

/// Lists partitions, each with an offset or a time.
pub(crate) fn list_at<'a>(
    at: impl IntoIterator<Item = (&'a TopicName, Partition, ClientOffset)>,
) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (topic, partition, offset) in at {
        // `add_partition_offset` would search the list each time.
        list.add_partition(topic.as_str(), partition.0)
            .set_offset(offset)?;
    }
    Ok(list)
}

/// Fetches the offsets of the client's group, and follows a coordinator that moves. An error of one
/// partition fails the request. Under `read_committed`, it waits for open transactions.
pub(crate) fn fetch_committed(
    client: &BaseConsumer<impl ConsumerContext>,
    partitions: &TopicPartitionList,
    within: Duration,
) -> KafkaResult<TopicPartitionList> {
    let request = |timeout| {
        let response = client.committed_offsets(partitions.clone(), timeout)?;
        let error = errors_in(&response).next();
        error.map_or(Ok(response), Err)
    };
    let clock = MonotonicTimer::start();
    loop {
        match request(within.saturating_sub(clock.elapsed())) {
            Err(error)
                if error
                    .rdkafka_error_code()
                    .is_some_and(is_coordinator_moving)
                    && clock.elapsed() + BACKOFF < within =>
            {
                thread::sleep(BACKOFF);
            }
            response => return response,
        }
    }
}

pub(crate) const fn is_coordinator_moving(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::NotCoordinator
            | RDKafkaErrorCode::CoordinatorLoadInProgress
            | RDKafkaErrorCode::CoordinatorNotAvailable
    )
}

/// Like [`fetch_committed`], for partitions of one topic. Omits those without an offset.
pub(crate) fn committed_in(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &TopicName,
    partitions: impl IntoIterator<Item = Partition>,
    within: Duration,
) -> KafkaResult<TopicOffsets> {
    let wanted = list(partitions.into_iter().map(|partition| (topic, partition)));
    let response = fetch_committed(client, &wanted, within)?;
    let stored = |element: &TopicPartitionListElem<'_>| {
        let stored = (offset_of(element)?, element.metadata().to_owned());
        Some((Partition(element.partition()), stored))
    };
    Ok(response.elements().iter().filter_map(stored).collect())
}

/// Like [`fetch_committed`], for any number of partitions. `within` applies to each request.
pub(crate) fn committed(
    client: &BaseConsumer<impl ConsumerContext>,
    places: &[Place],
    within: Duration,
) -> KafkaResult<BTreeMap<Place, StoredOffset>> {
    let request = |list| fetch_committed(client, &list, within);
    each(places, ClientOffset::Invalid, request, |next, element| {
        let metadata = element.metadata().to_owned();
        StoredOffset { next, metadata }
    })
}

/// The partitions of all topics that the client may describe.
pub(crate) fn all_places(
    client: &BaseConsumer<impl ConsumerContext>,
    within: Duration,
) -> KafkaResult<Vec<Place>> {
    let metadata = client.fetch_metadata(None, within)?;
    Ok(metadata
        .topics()
        .iter()
        .flat_map(|topic| places(&TopicName::new(topic.name()), topic.partitions().len()))
        .collect())
}

/// From a partition's log start to its end at the client's isolation level.
pub(crate) fn log(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &TopicName,
    partition: Partition,
    within: Duration,
) -> KafkaResult<Range<Offset>> {
    let (start, end) = client.fetch_watermarks(topic.as_str(), partition.0, within)?;
    Ok(Offset(start)..Offset(end))
}

/// Like [`log()`], for many partitions. Omits those for which a response has no offset.
pub(crate) fn logs(
    client: &BaseConsumer<impl ConsumerContext>,
    places: &[Place],
    within: Duration,
) -> KafkaResult<BTreeMap<Place, Range<Offset>>> {
    let starts = in_logs(client, places, ClientOffset::Beginning, within)?;
    let ends = in_logs(client, places, ClientOffset::End, within)?;
    let range = |(place, start)| {
        let end = *ends.get(&place)?;
        Some((place, start..end))
    };
    Ok(starts.into_iter().filter_map(range).collect())
}

/// Like [`logs`], but fails unless each partition has its offsets. Retries, because the metadata names a
/// leader before that broker serves the partition.
pub(crate) fn all_logs(
    client: &BaseConsumer<impl ConsumerContext>,
    places: &[Place],
    within: Duration,
) -> KafkaResult<BTreeMap<Place, Range<Offset>>> {
    let clock = MonotonicTimer::start();
    loop {
        let error = match logs(client, places, within) {
            Ok(found) if found.len() == places.len() => return Ok(found),
            Ok(_) => KafkaError::MetadataFetch(RDKafkaErrorCode::OffsetNotAvailable),
            Err(error) => error,
        };
        if is_refusal(&error) || clock.elapsed() + BACKOFF >= within {
            return Err(error);
        }
        thread::sleep(BACKOFF);
    }
}

/// Like [`all_logs`], for the first `count` partitions of a topic.
pub(crate) fn logs_in(
    client: &BaseConsumer<impl ConsumerContext>,
    topic: &TopicName,
    count: usize,
    within: Duration,
) -> KafkaResult<BTreeMap<Partition, Range<Offset>>> {
    let found = all_logs(client, &Vec::from_iter(places(topic, count)), within)?;
    let logs = found.into_iter();
    Ok(logs.map(|((_, partition), log)| (partition, log)).collect())
}

/// The offsets at a time, or at one end of the logs.
pub(crate) fn in_logs(
    client: &BaseConsumer<impl ConsumerContext>,
    places: &[Place],
    at: ClientOffset,
    within: Duration,
) -> KafkaResult<BTreeMap<Place, Offset>> {
    let request = |list| client.offsets_for_times(list, within);
    each(places, at, request, |offset, _| offset)
}

/// Omits the partitions for which the response has no offset.
fn each<T>(
    places: &[Place],
    given: ClientOffset,
    request: impl Fn(TopicPartitionList) -> KafkaResult<TopicPartitionList>,
    read: impl Fn(Offset, &TopicPartitionListElem<'_>) -> T,
) -> KafkaResult<BTreeMap<Place, T>> {
    let mut found = BTreeMap::new();
    for chunk in places.chunks(CHUNK) {
        let response = request(list_at(
            chunk
                .iter()
                .map(|(topic, partition)| (topic, *partition, given)),
        )?)?;
        for element in response.elements() {
            element.error()?;
            if let Some(offset) = offset_of(&element) {
                found.insert(place_of(&element), read(offset, &element));
            }
        }
    }
    Ok(found)
}

/// Lists all topics that the principal may describe. The response can have many megabytes.
pub(crate) fn topic_names<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    within: Duration,
) -> KafkaResult<BTreeSet<String>> {
    let all = consumer.fetch_metadata(None, within)?;
    Ok(all
        .topics()
        .iter()
        .map(|topic| topic.name().to_owned())
        .collect())
}

/// The offsets in a response. Omits the partitions that have an error or no offset.
pub(crate) fn offsets_in(list: &TopicPartitionList) -> BTreeMap<Place, Offset> {
    let found =
        |element: &TopicPartitionListElem<'_>| Some((place_of(element), offset_of(element)?));
    list.elements().iter().filter_map(found).collect()
}

/// The errors of the partitions in a response.
pub(crate) fn errors_in(list: &TopicPartitionList) -> impl Iterator<Item = KafkaError> {
    list.elements()
        .into_iter()
        .filter_map(|element| element.error().err())
}

fn place_of(element: &TopicPartitionListElem<'_>) -> Place {
    (
        TopicName::new(element.topic()),
        Partition(element.partition()),
    )
}

/// `None` if the partition has an error or no offset.
pub(crate) fn offset_of(element: &TopicPartitionListElem<'_>) -> Option<Offset> {
    let (Ok(()), ClientOffset::Offset(offset)) = (element.error(), element.offset()) else {
        return None;
    };
    Some(Offset(offset))
}

#[cfg(test)]
pub(crate) mod tests;
