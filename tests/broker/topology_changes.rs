//! A changed topology either keeps the guarantees, or stops with the procedure to follow.

use axum::body::Bytes;
use axum::http::StatusCode;

use crate::binary::{Binary, CapturedLog};
use crate::control::redrive;
use crate::expired_offsets::delete_group;
use crate::fixture::{TestPipeline, serve};
use crate::handler::text_response;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

mod rename;
mod soak;

const RETRIES: usize = 20;
const OTHER_SOURCE: &str = "a rolling restart cannot change `source`";
const BY_REV: &str = "guard = 'latest'\nversion.json = '/rev'";
const BY_SEQ: &str = "guard = 'latest'\nversion.json = '/seq'";

struct Worker {
    process: Binary,
    log: CapturedLog,
}

/// A pipeline with one partition. A value that contains `fails` fails once.
fn deployment(change: impl FnOnce(TopologyBuilder) -> TopologyBuilder) -> TestPipeline {
    deployment_with(1, change)
}

fn deployment_with(
    partitions: i32,
    change: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
) -> TestPipeline {
    let respond = |attempt, value: Bytes| {
        if attempt == 1 && String::from_utf8_lossy(&value).contains("fails") {
            text_response(StatusCode::INTERNAL_SERVER_ERROR, "try later")
        } else {
            text_response(StatusCode::OK, value)
        }
    };
    let handler = serve(respond);
    // The tests hold all retries in flight at once.
    let draft = TopologyBuilder::new(Kafka::shared(), partitions)
        .http(&handler.url)
        .without_adaptive_concurrency();
    TestPipeline::of(&change(draft.tiers(&["20m"]))).served_by(handler)
}

