//! Keeps a record waiting whose response names a job, in a topology that does not mention jobs.
//!
//! The response may be a result or a receipt, and only `accepted` says which. The engine offers a
//! waiting record again and again, so this module remembers which ones were sent.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use hyper::StatusCode;
use hyper::header::HeaderName;

use crate::http::outputs::Members;
use crate::http::response_body::FullResponse;
use redrive_core::failure::outcome::Failure;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::position::Origin;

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
    names.any(|name| JOB_HEADERS.contains(&name) || name.split('-').next_back() == Some("location"))
        || has_status_url(response.bytes())
}

/// Whether a JSON object has a URL in a field like `status_url` or `statusQueryGetUri`.
fn has_status_url(body: &[u8]) -> bool {
    let fields: Members<'_> = serde_json::from_slice(body).unwrap_or_default();
    fields.iter().any(|(name, value)| {
        let name = name.to_ascii_lowercase();
        let is_url = |start: &&str| value.get().starts_with(*start);
        (name.contains("status") || name.contains("poll")) && ["\"/", "\"http"].iter().any(is_url)
    })
}
