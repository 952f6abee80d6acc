//! An HTTP echo handler that takes the latency of each [planned](crate::planned) record, and
//! records how long each call really took.

use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use anyhow::{Result, ensure};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::routing::post;
use tokio::sync::Semaphore;

use crate::planned::{self, Plan};
use crate::process::{EMITTED, Measured, now};
use crate::server::Server;
use crate::stage::{Bench, Shape, Topic};

/// The most calls in flight of redrive and the bare loops, unless a benchmark says otherwise.
pub(crate) const CONCURRENCY: u32 = 64;

/// A handler for one run.
pub(crate) struct TimedEndpoint {
    server: Server,
    /// Has no permits. Closing it ends all delays.
    delays: Arc<Semaphore>,
    calls: mpsc::Receiver<Call>,
}

/// A completed call.
pub(crate) struct Call {
    pub(crate) number: u32,
    pub(crate) time: Range<Instant>,
}

impl TimedEndpoint {
    pub(crate) fn start(stage: &Bench) -> Result<Self> {
        let (completed, calls) = mpsc::channel();
        let delays = Arc::new(Semaphore::new(0));
        let delay = Arc::clone(&delays);
        let echo = post(async move |request: Request| {
            let start = now();
            let body = axum::body::to_bytes(request.into_body(), usize::MAX)
                .await
                .unwrap_or_default();
            let Ok((number, latency)) = planned::parse(&body) else {
                return (StatusCode::BAD_REQUEST, body);
            };
            let _ = tokio::time::timeout(latency, delay.acquire()).await;
            let _ = completed.send(Call {
                number,
                time: start..now(),
            });
            (StatusCode::OK, body)
        });
        Ok(Self {
            server: Server::start(stage, echo)?,
            delays,
            calls,
        })
    }

    /// A topology that calls this handler.
    pub(crate) fn shape(&self) -> Shape {
        Shape {
            url: Some(self.server.url.clone()),
            timeout: Some("60s"),
            ..Shape::default()
        }
    }

    /// Ends a run: drains it, stops the process, and checks the result.
    pub(crate) fn finish(
        self,
        stage: &Bench,
        mut process: Measured,
        plan: &Plan,
        output: &Topic<'_>,
    ) -> Result<Vec<Call>> {
        self.drain(&mut process, plan)?;
        process.end()?;
        self.check(stage, plan, output)
    }

    /// Responds without delay until all records are emitted.
    pub(crate) fn drain(&self, process: &mut Measured, plan: &Plan) -> Result<()> {
        self.delays.close();
        process.until(EMITTED, plan.count()).map(drop)
    }

    /// Checks the output and the number of calls.
    pub(crate) fn check(self, stage: &Bench, plan: &Plan, output: &Topic<'_>) -> Result<Vec<Call>> {
        plan.check(stage, output)?;
        let calls: Vec<_> = self.calls.try_iter().collect();
        ensure!(
            calls.len() == plan.records.len(),
            "the handler had {} calls for {} records",
            calls.len(),
            plan.count()
        );
        Ok(calls)
    }
}
