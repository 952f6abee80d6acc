//! Responds to the driver's calls: as the `handler` steps say, or through the real handler.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::HeaderValue;
use tokio::runtime::Runtime;

use super::expect::{Difference, Part, same_value};
use super::step::{Action, Rule};
use super::value::Text;
use crate::driver::{Responder, Response};
use redrive_core::failure::outcome::{Cause, Failure, Outcome, Output, VerifyResult};
use redrive_core::record::headers::job::JobLocation;
use redrive_core::record::{Header, HeaderName};
use redrive_core::retry::job::JobStatus;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_core::worker::event::Delivery;
use redrive_handler::http::call_job;
use redrive_handler::http::recording::{BodyFormat, Exchange, Recording};
use redrive_handler::http::script::{Reply, Script};
use redrive_handler::{AnyHandler, BuildHandlerError, Handlers, build_with};
use redrive_topology::model::{HandlerSpec, Pipeline};

/// A passthrough handler has no timeout, so its scripted calls get the default of the others.
const PASSTHROUGH_TIMEOUT: Duration = Duration::from_secs(30);

/// Which handlers `"ok"` may call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mode<'a> {
    Scripted,
    /// The server at the topology's URL.
    Live,
    Rust(&'a Handlers),
}

/// What a call has sent for one record. For a Rust handler, the headers are those of the record.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) headers: Vec<Header>,
    pub(super) body: Option<Bytes>,
}

pub(super) struct ScriptedResponder<'a> {
    pipeline: &'a Pipeline,
    runtime: &'a Runtime,
    real: Option<AnyHandler>,
    scripted: AnyHandler,
    script: Script,
    recording: Recording,
    /// Each with the index of its step.
    rules: Vec<(usize, Rule)>,
    /// The indexes of the steps that script a response or a fault, and have applied to no call.
    pub(super) unused: BTreeSet<usize>,
    /// The first successful outputs of each idempotency key.
    applied: BTreeMap<Bytes, Vec<Output>>,
    /// The line and the key of each `crash` step that still waits for its call.
    pub(super) crashes: Vec<(usize, Option<Text>)>,
    /// One for each record of each call, without verifications and polls.
    pub(super) requests: Vec<Request>,
    /// Otherwise, `requests` have no headers, which would take most of a long scenario's memory.
    pub(super) keeps_headers: bool,
    /// The tokens and secret headers that were sent.
    pub(super) credentials: Vec<HeaderValue>,
    /// The first evidence that the real handler is not idempotent.
    pub(super) conflict: Option<Difference>,
}

/// The result of one kind of call.
trait CallResult: Sized {
    fn failed(failure: Failure) -> Self;
    /// In the order of the records.
    fn outcomes(&self) -> &[Outcome];
    /// The failure of the whole call.
    fn failure(&self) -> Option<&Failure>;
}

impl Mode<'_> {
    pub(super) const fn calls_user_code(self, pipeline: &Pipeline) -> bool {
        matches!(
            (self, &pipeline.handler),
            (Self::Live, HandlerSpec::Http(_))
                | (Self::Live | Self::Rust(_), HandlerSpec::Rust { .. })
        )
    }
}

impl<'a> ScriptedResponder<'a> {
    pub(super) fn new(
        pipeline: &'a Pipeline,
        mode: Mode<'_>,
        warnings: &DataWarnings,
        runtime: &'a Runtime,
    ) -> Result<Self, BuildHandlerError> {
        let recording = Recording::default();
        let script = Script::default();
        let handlers = match mode {
            Mode::Rust(handlers) => handlers,
            Mode::Scripted | Mode::Live => &Handlers::new(),
        };
        let is_built_in = matches!(pipeline.handler, HandlerSpec::Passthrough(_));
        let real = (is_built_in || mode.calls_user_code(pipeline))
            .then(|| build_with(pipeline, handlers, warnings, Some(recording.clone())));
        Ok(Self {
            pipeline,
            runtime,
            real: real.transpose()?,
            scripted: script.handler(pipeline, warnings, recording.clone())?,
            script,
            recording,
            rules: Vec::new(),
            unused: BTreeSet::new(),
            applied: BTreeMap::new(),
            crashes: Vec::new(),
            requests: Vec::new(),
            keeps_headers: false,
            credentials: Vec::new(),
            conflict: None,
        })
    }

