//! Reads and changes the configuration of a topic, broker or group.
//!
//! rdkafka 0.40 drops the error of each resource, so a denied `DescribeConfigs` looks like an empty
//! configuration. It also lacks `IncrementalAlterConfigs`, and `AlterConfigs` resets every setting
//! that the request does not name.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_char, c_int};
use std::time::Duration;
use std::{ptr, slice};

use rdkafka::bindings as c;
use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use super::code;
use super::create::Refusal;
use super::response::{check_event, results};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Broker(i32),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ConfigRequest<'a> {
    Describe,
    /// Changes one setting, or with `validate_only` checks that it can be changed.
    Set {
        name: &'a str,
        value: &'a str,
        validate_only: bool,
    },
}

/// The settings of a resource, or the broker's error for it. The response to [`ConfigRequest::Set`] has
/// no settings.
pub(crate) type ConfigResponse = Result<BTreeMap<String, String>, Refusal>;

/// Sends a request and waits for the response. The outer error means that no broker responded.
pub(crate) fn request<C: ClientContext>(
    client: &Client<C>,
    resource: Resource<'_>,
    request: ConfigRequest<'_>,
    within: Duration,
) -> KafkaResult<ConfigResponse> {
    let response = request_all(client, &[resource], request, within)?.pop();
    response.ok_or(KafkaError::AdminOp(RDKafkaErrorCode::BadMessage))
}

fn kind_and_name(resource: Resource<'_>) -> KafkaResult<(c::rd_kafka_ResourceType_t, CString)> {
    Ok(match resource {
        Resource::Topic(name) => (
            c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC,
            CString::new(name)?,
        ),
        Resource::Group(name) => (
            c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_GROUP,
            CString::new(name)?,
        ),
        Resource::Broker(id) => (
            c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_BROKER,
            CString::new(id.to_string())?,
        ),
    })
}

/// Like [`request`], for one or more distinct resources. The responses are in the same order.
pub(crate) fn request_all<C: ClientContext>(
    client: &Client<C>,
    resources: &[Resource<'_>],
    request: ConfigRequest<'_>,
    within: Duration,
) -> KafkaResult<Vec<ConfigResponse>> {
    let names = resources.iter().copied().map(kind_and_name);
    let names = names.collect::<KafkaResult<Vec<_>>>()?;
    let change = match request {
        ConfigRequest::Describe => None,
        ConfigRequest::Set {
            name,
            value,
            validate_only,
        } => Some((
            CString::new(name)?,
            CString::new(value)?,
            c_int::from(validate_only),
        )),
    };
    let client = client.native_ptr();
    let millis = c_int::try_from(within.as_millis()).unwrap_or(c_int::MAX);
    // SAFETY: the client is borrowed and copies the strings. Every object that is created here is
    // destroyed here, once, after its last use. The response is read while its event lives.
    unsafe {
        let mut resources: Vec<_> = names
            .iter()
            .map(|(kind, name)| c::rd_kafka_ConfigResource_new(*kind, name.as_ptr()))
            .filter(|resource| !resource.is_null())
            .collect();
        let count = resources.len();
        if count == 0 || count < names.len() {
            c::rd_kafka_ConfigResource_destroy_array(resources.as_mut_ptr(), count);
            return Err(KafkaError::AdminOp(RDKafkaErrorCode::InvalidArgument));
        }
        let queue = c::rd_kafka_queue_new(client);
        let options =
            c::rd_kafka_AdminOptions_new(client, c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY);
        // A timeout that is out of range leaves the client's default.
        let _ = c::rd_kafka_AdminOptions_set_request_timeout(options, millis, ptr::null_mut(), 0);
        if let Some((name, value, validate_only)) = &change {
            let set = c::rd_kafka_AlterConfigOpType_t::RD_KAFKA_ALTER_CONFIG_OP_TYPE_SET;
            for &resource in &resources {
                // Fails only for a null name or value, and then the broker rejects the request.
                let error = c::rd_kafka_ConfigResource_add_incremental_config(
                    resource,
                    name.as_ptr(),
                    set,
                    value.as_ptr(),
                );
                c::rd_kafka_error_destroy(error);
            }
            let _ = c::rd_kafka_AdminOptions_set_validate_only(
                options,
                *validate_only,
                ptr::null_mut(),
                0,
            );
            c::rd_kafka_IncrementalAlterConfigs(
                client,
                resources.as_mut_ptr(),
                count,
                options,
                queue,
            );
        } else {
            c::rd_kafka_DescribeConfigs(client, resources.as_mut_ptr(), count, options, queue);
        }
        let event = c::rd_kafka_queue_poll(queue, millis.saturating_add(500));
        let responses = responses(event, count);
        c::rd_kafka_event_destroy(event);
        c::rd_kafka_AdminOptions_destroy(options);
        c::rd_kafka_queue_destroy(queue);
        c::rd_kafka_ConfigResource_destroy_array(resources.as_mut_ptr(), count);
        responses.map_err(KafkaError::AdminOp)
    }
}

/// # Safety
///
/// The event must be null, or the live result of a [`ConfigRequest`].
unsafe fn responses(
    event: *mut c::rd_kafka_event_t,
    requested: usize,
) -> Result<Vec<ConfigResponse>, RDKafkaErrorCode> {
    // SAFETY: by the caller; everything that is read belongs to the event.
    unsafe {
        check_event(event)?;
        let described = c::rd_kafka_event_DescribeConfigs_result(event);
        let mut count = 0;
        let resources = if described.is_null() {
            let altered = c::rd_kafka_event_IncrementalAlterConfigs_result(event);
            c::rd_kafka_IncrementalAlterConfigs_result_resources(altered, &raw mut count)
        } else {
            c::rd_kafka_DescribeConfigs_result_resources(described, &raw mut count)
        };
        let resources = results(resources, count, requested)?.iter();
        Ok(resources.map(|resource| response(*resource)).collect())
    }
}

/// # Safety
///
/// The resource must belong to a live event.
unsafe fn response(resource: *const c::rd_kafka_ConfigResource_t) -> ConfigResponse {
    // SAFETY: by the caller; everything that is read belongs to the resource.
    unsafe {
        let error = code::of_resource(resource).known();
        if error != RDKafkaErrorCode::NoError {
            let message = c::rd_kafka_ConfigResource_error_string(resource);
            return Err(Refusal::new(error, message));
        }
        let mut count = 0;
        let entries = c::rd_kafka_ConfigResource_configs(resource, &raw mut count);
        let entries = if entries.is_null() {
            &[]
        } else {
            slice::from_raw_parts(entries, count)
        };
        let text = |text: *const c_char| {
            (!text.is_null()).then(|| CStr::from_ptr(text).to_string_lossy().into_owned())
        };
        let setting = |entry: &*const _| {
            text(c::rd_kafka_ConfigEntry_name(*entry))
                .zip(text(c::rd_kafka_ConfigEntry_value(*entry)))
        };
        Ok(entries.iter().filter_map(setting).collect())
    }
}
