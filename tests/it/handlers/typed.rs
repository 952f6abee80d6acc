//! Handler functions, and the timeout of every Rust handler.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use redrive::{
    AsJson, Class, Context, Delivery, Failure, Handler, HandlerError, Handlers, Outcome, Output,
    Process, ReasonName, Version,
};
use redrive_core::failure::classify::classify;
use redrive_handler::AnyHandler;
use redrive_topology::model::{Pipeline, Topology};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::place::build;

const AVRO: &str = "decode = 'avro'\n";

#[derive(Deserialize)]
struct Order {
    id: u32,
}

async fn accept(order: Order) -> Result<Value, HandlerError> {
    Ok(json!({ "accepted": order.id }))
}

fn pipeline(keys: &str) -> Pipeline {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = ['a:1']\nschema-registry.urls = ['http://localhost:1']\n\
         [pipeline.orders]\nsource = 'in'\nstart = 'latest'\nretry.tiers = ['5s']\nhandler.rust.name = 'own'\n{keys}"
    );
    let topology = Topology::compile(&text, "t.toml", &Process);
    let mut topology = topology.unwrap_or_else(|problems| panic!("{problems}"));
    topology.pipelines.remove(0)
}

fn writing(handlers: &Handlers) -> AnyHandler {
    build(&pipeline("output = 'out'"), handlers).unwrap()
}

fn record(value: &str) -> Delivery {
    Delivery::builder().value(value.to_owned()).build()
}

fn outputs(outcome: Outcome) -> Vec<Output> {
    match outcome {
        Outcome::Done(outputs) => outputs,
        Outcome::Failed(failure) => panic!("{failure:?}"),
    }
}

fn value(outcome: Outcome) -> Value {
    serde_json::from_slice(outputs(outcome)[0].value.as_ref().unwrap()).unwrap()
}

fn failure(outcome: Outcome) -> Failure {
    match outcome {
        Outcome::Done(outputs) => panic!("succeeded with {outputs:?}"),
        Outcome::Failed(failure) => failure,
    }
}

fn verdict(failure: &Failure) -> String {
    let verdict = classify(&[], failure).verdict;
    format!("{} {}", verdict.class, verdict.reason)
}

/// The failure of a function with this input, which must not be called.
async fn rejected<T: DeserializeOwned + Send + 'static>(delivery: Delivery) -> Failure {
    let handlers = Handlers::new().with_fn("own", |_: T| async { anyhow::Ok(()) });
    failure(writing(&handlers).handle(delivery).await)
}

