//! Prepares the deployments whose interfaces are timed.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rdkafka::producer::BaseRecord;
use redrive_testkit::load::Sender;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::command::timed_command;
use crate::found;
use crate::process::{DEAD, EMITTED, HELD, RETRIED};
use crate::stage::{Bench, PARTITIONS, Shape, TIMEOUT, Topic};

/// Keys come in blocks, and the place in the block decides a key's [`Outcome`].
const BLOCK: u32 = 100;
pub(super) const STOPPED_PER_BLOCK: u32 = 40;
const WAITING_PER_BLOCK: u32 = 20;
/// The first stopped keys of a block have a second record.
const HELD_PER_BLOCK: u32 = 20;

enum Outcome {
    /// A dead letter that an operator claims.
    Claimed,
    Open,
    /// A dead letter that an operator closes, so its key is not stopped.
    Closed,
    Waiting,
    Success,
}

/// An app with its topics and records. No worker runs.
pub(super) struct Deployment<'a> {
    pub(super) stage: &'a Bench,
    /// The output topic, which names the app.
    pub(super) app: Topic<'a>,
    sources: Vec<Topic<'a>>,
    shape: Shape,
    /// What each `{name}` in a row stands for.
    values: BTreeMap<&'static str, String>,
}

impl<'a> Deployment<'a> {
    /// Idle pipelines, each with three tiers.
    pub(super) fn with_pipelines(stage: &'a Bench, pipelines: u32) -> Result<Self> {
        let shape = Shape {
            tiers: ["5s", "1m", "10m"].map(String::from).into(),
            ..Shape::default()
        };
        let mut deployment = Self::declare(stage, pipelines, shape)?;
        deployment.set("pipelines", pipelines);
        // A pipeline has its source, the output, the tiers and five more. The app has three.
        deployment.set("topics", pipelines * 10 + 3);
        Ok(deployment)
    }

    /// One pipeline in strict order after an incident, with dead letters, waiting retries, held
    /// records and a finished replay.
    pub(super) fn with_stopped_keys(stage: &'a Bench, stopped: u32) -> Result<Self> {
        let listener = stage.runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let shape = Shape {
            url: Some(format!("http://{}/", listener.local_addr()?)),
            tiers: vec!["6h".to_owned()],
            keys: "order.guard = \"strict\"\ndead-letter.allow-edit = true".to_owned(),
            ..Shape::default()
        };
        let handler = Router::new().route("/", post(respond));
        stage
            .runtime
            .spawn(axum::serve(listener, handler).into_future());
        let mut deployment = Self::declare(stage, 1, shape)?;

        let blocks = stopped / STOPPED_PER_BLOCK;
        let waiting = blocks * WAITING_PER_BLOCK;
        let held = blocks * HELD_PER_BLOCK;
        for (name, count) in [
            ("records", blocks * BLOCK + held),
            ("stopped", stopped),
            ("claimed", blocks),
            ("open", stopped - blocks),
            ("closed", blocks),
            // The replay adds one.
            ("letters", stopped + blocks + 1),
            ("waiting", waiting),
            ("blocked", stopped + waiting),
        ] {
            deployment.set(name, count);
        }
        deployment.load(blocks * BLOCK)?;
        let mut worker = stage.redrive(&deployment.app)?;
        worker.until_total(&[EMITTED, RETRIED, DEAD], blocks * BLOCK)?;
        worker.until(HELD, held)?;
        deployment.operate(blocks / 2 * BLOCK)?;
        worker.end()?;
        Ok(deployment)
    }

    pub(super) fn tasks(&self) -> f64 {
        let of_source = |source: &Topic<'_>| f64::from(source.partitions);
        self.sources.iter().map(of_source).sum()
    }