    pub(super) fn add_rule(&mut self, step: usize, rule: Rule) {
        if rule.times.is_none() {
            self.rules
                .retain(|(_, earlier)| rule.key.is_some() && earlier.key != rule.key);
        }
        if !matches!(rule.action, Action::Ok) {
            self.unused.insert(step);
        }
        self.rules.push((step, rule));
    }

    /// Uses up the first matching rule with `times`, or else finds the last one without.
    fn next_rule(&mut self, deliveries: &[Delivery]) -> Option<Rule> {
        let applies = |rule: &Rule| selects(rule.key.as_ref(), deliveries);
        let mut rules = self.rules.iter();
        let counted = rules.position(|(_, rule)| rule.times.is_some() && applies(rule));
        let index = counted.or_else(|| self.rules.iter().rposition(|(_, rule)| applies(rule)))?;
        let (step, rule) = self.rules.get_mut(index)?;
        self.unused.remove(step);
        let next = rule.clone();
        if let Some(times) = rule.times {
            rule.times = NonZeroUsize::new(times.get() - 1);
            if rule.times.is_none() {
                self.rules.remove(index);
            }
        }
        Some(next)
    }

    /// Makes one call for `deliveries`, and applies the step that matches it.
    fn call<T: CallResult, F: Future<Output = T>>(
        &mut self,
        deliveries: &[Delivery],
        send: impl FnOnce(AnyHandler) -> F,
    ) -> Response<T> {
        let (action, mut took) = match self.next_rule(deliveries) {
            Some(rule) => (rule.action, rule.delay),
            None => (Action::Ok, Duration::ZERO),
        };
        let real = match &action {
            Action::Reply(reply) => {
                self.script.set(reply.clone());
                None
            }
            Action::Ok | Action::LoseResponse => {
                self.script.set(Reply::Echo);
                self.real.clone()
            }
        };
        let must_repeat_itself =
            real.is_some() && !matches!(self.pipeline.handler, HandlerSpec::Passthrough(_));
        let handler = real.unwrap_or_else(|| self.scripted.clone());
        let mut result = self.runtime.block_on(async { send(handler).await });
        for (delivery, outcome) in deliveries.iter().zip(result.outcomes()) {
            if let Outcome::Done(outputs) = outcome
                && (must_repeat_itself || self.real.is_none())
            {
                self.note_success(delivery, outputs);
            }
        }
        let cause = result.failure().map(|failure| failure.cause.clone());
        if cause
            .as_ref()
            .is_some_and(|cause| *cause == Cause::NotSent || cause.precedes_call())
        {
            return Response::After(took, result);
        }
        let is_due = |(_, key): &(usize, Option<Text>)| selects(key.as_ref(), deliveries);
        if let Some(index) = self.crashes.iter().position(is_due) {
            self.crashes.remove(index);
            return Response::Crash;
        }
        let timeout = match self.pipeline.handler {
            HandlerSpec::Http(_) | HandlerSpec::Rust { .. } => self.pipeline.policy.handler_timeout,
            HandlerSpec::Passthrough(_) => PASSTHROUGH_TIMEOUT,
        };
        if took > timeout || cause == Some(Cause::TimedOut) {
            took = timeout;
            let detail = format!("no complete response within {took:?}");
            result = T::failed(Failure::new(Cause::TimedOut, detail));
        } else if matches!(action, Action::LoseResponse) {
            let detail = "the connection closed before the response arrived";
            result = T::failed(Failure::new(Cause::Cut, detail));
        }
        Response::After(took, result)
    }

    fn note_success(&mut self, delivery: &Delivery, outputs: &[Output]) {
        let id = delivery.envelope.operation_id();
        let first = self.applied.entry(id).or_insert_with(|| outputs.to_vec());
        // Headers may have a date or a trace id.
        let is_same = |(one, other): (&Output, &Output)| {
            (&one.to, &one.key) == (&other.to, &other.key)
                && same_value(one.value.as_ref(), other.value.as_ref())
        };
        if self.real.is_none()
            || first.len() == outputs.len() && first.iter().zip(outputs).all(is_same)
        {
            return;
        }
        self.conflict.get_or_insert_with(|| Difference {
            subject: "the handler is not idempotent: a second call with the same idempotency key \
                      returned other outputs"
                .to_owned(),
            expected: Part::Outputs(first.clone()),
            found: Part::Outputs(outputs.to_vec()),
            key: delivery.envelope.key.clone(),
        });
    }