#[tokio::test]
async fn the_output_is_json_with_the_key_and_headers_of_the_record() {
    let handlers = Handlers::new().with_fn("own", accept);
    let delivery = Delivery::builder()
        .key("order-1")
        .value("\u{feff}{\"id\": 1}\r\n")
        .header("tenant", "acme")
        .header("__TypeId__", "Order")
        .build();
    let written = outputs(writing(&handlers).handle(delivery).await);
    assert_eq!(written[0].key, Some("order-1".into()));
    assert_eq!(written[0].value, Some(r#"{"accepted":1}"#.into()));
    let names = Vec::from_iter(written[0].headers.iter().map(|header| header.name.as_str()));
    assert_eq!(names, ["tenant", "content-type"]);
}

#[tokio::test]
async fn nothing_is_written_for_unit_for_none_or_without_an_output() {
    let unit = Handlers::new().with_fn("own", |_: Order| async { anyhow::Ok(()) });
    let none = Handlers::new().with_fn("own", |_: Order| async { anyhow::Ok(None::<u32>) });
    let silent = build(&pipeline(""), &Handlers::new().with_fn("own", accept)).unwrap();
    for handler in [writing(&unit), writing(&none), silent] {
        assert_eq!(handler.handle(record(r#"{"id":1}"#)).await, Outcome::done());
    }
}

#[tokio::test]
async fn an_output_that_is_not_json_is_a_dead_letter_after_a_success() {
    let pairs = |_: u32| async { anyhow::Ok(BTreeMap::from([((1, 2), 3)])) };
    let handler = writing(&Handlers::new().with_fn("own", pairs));
    let failure = failure(handler.handle(record("1")).await);
    assert_eq!(verdict(&failure), "permanent encode-failed");
}

#[tokio::test]
async fn a_closure_reads_its_captured_state_and_the_context() {
    let calls = Arc::new(AtomicU32::new(0));
    let describe = async move |_: Order, context: Context| -> Result<Value, HandlerError> {
        Ok(json!([
            calls.fetch_add(1, Ordering::SeqCst),
            str::from_utf8(context.key().ok_or("no key")?)?,
            str::from_utf8(context.header("tenant").ok_or("no tenant")?)?,
            context.attempt(),
            context.version().map(|version| version.0),
            context.idempotency_key(),
        ]))
    };
    let handler = writing(&Handlers::new().with_fn("own", describe));
    let delivery = Delivery::builder()
        .key("k")
        .value(r#"{"id":1}"#)
        .header("tenant", "first")
        .header("tenant", "last")
        .attempt(3)
        .version(Version(7))
        .operation_id(&b"pay-\xff"[..])
        .build();
    for call in 0..2 {
        let described = value(handler.handle(delivery.clone()).await);
        assert_eq!(described, json!([call, "k", "last", 3, 7, "pay-%FF"]));
    }
}

#[tokio::test]
async fn an_error_from_the_question_mark_is_retried_and_keeps_its_sources() {
    async fn parse(text: String) -> anyhow::Result<u32> {
        let amount = text.parse().context("cannot read the amount")?;
        Ok(amount)
    }
    let handler = writing(&Handlers::new().with_fn("own", parse));
    let failure = failure(handler.handle(record(r#""x""#)).await);
    assert_eq!(verdict(&failure), "transient handler-error");
    assert_eq!(
        failure.detail,
        "cannot read the amount: invalid digit found in string"
    );
}

#[test]
fn an_error_can_be_permanent_unknown_or_throttled() {
    let declined = HandlerError::permanent("no").with_reason(ReasonName::from_static("declined"));
    assert_eq!(verdict(&declined.into()), "permanent declined");
    assert_eq!(HandlerError::unknown("lost").class(), Class::Unknown);
    let minute = Duration::from_secs(60);
    let throttled = Failure::from(HandlerError::retry_after(minute, "quota"));
    assert_eq!(verdict(&throttled), "throttled handler-error");
    assert_eq!(throttled.retry_after, Some(minute));
}

#[tokio::test]
async fn a_value_that_does_not_fit_is_a_dead_letter_that_names_the_cause() {
    for (value, cause) in [
        ("{}", "missing field `id` at line 1 column 2"),
        (r#"{"id":"1"}"#, "in `id`: invalid type, expected u32 at"),
        (r#"{"id":-1}"#, "in `id`: invalid value, expected u32 at"),
        (r#"{"id":1} 2"#, "invalid JSON: trailing characters"),
        ("null", "invalid type, expected struct Order"),
        ("", "invalid JSON: EOF"),
    ] {
        let failure = rejected::<Order>(record(value)).await;
        assert_eq!(verdict(&failure), "poison decode-failed");
        assert!(failure.detail.contains(cause), "{}", failure.detail);
    }
}

#[tokio::test]
async fn the_dead_letter_never_quotes_a_value() {
    #[derive(Deserialize)]
    enum Currency {
        Euro,
    }
    #[derive(Deserialize)]
    enum Never {}
    #[derive(Deserialize)]
    #[serde(try_from = "String")]
    struct Card;
    impl TryFrom<String> for Card {
        type Error = String;
        fn try_from(number: String) -> Result<Self, String> {
            Err(format!("{number} is not a card"))
        }
    }
    type Nested = BTreeMap<String, BTreeMap<String, bool>>;
    let text = || record(r#""4111, expected 4111""#);
    for failure in [
        rejected::<u32>(text()).await,
        rejected::<u8>(record("4111")).await,
        rejected::<Currency>(text()).await,
        rejected::<Never>(text()).await,
        rejected::<Card>(text()).await,
        rejected::<Nested>(record(r#"{"cards":{"4111":4111}}"#)).await,
    ] {
        assert!(!failure.detail.contains("4111"), "{}", failure.detail);
    }
}

#[tokio::test]
async fn only_an_option_receives_a_tombstone_and_only_a_tombstone_is_none() {
    let tombstone = || Delivery::builder().build();
    for failure in [
        rejected::<Order>(tombstone()).await,
        rejected::<Value>(tombstone()).await,
        rejected::<()>(tombstone()).await,
    ] {
        assert_eq!(verdict(&failure), "poison tombstone");
    }
    for value in [" null\n", ""] {
        let failure = rejected::<Option<Order>>(record(value)).await;
        assert_eq!(verdict(&failure), "poison decode-failed");
    }
    let is_delete = |order: Option<Order>| async move { anyhow::Ok(order.is_none()) };
    let handler = writing(&Handlers::new().with_fn("own", is_delete));
    assert_eq!(value(handler.handle(tombstone()).await), true);
    assert_eq!(value(handler.handle(record(r#"{"id":1}"#)).await), false);
}

#[tokio::test]
async fn avro_reaches_a_function_as_json_or_the_start_is_refused() {
    let handlers = Handlers::new().with_fn("own", accept);
    let refused = build(&pipeline(AVRO), &handlers).unwrap_err().to_string();
    assert!(
        refused.contains("`handler.rust.body = \"json\"`"),
        "{refused}"
    );

    let keys = format!("{AVRO}handler.rust.body = 'json'\noutput = 'out'\nencode = 'avro'");
    let handler = build(&pipeline(&keys), &handlers).unwrap();
    let json = AsJson {
        key: None,
        value: r#"{"id":1}"#.into(),
    };
    let delivery = Delivery::builder().value("\0\0\0\0\x01\x02").json(json);
    let written = outputs(handler.handle(delivery.build()).await);
    assert_eq!(written[0].value, Some(r#"{"accepted":1}"#.into()));
    assert!(
        written[0].headers.is_empty(),
        "Avro has no JSON content type"
    );
}

#[test]
fn the_limits_have_the_keys_and_defaults_of_http() {
    let limits = |keys| {
        let policy = pipeline(keys).policy;
        let seconds = [policy.handler_timeout, policy.flow.drain].map(|time| time.as_secs());
        (seconds, policy.concurrency, policy.adaptive_concurrency)
    };
    assert_eq!(limits(""), ([30, 35], Some(10_000), true));
    let keys = "handler.rust.timeout = '2m'\nhandler.rust.concurrency = 3\nhandler.rust.adaptive-concurrency = false";
    assert_eq!(limits(keys), ([120, 125], Some(3), false));
}

#[tokio::test]
async fn a_call_or_a_batch_that_times_out_is_dropped_and_its_outcome_is_unknown() {
    struct Hang(Arc<()>);
    impl Handler for Hang {
        async fn handle(&self, _: Delivery) -> Outcome {
            let _running = Arc::clone(&self.0);
            pending().await
        }
    }
    let running = Arc::new(());
    let mut pipeline = pipeline("");
    pipeline.policy.handler_timeout = Duration::from_millis(1);
    let of_trait = Handlers::new().with("own", Hang(Arc::clone(&running)));
    let of_function = Handlers::new().with_fn("own", |_: u32| pending::<anyhow::Result<()>>());
    for handlers in [&of_trait, &of_function] {
        let handler = build(&pipeline, handlers).unwrap();
        let single = failure(handler.handle(record("1")).await);
        let batch = handler.handle_batch(vec![record("1")]).await.unwrap_err();
        assert_eq!(
            [single, batch].each_ref().map(verdict),
            ["unknown timeout"; 2]
        );
        assert_eq!(Arc::strong_count(&running), 2);
    }
}
