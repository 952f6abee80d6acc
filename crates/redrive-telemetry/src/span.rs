//! Creates one span per handler call.
//!
//! Span ids are derived from data that a record already carries through the tiers, so one process
//! can link to another's span without an extra header. Spans never contain keys, values or response
//! bodies.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use opentelemetry::trace::{Link, SpanContext, SpanKind, Status};
use opentelemetry::{InstrumentationScope, KeyValue, TraceFlags};
use opentelemetry_sdk::trace::{
    Sampler, SamplingDecision, ShouldSample, SpanData, SpanEvents, SpanLinks,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128_with_seed};

use redrive_core::config::limits::Fraction;
use redrive_core::failure::classify::{classify, classify_unverified};
use redrive_core::failure::outcome::{Outcome, VerifyResult};
use redrive_core::record::class::Verdict;
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::input;
use redrive_core::record::trace::TraceContext;
use redrive_core::state::guard::fingerprint;
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Delivery;
use redrive_topology::model::{Pipeline, Tracing};

mod export;

pub use export::SpanExport;
use export::SpanQueue;

/// Creates the spans of one pipeline.
#[derive(Debug)]
pub struct Tracer {
    queue: Arc<SpanQueue>,
    pipeline: Arc<Pipeline>,
    /// Gives different ids to two pipelines that read the same record.
    seed: u64,
    sampler: Sampler,
    parent_based: bool,
    now: fn() -> SystemTime,
}

/// The kind of handler call.
#[derive(Clone, Copy, Debug)]
pub enum CallKind {
    Execution,
    Verification,
}

impl Tracer {
    fn new(
        queue: Arc<SpanQueue>,
        spec: &Tracing,
        pipeline: Arc<Pipeline>,
        now: fn() -> SystemTime,
    ) -> Self {
        let seed = xxh3_64(format!("{}/{}", pipeline.group, pipeline.source).as_bytes());
        let sampler = Sampler::TraceIdRatioBased(spec.sample.map_or(0.0, Fraction::as_f64));
        Self {
            queue,
            pipeline,
            seed,
            sampler,
            parent_based: spec.parent_based,
            now,
        }
    }

    /// Starts the span of a call if its trace is sampled.
    ///
    /// `delivery` then gets a copy of its envelope with the span as its trace context. The engine's
    /// envelope is unchanged, because retries and dead letters are written from it (G7).
    pub fn begin(self: &Arc<Self>, call: CallKind, delivery: &mut Delivery) -> Option<Box<Span>> {
        let envelope = &*delivery.envelope;
        let parent = TraceContext::of(&envelope.foreign);
        let trace_id = parent
            .as_ref()
            .map_or_else(|| self.record_id(envelope), |parent| parent.trace_id);
        if !self.samples(parent.as_ref(), trace_id) {
            return None;
        }
        let began = (self.now)();
        let number = match call {
            CallKind::Execution => envelope.life.executions.into(),
            // Verifications have no counter, and no span links to them.
            CallKind::Verification => began
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_nanos(),
        };
        let context = TraceContext {
            trace_id,
            span_id: self.span_id(envelope, number),
            flags: parent.as_ref().map_or(0, |parent| parent.flags) | TraceContext::SAMPLED,
            state: parent.as_ref().and_then(|parent| parent.state.clone()),
        };
        context.put(&mut Arc::make_mut(&mut delivery.envelope).foreign);
        let tracer = Arc::clone(self);
        let delivery = delivery.clone();
        Some(Box::new(Span {
            tracer,
            call,
            delivery,
            parent,
            context,
            began,
            result: "abandoned",
            failure: None,
        }))
    }

    /// Makes the sampling decision, which is the same for every call of a record in every process.
    fn samples(&self, parent: Option<&TraceContext>, trace_id: u128) -> bool {
        if let Some(parent) = parent
            && self.parent_based
        {
            return parent.flags & TraceContext::SAMPLED != 0;
        }
        let sampled =
            self.sampler
                .should_sample(None, trace_id.into(), "", &SpanKind::Consumer, &[], &[]);
        sampled.decision == SamplingDecision::RecordAndSample
    }

    fn record_id(&self, envelope: &Envelope) -> u128 {
        let origin = &envelope.origin;
        let topic = input::is_copy(envelope).then(|| origin.topic.as_str().as_bytes());
        let seed = self.seed ^ fingerprint(topic);
        let parts = [
            origin.partition.0.into(),
            origin.offset.0,
            envelope.origin_timestamp.as_millis(),
        ];
        xxh3_128_with_seed(parts.map(i64::to_be_bytes).as_flattened(), seed).max(1)
    }

    /// Includes the time of the first attempt, so a record that is re-read from the source gets new
    /// ids.
    fn span_id(&self, envelope: &Envelope, number: u128) -> u64 {
        let first = envelope
            .life
            .first_attempt_at
            .map_or(0, Timestamp::as_millis);
        let parts = [self.record_id(envelope), number];
        xxh3_64_with_seed(
            parts.map(u128::to_be_bytes).as_flattened(),
            first.cast_unsigned(),
        )
        .max(1)
    }
}

