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
use super::response::{check_event, results};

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

/// One or more distinct topics.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CreateRequest<'a> {
    Topics(&'a [NewTopic<'a>]),
    /// Adds partitions to each topic, up to its total.
    Partitions(&'a [(&'a str, usize)]),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct NewTopic<'a> {
    pub(crate) name: &'a str,
    pub(crate) partitions: usize,
    /// `None` uses the broker's default.
    pub(crate) replication: Option<u16>,
    pub(crate) config: &'a BTreeMap<String, String>,
}

/// Whether the brokers only validate a request, without applying it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValidateOnly {
    Yes,
    No,
}

/// Sends a request, and returns the response for each topic in order. The outer error means that no
/// broker responded. If the client rejects the numbers of one topic, all get that refusal.
pub(crate) fn request<C: ClientContext>(
    client: &Client<C>,
    request: CreateRequest<'_>,
    trial: ValidateOnly,
    within: Duration,
) -> KafkaResult<Vec<Result<(), Refusal>>> {
    let mut names = Vec::new();
    let mut configs = Vec::new();
    match request {
        CreateRequest::Topics(topics) => {
            for topic in topics {
                names.push(CString::new(topic.name)?);
                let mut settings = Vec::new();
                for (name, value) in topic.config {
                    settings.push((CString::new(name.as_str())?, CString::new(value.as_str())?));
                }
                configs.push(settings);
            }
        }
        CreateRequest::Partitions(totals) => {
            for (name, _) in totals {
                names.push(CString::new(*name)?);
            }
        }
    }
    let count = names.len();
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
            CreateRequest::Topics(topics) => {
                let mut all = Vec::new();
                for ((topic, name), settings) in topics.iter().zip(&names).zip(&configs) {
                    let new = c::rd_kafka_NewTopic_new(
                        name.as_ptr(),
                        c_int::try_from(topic.partitions).unwrap_or(c_int::MAX),
                        topic.replication.map_or(-1, c_int::from),
                        problem,
                        problem_size,
                    );
                    if new.is_null() {
                        break;
                    }
                    for (name, value) in settings {
                        // Fails only for a null name.
                        let _ = c::rd_kafka_NewTopic_set_config(new, name.as_ptr(), value.as_ptr());
                    }
                    all.push(new);
                }
                if all.len() == count {
                    c::rd_kafka_CreateTopics(client, all.as_mut_ptr(), count, options, queue);
                }
                c::rd_kafka_NewTopic_destroy_array(all.as_mut_ptr(), all.len());
                all.len() == count
            }
            CreateRequest::Partitions(totals) => {
                let new = |(name, &(_, total)): (&CString, &(&str, usize))| {
                    c::rd_kafka_NewPartitions_new(name.as_ptr(), total, problem, problem_size)
                };
                let mut all = Vec::from_iter(names.iter().zip(totals).map(new));
                all.retain(|new| !new.is_null());
                if all.len() == count {
                    c::rd_kafka_CreatePartitions(client, all.as_mut_ptr(), count, options, queue);
                }
                c::rd_kafka_NewPartitions_destroy_array(all.as_mut_ptr(), all.len());
                all.len() == count
            }
        };
        let result = if is_sent {
            let event = c::rd_kafka_queue_poll(queue, millis.saturating_add(500));
            let result = responses(event, count);
            c::rd_kafka_event_destroy(event);
            result
        } else {
            let code = RDKafkaErrorCode::InvalidArgument;
            Ok(vec![Err(Refusal::new(code, problem)); count])
        };
        c::rd_kafka_AdminOptions_destroy(options);
        c::rd_kafka_queue_destroy(queue);
        result.map_err(KafkaError::AdminOp)
    }
}

/// # Safety
///
/// The event must be null, or the live result of a [`CreateRequest`].
unsafe fn responses(
    event: *mut c::rd_kafka_event_t,
    requested: usize,
) -> Result<Vec<Result<(), Refusal>>, RDKafkaErrorCode> {
    // SAFETY: by the caller; everything that is read belongs to the event.
    unsafe {
        check_event(event)?;
        let created = c::rd_kafka_event_CreateTopics_result(event);
        let mut count = 0;
        let topics = if created.is_null() {
            let grown = c::rd_kafka_event_CreatePartitions_result(event);
            c::rd_kafka_CreatePartitions_result_topics(grown, &raw mut count)
        } else {
            c::rd_kafka_CreateTopics_result_topics(created, &raw mut count)
        };
        let response = |topic: &*const _| {
            let error = code::of_topic(*topic).known();
            if error == RDKafkaErrorCode::NoError {
                return Ok(());
            }
            let message = c::rd_kafka_topic_result_error_string(*topic);
            Err(Refusal::new(error, message))
        };
        let topics = results(topics, count, requested)?;
        Ok(topics.iter().map(response).collect())
    }
}