/// A stopped pipeline that has applied one record with the `rev` 1000 and the `seq` 1.
fn guarded() -> TestPipeline {
    let test = deployment(|draft| draft.key("decode", "'json'").order(BY_REV));
    test.produce([("k", r#"{"rev":1000,"seq":1}"#)]);
    run_until(&test, &test.text, 1);
    test
}

/// Creates another source topic with one record.
fn new_source(test: &TestPipeline) -> String {
    let topic = test.kafka.topic("source", 1);
    test.kafka
        .produce(&topic, None, &[(Some(b"new"), Some(b"new"))]);
    topic
}

/// Runs `topology` until [`RETRIES`] records wait in its tier.
fn fill_tier(test: &TestPipeline, topology: &str, tier: &str) {
    test.produce((0..RETRIES).map(|key| (key.to_string(), "fails")));
    let process = Binary::run(topology, 0);
    eventually("the retries wait", || test.kafka.count(tier) == RETRIES);
    assert!(process.end().success());
}

/// Runs until there are exactly `outputs` in total, and returns the log.
fn run_until(test: &TestPipeline, topology: &str, outputs: usize) -> String {
    let worker = Worker::start(topology, 0);
    test.await_outputs(outputs);
    let log = worker.stop();
    assert_eq!(test.outputs().len(), outputs);
    log
}

fn assert_refused(test: &TestPipeline, topology: &str, reason: &str) {
    let calls = test.handler().calls();
    let worker = Worker::start(topology, 0);
    eventually("the task starts or is refused", || {
        worker.logged(reason) || worker.is_restored()
    });
    assert!(!worker.is_restored(), "the task started");
    worker.stop();
    assert_eq!(test.handler().calls(), calls);
}

/// For a change that `topics apply` refuses, and that ends a starting process.
fn assert_cannot_start(topology: &str, line: &str) {
    let (code, stdout, _) = redrive(topology, &["topics", "apply"]);
    assert!(code == Some(2) && stdout.contains(line), "{stdout}");
    let (code, _, stderr) = redrive(topology, &["topics", "plan", "--before-run"]);
    assert!(code == Some(2) && stderr.contains(line), "{stderr}");
    let (code, stderr) = Binary::fails(topology);
    assert!(code == Some(2) && stderr.contains(line), "{stderr}");
}

fn applied(topology: String) -> String {
    let (code, stdout, stderr) = redrive(&topology, &["topics", "apply"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    topology
}

/// Adds a line to the table `topics`.
fn with_topics(topology: &str, line: &str) -> String {
    topology.replace(".topics]\n", &format!(".topics]\n{line}\n"))
}

impl Worker {
    /// Starts a process whose clock is 30 minutes ahead, so that the waiting retries are due.
    fn start(topology: &str, instance: u32) -> Self {
        let skew = [("REDRIVE_CLOCK_SKEW_MS", "1800000")];
        let (process, log) = Binary::run_captured_with(topology, instance, "info", &skew);
        Self { process, log }
    }

    fn logged(&self, text: &str) -> bool {
        self.log.contents().contains(text)
    }

    fn is_restored(&self) -> bool {
        self.logged("task restored")
    }

    fn stop(self) -> String {
        assert!(self.process.end().success());
        self.log.contents()
    }
}

fn change_the_source_in_a_rolling_restart(protocol: &'static str) {
    let test = deployment(|draft| draft.protocol(protocol));
    let probes = Probes::on_free_port();
    fill_tier(&test, &test.text, test.tier(0));
    test.handler().hold();
    let old = Worker::start(&test.text, 0);
    eventually("the retries run", || test.handler().unanswered() == RETRIES);

    let changed = test.changed(|draft| draft.source(&new_source(&test)).listen(probes.address()));
    let new = Worker::start(&changed, 1);
    eventually("the new process waits or calls the handler", || {
        probes.responds_with("/ready", 503, OTHER_SOURCE)
            || test.handler().unanswered() > 2 * RETRIES
    });
    test.handler().release();
    test.await_outputs(RETRIES);
    old.stop();
    test.await_outputs(RETRIES + 1);
    eventually("the new process is ready", || probes.are_healthy());
    let log = new.stop();

    assert_eq!(
        (test.outputs().len(), test.handler().starts().len()),
        (RETRIES + 1, 2 * RETRIES + 1)
    );
    assert!(
        log.contains(OTHER_SOURCE) && log.contains("`source` has changed"),
        "{log}"
    );
}

#[test]
fn a_process_with_a_new_source_waits_until_the_old_ones_have_stopped() {
    change_the_source_in_a_rolling_restart("classic");
}

#[test]
fn a_task_whose_group_was_deleted_logs_where_it_resumes_and_how_to_start_over() {
    let test = deployment(|draft| draft);
    test.produce([("k", "first")]);
    assert!(!run_until(&test, &test.text, 1).contains("to start over"));
    delete_group(test.kafka, &test.pipeline);
    test.produce([("k", "second")]);

    let log = run_until(&test, &test.text, 2);

    assert!(
        log.contains("resuming from the position in the state topic")
            && log.contains("to start over"),
        "{log}"
    );
}

#[test]
fn stored_versions_are_not_compared_with_those_of_another_field() {
    let test = guarded();
    test.produce([("k", r#"{"rev":2000,"seq":2}"#)]);
    let changed = test.changed(|draft| draft.order(BY_SEQ));

    assert_refused(
        &test,
        &changed,
        "`order.version` has changed from field `rev` to field `seq`",
    );
    // Unwrapping turns a timestamp in microseconds into text, which is read in milliseconds.
    assert_refused(
        &test,
        &test.changed(|draft| draft.key("unwrap", "'connect'")),
        "from field `rev` to unwrapped field `rev`",
    );
    // Version 0.2.0 stores no settings.
    let setting = (Some(&b"\0\0\0\x01t\0\0\0\x07version"[..]), None);
    test.kafka
        .produce(test.pipeline.state.name.as_str(), Some(0), &[setting]);
    assert_refused(
        &test,
        &test.changed(|draft| draft.order("guard = 'latest'\nversion = 'offset'")),
        "`order.version` has changed to the offset",
    );

    test.kafka.delete(test.pipeline.state.name.as_str());
    test.draft.apply(test.kafka);
    run_until(&test, &changed, 2);
}

#[test]
fn versions_can_become_finer_but_not_coarser() {
    let test = deployment(|draft| draft.key("decode", "'json'").order(BY_REV));
    let send = |micros: u32| {
        test.produce([(
            "k",
            format!(r#"{{"rev":"2024-02-29T12:00:00.{micros:06}Z"}}"#),
        )])
    };
    send(5_500);
    run_until(&test, &test.text, 1);
    let finer = format!("{BY_REV}\nversion-precision = 'microseconds'");

    [4_000, 6_100, 6_400].into_iter().for_each(send);
    run_until(&test, &test.changed(|draft| draft.order(&finer)), 3);

    assert_refused(
        &test,
        &test.text,
        "from field `rev` in microseconds to field `rev`",
    );
}

mod full {
    use super::*;

    fn assert_not_applied(topology: &str, reason: &str) {
        let (code, stdout, _) = redrive(topology, &["topics", "apply"]);
        assert!(code == Some(2) && stdout.contains(reason), "{stdout}");
    }

    #[test]
    fn another_source_is_refused_while_it_would_skip_records_of_either_topic() {
        let test = deployment(|draft| draft);
        test.produce([("k", "first")]);
        run_until(&test, &test.text, 1);
        test.produce([("k", "unread")]);
        let source = new_source(&test);
        let changed = test.changed(|draft| draft.source(&source));
        let line = format!("keep `source = \"{}\"`", test.source());
        assert_not_applied(&changed, &line);
        assert_refused(&test, &changed, "has unread records");

        run_until(&test, &test.text, 2);
        let latest = test.changed(|draft| draft.source(&source).start("'latest'"));
        assert_not_applied(&latest, "write `start = \"earliest\"`");
        assert_refused(&test, &latest, "would skip the records");
        run_until(&test, &applied(changed), 3);
    }

    #[test]
    fn no_task_reads_another_source_while_a_key_waits_in_one() {
        let test = deployment_with(2, |draft| draft);
        let record = |value: &'static str| [(Some(&b"k"[..]), Some(value.as_bytes()))];
        test.kafka.produce(test.source(), Some(0), &record("fails"));
        let process = Binary::run(&test.text, 0);
        eventually("the retry waits", || test.kafka.count(test.tier(0)) == 1);
        assert!(process.end().success());
        let source = test.kafka.topic("source", 2);
        test.kafka.produce(&source, Some(1), &record("later"));
        let changed = test.changed(|draft| draft.source(&source));

        assert_not_applied(&changed, "keys still wait");
        assert_refused(&test, &changed, "keys still wait");

        run_until(&test, &test.text, 1);
        run_until(&test, &applied(changed), 2);
    }

    #[test]
    fn a_topic_of_sources_is_not_replaced_while_it_has_unread_records() {
        let kafka = Kafka::shared();
        let test = deployment(TopologyBuilder::sources);
        let [old, new] = ["old", "new"].map(|name| test.draft.one_of_sources(name));
        let reading = |topic: &str| test.text.replace(&test.draft.one_of_sources("*"), topic);
        for topic in [&old, &new] {
            kafka.create(topic, 1, &[]);
            kafka.produce(topic, None, &[(Some(b"k"), Some(b"first"))]);
        }
        run_until(&test, &reading(&old), 1);
        kafka.produce(&old, None, &[(Some(b"k"), Some(b"unread"))]);

        let line = format!("abandoned = [\"{old}\"]");
        assert_cannot_start(&reading(&new), &line);
        run_until(&test, &applied(with_topics(&reading(&new), &line)), 2);
    }

    #[test]
    fn another_dead_letter_topic_is_refused_even_after_the_group_is_deleted() {
        let test = deployment(|draft| draft);
        test.produce([("k", "first")]);
        run_until(&test, &test.text, 1);
        let name = format!("names.dlq = '{}'", test.kafka.name("dlq"));
        let renamed = with_topics(&test.text, &name);
        let line = format!("`topics.names.dlq = \"{}\"`", test.dlq());
        assert_cannot_start(&renamed, &line);
        delete_group(test.kafka, &test.pipeline);
        assert_cannot_start(&renamed, &line);

        let abandoned = format!("abandoned = '{}'", test.dlq());
        test.produce([("k", "second")]);
        run_until(&test, &applied(with_topics(&renamed, &abandoned)), 2);
        test.produce([("k", "third")]);
        run_until(&test, &renamed, 3);
    }

    #[test]
    fn the_state_is_not_abandoned_while_retries_wait() {
        let test = deployment(|draft| draft);
        fill_tier(&test, &test.text, test.tier(0));
        let lines = format!(
            "names.state = '{}'\nabandoned = '{}'",
            test.kafka.name("state"),
            test.pipeline.state.name
        );
        let renamed = with_topics(&test.text, &lines);
        assert_cannot_start(&renamed, "is abandoned, but");
        run_until(&test, &test.text, RETRIES);
        test.produce([("k", "later")]);
        run_until(&test, &applied(renamed), RETRIES + 1);
    }
}
