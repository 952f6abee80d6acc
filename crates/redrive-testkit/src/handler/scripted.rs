//! A handler whose calls can take effect without a successful response.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::header::LOCATION;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use redrive_ledger::{Start, Write};
use serde_json::{Value, json};

use super::{Shared, batch_event, is_batch, lock, now, start};

/// The time from an effect to its response. It lets kills fall between the two.
const RESPONSE_DELAY: Duration = Duration::from_millis(10);

/// The effect and the response for one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    Succeed,
    /// Takes effect, and responds with 202. The second poll of that job gets the output.
    Accept,
    /// Has no effect, and responds with 500.
    Fail,
    /// Has no effect, and responds with this status.
    Refuse(StatusCode),
    /// Takes effect. A single call gets a 504, and a record in a batch gets no result.
    LoseResponse,
    /// Takes effect, and never responds.
    Hang,
}

struct Record {
    start: Start,
    idempotency_key: String,
    value: Vec<u8>,
}

pub(super) fn router(script: impl FnMut(&[u8]) -> Behaviour + Send + 'static) -> Router<Shared> {
    let script = Arc::new(Mutex::new(script));
    let handle = async move |State(shared): State<Shared>, headers: HeaderMap, body: Bytes| {
        let Some(records) = records(&headers, &body) else {
            return (StatusCode::BAD_REQUEST, "malformed request").into_response();
        };
        let mut behaviours = Vec::new();
        for record in &records {
            let behaviour = lock(&script)(&record.value);
            lock(&shared.writes).push(Write {
                event_id: record.start.event_id.clone(),
                idempotency_key: record.idempotency_key.clone(),
                attempt: record.start.attempt,
                took_effect: !matches!(behaviour, Behaviour::Fail | Behaviour::Refuse(_)),
            });
            lock(&shared.log).push(record.start.clone());
            behaviours.push(behaviour);
        }
        if behaviours.contains(&Behaviour::Hang) {
            return std::future::pending().await;
        }
        tokio::time::sleep(RESPONSE_DELAY).await;
        let mut statuses = behaviours.into_iter().map(status);
        if is_batch(&headers) {
            return (StatusCode::OK, results(&records, statuses)).into_response();
        }
        // Without a content type, the output has the same headers as the source record.
        let status = statuses.next().flatten();
        if status == Some(StatusCode::ACCEPTED) {
            let location = format!("/jobs/{}", BASE64_URL_SAFE_NO_PAD.encode(&body));
            return (StatusCode::ACCEPTED, [(LOCATION, location)]).into_response();
        }
        (
            status.unwrap_or(StatusCode::GATEWAY_TIMEOUT),
            Body::from(body),
        )
            .into_response()
    };
    let polled = Arc::new(Mutex::new(BTreeSet::new()));
    let poll = async move |Path(job): Path<String>| match BASE64_URL_SAFE_NO_PAD.decode(&job) {
        Ok(_) if lock(&polled).insert(job.clone()) => (StatusCode::ACCEPTED, Body::empty()),
        Ok(value) => (StatusCode::OK, Body::from(value)),
        Err(_) => (StatusCode::NOT_FOUND, Body::empty()),
    };
    Router::new()
        .route("/jobs/{job}", get(poll))
        .fallback(handle)
}

fn records(headers: &HeaderMap, body: &[u8]) -> Option<Vec<Record>> {
    if !is_batch(headers) {
        return Some(vec![Record {
            start: start(headers, now())?,
            idempotency_key: headers.get("idempotency-key")?.to_str().ok()?.to_owned(),
            value: body.to_vec(),
        }]);
    }
    let events: Vec<Value> = serde_json::from_slice(body).ok()?;
    let record = |event: &Value| {
        let (start, value) = batch_event(event, now())?;
        let idempotency_key = event.get("idempotencykey")?.as_str()?.to_owned();
        Some(Record {
            start,
            idempotency_key,
            value,
        })
    };
    events.iter().map(record).collect()
}

const fn status(behaviour: Behaviour) -> Option<StatusCode> {
    match behaviour {
        Behaviour::Succeed => Some(StatusCode::OK),
        Behaviour::Accept => Some(StatusCode::ACCEPTED),
        Behaviour::Fail => Some(StatusCode::INTERNAL_SERVER_ERROR),
        Behaviour::Refuse(status) => Some(status),
        Behaviour::LoseResponse | Behaviour::Hang => None,
    }
}

fn results(records: &[Record], statuses: impl Iterator<Item = Option<StatusCode>>) -> Body {
    let results = records.iter().zip(statuses).filter_map(|(record, status)| {
        let outputs = json!([{ "value_base64": BASE64_STANDARD.encode(&record.value) }]);
        Some(json!({ "id": record.start.event_id, "status": status?.as_u16(), "outputs": outputs }))
    });
    json!({ "results": results.collect::<Value>() })
        .to_string()
        .into()
}
