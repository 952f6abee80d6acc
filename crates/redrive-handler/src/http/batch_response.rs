//! Converts the response to a batch into one outcome for each record.
//!
//! A record succeeds or fails only by a result that names it exactly once. In every other case the
//! handler may have done its work, so the outcome is unknown.

use std::borrow::Cow;

use bytes::Bytes;
use hashbrown::HashMap;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Delivery;
use crate::http::outcome::{REDRIVE_REASON, ResponseReader};
use crate::http::outputs::{self, Members};
use crate::http::response_body::{FullResponse, ResponseBody};
use crate::passthrough::OutputMode;
use redrive_core::failure::outcome::{ENCODE_FAILED, Failure, NO_RESULT, Outcome};
use redrive_core::record::class::Class;
use redrive_core::record::envelope::Envelope;
use redrive_core::text::invisible::without_bom;
use redrive_topology::model::{HttpHandler, OutputHeaders, Pipeline};

#[derive(Deserialize)]
struct Results<'a> {
    #[serde(borrow)]
    results: Vec<&'a RawValue>,
}

/// Only the id has a type here, so that a mistake in another field affects one record.
#[derive(Deserialize)]
struct RecordResult<'a> {
    #[serde(borrow)]
    id: Cow<'a, str>,
    status: Option<&'a RawValue>,
    outputs: Option<&'a RawValue>,
    /// A likely misspelling, which would lose the output.
    output: Option<&'a RawValue>,
}

/// The results that name one record.
enum Named<'a> {
    Once(RecordResult<'a>, &'a RawValue),
    /// By one result that has a field twice.
    Ambiguously,
    Repeatedly,
}

impl<'a> Named<'a> {
    /// Reads one result, and the id that it names. `None` if it has no id.
    fn read(text: &'a RawValue) -> Option<(Cow<'a, str>, Self)> {
        // serde would also read the struct from a list.
        let object = Some(text.get()).filter(|text| text.starts_with('{'))?;
        if let Ok(result) = serde_json::from_str::<RecordResult<'_>>(object) {
            return Some((result.id.clone(), Self::Once(result, text)));
        }
        // Ignoring it would let another result with the same id decide.
        let members: Members<'_> = serde_json::from_str(object).ok()?;
        let id = serde_json::from_str(members.get("id")?.get()).ok()?;
        Some((Cow::Owned(id), Self::Ambiguously))
    }
}

/// The outcomes that a 200 with this body gives records with these ids. For the fuzz target.
pub fn read_batch_response(pipeline: &Pipeline, body: &[u8], ids: &[&str]) -> Vec<Outcome> {
    let code = pipeline.handler.http().and_then(|http| http.code.clone());
    let reader = ResponseReader::new(
        pipeline,
        code,
        OutputMode::Written,
        OutputHeaders::DescribeResponse,
        HttpHandler::MAX_RESPONSE_SIZE,
    );
    let batch_response = FullResponse {
        status: StatusCode::OK,
        headers: HeaderMap::new(),
        body: ResponseBody::Whole(Bytes::copy_from_slice(body)),
        bearer: None,
    };
    let ids: Vec<_> = ids.iter().copied().map(str::to_owned).collect();
    let deliveries = vec![Delivery::builder().build(); ids.len()];
    reader
        .batch_result(&batch_response, &ids, &deliveries)
        .unwrap_or_else(|failure| vec![Outcome::Failed(failure); ids.len()])
}

impl ResponseReader {
    /// `ids` has the event id of each delivery. Fails if the response refuses the whole batch.
    pub(super) fn batch_result(
        &self,
        batch_response: &FullResponse,
        ids: &[String],
        deliveries: &[Delivery],
    ) -> Result<Vec<Outcome>, Failure> {
        let status = batch_response.status;
        if !status.is_success() {
            return Err(self.failure(batch_response));
        }
        // Without results, the failure rules apply to the response itself.
        let for_all = |outcome| match self.failure_by_rule(batch_response) {
            Some(failure) => Err(failure),
            None => Ok(vec![outcome; ids.len()]),
        };
        if status == StatusCode::NO_CONTENT {
            return for_all(Outcome::done());
        }
        let results = match results(batch_response) {
            Ok(results) => results,
            Err(why) => return for_all(no_result(format!("{status} with {why}"))),
        };
        let mut by_id = HashMap::with_capacity(results.len());
        for (id, named) in results.iter().copied().filter_map(Named::read) {
            by_id
                .entry(id)
                .and_modify(|earlier| *earlier = Named::Repeatedly)
                .or_insert(named);
        }
        // Ids that differ in the record can be equal as text, if they are not UTF-8.
        let mut sent = HashMap::with_capacity(ids.len());
        for id in ids {
            *sent.entry(id.as_str()).or_insert(0) += 1;
        }
        let outcome = |(id, delivery): (&String, &Delivery)| match by_id.get(id.as_str()) {
            _ if sent.get(id.as_str()) != Some(&1) => {
                no_result("another record of the batch has the same `id`".to_owned())
            }
            Some(Named::Once(result, text)) => {
                self.outcome(batch_response, result, text, &delivery.envelope)
            }
            Some(Named::Ambiguously) => no_result("its result repeats a field".to_owned()),
            Some(Named::Repeatedly) => {
                no_result("the response has several results for its `id`".to_owned())
            }
            None => no_result(format!(
                "the response has no result with its `id` (results: {}, records: {})",
                results.len(),
                ids.len()
            )),
        };
        Ok(ids.iter().zip(deliveries).map(outcome).collect())
    }

