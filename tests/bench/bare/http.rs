//! The HTTP baseline: calls with redrive's headers and concurrency, without Kafka.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::{Client, Url};
use tokio::task::JoinSet;

use super::EMITTED;
use crate::load::{self, VALUE};

// The defaults of `handler.http`.
const CONCURRENCY: u16 = 64;
const TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::main]
pub(super) async fn run(url: &str, source: &str, records: u32) -> Result<()> {
    // reqwest needs a crypto provider even for plain HTTP.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let client = Client::builder().no_proxy().timeout(TIMEOUT).build()?;
    let mut callers = JoinSet::new();
    for first in 0..CONCURRENCY {
        let numbers = (first.into()..records).step_by(CONCURRENCY.into());
        callers.spawn(call(
            client.clone(),
            Url::parse(url)?,
            source.to_owned(),
            numbers,
        ));
    }
    callers
        .join_all()
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    std::future::pending().await
}

async fn call(
    client: Client,
    url: Url,
    source: String,
    numbers: impl Iterator<Item = u32>,
) -> Result<()> {
    let pipeline = format!("/{source}/work");
    for number in numbers {
        let id = format!("{source}/0/{number}");
        let request = client
            .post(url.clone())
            .header("ce-specversion", "1.0")
            .header("ce-source", &pipeline)
            .header("ce-type", &source)
            .header("idempotency-key", &id)
            .header("ce-id", id)
            .header("ce-time", "2024-05-01T00:00:00.000Z")
            .header("redrive-key", BASE64_STANDARD.encode(load::key(number)))
            .header("redrive-attempt", 1)
            .header("redrive-execution", 1);
        let answer = request
            .body(VALUE)
            .send()
            .await?
            .error_for_status()?
            .bytes()
            .await?;
        ensure!(answer == VALUE, "call `{number}` has another answer");
        EMITTED.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}