    fn take_exchange(&mut self) -> Option<Exchange> {
        let exchange = self.recording.take().pop()?;
        for value in exchange.headers.values() {
            if value.is_sensitive() && !self.credentials.contains(value) {
                self.credentials.push(value.clone());
            }
        }
        Some(exchange)
    }

    fn note_requests(&mut self, deliveries: &[Delivery]) {
        let exchange = self.take_exchange();
        for delivery in deliveries {
            let headers = match &exchange {
                _ if !self.keeps_headers => Vec::new(),
                Some(exchange) => exchange.headers.iter().map(header).collect(),
                None => delivery.envelope.foreign.clone(),
            };
            let body = match &exchange {
                Some(exchange) if exchange.format == BodyFormat::Plain => {
                    delivery.body().map(|_| exchange.body.clone())
                }
                Some(_) | None => delivery.body().cloned(),
            };
            self.requests.push(Request { headers, body });
        }
    }
}

impl Responder for ScriptedResponder<'_> {
    fn handle(&mut self, delivery: Delivery) -> Response<Outcome> {
        let deliveries = [delivery.clone()];
        let response = self.call(&deliveries, |handler| handler.handle(delivery));
        self.note_requests(&deliveries);
        response
    }

    fn handle_batch(&mut self, batch: Vec<Delivery>) -> Response<Result<Vec<Outcome>, Failure>> {
        let response = self.call(&batch, |handler| handler.handle_batch(batch.clone()));
        self.note_requests(&batch);
        response
    }

    fn verify(&mut self, delivery: Delivery) -> Response<VerifyResult> {
        let applied = self.applied.get(&delivery.envelope.operation_id());
        let result = match (&self.real, applied) {
            (Some(real), _) => self.runtime.block_on(real.verify(delivery)),
            (None, Some(outputs)) => VerifyResult::Applied(Outcome::Done(outputs.clone())),
            (None, None) => VerifyResult::NotApplied,
        };
        self.take_exchange();
        Response::After(Duration::ZERO, result)
    }

    fn job(&mut self, delivery: Delivery, poll: Option<JobLocation>) -> Response<JobStatus> {
        let deliveries = [delivery.clone()];
        let is_poll = poll.is_some();
        let response = self.call(&deliveries, |handler| call_job(handler, delivery, poll));
        if is_poll {
            self.take_exchange();
        } else {
            self.note_requests(&deliveries);
        }
        response
    }
}

fn header((name, value): (&hyper::header::HeaderName, &HeaderValue)) -> Header {
    Header {
        name: HeaderName::new(name.as_str()),
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
    }
}

/// Whether a step for `key`, or for all keys, applies to a call.
fn selects(key: Option<&Text>, deliveries: &[Delivery]) -> bool {
    let mut keys = deliveries.iter().map(|delivery| &delivery.envelope.key);
    key.is_none_or(|key| keys.any(|found| found.as_deref() == Some(key.as_bytes())))
}

impl CallResult for Outcome {
    fn failed(failure: Failure) -> Self {
        Self::Failed(failure)
    }

    fn outcomes(&self) -> &[Outcome] {
        std::slice::from_ref(self)
    }

    fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Failed(failure) => Some(failure),
            Self::Done(_) => None,
        }
    }
}

impl CallResult for Result<Vec<Outcome>, Failure> {
    fn failed(failure: Failure) -> Self {
        Err(failure)
    }

    fn outcomes(&self) -> &[Outcome] {
        self.as_deref().unwrap_or_default()
    }

    fn failure(&self) -> Option<&Failure> {
        self.as_ref().err()
    }
}

impl CallResult for JobStatus {
    fn failed(failure: Failure) -> Self {
        Self::NoAnswer(failure)
    }

    fn outcomes(&self) -> &[Outcome] {
        match self {
            Self::Ended(outcome) => outcome.outcomes(),
            Self::Running { .. } | Self::NotFound(_) | Self::NoAnswer(_) => &[],
        }
    }

    fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Ended(outcome) => outcome.failure(),
            Self::NotFound(failure) | Self::NoAnswer(failure) => Some(failure),
            Self::Running { .. } => None,
        }
    }
}
