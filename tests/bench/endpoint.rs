//! An HTTP echo handler on loopback.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};

use anyhow::{Context, Result, ensure};
use axum::extract::Request;
use axum::routing::post;
use tokio::net::TcpListener;

use crate::process::wall;
use crate::stage::Bench;

/// A running handler. It stops with the stage's runtime.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    /// For each call with a due time, the milliseconds by which it arrived late.
    pub(crate) lateness: mpsc::Receiver<f64>,
    calls: Arc<AtomicU32>,
}

impl Endpoint {
    pub(crate) fn start(stage: &Bench) -> Result<Self> {
        let listener = stage
            .runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .context("listening")?;
        let url = format!("http://{}/", listener.local_addr()?);
        let ((late, lateness), calls) = (mpsc::channel(), Arc::new(AtomicU32::new(0)));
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
        stage
            .runtime
            .spawn(axum::serve(listener, echo).into_future());
        Ok(Self {
            url,
            lateness,
            calls,
        })
    }

    /// Checks that there were `wanted` calls since the last check.
    pub(crate) fn had(&self, wanted: u32) -> Result<()> {
        let calls = self.calls.swap(0, Ordering::Relaxed);
        ensure!(
            calls == wanted,
            "the handler had `{calls}` calls for `{wanted}` records"
        );
        Ok(())
    }
}
