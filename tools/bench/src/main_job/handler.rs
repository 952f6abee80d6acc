//! The HTTP handler of one run. It tells attempts apart by itself, so it treats all programs alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::Result;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::routing::post;

use super::case::Case;
use crate::planned::{self, lognormal};
use crate::server::Server;
use crate::stage::Bench;

pub(super) struct Handler {
    pub(super) server: Server,
    case: Case,
    /// The calls for each record.
    calls: Arc<[AtomicU8]>,
}

impl Handler {
    pub(super) fn start(stage: &Bench, case: Case, records: u32) -> Result<Self> {
        let calls = Arc::from_iter((0..records).map(|_| AtomicU8::new(0)));
        let counted = Arc::clone(&calls);
        let echo = post(async move |value: Bytes| {
            let Some((number, is_first)) = count(&counted, &value) else {
                return (StatusCode::BAD_REQUEST, value);
            };
            // Even a sleep of zero would wait for the timer's next millisecond.
            if !case.latency.is_zero() {
                tokio::time::sleep(lognormal(case.latency, number)).await;
            }
            if is_first && case.fails(number) {
                return (StatusCode::INTERNAL_SERVER_ERROR, value);
            }
            (StatusCode::OK, value)
        });
        Ok(Self {
            server: Server::start(stage, echo)?,
            case,
            calls,
        })
    }

    /// The calls for records that had already succeeded.
    pub(super) fn repeated_calls(&self) -> u32 {
        let repeats = self.calls.iter().zip(0..).map(|(calls, number)| {
            let needed = 1 + u8::from(self.case.fails(number));
            u32::from(calls.load(Ordering::Relaxed).saturating_sub(needed))
        });
        repeats.sum()
    }
}

/// Returns the number of the record, and whether this is its first call.
fn count(calls: &[AtomicU8], value: &[u8]) -> Option<(u32, bool)> {
    let (number, _) = planned::parse(value).ok()?;
    let calls = calls.get(usize::try_from(number).ok()?)?;
    Some((number, calls.fetch_add(1, Ordering::Relaxed) == 0))
}
