//! Keeps a record waiting whose response names a job, in a topology that does not mention jobs.
//!
//! The response may be a result or a receipt, and only `accepted` says which. The engine offers a
//! waiting record again and again, so this module remembers which ones were sent.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use hyper::StatusCode;
use hyper::header::LOCATION;

use crate::http::echo::{Sent, strings_in};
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
        request: impl FnOnce() -> Sent,
    ) -> Result<(), Failure> {
        if !names_job(response, request) {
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

/// Whether the response has an address that is no echo of the request.
fn names_job(response: &FullResponse, request: impl FnOnce() -> Sent) -> bool {
    let is_accepted = response.status == StatusCode::ACCEPTED;
    let sent = LazyCell::new(request);
    let in_headers = response.headers.iter().any(|(name, value)| {
        let ends_with = |end: &&str| name.as_str().ends_with(end);
        let is_address = JOB_HEADERS.contains(&name.as_str())
            || is_accepted && ["location", "url", "uri"].iter().any(ends_with);
        if !is_address {
            return false;
        }
        let address = String::from_utf8_lossy(value.as_bytes());
        // A service may ask for polls of the resource that the request has changed.
        name == LOCATION && sent.is_target(&address) || !sent.contains(&address)
    });
    if in_headers || !is_accepted {
        return in_headers;
    }
    // Services agree on no name for the field.
    let is_url = |text: &str| {
        ["/", "http://", "https://"]
            .iter()
            .any(|start| text.starts_with(start))
    };
    let body = serde_json::from_slice(without_bom(response.bytes())).unwrap_or_default();
    strings_in(body).any(|text| is_url(&text) && !sent.contains(&text))
}
