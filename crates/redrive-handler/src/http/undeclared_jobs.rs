//! Keeps a record waiting whose response names a job, in a topology that does not mention jobs.
//!
//! The response may be a result or a receipt, and only `accepted` says which. The engine offers a
//! waiting record again and again, so this module remembers which ones were sent.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use hyper::StatusCode;
use hyper::header::HeaderName;
use serde_json::Value;

use crate::http::response_body::FullResponse;
use redrive_core::failure::outcome::Failure;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::position::Origin;
use redrive_core::text::invisible::without_bom;

/// Each waiting record is sent once more after the topology is corrected, so no further jobs are
/// started once this many wait. It is the default of `accepted.max-open`.
const MAX_WAITING: usize = 100;

/// Azure names a job in one of these headers, also in a 200 or a 201.
const JOB_HEADERS: [&str; 2] = ["operation-location", "azure-asyncoperation"];

/// The records of one worker that wait.
#[derive(Debug, Default)]
pub(super) struct UndeclaredJobs(Mutex<HashSet<Origin>>);

impl UndeclaredJobs {
    /// Fails if the record must not be sent.
    pub(super) fn check_request(&self, record: &Origin) -> Result<(), Failure> {
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.len() >= MAX_WAITING || waiting.contains(record) {
            return Err(why().before_call());
        }
        Ok(())
    }

    /// Fails if this 2xx response names a job.
    pub(super) fn check_response(
        &self,
        record: &Origin,
        response: &FullResponse,
    ) -> Result<(), Failure> {
        if !names_job(response) {
            return Ok(());
        }
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.insert(record.clone());
        Err(why().after_call())
    }
}

fn why() -> Unsettled {
    Unsettled::new(
        "the handler's response names a job, as a 202 with a `Location` does, and that job can still fail",
        "to poll it, add `accepted` with a `succeeded` rule to `handler.http`; if the response is the result, write `accepted = \"off\"`",
    )
}

fn names_job(response: &FullResponse) -> bool {
    let mut names = response.headers.keys().map(HeaderName::as_str);
    if response.status != StatusCode::ACCEPTED {
        return names.any(|name| JOB_HEADERS.contains(&name));
    }
    let is_address = |name: &str| {
        ["location", "url", "uri"]
            .iter()
            .any(|end| name.ends_with(end))
    };
    names.any(|name| JOB_HEADERS.contains(&name) || is_address(name))
        || serde_json::from_slice(without_bom(response.bytes())).is_ok_and(|body| has_url(&body))
}

/// Whether there is a URL or an absolute path at any depth. Services agree on no name for the field.
fn has_url(json: &Value) -> bool {
    match json {
        Value::String(text) => ["/", "http://", "https://"]
            .iter()
            .any(|start| text.starts_with(start)),
        Value::Array(items) => items.iter().any(has_url),
        Value::Object(fields) => fields.values().any(has_url),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
