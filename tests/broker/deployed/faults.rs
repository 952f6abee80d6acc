//! How, and how soon, failures are reported to the kubelet and to operators.

use rdkafka::producer::{BaseProducer, Producer};
use serde_json::json;

use super::release::Release;
use crate::authorizer::locked_broker;
use crate::authorizer::{AclOperation, deny};
use crate::fixture::{Plan, TestPipeline};
use crate::missing_acls::acl_broker;
use crate::process::eventually;
use crate::stopwatch::{Stopwatch, assert_within};
use crate::support::{BROKER_TIMEOUT, Kafka};
use crate::topology::TopologyBuilder;

const SECONDS: f64 = 15.0;

#[test]
fn a_wrong_password_fails_every_container_with_a_configuration_error() {
    let kafka = locked_broker();
    let draft = TopologyBuilder::new(kafka, 1)
        .property("security.protocol", "\"SASL_PLAINTEXT\"")
        .property("sasl.mechanism", "\"PLAIN\"")
        .property("sasl.username", "\"admin\"")
        .property("sasl.password", "{ env = \"KAFKA_PASSWORD\" }");
    let with = |password| {
        Release::of(
            &draft.text(kafka),
            &[],
            json!({ "secrets": { "values": { "KAFKA_PASSWORD": password } } }),
        )
    };
    with("right").test().assert_exit(0, "no lag is left");

    let release = with("hunter2");
    let run = |release: &Release| release.exec(&["run"]);
    for container in [Release::hook, Release::init_containers, Release::test, run] {
        let clock = Stopwatch::start();
        let completion = container(&release);
        completion.assert_exit(2, "authentication failed");
        assert!(!completion.output.contains("hunter2"), "{completion:?}");
        assert_within("a wrong password is reported", clock.seconds(), SECONDS);
    }
}

#[test]
fn without_brokers_a_pod_is_live_but_not_ready_and_gives_the_scaler_no_value() {
    let scene = TestPipeline::with_broker(Kafka::start().leak(), TopologyBuilder::default_timeouts);
    let release = Release::of(&scene.text, &[], json!({}));
    let mut pod = release.start(0);
    let scale = format!("/scale/{}", scene.pipeline.name);
    release.until_ready(&pod);
    eventually("the scaler gets a value", || {
        pod.probes.responds_with(&scale, 200, "due")
    });
    scene.kafka.kill();

    let clock = Stopwatch::start();
    eventually("the pod is not ready and logs the cause", || {
        release.probe(&pod, "readinessProbe") == Some(503)
            && pod.log.contents().contains("no broker answers")
    });
    assert_within("a lost broker is reported", clock.seconds(), SECONDS);
    release
        .init_containers()
        .assert_exit(0, "will wait for the brokers");
    eventually("the scaler gets no value", || {
        pod.probes.responds_with(&scale, 503, "")
    });
    assert!(pod.process.is_running() && release.probe(&pod, "livenessProbe") == Some(200));
}

#[test]
fn a_fenced_producer_is_recreated_and_counted_and_the_pod_stays_ready() {
    let scene = TestPipeline::set("500ms");
    let release = Release::of(&scene.text, &[], json!({}));
    let pod = release.start(0);
    // A worker that is fenced right after its start assumes a duplicate instance.
    scene.wait_under_load("the worker is past its startup", |scene| {
        scene.transactions() > 12
    });
    // A fence in the middle of a transaction can surface as another error.
    scene.drain();
    let id = format!("{}.0.0.0", scene.pipeline.group);
    let other: BaseProducer = scene
        .kafka
        .config()
        .set("transactional.id", id)
        .create()
        .unwrap();
    other.init_transactions(BROKER_TIMEOUT).unwrap();

    let clock = Stopwatch::start();
    scene.wait_under_load("the fencing is counted and logged", |_| {
        let metrics = pod.probes.ask("/metrics/process").unwrap().text;
        let mut reinits = metrics
            .lines()
            .filter(|line| line.starts_with("redrive_producer_reinits_total"));
        reinits.any(|line| line.contains("fenced") && !line.ends_with(" 0"))
            && pod.log.contents().contains("fenced")
    });
    assert_within("a fenced producer is reported", clock.seconds(), SECONDS);
    scene.drain();
    assert_eq!(release.probe(&pod, "readinessProbe"), Some(200));
    assert_eq!(pod.process.end().code(), Some(0));
    let report = scene.audit();
    assert!(report.is_clean(), "{report}");
}

#[test]
fn a_fatal_client_error_exits_the_container_and_logs_the_cause() {
    let scene = TestPipeline::with_broker(acl_broker(), |draft| draft.tiers(&["500ms"]));
    let release = Release::of(&scene.text, &[], json!({}));
    let mut pod = release.start(0);
    release.until_ready(&pod);
    for slot in [0, 1] {
        deny(
            scene.kafka,
            AclOperation::UseTransactionalId,
            &format!("{}.0.0.{slot}", scene.pipeline.group),
        );
    }
    let clock = Stopwatch::start();
    scene.send(200, Plan::mixed);
    assert_eq!(pod.process.wait().code(), Some(3), "{}", pod.log.contents());
    assert_within("a fatal error is reported", clock.seconds(), SECONDS);
    let log = pod.log.contents();
    let last = log
        .lines()
        .rfind(|line| line.contains("the process ends"))
        .expect(&log);
    assert!(
        last.contains("cannot be used") && last.contains(r#""exit_code":3"#),
        "{log}"
    );
}
