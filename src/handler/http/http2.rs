//! Calls that share one connection: which of them were never processed, and so are sent again or count as not sent.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use h2::Reason;
use hyper::Response;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper_util::client::legacy::Error;
use hyper_util::client::legacy::connect::capture_connection;

use crate::core::outcome::{Cause, Failure};
use crate::handler::http::client::{Pool, Request};
use crate::handler::http::{broken, chain};

/// How often a request is sent that is turned away unprocessed: the second time is on a new connection.
const MOST_TRIES: u8 = 3;

/// Servers end the whole connection for a head that is too large, nginx from 8 KiB. Key and forwarded headers are a
/// producer's to choose, and one record must not cut the calls of others.
const LARGE_HEAD: usize = 8_000;

/// The connections to one server.
#[derive(Debug)]
pub(super) struct Http2 {
    pub(super) shared: Pool,
    /// Makes one for each request.
    pub(super) apart: Pool,
    pub(super) to_connect: Duration,
}

/// A request until the head of its answer. All calls wait for one of them to connect, and when that fails for the next: so
/// each gives up by itself after `to_connect`.
pub(super) async fn send(
    Http2 { shared, apart, to_connect }: &Http2,
    request: impl Fn() -> Request,
) -> Result<Response<Incoming>, Failure> {
    let mut tries = 1..MOST_TRIES;
    loop {
        let mut request = request();
        let connection = capture_connection(&mut request);
        let had_connection = || connection.connection_metadata().is_some();
        let head: usize =
            request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let mut response = if head > LARGE_HEAD { apart } else { shared }.request(request);
        let result = match tokio::time::timeout(*to_connect, &mut response).await {
            Ok(result) => result,
            Err(_) if had_connection() => response.await,
            Err(_) => {
                let detail = format!("no connection within {to_connect:?}");
                return Err(Failure { cause: Cause::NotSent, detail, retry_after: None });
            }
        };
        match result {
            Ok(response) => return Ok(response),
            Err(error) if error.is_connect() || !had_connection() => {
                return Err(broken(Cause::NotSent, &error));
            }
            Err(error) if !is_turned_away(&error) => return Err(broken(Cause::Cut, &error)),
            Err(error) if tries.next().is_none() => return Err(broken(Cause::NotSent, &error)),
            Err(_) => {}
        }
    }
}

/// Whether the connection ended before a request was begun, or the server has said that it does not process it (RFC 9113,
/// section 8.7): it refuses the stream, or ends the connection in order before it, as nginx does after every 1,000 requests.
fn is_turned_away(error: &Error) -> bool {
    let promises = |said: &h2::Error| {
        let promise = if said.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
        said.is_remote() && said.reason() == Some(promise)
    };
    chain(error).any(|error| {
        error.downcast_ref().is_some_and(hyper::Error::is_canceled)
            || error.downcast_ref().is_some_and(promises)
    })
}

/// Runs the tasks of a client, never two at a time. Otherwise (hyper 1.12, `proto::h2::client`):
///
/// 1. one task queues the head of a request;
/// 2. another sends it, and reads that the server goes away *behind* that request;
/// 3. the first fails the request with that GOAWAY, as if it had been turned away, and it is sent twice.
#[derive(Clone, Default)]
pub(super) struct OneAtATime(Arc<Mutex<()>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for OneAtATime {
    fn execute(&self, task: F) {
        let turns = Arc::clone(&self.0);
        tokio::spawn(async move {
            let mut task = pin!(task);
            std::future::poll_fn(|context| {
                let _turn = turns.lock();
                task.as_mut().poll(context)
            })
            .await;
        });
    }
}
