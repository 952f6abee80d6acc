//! Builders for a pipeline around a handler and for a delivery.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redrive::Delivery;
use redrive_core::config::policy::{
    DuplicateInstances, Flow, IdentityPolicy, InPlace, OrderMode, Outputs, Policy, RetrySchedule,
    UnknownOutcome,
};
use redrive_core::failure::outcome::{Cause, Failure, Outcome};
use redrive_core::record::class::Class;
use redrive_core::record::envelope::{DeliveryId, Envelope};
use redrive_core::record::position::{Epoch, Lane, TopicName};
use redrive_core::record::{Header, HeaderName};
use redrive_core::time::Timestamp;
use redrive_core::worker::data_warning::DataWarnings;
use redrive_core::worker::event::first_call;
use redrive_handler::{AnyHandler, BuildHandlerError, Handlers, build_with};
use redrive_topology::environment::Process;
use redrive_topology::model::{
    Cleanup, CloudEvents, HandlerSpec, HttpHandler, HttpProtocol, Membership, OutputHeaders,
    OwnTopic, Pipeline, Start, Text, TopicSettings, Topology, Workers,
};

/// Longer than any test takes, so that a test that waits for it fails.
const LONG: Duration = Duration::from_secs(20);

pub(crate) fn pipeline(handler: HandlerSpec) -> Pipeline {
    let topic = |name: &str| OwnTopic {
        name: TopicName::new(name),
        cleanup: Cleanup::Compact,
    };
    Pipeline {
        app: "shop".to_owned(),
        name: "payments".into(),
        group: "shop.payments".into(),
        separate_from: Vec::new(),
        source: TopicName::new("payments.in"),
        start: Start::Earliest,
        payload: Default::default(),
        filter: None,
        tenants: None,
        handler,
        policy: policy(),
        tiers: Vec::new(),
        retired: Vec::new(),
        drained: Vec::new(),
        dead_letter: topic("shop.payments.dlq"),
        state: topic("shop.payments.state"),
        control: topic("shop.payments.control"),
        cases: topic("shop.payments.cases"),
        replay: topic("shop.payments.replay"),
        topics: TopicSettings::default(),
        workers: Workers {
            threads: 1,
            session_timeout: LONG,
            membership: Membership::Dynamic,
            static_needs_name: false,
        },
    }
}

fn policy() -> Policy {
    Policy {
        name: "payments".to_owned(),
        source: TopicName::new("payments.in"),
        control: TopicName::new("shop.payments.control"),
        replay: TopicName::new("shop.payments.replay"),
        dead_letters: Default::default(),
        draining: Vec::new(),
        tiers: Vec::new(),
        outputs: Outputs {
            main: Some(TopicName::new("payments.applied")),
            named: Vec::new(),
        },
        identity: IdentityPolicy::default(),
        order: OrderMode::None.into(),
        in_place: InPlace {
            executions: 1,
            base: LONG,
            cap: LONG,
            budget: LONG,
        },
        schedule: RetrySchedule {
            delays: Vec::new(),
            last_tier_repeats: 1,
        },
        deadline: LONG,
        unknown: UnknownOutcome::DeadLetter,
        handler_timeout: LONG,
        flow: Flow {
            window: 1,
            batch: 5_000,
            commit_interval: LONG,
            drain: LONG,
            revoke: LONG,
            transaction_timeout: LONG,
            recommit: LONG,
            twins: DuplicateInstances::Fences,
        },
        concurrency: None,
        failure: Default::default(),
        limits: Default::default(),
        due: None,
        ..Policy::default()
    }
}

pub(crate) fn http(url: &str) -> HttpHandler {
    HttpHandler {
        protocol: HttpProtocol::Http1,
        url: Text::url(url),
        timeout: LONG,
        concurrency: 64,
        headers: Vec::new(),
        token: None,
        ca_file: None,
        forward_headers: Vec::new(),
        trace_context: true,
        code: None,
        verify: None,
        accepted: None,
        declares_jobs: false,
        cloudevents: CloudEvents::Forward,
        output_headers: OutputHeaders::DescribeResponse,
        max_connection_age: Some(LONG),
        max_response_size: None,
        routes: Vec::new(),
        body_part: None,
        login: Default::default(),
        signing_secrets: Vec::new(),
        shares_credentials_with: Vec::new(),
    }
}

/// The handler of a pipeline with an output.
pub(crate) fn writing(spec: HttpHandler) -> AnyHandler {
    built(&pipeline(HandlerSpec::Http(Box::new(spec))))
}

