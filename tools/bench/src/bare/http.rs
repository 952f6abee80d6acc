//! The HTTP baseline: calls with redrive's headers and concurrency, without Kafka.

use std::iter::StepBy;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use reqwest::{Client, Url};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::task::JoinSet;

use super::EMITTED;
use crate::load;
use crate::stage::{Bench, Topic};
use crate::value::Values;

// As in the topologies that it is compared with.
const CONCURRENCY: u16 = 64;
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const BATCH: u32 = 100;

/// The numbers of the calls that one caller makes.
type Numbers = StepBy<Range<u32>>;

/// The work of a loop.
#[derive(Serialize, Deserialize)]
pub(crate) struct Calls {
    url: String,
    source: String,
    records: u32,
    values: Values,
}

/// One of the concurrent callers.
pub(super) struct Caller {
    client: Client,
    url: Url,
    source: String,
    /// One batch of values. They are reused, because redrive does not generate values either.
    values: Vec<Bytes>,
}

impl Calls {
    pub(crate) fn new(stage: &Bench, url: &str, source: &Topic<'_>, records: u32) -> Self {
        Self {
            url: url.to_owned(),
            source: source.name.clone(),
            records,
            values: stage.values,
        }
    }

    #[tokio::main]
    pub(super) async fn run<F: Future<Output = Result<()>> + Send + 'static>(
        self,
        records_per_call: u32,
        call: fn(Caller, Numbers) -> F,
    ) -> Result<()> {
        let calls = self.records / records_per_call;
        let values: Vec<Bytes> = (0..BATCH)
            .map(|number| self.values.of(number).into())
            .collect();
        // reqwest needs a crypto provider even for plain HTTP.
        let _ = redrive_testkit::crypto_provider().install_default();
        let client = Client::builder().no_proxy().timeout(TIMEOUT).build()?;
        let mut callers = JoinSet::new();
        for first in 0..CONCURRENCY {
            let numbers = (first.into()..calls).step_by(CONCURRENCY.into());
            let caller = Caller {
                client: client.clone(),
                url: Url::parse(&self.url)?,
                source: self.source.clone(),
                values: values.clone(),
            };
            callers.spawn(call(caller, numbers));
        }
        callers
            .join_all()
            .await
            .into_iter()
            .collect::<Result<()>>()?;
        std::future::pending().await
    }
}

pub(super) async fn call(caller: Caller, numbers: Numbers) -> Result<()> {
    let Caller {
        client,
        url,
        source,
        values,
    } = caller;
    let pipeline = format!("/{source}/work");
    for (number, value) in numbers.zip(values.iter().cycle()) {
        let id = format!("{source}/0/{number}-{number:016x}");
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
            .body(value.clone())
            .send()
            .await?
            .error_for_status()?
            .bytes()
            .await?;
        ensure!(answer == value, "call `{number}` has another answer");
        EMITTED.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// The attributes that redrive sends for a record of the benchmarks.
#[derive(Serialize)]
struct Event<'a> {
    specversion: &'a str,
    id: &'a str,
    source: &'a str,
    r#type: &'a str,
    time: &'a str,
    idempotencykey: &'a str,
    redrivekey: String,
    redriveattempt: u32,
    redriveexecution: u32,
    datacontenttype: &'a str,
    #[serde(flatten)]
    data: Data<'a>,
}

#[derive(Serialize)]
enum Data<'a> {
    #[serde(rename = "data")]
    Json(&'a RawValue),
    #[serde(rename = "data_base64")]
    Base64(String),
}

#[derive(Deserialize)]
struct Results<'a> {
    #[serde(borrow)]
    results: Vec<RecordResult<'a>>,
}

#[derive(Deserialize)]
struct RecordResult<'a> {
    id: &'a str,
    outputs: [Output<'a>; 1],
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Output<'a> {
    #[serde(borrow)]
    Value(&'a RawValue),
    ValueBase64(&'a str),
}

pub(super) async fn call_batch(caller: Caller, numbers: Numbers) -> Result<()> {
    let Caller {
        client,
        url,
        source,
        values,
    } = caller;
    let pipeline = format!("/{source}/work");
    for batch in numbers {
        let records = batch * BATCH..(batch + 1) * BATCH;
        let ids: Vec<_> = records
            .clone()
            .map(|number| format!("{source}/0/{number}-{number:016x}"))
            .collect();
        let events = records.zip(&ids).zip(&values).map(|((number, id), value)| {
            let (datacontenttype, data) = match serde_json::from_slice(value) {
                Ok(json) => ("application/json", Data::Json(json)),
                Err(_) => (
                    "application/octet-stream",
                    Data::Base64(BASE64_STANDARD.encode(value)),
                ),
            };
            Event {
                specversion: "1.0",
                id,
                source: &pipeline,
                r#type: &source,
                time: "2024-05-01T00:00:00.000Z",
                idempotencykey: id,
                redrivekey: BASE64_STANDARD.encode(load::key(number)),
                redriveattempt: 1,
                redriveexecution: 1,
                datacontenttype,
                data,
            }
        });
        let request = client
            .post(url.clone())
            .header("content-type", "application/cloudevents-batch+json")
            .body(serde_json::to_vec(&events.collect::<Vec<_>>())?);
        let answer = request.send().await?.error_for_status()?.bytes().await?;
        let Results { results } = serde_json::from_slice(&answer)?;
        for ((result, sent), value) in results.into_iter().zip(&ids).zip(&values) {
            let is_echo = match result.outputs {
                [Output::Value(json)] => json.get() == value,
                [Output::ValueBase64(text)] => BASE64_STANDARD.decode(text)? == *value,
            };
            ensure!(result.id == sent && is_echo, "`{sent}` has another result");
            EMITTED.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(())
}