/// The span of a running call. It ends when dropped, even without a result, because the handler's
/// own spans need their parent.
#[derive(Debug)]
pub struct Span {
    tracer: Arc<Tracer>,
    call: CallKind,
    delivery: Delivery,
    parent: Option<TraceContext>,
    context: TraceContext,
    began: SystemTime,
    result: &'static str,
    failure: Option<Verdict>,
}

impl Span {
    /// Ends the span of an execution.
    pub fn handled(mut self, outcome: &Outcome) {
        let rules = &self.tracer.pipeline.policy.failure.rules;
        (self.result, self.failure) = match outcome {
            Outcome::Done(_) => ("done", None),
            Outcome::Failed(failure) => ("failed", Some(classify(rules, failure).verdict)),
        };
    }

    /// Ends the span of a verification.
    pub fn verified(mut self, finding: &VerifyResult) {
        let rules = &self.tracer.pipeline.policy.failure.rules;
        (self.result, self.failure) = match finding {
            VerifyResult::Applied(_) => ("applied", None),
            VerifyResult::NotApplied => ("not-applied", None),
            VerifyResult::Pending => ("pending", None),
            VerifyResult::NoAnswer(failure) => {
                ("failed", Some(classify_unverified(rules, failure).verdict))
            }
        };
    }

    fn data(&self) -> SpanData {
        let operation = match self.call {
            CallKind::Execution => "process",
            CallKind::Verification => "verify",
        };
        let scope =
            InstrumentationScope::builder("redrive").with_version(env!("CARGO_PKG_VERSION"));
        SpanData {
            span_context: span_context(&self.context),
            parent_span_id: self
                .parent
                .as_ref()
                .map_or(0, |parent| parent.span_id)
                .into(),
            parent_span_is_remote: self.parent.is_some(),
            span_kind: SpanKind::Consumer,
            name: format!("{operation} {}", self.topic()).into(),
            start_time: self.began,
            end_time: (self.tracer.now)().max(self.began),
            attributes: self.attributes(operation),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: self.links(),
            status: self.failure.as_ref().map_or(Status::Unset, |verdict| {
                Status::error(verdict.reason.to_string())
            }),
            instrumentation_scope: scope.build(),
        }
    }

    fn topic(&self) -> &str {
        let envelope = &self.delivery.envelope;
        if input::is_copy(envelope) {
            envelope.origin.topic.as_str()
        } else {
            self.tracer.pipeline.source.as_str()
        }
    }

    /// <https://opentelemetry.io/docs/specs/semconv/messaging/kafka/>
    fn attributes(&self, operation: &'static str) -> Vec<KeyValue> {
        let pipeline = &self.tracer.pipeline;
        let delivery = &self.delivery;
        let origin = &delivery.envelope.origin;
        let mut attributes = vec![
            KeyValue::new("messaging.system", "kafka"),
            KeyValue::new("messaging.operation.type", "process"),
            KeyValue::new("messaging.operation.name", operation),
            KeyValue::new("messaging.consumer.group.name", pipeline.group.clone()),
            KeyValue::new("messaging.destination.name", origin.topic.to_string()),
            KeyValue::new(
                "messaging.destination.partition.id",
                origin.partition.to_string(),
            ),
            KeyValue::new("kafka.offset", origin.offset.0),
            // The earlier name, which released versions export.
            KeyValue::new("messaging.kafka.offset", origin.offset.0),
            KeyValue::new("redrive.pipeline", pipeline.name.clone()),
            KeyValue::new(
                "redrive.lane",
                pipeline.label_of(delivery.id.lane).to_owned(),
            ),
            KeyValue::new("redrive.attempt", i64::from(delivery.attempt)),
            KeyValue::new("redrive.execution", i64::from(delivery.execution)),
            KeyValue::new("redrive.result", self.result),
        ];
        if delivery.envelope.value.is_none() {
            attributes.push(KeyValue::new("kafka.message.tombstone", true));
        }
        attributes.extend(
            delivery
                .lateness
                .map(|late| KeyValue::new("redrive.lateness", late.as_secs_f64())),
        );
        if let Some(Verdict { class, reason }) = &self.failure {
            attributes.push(KeyValue::new("error.type", reason.to_string()));
            attributes.push(KeyValue::new("redrive.class", class.as_str()));
        }
        attributes
    }

    fn links(&self) -> SpanLinks {
        let envelope = &self.delivery.envelope;
        let previous = envelope
            .life
            .executions
            .checked_sub(1)
            .map(|number| TraceContext {
                span_id: self.tracer.span_id(envelope, number.into()),
                ..self.context.clone()
            });
        let mut links = SpanLinks::default();
        for (to, context) in [("record", &self.parent), ("previous", &previous)] {
            let link = |context| {
                Link::new(
                    span_context(context),
                    vec![KeyValue::new("redrive.link", to)],
                    0,
                )
            };
            links.links.extend(context.as_ref().map(link));
        }
        links
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.tracer.queue.offer(|| self.data());
    }
}

fn span_context(context: &TraceContext) -> SpanContext {
    let state = context
        .state
        .as_deref()
        .and_then(|state| str::from_utf8(state).ok()?.parse().ok());
    let flags = TraceFlags::new(context.flags);
    SpanContext::new(
        context.trace_id.into(),
        context.span_id.into(),
        flags,
        false,
        state.unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests;
