//! A running pipeline whose records have a marker in a masked field, and repeat it in the key, a
//! header, the event id, the tenant and the handler's error text.

use axum::body::Bytes;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rdkafka::message::{Header, OwnedHeaders};
use serde_json::{Value, json};

use crate::admin_api::AdminPort;
use crate::control::{audits, redrive};
use crate::fixture::{TestPipeline, serve};
use crate::handler::{HandlerResponse, text_response};
use crate::probe::Probes;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Its length is a multiple of 3, so its base64 starts that of every key.
pub(super) const MARKER: &str = "wqxzmarkerzq";
/// The content of a field that is not masked.
pub(super) const UNMASKED: &str = "teapot";
/// The id of a finished job.
pub(super) const JOB: &str = "earlier";

pub(super) struct Shop {
    pub(super) orders: TestPipeline,
    pub(super) admin: AdminPort,
    pub(super) open_port: Probes,
}

impl Shop {
    /// Creates the topics. `order` has the keys of that table.
    pub(super) fn new(order: &str) -> Self {
        Self::with(order, "email", &["30m"])
    }

    pub(super) fn with(order: &str, masked: &str, tiers: &[&str]) -> Self {
        let handler = serve(respond);
        let admin = AdminPort::new();
        let open_port = Probes::on_free_port();
        let draft = TopologyBuilder::new(Kafka::shared(), 1)
            .http(&handler.url)
            .tiers(tiers)
            .key("decode", "'json'")
            .key(
                "dead-letter",
                &format!("{{ mask = ['{masked}'], allow-edit = true }}"),
            )
            .key("identity.event-id.header", "'request'")
            .key("tenants.key.header", "'customer'")
            .order(order)
            .listen(open_port.address());
        Self {
            orders: TestPipeline::of(&admin.add_to(draft)).served_by(handler),
            admin,
            open_port,
        }
    }

    /// The handler rejects the kind `broken`, and fails on `flaky`. Only `deferred` has its own tenant.
    pub(super) fn send(&self, records: &[(&str, u32)]) {
        let parts = |&(kind, version): &(&str, u32)| {
            let tenant = if kind == "deferred" {
                marked(kind)
            } else {
                MARKER.to_owned()
            };
            let id = format!("{}-{version}", marked(kind));
            let headers = [("customer", tenant), ("request", id)].iter().fold(
                OwnedHeaders::new(),
                |headers, (key, value)| {
                    let value = Some(value);
                    headers.insert(Header { key, value })
                },
            );
            (marked(kind), value(kind, version).to_string(), headers)
        };
        let records: Vec<_> = records.iter().map(parts).collect();
        let records = records.iter().map(|(key, value, headers)| {
            (
                Some(key.as_bytes()),
                Some(value.as_bytes()),
                headers.clone(),
            )
        });
        self.orders
            .kafka
            .produce_with_headers(self.orders.source(), None, records);
    }

    /// Returns the exit code, stdout and stderr.
    pub(super) fn run(&self, arguments: &[impl AsRef<str>]) -> (Option<i32>, String, String) {
        let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
        redrive(&self.orders.text, &arguments)
    }

    /// Returns the stdout of a command that must succeed.
    pub(super) fn stdout(&self, command: &str) -> String {
        crate::tenants::run(&self.orders, &command.split(' ').collect::<Vec<_>>())
    }

    /// The first case of the source record at this offset.
    pub(super) fn case(&self, offset: usize) -> String {
        format!("{}/0/{offset}#1", self.orders.source())
    }

    pub(super) fn audits(&self) -> Vec<Value> {
        let orders = &self.orders;
        audits(orders.kafka, &orders.topology, &orders.pipeline)
    }
}

/// The key of a kind of record.
pub(super) fn marked(kind: &str) -> String {
    format!("{MARKER}-{kind}")
}

pub(super) fn value(kind: &str, version: u32) -> Value {
    let note = format!("ask {MARKER}");
    json!({ "email": MARKER, "item": UNMASKED, "kind": kind, "note": note, "v": version })
}

pub(super) fn has_marker(text: &str) -> bool {
    text.contains(MARKER) || text.contains(&STANDARD.encode(MARKER))
}

fn respond(_: u32, value: Bytes) -> HandlerResponse {
    let status = match serde_json::from_slice::<Value>(&value).unwrap_or_default()["kind"].as_str()
    {
        Some("broken") => StatusCode::BAD_REQUEST,
        Some("flaky") => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::OK,
    };
    text_response(status, value)
}
