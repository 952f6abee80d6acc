//! Pause, resume, status and reload, as an operator uses them.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;
use redrive_topology::model::Pipeline;
use serde_json::{Value, json};

use crate::binary::Binary;
use crate::control::redrive;
use crate::expired::delete_group;
use crate::handler::{HttpHandler, told};
use crate::probe::Probes;
use crate::process::eventually;
use crate::source_grows::grow;
use crate::support::Kafka;
use crate::topology::Draft;

/// A pipeline on the shared broker.
struct Operated {
    pipeline: Pipeline,
    text: String,
}

impl Operated {
    fn of(draft: &Draft) -> Self {
        let kafka = Kafka::shared();
        Self {
            pipeline: draft.made(kafka).pipelines.remove(0),
            text: draft.text(kafka),
        }
    }

    /// Writes versions of one key, so that one call is under way at a time.
    fn send(&self, versions: Range<usize>) {
        let values: Vec<String> = versions
            .map(|rev| json!({ "rev": rev }).to_string())
            .collect();
        let records: Vec<_> = values
            .iter()
            .map(|value| (Some(&b"key"[..]), Some(value.as_bytes())))
            .collect();
        Kafka::shared().produce(self.pipeline.source.as_str(), Some(0), &records);
    }

    fn outputs(&self) -> usize {
        Kafka::shared()
            .read(self.pipeline.output.as_ref().unwrap().as_str())
            .len()
    }

    /// Runs a command until it ends with this code and says these words: a busy worker may answer too late.
    fn says(&self, arguments: &[&str], code: i32, words: &str) -> String {
        let mut told = Default::default();
        eventually(words, || {
            told = redrive(&self.text, arguments);
            println!("{}{}", told.1, told.2);
            told.0 == Some(code) && told.1.contains(words)
        });
        told.1
    }

    /// Asks for the status until it is so.
    fn status(&self, what: &str, is: impl Fn(&Value) -> bool) -> Value {
        let mut status = Value::Null;
        eventually(what, || {
            let (code, stdout, stderr) = redrive(&self.text, &["status", "--output", "json"]);
            status = serde_json::from_str::<Value>(&stdout).expect(&stderr)["pipelines"][0].take();
            println!("{status}");
            assert_eq!(status["exit_code"], json!(code));
            is(&status)
        });
        status
    }

    /// A worker that has just started has both tasks, knows who paused them, and has let none of these records through.
    fn assert_paused(&self, waiting: usize) {
        // By its second answer it has had the time for a record.
        for _ in 0..2 {
            let status = self.status("all answer", |status| {
                status["exit_code"] == 0 && status["restoring"] == json!([])
            });
            let paused = &status["paused"][0];
            let said = json!([
                status["state"],
                paused["tasks"],
                paused["by"],
                paused["ticket"]
            ]);
            assert_eq!(said, json!(["PAUSED", [0, 1], "grace", "OPS-1"]));
            assert_eq!(status["together"]["shares"]["new"]["calls"], 0);
            assert_eq!(status["lanes"][0]["due"], waiting);
        }
    }

    fn resume_until(&self, outputs: usize, status: &str, process: Binary) {
        self.says(
            &["resume", "--yes"],
            0,
            "applied by 2 of 2 tasks\nnext: redrive status",
        );
        eventually("the rest is handled", || self.outputs() >= outputs);
        self.says(&["status"], 0, &format!("  {status}: "));
        assert_eq!((process.end().code(), self.outputs()), (Some(0), outputs));
    }

    /// Waits until the workers have these parts of the rate, smallest first.
    fn rates_are(&self, expected: &[f64]) {
        self.status("the workers have their rates", |status| {
            let workers = status["workers"].as_array().unwrap().iter();
            let mut rates: Vec<f64> = workers
                .filter_map(|worker| worker["rate"].as_f64())
                .map(f64::round)
                .collect();
            rates.sort_by(f64::total_cmp);
            rates == expected
        });
    }
}

const PAUSE: [&str; 4] = ["pause", "--ticket", "OPS-1", "--yes"];

fn draft() -> Draft {
    Draft::new(Kafka::shared(), 2)
}

fn a_pause_outlives_everything(draft: &Draft) {
    let it = Operated::of(draft);
    let process = Binary::run(&it.text, 0);
    it.send(0..5);
    eventually("it works", || it.outputs() == 5);
    it.says(&PAUSE, 0, "applied by 2 of 2 tasks");
    it.send(5..20);
    process.kill();
    let process = Binary::run(&it.text, 0);
    it.assert_paused(15);
    assert_eq!(process.end().code(), Some(0));
    assert!(
        it.says(&["status"], 1, "STOPPED")
            .contains("paused     tasks 0-1\n")
    );

    delete_group(Kafka::shared(), &it.pipeline);
    let process = Binary::run(&it.text, 0);
    it.assert_paused(15);
    it.resume_until(20, "OK", process);
}

#[test]
fn a_pause_outlives_a_kill_and_the_offsets_of_its_group() {
    a_pause_outlives_everything(&draft());
}

#[test]
fn a_pause_outlives_a_kill_and_the_offsets_of_its_group_under_a_guard() {
    a_pause_outlives_everything(
        &draft()
            .key("decode", "'json'")
            .order("guard = 'latest'\nversion = { json = '/rev' }"),
    );
}

