//! Asks the brokers which operations the principal may perform on a topic or a group (KIP-430).
//! These requests change nothing, and the safe API lacks them.

use std::ffi::{CString, c_int};
use std::time::Duration;
use std::{ptr, slice};

use rdkafka::bindings as c;
use rdkafka::bindings::rd_kafka_AclOperation_t as Operation;
use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use super::code;
use super::group::REQUEST_TIMEOUT_MILLIS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authorized {
    Operations {
        read: bool,
        write: bool,
        alter: bool,
        delete: bool,
    },
    /// The resource does not exist, or the brokers do not report the operations.
    Unknown,
}

/// Describes a resource with its authorized operations.
pub(crate) fn describe<C: ClientContext>(
    client: &Client<C>,
    resource: Resource<'_>,
    within: Duration,
) -> KafkaResult<Authorized> {
    let (Resource::Topic(name) | Resource::Group(name)) = resource;
    let name = CString::new(name)?;
    let mut names = [name.as_ptr()];
    let millis = c_int::try_from(within.as_millis()).unwrap_or(c_int::MAX);
    let client = client.native_ptr();
    // SAFETY: the client is borrowed and copies the name. Every object that is created here is
    // destroyed here, once, after its last use. The response is read while its event lives.
    unsafe {
        let options =
            c::rd_kafka_AdminOptions_new(client, c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY);
        let _ = c::rd_kafka_AdminOptions_set_request_timeout(
            options,
            REQUEST_TIMEOUT_MILLIS,
            ptr::null_mut(),
            0,
        );
        c::rd_kafka_error_destroy(c::rd_kafka_AdminOptions_set_include_authorized_operations(
            options, 1,
        ));
        let results = c::rd_kafka_queue_new(client);
        match resource {
            Resource::Topic(_) => {
                let topics = c::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), 1);
                c::rd_kafka_DescribeTopics(client, topics, options, results);
                c::rd_kafka_TopicCollection_destroy(topics);
            }
            Resource::Group(_) => {
                c::rd_kafka_DescribeConsumerGroups(client, names.as_mut_ptr(), 1, options, results);
            }
        }
        c::rd_kafka_AdminOptions_destroy(options);
        let event = c::rd_kafka_queue_poll(results, millis);
        let authorized = read(event, resource);
        c::rd_kafka_event_destroy(event);
        c::rd_kafka_queue_destroy(results);
        authorized.map_err(KafkaError::AdminOp)
    }
}

/// # Safety
///
/// The event must be null, or the live result of describing `resource`.
unsafe fn read(
    event: *mut c::rd_kafka_event_t,
    resource: Resource<'_>,
) -> Result<Authorized, RDKafkaErrorCode> {
    if event.is_null() {
        return Err(RDKafkaErrorCode::OperationTimedOut);
    }
    // SAFETY: by the caller; everything that is read belongs to the event.
    unsafe {
        let failure = code::of_event(event).known();
        if failure != RDKafkaErrorCode::NoError {
            return classify(failure, None);
        }
        let mut described = 0;
        let mut count = 0;
        let (error, operations) = match resource {
            Resource::Topic(_) => {
                let result = c::rd_kafka_event_DescribeTopics_result(event);
                let topics = c::rd_kafka_DescribeTopics_result_topics(result, &raw mut described);
                if described == 0 {
                    return Ok(Authorized::Unknown);
                }
                (
                    c::rd_kafka_TopicDescription_error(*topics),
                    c::rd_kafka_TopicDescription_authorized_operations(*topics, &raw mut count),
                )
            }
            Resource::Group(_) => {
                let result = c::rd_kafka_event_DescribeConsumerGroups_result(event);
                let groups =
                    c::rd_kafka_DescribeConsumerGroups_result_groups(result, &raw mut described);
                if described == 0 {
                    return Ok(Authorized::Unknown);
                }
                (
                    c::rd_kafka_ConsumerGroupDescription_error(*groups),
                    c::rd_kafka_ConsumerGroupDescription_authorized_operations(
                        *groups,
                        &raw mut count,
                    ),
                )
            }
        };
        let operations = (!operations.is_null()).then(|| slice::from_raw_parts(operations, count));
        classify(code::of_error(error).known(), operations)
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "librdkafka adds error codes over time"
)]
fn classify(
    code: RDKafkaErrorCode,
    operations: Option<&[Operation]>,
) -> Result<Authorized, RDKafkaErrorCode> {
    let of = |operations: &[Operation]| Authorized::Operations {
        read: operations.contains(&Operation::RD_KAFKA_ACL_OPERATION_READ),
        write: operations.contains(&Operation::RD_KAFKA_ACL_OPERATION_WRITE),
        alter: operations.contains(&Operation::RD_KAFKA_ACL_OPERATION_ALTER),
        delete: operations.contains(&Operation::RD_KAFKA_ACL_OPERATION_DELETE),
    };
    match code {
        // A successful request proves DESCRIBE, so an empty list is not an answer.
        RDKafkaErrorCode::NoError => Ok(operations
            .filter(|operations| !operations.is_empty())
            .map_or(Authorized::Unknown, of)),
        // READ and WRITE each imply DESCRIBE.
        RDKafkaErrorCode::TopicAuthorizationFailed | RDKafkaErrorCode::GroupAuthorizationFailed => {
            Ok(of(&[]))
        }
        RDKafkaErrorCode::UnknownTopicOrPartition
        | RDKafkaErrorCode::GroupIdNotFound
        | RDKafkaErrorCode::UnsupportedFeature => Ok(Authorized::Unknown),
        other => Err(other),
    }
}
