//! Asks the group coordinator which topics a group's members are assigned. The safe API asks every
//! broker, and covers only the classic protocol.
//!
//! librdkafka 2.16 has two faults in admin requests to a coordinator. A request must not time out:
//! see [`REQUEST_TIMEOUT_MILLIS`]. And NOT_COORDINATOR does not evict the cached coordinator, so only
//! a new client finds one that has moved.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_int};
use std::time::Duration;
use std::{ptr, thread};

use rdkafka::bindings as c;
use rdkafka::bindings::rd_kafka_consumer_group_state_t as State;
use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;

use super::code;
use crate::client::config;
use crate::client::lookup::LookupConsumer;
use crate::client::offsets::{BACKOFF, is_coordinator_moving};
use crate::client::stopwatch::MonotonicTimer;
use redrive_topology::model::{Kafka, Pipeline};

/// The longest timeout that librdkafka accepts. It must never expire: if the coordinator becomes
/// reachable after that, librdkafka 2.16 releases the request twice, in
/// `rd_kafka_admin_coord_request` and `rd_kafka_admin_coord_response_parse`.
pub(super) const REQUEST_TIMEOUT_MILLIS: c_int = 3_600_000;
/// A client is dropped at this age, long before one of its requests can time out.
const MAX_AGE: Duration = Duration::from_secs(600);
/// librdkafka gives up on a coordinator lookup without reporting that, so requests are repeated.
const RESEND_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AssignedTopics {
    Known(BTreeSet<String>),
    /// A classic group has no assignments to report during a rebalance.
    Rebalancing,
    NoMembers,
}

/// Describes a group once, and follows a coordinator that moves. A missing group has no members.
pub(crate) fn describe(
    kafka: &Kafka,
    pipeline: &Pipeline,
    group: &str,
    within: Duration,
) -> Result<AssignedTopics, String> {
    let connect = || match LookupConsumer::new(&config::admin(kafka, &pipeline.group), kafka) {
        Ok(client) => Ok(GroupDescriber::new(client, group)),
        Err(error) => Err(error.to_string()),
    };
    let mut describer = connect()?;
    let clock = MonotonicTimer::start();
    while clock.elapsed() < within {
        match describer.poll(BACKOFF) {
            Some(Ok(members)) => return Ok(members),
            Some(Err(RDKafkaErrorCode::GroupIdNotFound)) => return Ok(AssignedTopics::NoMembers),
            Some(Err(code))
                if is_coordinator_moving(code)
                    || code == RDKafkaErrorCode::BrokerTransportFailure =>
            {
                thread::sleep(BACKOFF);
                describer = connect()?;
            }
            Some(Err(code)) => return Err(code.to_string()),
            None => {}
        }
    }
    Err("its coordinator did not respond".to_owned())
}

/// A client that describes one group. Its owner must drop it once it [`Self::is_expired`].
pub(crate) struct GroupDescriber {
    /// Dropped before the client.
    request: Option<Request>,
    client: LookupConsumer,
    group: CString,
    created: MonotonicTimer,
}

struct Request {
    responses: *mut c::rd_kafka_queue_t,
    sent: Option<MonotonicTimer>,
}

// SAFETY: librdkafka's queues are thread-safe.
unsafe impl Send for Request {}

impl Drop for Request {
    fn drop(&mut self) {
        // SAFETY: the queue is owned, and its client still lives. Later responses are discarded.
        unsafe { c::rd_kafka_queue_destroy(self.responses) };
    }
}

impl GroupDescriber {
    pub(crate) fn new(client: LookupConsumer, group: &str) -> Self {
        Self {
            request: None,
            client,
            // The topology allows no NUL in a name.
            group: CString::new(group).unwrap_or_default(),
            created: MonotonicTimer::start(),
        }
    }

    pub(crate) fn is_expired(&self) -> bool {
        self.created.elapsed() >= MAX_AGE
    }

    /// Discards the responses to all earlier requests.
    pub(crate) fn cancel(&mut self) {
        self.request = None;
    }

    /// Sends a request unless one is pending, and waits up to `timeout` for the response.
    pub(crate) fn poll(
        &mut self,
        timeout: Duration,
    ) -> Option<Result<AssignedTopics, RDKafkaErrorCode>> {
        // Serves the client's logs. The worker's other clients report connection errors.
        let _ = self.client.0.poll(Duration::ZERO);
        let client = self.client.0.client().native_ptr();
        let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
        // SAFETY: the client outlives the queue, and copies the name and the options. The response
        // is read while its event lives.
        unsafe {
            let request = self.request.get_or_insert_with(|| Request {
                responses: c::rd_kafka_queue_new(client),
                sent: None,
            });
            if request.sent.is_none_or(|at| at.elapsed() >= RESEND_AFTER) {
                request.sent = Some(MonotonicTimer::start());
                let any = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY;
                let options = c::rd_kafka_AdminOptions_new(client, any);
                let _ = c::rd_kafka_AdminOptions_set_request_timeout(
                    options,
                    REQUEST_TIMEOUT_MILLIS,
                    ptr::null_mut(),
                    0,
                );
                let mut name = self.group.as_ptr();
                let queue = request.responses;
                c::rd_kafka_DescribeConsumerGroups(client, &raw mut name, 1, options, queue);
                c::rd_kafka_AdminOptions_destroy(options);
            }
            let event = c::rd_kafka_queue_poll(request.responses, millis);
            if event.is_null() {
                return None;
            }
            let topics = read(event);
            c::rd_kafka_event_destroy(event);
            self.cancel();
            Some(topics)
        }
    }
}

/// # Safety
///
/// The event must be the live result of describing one group.
unsafe fn read(event: *mut c::rd_kafka_event_t) -> Result<AssignedTopics, RDKafkaErrorCode> {
    let check = |code: RDKafkaErrorCode| {
        (code == RDKafkaErrorCode::NoError)
            .then_some(())
            .ok_or(code)
    };
    // SAFETY: by the caller; everything that is read belongs to the event.
    unsafe {
        check(code::of_event(event).known())?;
        let result = c::rd_kafka_event_DescribeConsumerGroups_result(event);
        let mut count = 0;
        let groups = c::rd_kafka_DescribeConsumerGroups_result_groups(result, &raw mut count);
        if count == 0 {
            return Err(RDKafkaErrorCode::GroupIdNotFound);
        }
        let group = *groups;
        check(code::of_error(c::rd_kafka_ConsumerGroupDescription_error(group)).known())?;
        if matches!(
            c::rd_kafka_ConsumerGroupDescription_state(group),
            State::RD_KAFKA_CONSUMER_GROUP_STATE_PREPARING_REBALANCE
                | State::RD_KAFKA_CONSUMER_GROUP_STATE_COMPLETING_REBALANCE
        ) {
            return Ok(AssignedTopics::Rebalancing);
        }
        let members = c::rd_kafka_ConsumerGroupDescription_member_count(group);
        if members == 0 {
            return Ok(AssignedTopics::NoMembers);
        }
        let mut topics = BTreeSet::new();
        for index in 0..members {
            let member = c::rd_kafka_ConsumerGroupDescription_member(group, index);
            let assignment = c::rd_kafka_MemberDescription_assignment(member);
            let Some(list) = c::rd_kafka_MemberAssignment_partitions(assignment).as_ref() else {
                continue;
            };
            for index in 0..usize::try_from(list.cnt).unwrap_or(0) {
                let topic = (*list.elems.add(index)).topic;
                if !topic.is_null() {
                    topics.insert(CStr::from_ptr(topic).to_string_lossy().into_owned());
                }
            }
        }
        Ok(AssignedTopics::Known(topics))
    }
}
