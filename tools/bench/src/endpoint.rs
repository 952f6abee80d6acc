//! An HTTP echo handler on loopback.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::routing::post;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::net::TcpListener;

use crate::process::wall;
use crate::stage::Bench;

/// A running handler. It stops with the stage's runtime.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    /// Returns the value of each record of a batch as its output.
    pub(crate) batch_url: String,
    /// For each call with a due time, the milliseconds by which it arrived late.
    pub(crate) lateness: mpsc::Receiver<f64>,
    calls: Arc<AtomicU32>,
}

#[derive(Deserialize)]
struct Event<'a> {
    id: &'a str,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(default)]
    data_base64: &'a str,
}

impl Endpoint {
    pub(crate) fn start(stage: &Bench) -> Result<Self> {
        let listener = stage
            .runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .context("listening")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let (late, lateness) = mpsc::channel();
        let calls = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&calls);
        let echo = post(async move |call: Request| {
            counted.fetch_add(1, Ordering::Relaxed);
            if let Some(due) = call
                .headers()
                .get("redrive-due")
                .and_then(|due| due.to_str().ok()?.parse::<f64>().ok())
            {
                let _ = late.send(wall().as_secs_f64() * 1e3 - due);
            }
            axum::body::to_bytes(call.into_body(), usize::MAX)
                .await
                .unwrap_or_default()
        });
        let counted = Arc::clone(&calls);
        let batches = post(async move |body: Bytes| {
            let events: Vec<Event<'_>> = serde_json::from_slice(&body).unwrap_or_default();
            let mut results = Vec::with_capacity(events.len());
            for Event {
                id,
                data,
                data_base64,
            } in events
            {
                counted.fetch_add(1, Ordering::Relaxed);
                results.push(match data {
                    Some(json) => {
                        format!(r#"{{"id":"{id}","status":200,"outputs":[{{"value":{json}}}]}}"#)
                    }
                    None => format!(
                        r#"{{"id":"{id}","status":200,"outputs":[{{"value_base64":"{data_base64}"}}]}}"#
                    ),
                });
            }
            format!(r#"{{"results":[{}]}}"#, results.join(","))
        });
        let router = Router::new().route("/", echo).route("/batch", batches);
        stage
            .runtime
            .spawn(axum::serve(listener, router).into_future());
        Ok(Self {
            batch_url: format!("{url}batch"),
            url,
            lateness,
            calls,
        })
    }

    /// Checks that there were calls for `wanted` records since the last check.
    pub(crate) fn had(&self, wanted: u32) -> Result<()> {
        let calls = self.calls.swap(0, Ordering::Relaxed);
        ensure!(
            calls == wanted,
            "the handler had `{calls}` calls for `{wanted}` records"
        );
        Ok(())
    }
}