#[test]
fn a_pause_that_is_asked_while_no_worker_runs_lets_no_record_through() {
    let it = Operated::of(&draft().protocol("consumer"));
    it.send(0..100);
    it.says(&PAUSE, 1, "applied by 0 of 2 tasks\ntasks 0-1  queued: ");
    let process = Binary::run(&it.text, 0);
    it.assert_paused(100);
    it.resume_until(100, "OK", process);
}

#[test]
fn status_writes_nothing_to_a_stopped_pipeline_and_shows_it_behind_one_that_cannot_be_asked() {
    let mut it = Operated::of(&draft());
    let unmade = "[pipeline.unmade]\nsource = 'unmade'\nstart = 'latest'\nhandler.passthrough = {}\nretry.tiers = []\n[http]";
    it.text = it.text.replace("[http]", unmade);
    let said = it.says(&["status"], 1, &format!("{}  STOPPED", it.pipeline.name));
    assert!(said.starts_with("unmade  UNKNOWN: there is no topic `unmade`"));
    assert!(
        said.lines()
            .last()
            .unwrap()
            .starts_with("next: redrive topics plan -f ")
    );
    assert!(
        Kafka::shared()
            .read(it.pipeline.control.name.as_str())
            .is_empty()
    );
}

#[test]
fn sighup_changes_the_rate_and_names_what_needs_a_restart() {
    let it = Operated::of(&draft().key("limits.rate", "'4/s'"));
    it.send(0..3_000);
    let (process, words) = Binary::heard(&it.text, 0);
    let drain = |status: &Value| status["forecast"]["drain_seconds"].as_u64();
    assert!(drain(&it.status("there is a forecast", |status| drain(status).is_some())) > Some(300));

    let faster = it.text.replace("4/s", "5000/s");
    process.reload(&format!("{faster}x = {{ token = 'sesame }}\n"));
    eventually("the file is refused", || {
        words.said().contains("file not reloaded")
    });
    assert!(
        words.said().contains("code=syntax") && !words.said().contains("sesame"),
        "{}",
        words.said()
    );
    it.rates_are(&[4.0]);

    process.reload(&faster.replace(".out\"", ".elsewhere\""));
    eventually(
        "all is in the old output, long before the old rate allows",
        || it.outputs() == 3_000,
    );
    let named = format!(
        "needs a restart and is not applied key=\"pipeline.{}.output\"",
        it.pipeline.name
    );
    eventually("the change is named", || words.said().contains(&named));
    assert_eq!(
        (
            process.end().code(),
            words.said().matches("needs a restart").count()
        ),
        (Some(0), 1)
    );
}

#[test]
fn a_worker_that_gets_no_new_partition_has_less_of_the_rate_when_the_source_grows() {
    let draft = draft().key("limits.rate", "'60/s'").workers("threads", "2");
    let draft = draft.property("topic.metadata.refresh.interval.ms", "'1000'");
    let it = Operated::of(&draft);
    let _process = Binary::run(&it.text, 0);
    it.rates_are(&[30.0, 30.0]);
    grow(Kafka::shared(), it.pipeline.source.as_str(), 3);
    it.says(&PAUSE, 1, "applied by 2 of 3 tasks\ntask 2  not sent: ");
    draft.apply(Kafka::shared());
    it.rates_are(&[20.0, 40.0]);
    it.says(&["status"], 1, "PAUSED: only partly, 2 of 3 tasks");
}

#[test]
fn a_flood_stops_after_its_count_says_so_and_is_resumed_after_the_fix() {
    static FIXED: AtomicBool = AtomicBool::new(false);
    let answer = |_, value| {
        told(
            if FIXED.load(Ordering::SeqCst) {
                StatusCode::OK
            } else {
                StatusCode::BAD_REQUEST
            },
            value,
        )
    };
    let (runtime, probes) = (tokio::runtime::Runtime::new().unwrap(), Probes::somewhere());
    let handler = runtime
        .block_on(HttpHandler::start("/work", answer))
        .unwrap();
    // No probe comes within the test: none adds a dead letter, and only `resume` can close the breaker.
    let limits =
        "{ flood = '10/1h', breaker = { failing = '50%', over = '30s', probe-every = '10m' } }";
    let it = Operated::of(
        &draft()
            .http(&handler.url)
            .listen(probes.address())
            .key("limits", limits),
    );
    let (process, words) = Binary::heard(&it.text, 0);
    // Its part of the flood goes by the tasks that run.
    it.says(&["status"], 0, "  OK: nothing is due\n");
    it.send(0..200);

    let said = it.says(
        &["status"],
        1,
        "PAUSED: the breaker of 1 of 1 workers is open: dead-letter-flood",
    );
    assert!(said.contains(&format!("next: redrive resume {} -f ", it.pipeline.name)));
    eventually("the log says so", || {
        words.said().contains("dead-letter-flood")
    });
    let is_open = |line: &str| line.contains("state=\"dead-letter-flood\"") && line.ends_with(" 1");
    eventually("the metrics say so", || {
        probes
            .ask("/metrics")
            .is_some_and(|said| said.text.lines().any(is_open))
    });
    assert_eq!(handler.calls(), 11);

    FIXED.store(true, Ordering::SeqCst);
    it.resume_until(189, "DEAD_LETTERS", process);
    assert_eq!(
        Kafka::shared()
            .read(it.pipeline.dead_letter.name.as_str())
            .len(),
        11
    );
}
