//! An order handler inside the test, for responses and timing that a scenario has to control.

use std::future::Future;

use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::server::answer;
use crate::server::{RecordedRequest, Reply, Server};

pub(super) struct Stub {
    pub(super) server: Server,
    _runtime: Runtime,
}

impl Stub {
    /// A call keeps running when the client disconnects, as it does in most web frameworks.
    pub(super) fn start<R>(reply: impl Fn(RecordedRequest) -> R + Send + Sync + 'static) -> Self
    where
        R: Future<Output = Reply> + Send + 'static,
    {
        let runtime = Runtime::new().unwrap();
        Self {
            server: runtime.block_on(Server::start(reply)),
            _runtime: runtime,
        }
    }

    pub(super) fn url(&self) -> &str {
        &self.server.url
    }
}

pub(super) fn order_id(request: &RecordedRequest) -> usize {
    let order: Value = serde_json::from_slice(&request.body).unwrap();
    usize::try_from(order["id"].as_u64().unwrap()).unwrap()
}

pub(super) fn idempotency_key(request: &RecordedRequest) -> String {
    request
        .header("idempotency-key")
        .expect("an idempotency key")
        .to_owned()
}

/// The successful response to an order.
pub(super) fn accept(request: &RecordedRequest) -> Reply {
    let body = json!({ "accepted": order_id(request) }).to_string();
    answer(200, &["content-type: application/json"], body.as_bytes())
}

/// A response without a body.
pub(super) fn status(status: u16) -> Reply {
    answer(status, &[], b"")
}
