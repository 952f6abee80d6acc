//! Creates topics and partitions.
//!
//! rdkafka 0.40 returns only the error code of a topic. The broker's message is the only part that
//! names a refused setting.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int};
use std::time::Duration;
use std::{fmt, ptr};

use rdkafka::bindings as c;
use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use super::code;

/// A broker's error for one resource of an admin request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: RDKafkaErrorCode,
    /// The broker's message. May be empty.
    pub(crate) message: String,
}

impl Refusal {
    /// # Safety
    ///
    /// `message` must be null or a live C string.
    pub(super) unsafe fn new(code: RDKafkaErrorCode, message: *const c_char) -> Self {
        // SAFETY: by the caller.
        let message = (!message.is_null()).then(|| unsafe { CStr::from_ptr(message) });
        let message = message.map(CStr::to_string_lossy).unwrap_or_default();
        Self {
            code,
            // A policy may write several lines.
            message: message.split_whitespace().collect::<Vec<_>>().join(" "),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = self.code.to_string();
        if code.contains(&self.message) {
            f.write_str(&code)
        } else {
            write!(f, "{} ({:?})", self.message, self.code)
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum CreateRequest<'a> {
    Topic {
        partitions: usize,
        /// `None` uses the broker's default.
        replication: Option<u16>,
        config: &'a BTreeMap<String, String>,
    },
    /// Adds partitions up to this total.
    Partitions(usize),
}

/// Whether the brokers only validate a request, without applying it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValidateOnly {
    Yes,
    No,
}

/// Sends a request and waits for the response. The outer error means that no broker responded.
pub(crate) fn request<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    request: CreateRequest<'_>,
    trial: ValidateOnly,
    within: Duration,
) -> KafkaResult<Result<(), Refusal>> {
    let topic = CString::new(topic)?;
    let mut settings = Vec::new();
    if let CreateRequest::Topic { config, .. } = request {
        for (name, value) in config {
            settings.push((CString::new(name.as_str())?, CString::new(value.as_str())?));
        }
    }
    let client = client.native_ptr();
    let millis = c_int::try_from(within.as_millis()).unwrap_or(c_int::MAX);
    let mut problem: [c_char; 256] = [0; 256];
    let problem_size = problem.len();
    let problem = problem.as_mut_ptr();
    // SAFETY: the client is borrowed and copies the strings and the requests. Every object that is
    // created here is destroyed here, once, after its last use. `problem` stays terminated.
    unsafe {
        let queue = c::rd_kafka_queue_new(client);
        let options =
            c::rd_kafka_AdminOptions_new(client, c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY);
        // A timeout that is out of range leaves the client's default.
        let _ = c::rd_kafka_AdminOptions_set_request_timeout(options, millis, ptr::null_mut(), 0);
        let _ = c::rd_kafka_AdminOptions_set_operation_timeout(options, millis, ptr::null_mut(), 0);
        let validate_only = c_int::from(trial == ValidateOnly::Yes);
        let _ =
            c::rd_kafka_AdminOptions_set_validate_only(options, validate_only, ptr::null_mut(), 0);
        let is_sent = match request {
            CreateRequest::Topic {
                partitions,
                replication,
                ..
            } => {
                let mut new = c::rd_kafka_NewTopic_new(
                    topic.as_ptr(),
                    c_int::try_from(partitions).unwrap_or(c_int::MAX),
                    replication.map_or(-1, c_int::from),
                    problem,
                    problem_size,
                );
                if !new.is_null() {
                    for (name, value) in &settings {
                        // Fails only for a null name.
                        let _ = c::rd_kafka_NewTopic_set_config(new, name.as_ptr(), value.as_ptr());
                    }
                    c::rd_kafka_CreateTopics(client, &raw mut new, 1, options, queue);
                    c::rd_kafka_NewTopic_destroy(new);
                }
                !new.is_null()
            }
            CreateRequest::Partitions(total) => {
                let mut new =
                    c::rd_kafka_NewPartitions_new(topic.as_ptr(), total, problem, problem_size);
                if !new.is_null() {
                    c::rd_kafka_CreatePartitions(client, &raw mut new, 1, options, queue);
                    c::rd_kafka_NewPartitions_destroy(new);
                }
                !new.is_null()
            }
        };
        let result = if is_sent {
            let event = c::rd_kafka_queue_poll(queue, millis.saturating_add(500));
            let result = response(event);
            c::rd_kafka_event_destroy(event);
            result
        } else {
            let code = RDKafkaErrorCode::InvalidArgument;
            Ok(Err(Refusal::new(code, problem)))
        };
        c::rd_kafka_AdminOptions_destroy(options);
        c::rd_kafka_queue_destroy(queue);
        result.map_err(KafkaError::AdminOp)
    }
}

/// # Safety
///
/// The event must be null, or the live result of a [`CreateRequest`].
unsafe fn response(
    event: *mut c::rd_kafka_event_t,
) -> Result<Result<(), Refusal>, RDKafkaErrorCode> {
    // SAFETY: by the caller; everything that is read belongs to the event.
    unsafe {
        super::response::check_event(event)?;
        let created = c::rd_kafka_event_CreateTopics_result(event);
        let mut count = 0;
        let topics = if created.is_null() {
            let grown = c::rd_kafka_event_CreatePartitions_result(event);
            c::rd_kafka_CreatePartitions_result_topics(grown, &raw mut count)
        } else {
            c::rd_kafka_CreateTopics_result_topics(created, &raw mut count)
        };
        if count == 0 {
            return Err(RDKafkaErrorCode::BadMessage);
        }
        let error = code::of_topic(*topics).known();
        if error == RDKafkaErrorCode::NoError {
            return Ok(Ok(()));
        }
        let message = c::rd_kafka_topic_result_error_string(*topics);
        Ok(Err(Refusal::new(error, message)))
    }
}
