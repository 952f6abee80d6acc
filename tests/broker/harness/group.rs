//! Inspects and configures a consumer group, and removes members from it.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ptr;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, Producer};
use rdkafka::{TopicPartitionList, bindings as c};
use redrive_core::state::commit_mark::CommitMark;
use redrive_kafka::operator::group_info::retry_request;

use crate::support::{BROKER_TIMEOUT, Kafka};

/// The ids of the group's members.
pub(crate) fn members(kafka: &Kafka, group: &str) -> Vec<String> {
    let client = kafka.group_client(group);
    // The coordinator of a freshly started broker may still be loading.
    retry_request(|| client.fetch_group_list(Some(group), BROKER_TIMEOUT))
        .expect("describe the group")
        .groups()
        .iter()
        .flat_map(|group| group.members())
        .map(|member| member.id().to_owned())
        .collect()
}

/// The ids of the group's members, or `None` until all have their assignments.
pub(crate) fn settled_members(kafka: &Kafka, group: &str) -> Option<Vec<String>> {
    let client = kafka.group_client(group);
    // The request fails during coordinator discovery.
    let groups = client.fetch_group_list(Some(group), BROKER_TIMEOUT).ok()?;
    let group = groups
        .groups()
        .first()
        .filter(|group| group.state() == "Stable")?;
    Some(
        group
            .members()
            .iter()
            .map(|member| member.id().to_owned())
            .collect(),
    )
}

/// Whether the group has `count` members with equally many partitions.
pub(crate) fn is_balanced(kafka: &Kafka, group: &str, count: usize) -> bool {
    let client = kafka.group_client(group);
    // The coordinator of a freshly started broker may still be loading.
    let Ok(groups) = client.fetch_group_list(Some(group), BROKER_TIMEOUT) else {
        return false;
    };
    let stable = groups
        .groups()
        .first()
        .filter(|group| group.state() == "Stable");
    stable.is_some_and(|group| {
        let mut given = group
            .members()
            .iter()
            .map(|member| given(member.assignment().unwrap_or_default()));
        let first = given.next();
        group.members().len() == count && given.all(|given| Some(given) == first)
    })
}

/// The workers that last committed the topic's partitions, according to the offset metadata.
pub(crate) fn writers(kafka: &Kafka, group: &str, topic: &str, partitions: i32) -> BTreeSet<u64> {
    let marks = marks(kafka, group, topic, partitions).expect("the group's offsets");
    marks.into_iter().map(|mark| mark.writer.0).collect()
}

/// The offset metadata of the topic's partitions, or `None` during coordinator discovery.
pub(crate) fn marks(
    kafka: &Kafka,
    group: &str,
    topic: &str,
    partitions: i32,
) -> Option<Vec<CommitMark>> {
    let consumer = kafka.group_client(group);
    let mut list = TopicPartitionList::new();
    list.add_partition_range(topic, 0, partitions - 1);
    let committed = consumer.committed_offsets(list, BROKER_TIMEOUT).ok()?;
    Some(
        committed
            .elements()
            .into_iter()
            .filter_map(|element| element.metadata().parse().ok())
            .collect(),
    )
}

/// The number of partitions in a single-topic assignment.
fn given(assignment: &[u8]) -> i32 {
    let number = |at: usize| {
        assignment
            .get(at..at + 4)
            .map(|bytes| i32::from_be_bytes(bytes.try_into().unwrap()))
    };
    // Skip the version, topic count and topic name to reach the partition count.
    let name = assignment
        .get(6..8)
        .map(|bytes| usize::from(u16::from_be_bytes(bytes.try_into().unwrap())));
    name.and_then(|length| number(8 + length)).unwrap_or(0)
}

/// Does at once what the timeouts would do after a process with one worker was killed: aborts its
/// transactions, and removes it from the group if it is a static member.
pub(crate) fn expire(kafka: &Kafka, group: &str, instance: u32) {
    let worker = format!("{group}.{instance}.0");
    for slot in 0..2 {
        let mut config = kafka.config();
        config.set("transactional.id", format!("{worker}.{slot}"));
        let producer: BaseProducer = config.create().expect("create a producer");
        producer
            .init_transactions(BROKER_TIMEOUT)
            .expect("fence the worker");
    }
    let members = members(kafka, group).into_iter();
    members
        .filter(|id| id.starts_with(&worker))
        .for_each(|id| expel(kafka, group, &id));
}

/// Removes all members from the group without waiting for their sessions to expire.
pub(crate) fn expel_members(kafka: &Kafka, group: &str) {
    for member in members(kafka, group) {
        expel(kafka, group, &member);
    }
}

/// Sends LeaveGroup on behalf of a member, which loses its partitions without being asked to revoke
/// them.
fn expel(kafka: &Kafka, group: &str, member: &str) {
    let mut body = Vec::new();
    body.extend(13_i16.to_be_bytes()); // LeaveGroup
    body.extend(1_i16.to_be_bytes());
    body.extend(1_i32.to_be_bytes()); // correlation
    for text in ["raw", group, member] {
        body.extend(i16::try_from(text.len()).unwrap().to_be_bytes());
        body.extend(text.as_bytes());
    }
    let mut stream = TcpStream::connect(kafka.bootstrap()).expect("connect");
    stream
        .write_all(&i32::try_from(body.len()).unwrap().to_be_bytes())
        .unwrap();
    stream.write_all(&body).unwrap();
    // Length, correlation, throttle time, error code.
    let mut answer = [0; 14];
    stream.read_exact(&mut answer).expect("an answer");
    // UNKNOWN_MEMBER_ID: the member has left, or its session has expired, since it was listed.
    assert!(
        matches!(answer[12..], [0, 0 | 25]),
        "the broker refuses to let {member} go: {answer:?}"
    );
}

/// Sets a group's session timeout under the consumer protocol. The broker applies it a little later.
#[expect(
    unsafe_code,
    reason = "the safe API cannot change a group's configuration"
)]
pub(crate) fn set_session_timeout(kafka: &Kafka, group: &str, timeout: Duration) {
    let millis = CString::new(timeout.as_millis().to_string()).unwrap();
    let client: BaseConsumer = kafka.config().create().unwrap();
    let client = client.client().native_ptr();
    let group = CString::new(group).unwrap();
    // SAFETY: the client and the strings outlive the calls, and each object is destroyed once.
    unsafe {
        let kind = c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_GROUP;
        let mut resource = c::rd_kafka_ConfigResource_new(kind, group.as_ptr());
        c::rd_kafka_error_destroy(c::rd_kafka_ConfigResource_add_incremental_config(
            resource,
            c"consumer.session.timeout.ms".as_ptr(),
            c::rd_kafka_AlterConfigOpType_t::RD_KAFKA_ALTER_CONFIG_OP_TYPE_SET,
            millis.as_ptr(),
        ));
        let queue = c::rd_kafka_queue_new(client);
        c::rd_kafka_IncrementalAlterConfigs(client, &raw mut resource, 1, ptr::null(), queue);
        let event = c::rd_kafka_queue_poll(queue, 60_000);
        assert!(!event.is_null(), "no response");
        let result = c::rd_kafka_event_IncrementalAlterConfigs_result(event);
        let mut count = 0;
        let resources =
            c::rd_kafka_IncrementalAlterConfigs_result_resources(result, &raw mut count);
        assert_eq!(count, 1, "the request has failed");
        let error = c::rd_kafka_ConfigResource_error(*resources);
        assert_eq!(error, c::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR);
        c::rd_kafka_event_destroy(event);
        c::rd_kafka_queue_destroy(queue);
        c::rd_kafka_ConfigResource_destroy(resource);
    }
}
