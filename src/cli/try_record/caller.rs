//! Decodes the record and makes the real calls. A call that the engine repeats gets its first result
//! again, so that the handler's side effects happen once.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::runtime::{Builder, Runtime};

use crate::cli::print_stderr;
use crate::driver::{Responder, Response};
use crate::runtime::clock::Clock;
use crate::runtime::{RunError, jobs};
use redrive_codec::{Awaited, Codec, NoCall, OutputEncoder, Rendered};
use redrive_core::config::tenant::Tenant;
use redrive_core::failure::outcome::{self, Outcome, VerifyResult};
use redrive_core::record::headers::job::JobLocation;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Lane, Offset, TopicName};
use redrive_core::record::{Header, Record};
use redrive_core::retry::job::JobStatus;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_core::worker::event::Delivery;
use redrive_handler::http::call_job;
use redrive_handler::http::recording::{Exchange, Recording};
use redrive_handler::{AnyHandler, Handlers, build_with};
use redrive_topology::model::Pipeline;

/// How often a schema lookup is checked. The registry's `timeout` ends it.
const SCHEMA_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a job is polled. That shows a short job to its end, and the first poll of a long one.
const JOB_WAIT: Duration = Duration::from_secs(10);

/// The wait between two polls of a job, unless `Retry-After` is longer.
const JOB_POLL_INTERVAL: Duration = Duration::from_secs(1);

const CALLING: &str =
    "note: calling the handler; its side effects are real, but nothing is written to Kafka";

#[derive(Debug)]
pub(super) struct Caller {
    handler: AnyHandler,
    takes_batches: bool,
    recording: Recording,
    codec: Codec,
    runtime: Runtime,
    calls: Vec<Call>,
    /// Replaces the topic of the origin for the codec and the handler.
    real_topic: Option<TopicName>,
    /// The tenant of the decoded record.
    tenant: Tenant,
}

/// A call that was really made.
#[derive(Debug)]
pub(super) struct Call {
    /// Two if a rejected token was renewed, and none for the passthrough handler.
    pub(super) exchanges: Vec<Exchange>,
    pub(super) result: CallResult,
    pub(super) took: Duration,
}

#[derive(Debug)]
pub(super) enum CallResult {
    Handled(Outcome),
    Verified(VerifyResult),
    /// A request that has opened a job. Any other is `Handled`.
    Accepted(JobStatus),
    Polled(JobStatus),
}

impl Caller {
    pub(super) fn new(mut pipeline: Pipeline, real_topic: Option<TopicName>) -> Result<Self> {
        if let Some(registry) = &mut pipeline.payload.registry {
            Arc::make_mut(registry).auto_register = false;
        }
        let codecs = redrive_codec::build_all(std::slice::from_ref(&pipeline));
        let codec = codecs.map_err(RunError::from)?.remove(0);
        let recording = Recording::default();
        let handler = build_with(
            &pipeline,
            &Handlers::new(),
            codec.warnings(),
            Some(recording.clone()),
        );
        let handler = handler.map_err(RunError::from)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(Self {
            handler,
            takes_batches: pipeline.policy.batch.is_some(),
            recording,
            codec,
            runtime: runtime.context("cannot start the async runtime")?,
            calls: Vec::new(),
            real_topic,
            tenant: Tenant::default(),
        })
    }

    pub(super) fn calls(&self) -> &[Call] {
        &self.calls
    }

    pub(super) const fn warnings(&self) -> &DataWarnings {
        self.codec.warnings()
    }

    pub(super) const fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    pub(super) fn render(&mut self, record: &Record) -> Rendered {
        let record = self.with_real_topic(record);
        self.codec.render(&record)
    }

    /// The last header of a name counts.
    fn with_real_topic(&self, record: &Record) -> Record {
        let mut record = record.clone();
        record
            .headers
            .extend(self.real_topic.iter().map(|topic| Header {
                name: name::ORIGIN_TOPIC,
                value: Some(topic.to_string().into()),
            }));
        record
    }

    /// Extracts the fields that the engine needs, and returns the offset of a filtered record.
    /// Fails where a worker would wait for the registry.
    pub(super) fn decode(&mut self, lane: Lane, record: &mut Record) -> Result<Vec<Offset>> {
        let mut awaited = Awaited::one_try();
        *record = self.with_real_topic(record);
        while self
            .codec
            .decode_lane(lane, std::slice::from_mut(record), &mut awaited)
            == 0
        {
            if let Some(why) = awaited.hindrance() {
                bail!(
                    "{why}\nhint: the handler was not called; a worker would wait for the schema, \
                     and `redrive try` registers none"
                );
            }
            thread::sleep(SCHEMA_POLL_INTERVAL);
        }
        let mut names = record.headers.iter().map(|header| &header.name);
        if let Some(added) = names.rposition(|header| *header == name::ORIGIN_TOPIC)
            && self.real_topic.is_some()
        {
            record.headers.remove(added);
        }
        self.tenant = Tenant::in_headers(&record.headers);
        Ok(self.codec.take_filtered())
    }

    fn prepare(&mut self, delivery: &mut Delivery) -> Result<Option<Box<OutputEncoder>>, NoCall> {
        if let Some(topic) = &self.real_topic {
            let envelope = Arc::make_mut(&mut delivery.envelope);
            envelope.identity.event_id = Some(envelope.event_id());
            envelope.origin.topic = topic.clone();
        }
        self.codec.prepare_call(delivery, &mut Awaited::one_try())
    }