    fn outcome(
        &self,
        batch_response: &FullResponse,
        result: &RecordResult<'_>,
        text: &RawValue,
        envelope: &Envelope,
    ) -> Outcome {
        let status = result.status.and_then(|status| status.get().parse().ok());
        let status = status.filter(|status| (200..600).contains(status));
        let Some(status) = status.and_then(|status| StatusCode::from_u16(status).ok()) else {
            return no_result(
                "the `status` of its result is not a number from 200 to 599".to_owned(),
            );
        };
        let response = || as_response(status, text, batch_response);
        if !status.is_success() {
            return Outcome::Failed(self.failure(&response()));
        }
        let by_rule = self
            .inspects_success()
            .then(|| self.failure_by_rule(&response()));
        match (by_rule.flatten(), result.outputs) {
            (Some(failure), _) => Outcome::Failed(failure),
            (None, Some(list)) => outputs::read(list.get(), envelope, self.output_format),
            (None, None) if result.output.is_some() => {
                let detail = "its result has `output`; the field is `outputs`, and takes a list";
                Outcome::failed(Class::Permanent, ENCODE_FAILED, detail)
            }
            (None, None) => Outcome::done(),
        }
    }
}

/// The error completes "200 OK with". It never quotes the body, which may contain record data.
fn results(batch_response: &FullResponse) -> Result<Vec<&RawValue>, String> {
    const EXPECTED: &str = "respond with `{\"results\": [...]}`, or with 204 if all succeeded";
    let body = match &batch_response.body {
        ResponseBody::Whole(body) => without_bom(body).trim_ascii(),
        ResponseBody::Longer(limit) => {
            return Err(format!(
                "a body of more than {limit} bytes: raise `max-response-size` or lower `batch.max-records`"
            ));
        }
        ResponseBody::Undecodable(why) => {
            return Err(format!("a body that cannot be decoded: {why}"));
        }
    };
    match serde_json::from_slice::<Results<'_>>(body) {
        Ok(parsed) if body.starts_with(b"{") => Ok(parsed.results),
        Err(_) if body.is_empty() => Err(format!("an empty body: {EXPECTED}")),
        Err(error) if !error.is_data() => Err(format!(
            "a body that is not JSON at line {}, column {}: {EXPECTED}",
            error.line(),
            error.column()
        )),
        Ok(_) | Err(_) => Err(format!("JSON that has no list of results: {EXPECTED}")),
    }
}

/// The response that a single call would have had, so that the same rules apply.
fn as_response(status: StatusCode, result: &RawValue, batch: &FullResponse) -> FullResponse {
    let fields: Value = serde_json::from_str(result.get()).unwrap_or_default();
    let mut headers = batch.headers.clone();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    for (header, names) in [
        (RETRY_AFTER, ["retry-after", "retry_after"].as_slice()),
        (REDRIVE_REASON, &["reason"]),
    ] {
        let text = match names.iter().find_map(|name| fields.get(name)) {
            Some(Value::String(text)) => Some(text.clone()),
            Some(other) => other.as_f64().map(|seconds| seconds.ceil().to_string()),
            None => None,
        };
        match text.and_then(|text| HeaderValue::try_from(text).ok()) {
            Some(value) => headers.insert(header, value),
            // The response's wait and reason are those of its failed records.
            None if status.is_success() => headers.remove(header),
            None => None,
        };
    }
    FullResponse {
        status,
        headers,
        body: ResponseBody::Whole(Bytes::copy_from_slice(result.get().as_bytes())),
        bearer: batch.bearer.clone(),
    }
}

fn no_result(detail: String) -> Outcome {
    Outcome::failed(Class::Unknown, NO_RESULT, detail)
}