/// The handler of a pipeline without an output.
pub(crate) fn silent(spec: HttpHandler) -> AnyHandler {
    let mut pipeline = pipeline(HandlerSpec::Http(Box::new(spec)));
    pipeline.policy.outputs.main = None;
    built(&pipeline)
}

/// The HTTP handler of a pipeline that has these keys in its topology.
pub(crate) fn declared(url: &str, keys: &str) -> AnyHandler {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = ['a:1']\n[pipeline.payments]\nsource = 'in'\nstart = 'latest'\n\
         retry.tiers = ['5s']\nhandler.http.url = '{url}'\nhandler.http.timeout = '20s'\n{keys}"
    );
    let topology =
        Topology::compile(&text, "t.toml", &Process).unwrap_or_else(|told| panic!("{told}"));
    built(&topology.pipelines[0])
}

pub(crate) fn build(
    pipeline: &Pipeline,
    handlers: &Handlers,
) -> Result<AnyHandler, BuildHandlerError> {
    build_with(pipeline, handlers, &DataWarnings::default(), None)
}

pub(crate) fn built(pipeline: &Pipeline) -> AnyHandler {
    build(pipeline, &Handlers::new()).unwrap()
}

/// The error from building the handler.
pub(crate) fn refused(spec: HttpHandler) -> String {
    build(
        &pipeline(HandlerSpec::Http(Box::new(spec))),
        &Handlers::new(),
    )
    .unwrap_err()
    .to_string()
}

pub(crate) fn envelope(value: Option<&[u8]>) -> Envelope {
    let delivery = Delivery::builder()
        .key("customer-7")
        .header("trace", "abc")
        .origin("payments.in", 3, 42)
        .timestamp(Timestamp::from_millis(1_700_000_000_123))
        .build();
    let mut envelope = Arc::unwrap_or_clone(delivery.envelope);
    envelope.value = value.map(Bytes::copy_from_slice);
    envelope
}

pub(crate) fn header(name: &str, value: Option<&[u8]>) -> Header {
    Header {
        name: HeaderName::new(name),
        value: value.map(Bytes::copy_from_slice),
    }
}

pub(crate) fn delivery(envelope: Envelope) -> Delivery {
    let id = DeliveryId {
        partition: envelope.origin.partition,
        epoch: Epoch(1),
        lane: Lane::Source,
        offset: envelope.origin.offset,
    };
    let mut delivery = first_call(id, Arc::new(envelope));
    delivery.attempt = 2;
    delivery.execution = 3;
    delivery
}

/// Delivers a record with this value.
pub(crate) async fn deliver(handler: &AnyHandler, value: &[u8]) -> Outcome {
    handler.handle(delivery(envelope(Some(value)))).await
}

/// The failure of a delivery that must fail.
pub(crate) async fn failure(handler: &AnyHandler) -> Failure {
    match deliver(handler, b"{}").await {
        Outcome::Failed(failure) => failure,
        Outcome::Done(outputs) => panic!("done with {outputs:?}"),
    }
}

/// The failure cause of a delivery that must fail.
pub(crate) async fn cause(handler: &AnyHandler) -> Cause {
    failure(handler).await.cause
}

pub(crate) const fn status(status: u16) -> Cause {
    Cause::status(status)
}

/// Waits for something that a handler does by itself within a few seconds.
pub(crate) async fn until(what: &str, is: impl AsyncFn() -> bool) {
    let waiting = async {
        while !is().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(LONG, waiting).await;
    assert!(waited.is_ok(), "not within {LONG:?}: {what}");
}

/// The result of a call whose timeout must expire in a certain phase. `call` gets the timeout, and
/// returns `None` if it expired in an earlier phase. The timeout then doubles, so that a slow
/// machine reaches the phase too.
pub(crate) async fn at_timeout<T>(call: impl AsyncFn(Duration) -> Option<T>) -> T {
    let mut timeout = Duration::from_millis(250);
    loop {
        if let Some(result) = call(timeout).await {
            return result;
        }
        timeout *= 2;
        assert!(timeout < LONG, "every timeout expires in an earlier phase");
    }
}

/// `None` if the call failed before it had a connection.
pub(crate) fn if_sent(cause: Cause) -> Option<Cause> {
    (cause != Cause::NotSent).then_some(cause)
}

/// `None` if the call failed before the whole request was sent.
pub(crate) fn if_complete(cause: Cause) -> Option<Cause> {
    if_sent(cause).filter(|cause| *cause != incomplete())
}

pub(crate) fn incomplete() -> Cause {
    Cause::Named {
        class: Class::Transient,
        reason: "incomplete-request".parse().unwrap(),
    }
}