    /// Makes one request or poll. Of several polls, only the last is kept.
    fn call_job(
        &mut self,
        delivery: &Delivery,
        poll: Option<JobLocation>,
        encoder: Option<&OutputEncoder>,
    ) -> (JobStatus, Duration) {
        let clock = Clock::start();
        let is_poll = poll.is_some();
        let began = clock.mono();
        let call = call_job(self.handler.clone(), delivery.clone(), poll);
        let mut status = self.runtime.block_on(call);
        jobs::finish(&mut status, encoder, &delivery.envelope);
        let took = clock.mono().since(began);
        self.calls
            .retain(|call| !matches!(call.result, CallResult::Polled(_)));
        let result = match status.clone() {
            _ if is_poll => CallResult::Polled(status.clone()),
            JobStatus::Ended(outcome) => CallResult::Handled(outcome),
            JobStatus::NotFound(failure) | JobStatus::NoAnswer(failure) => {
                CallResult::Handled(Outcome::Failed(failure))
            }
            status @ JobStatus::Running { .. } => CallResult::Accepted(status),
        };
        self.record(result, took);
        (status, took)
    }

    /// Polls the job of the last call until it is no longer running, or for [`JOB_WAIT`].
    fn follow_job(
        &mut self,
        delivery: &Delivery,
        location: JobLocation,
        encoder: Option<&OutputEncoder>,
    ) -> (JobStatus, Duration) {
        let accepted = match self.calls.last().map(|call| &call.result) {
            Some(CallResult::Accepted(accepted)) => accepted.clone(),
            Some(_) | None => JobStatus::Running {
                location,
                retry_after: None,
            },
        };
        let mut last = (accepted, Duration::ZERO);
        let mut spent = Duration::ZERO;
        let mut interval = Duration::ZERO;
        while let (
            JobStatus::Running {
                location,
                retry_after,
            },
            took,
        ) = last.clone()
        {
            let wait = retry_after.unwrap_or_default().max(interval);
            spent = spent.saturating_add(took).saturating_add(wait);
            if spent > JOB_WAIT {
                break;
            }
            thread::sleep(wait);
            last = self.call_job(delivery, Some(location), encoder);
            interval = JOB_POLL_INTERVAL;
        }
        last
    }

    fn record(&mut self, result: CallResult, took: Duration) {
        self.calls.push(Call {
            exchanges: self.recording.take(),
            result,
            took,
        });
    }
}

impl Responder for Caller {
    fn handle(&mut self, mut delivery: Delivery) -> Response<Outcome> {
        for call in &self.calls {
            if let CallResult::Handled(outcome) = &call.result {
                return Response::After(call.took, outcome.clone());
            }
        }
        let encoder = match self.prepare(&mut delivery) {
            Ok(encoder) => encoder,
            Err(NoCall::Excluded) => return Response::Excluded,
            Err(NoCall::Failed(failure)) => {
                return Response::After(Duration::ZERO, Outcome::Failed(failure));
            }
        };
        print_stderr(format_args!("{CALLING}"));
        let clock = Clock::start();
        let began = clock.mono();
        let mut outcome = if self.takes_batches {
            let result = self
                .runtime
                .block_on(self.handler.handle_batch(vec![delivery.clone()]));
            result.map_or_else(Outcome::Failed, |mut outcomes| outcomes.swap_remove(0))
        } else {
            self.runtime.block_on(self.handler.handle(delivery.clone()))
        };
        if let Some(encoder) = encoder {
            encoder.handled(&mut outcome);
        }
        outcome::pass_on_trace(&delivery.envelope.foreign, &mut outcome);
        let took = clock.mono().since(began);
        self.record(CallResult::Handled(outcome.clone()), took);
        Response::After(took, outcome)
    }

    fn job(&mut self, mut delivery: Delivery, poll: Option<JobLocation>) -> Response<JobStatus> {
        if self
            .calls
            .iter()
            .any(|call| matches!(call.result, CallResult::Handled(_)))
        {
            return self.handle(delivery).map(JobStatus::from);
        }
        let encoder = match self.prepare(&mut delivery) {
            Ok(encoder) => encoder,
            Err(NoCall::Excluded) => return Response::Excluded,
            Err(NoCall::Failed(failure)) => {
                return Response::After(Duration::ZERO, JobStatus::NoAnswer(failure));
            }
        };
        if let Some(location) = poll {
            let seconds = JOB_WAIT.as_secs();
            print_stderr(format_args!("note: polling the job for up to {seconds} s"));
            let (status, took) = self.follow_job(&delivery, location, encoder.as_deref());
            return Response::After(took, status);
        }
        print_stderr(format_args!("{CALLING}"));
        let (status, took) = self.call_job(&delivery, None, encoder.as_deref());
        Response::After(took, status)
    }

    /// A result from before the handler call is not reused after it.
    fn verify(&mut self, mut delivery: Delivery) -> Response<VerifyResult> {
        if let Some(Call {
            result: CallResult::Verified(result),
            took,
            ..
        }) = self.calls.last()
        {
            return Response::After(*took, result.clone());
        }
        let encoder = match self.prepare(&mut delivery) {
            Ok(encoder) => encoder,
            Err(NoCall::Excluded) => return Response::Excluded,
            Err(NoCall::Failed(failure)) => {
                return Response::After(Duration::ZERO, VerifyResult::NoAnswer(failure));
            }
        };
        print_stderr(format_args!(
            "note: calling the handler's `verify` endpoint"
        ));
        let clock = Clock::start();
        let began = clock.mono();
        let mut result = self.runtime.block_on(self.handler.verify(delivery.clone()));
        if let Some(encoder) = encoder {
            encoder.verified(&mut result);
        }
        if let VerifyResult::Applied(outcome) = &mut result {
            outcome::pass_on_trace(&delivery.envelope.foreign, outcome);
        }
        let took = clock.mono().since(began);
        self.record(CallResult::Verified(result.clone()), took);
        Response::After(took, result)
    }
}
