//! Handlers: the work that a pipeline does for each record.
//!
//! Owns how a delivery reaches the user's code and how the answer comes back. Decides nothing: class, retries and
//! dead letters are the core's.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;

use redrive_core::event::Delivery;
use redrive_core::outcome::{Cause, Failure, Outcome, VerifyResult};

mod build;
pub mod http;
mod passthrough;
mod registry;

pub use build::build;
pub use build::{BuildHandlerError, build_with};
pub use registry::Handlers;

/// The work that a pipeline does for each record.
///
/// Called from many tasks at a time, for different keys. A future that is ready at its first poll costs no task
/// switch. The future may be dropped when the task is given to another worker: the delivery then begins anew there,
/// with the same operation id. Effects outside Kafka are therefore at least once; the operation id of the record's
/// envelope is the same on every attempt and makes them idempotent.
///
/// [`TraceContext::of`](redrive_core::trace::TraceContext::of) the envelope's foreign headers is the parent for spans of its own.
///
/// A handler says what happened; what follows from it (executions in place, tiers, a dead letter) is the topology's:
///
/// ```
/// use redrive_core::class::{Class, ReasonName};
/// use redrive_core::event::Delivery;
/// use redrive_core::outcome::Outcome;
/// use crate::{AnyHandler, Handler, Handlers};
///
/// const NO_VALUE: ReasonName = ReasonName::from_static("no-value");
///
/// struct Upper;
///
/// impl Handler for Upper {
///     async fn handle(&self, delivery: Delivery) -> Outcome {
///         let Some(value) = &delivery.envelope.value else {
///             return Outcome::failed(Class::Permanent, NO_VALUE, "a tombstone has nothing to print");
///         };
///         Outcome::output(&delivery.envelope, Some(value.to_ascii_uppercase().into()))
///     }
/// }
///
/// let handlers = Handlers::new().with("upper", Upper);
/// assert!(handlers.find("upper").is_some());
/// ```
pub trait Handler: Send + Sync + 'static {
    /// Does the work of one execution.
    fn handle(&self, delivery: Delivery) -> impl Future<Output = Outcome> + Send;

    /// Says whether the work of a record was done. Called only where the topology has `verify`; by default it cannot tell.
    fn verify(&self, _delivery: Delivery) -> impl Future<Output = VerifyResult> + Send {
        let detail = "this handler cannot tell whether work was done".to_owned();
        std::future::ready(VerifyResult::NoAnswer(Failure {
            cause: Cause::NotSent,
            detail,
            retry_after: None,
        }))
    }
}

/// A handler of any type, shared between threads.
#[derive(Clone)]
pub struct AnyHandler(Arc<dyn Erased>);

impl std::fmt::Debug for AnyHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AnyHandler")
    }
}

impl AnyHandler {
    /// Wraps a handler.
    pub fn new(handler: impl Handler) -> Self {
        Self(Arc::new(handler))
    }

    /// Does the work of one execution.
    pub fn handle(&self, delivery: Delivery) -> BoxFuture<'static, Outcome> {
        Arc::clone(&self.0).handle(delivery)
    }

    /// For one thread that begins many executions.
    pub fn caller(&self) -> Caller {
        Arc::clone(&self.0).caller()
    }

    /// Says whether the work of a record was done.
    pub fn verify(&self, delivery: Delivery) -> BoxFuture<'static, VerifyResult> {
        Arc::clone(&self.0).verify(delivery)
    }
}

/// Begins executions on the thread that has it. Those that end at their first poll share one allocation.
pub struct Caller(Box<dyn FnMut(Delivery) -> Begun + Send>);

/// An execution after its first poll.
pub enum Begun {
    Ended(Outcome),
    /// Nobody is woken for it until it is polled again.
    Runs(BoxFuture<'static, Outcome>),
}

impl Caller {
    pub fn begin(&mut self, delivery: Delivery) -> Begun {
        (self.0)(delivery)
    }
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Caller")
    }
}

trait Erased: Send + Sync {
    fn caller(self: Arc<Self>) -> Caller;
    fn handle(self: Arc<Self>, delivery: Delivery) -> BoxFuture<'static, Outcome>;
    fn verify(self: Arc<Self>, delivery: Delivery) -> BoxFuture<'static, VerifyResult>;
}

impl<H: Handler> Erased for H {
    fn caller(self: Arc<Self>) -> Caller {
        let mut spare = None;
        Caller(Box::new(move |delivery| {
            let handler = Arc::clone(&self);
            let next = async move { Handler::handle(&*handler, delivery).await };
            let mut work = pinned(next, spare.take());
            let Poll::Ready(outcome) = work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            else {
                return Begun::Runs(work);
            };
            spare = Some(work);
            Begun::Ended(outcome)
        }))
    }

    fn handle(self: Arc<Self>, delivery: Delivery) -> BoxFuture<'static, Outcome> {
        Box::pin(async move { Handler::handle(&*self, delivery).await })
    }

    fn verify(self: Arc<Self>, delivery: Delivery) -> BoxFuture<'static, VerifyResult> {
        Box::pin(async move { Handler::verify(&*self, delivery).await })
    }
}

/// Pins work in the place of some that has ended, where there is one.
fn pinned<F>(work: F, spare: Option<Pin<Box<F>>>) -> Pin<Box<F>> {
    let Some(mut spare) = spare else {
        return Box::pin(work);
    };
    spare.set(work);
    spare
}