    /// Another app with the same pipelines, and none of its own topics.
    pub(super) fn undeployed_copy(&self) -> Result<Topic<'a>> {
        let app = self.stage.topic(PARTITIONS)?;
        self.stage
            .write_topology(&self.sources, &app, &self.shape)?;
        Ok(app)
    }

    pub(super) fn set(&mut self, name: &'static str, value: impl ToString) {
        self.values.insert(name, value.to_string());
    }

    /// Replaces each `{name}`.
    pub(super) fn fill(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, value) in &self.values {
            text = text.replace(&format!("{{{name}}}"), value);
        }
        text
    }

    pub(super) fn command(&self, line: &str, app: &Topic<'_>) -> Command {
        let mut command = self.stage.program();
        command.args(line.split(' ').map(|word| self.fill(word)));
        command
            .env("REDRIVE_TOPOLOGY", self.stage.folder.join(&app.name))
            .env("LISTEN", "127.0.0.1:0")
            .env("USER", "bench");
        command
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub(super) fn execute(&self, line: &str) -> Result<String> {
        let ended = timed_command(self.stage, self.command(line, &self.app))?;
        ensure!(ended.status.success(), "`{line}` failed: {}", ended.stderr);
        Ok(ended.stdout)
    }

    fn declare(stage: &'a Bench, pipelines: u32, shape: Shape) -> Result<Self> {
        let sources = (0..pipelines).map(|_| stage.topic(PARTITIONS));
        let sources = sources.collect::<Result<Vec<_>>>()?;
        let app = stage.topic(PARTITIONS)?;
        stage.declare_pipelines(&sources, &app, &shape)?;
        Ok(Self {
            stage,
            values: BTreeMap::from([("app", app.name.clone())]),
            app,
            sources,
            shape,
        })
    }

    fn load(&self, keys: u32) -> Result<()> {
        let source = self.sources.first().context("there is no source")?;
        let sender = Sender::new(found::client(&self.stage.bootstrap).set("linger.ms", "100"))?;
        let repeated = (0..keys).filter(|number| number % BLOCK < HELD_PER_BLOCK);
        for (number, record) in (0..keys).chain(repeated).zip(0..) {
            sender.send(
                BaseRecord::to(&source.name)
                    .key(key(number).as_bytes())
                    .payload(self.stage.values.of(record).as_slice()),
            )?;
        }
        sender.flush(TIMEOUT)
    }

    /// Does what operators would have done by now, and picks the subjects of the rows from the block at `first`.
    fn operate(&mut self, first: u32) -> Result<()> {
        let apply = |line: &str| self.execute(&format!("{line} --ticket=b --yes --output=json"));
        apply("dlq close --reason=withdrawn --as=wont-fix --note=bench")?;
        let claims = apply("dlq claim --reason=disputed --lease=12h")?;
        let replayed = key(first + 2);
        apply(&format!(
            "dlq replay --key={replayed} --replay-id=job --expect=failed=1"
        ))?;
        self.set("id", "job");
        self.set("request", first_text(&claims, "request")?);
        self.set("key", key(first + 1));
        let listed = self.execute("dlq ls --key={key} --output=json")?;
        self.set("case", first_text(&listed, "case")?);
        for (name, content) in [
            ("export", self.execute("dlq export --show-values")?),
            ("value", "{}".to_owned()),
        ] {
            let path = self.stage.folder.join(format!("{}.{name}", self.app.name));
            fs::write(&path, content)?;
            self.set(name, path.display());
        }
        Ok(())
    }
}

impl Outcome {
    fn of(number: u32) -> Self {
        match number % BLOCK {
            0 => Self::Claimed,
            1..STOPPED_PER_BLOCK => Self::Open,
            STOPPED_PER_BLOCK => Self::Closed,
            place if place <= STOPPED_PER_BLOCK + WAITING_PER_BLOCK => Self::Waiting,
            _ => Self::Success,
        }
    }
}

/// Keys differ in length, and end with their number.
fn key(number: u32) -> String {
    match number % 3 {
        0 => format!("order-{number}"),
        1 => format!("eu-west/account-{number}"),
        _ => format!("card-{:08x}-{number}", number.wrapping_mul(2_654_435_761)),
    }
}

/// The handler. Its errors have 16 reasons, and a text for each key.
async fn respond(headers: HeaderMap, value: Bytes) -> Response {
    let Some(number) = key_number(&headers) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    let (status, reason) = match Outcome::of(number) {
        Outcome::Claimed => (StatusCode::UNPROCESSABLE_ENTITY, "disputed".to_owned()),
        Outcome::Open => (StatusCode::BAD_REQUEST, format!("rule-{}", number % 13)),
        Outcome::Closed => (StatusCode::GONE, "withdrawn".to_owned()),
        Outcome::Waiting => (StatusCode::INTERNAL_SERVER_ERROR, "ledger-error".to_owned()),
        Outcome::Success => return value.into_response(),
    };
    let text = format!("{reason}: cannot book {}", key(number));
    (status, [("redrive-reason", reason)], text).into_response()
}

fn key_number(headers: &HeaderMap) -> Option<u32> {
    let key = BASE64_STANDARD.decode(headers.get("redrive-key")?).ok()?;
    str::from_utf8(&key).ok()?.rsplit('-').next()?.parse().ok()
}

/// A field of the first printed line.
fn first_text(printed: &str, field: &str) -> Result<String> {
    let first: Value = serde_json::from_str(printed.lines().next().unwrap_or_default())?;
    let text = first.get(field).and_then(Value::as_str);
    Ok(text
        .with_context(|| format!("there is no `{field}` in {first}"))?
        .to_owned())
}
