//! The web UI of real processes in a real browser. `web/tests` covers its appearance in each
//! state, with fixtures that are checked here.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use crate::binary::Binary;
use crate::binary::ended;
use crate::control::redrive;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// Chromium, driven by `web/tests/live.js`. The script has a timeout for every wait and exits when
/// its stdin closes.
pub(crate) struct Browser(Child);

impl Browser {
    pub(crate) fn start() -> Self {
        let mut node = Command::new("node");
        node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/web/tests/live.js"));
        Self(
            node.stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("node; run `scripts/setup test`"),
        )
    }

    fn open(&mut self, probes: &Probes) {
        eventually("the page is served", || probes.responds_with("/", 200, ""));
        self.order("open", &format!("http://{}/", probes.address()));
    }

    /// Waits until the text of the page matches, without reloading it.
    fn wait_for_text(&mut self, pattern: &str) {
        self.order("see", pattern);
    }

    fn finish(mut self) {
        self.order("compare", "");
        self.close();
    }

    pub(crate) fn close(mut self) {
        drop(self.0.stdin.take());
        assert!(ended(&mut self.0).success());
    }

    pub(crate) fn order(&mut self, verb: &str, what: &str) {
        assert_eq!(self.ask(verb, what), "done", "{verb} {what}");
    }

    /// Returns the script's response.
    pub(crate) fn ask(&mut self, verb: &str, what: &str) -> String {
        let mut answer = String::new();
        let read = writeln!(
            self.0.stdin.as_mut().unwrap(),
            "{}",
            serde_json::json!([verb, what])
        )
        .and_then(|()| BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut answer));
        assert!(
            read.is_ok_and(|bytes| bytes > 0),
            "the browser has exited; was `scripts/setup test` run?"
        );
        answer.trim().to_owned()
    }
}

/// `web/tests/process.test.js` starts the process, with its own OIDC issuer and sign-in proxy.
#[test]
fn the_web_ui_signs_in_with_oidc_and_shows_unreachable_brokers_as_unknown() {
    let output = Command::new("node")
        .args([
            "--test",
            concat!(env!("CARGO_MANIFEST_DIR"), "/web/tests/process.test.js"),
        ])
        .env("REDRIVE_BINARY", env!("CARGO_BIN_EXE_redrive"))
        .output()
        .expect("node; run `scripts/setup test`");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}

#[test]
fn the_web_ui_follows_a_real_pipeline_whose_reports_match_the_fixtures() {
    let kafka = Kafka::shared();
    let mut browser = Browser::start();
    let draft = TopologyBuilder::new(kafka, 1)
        .tiers(&["20m"])
        .fail("fails", Some(1), "throttled");
    let draft = draft
        .order("while-retrying = 'park'")
        .key("limits", "{ rate = '50/s' }");
    let topology = draft.create(kafka);
    let text = draft.text(kafka);
    let source = draft.source_topic();
    let send =
        |key: &[u8], count| kafka.produce(&source, Some(0), &vec![(Some(key), Some(key)); count]);

    let probes = Probes::on_free_port();
    let worker = Binary::run(&draft.listen(probes.address()).text(kafka), 0);
    browser.open(&probes);
    browser.wait_for_text("● Live .* Healthy .* 0 due .* breaker closed · limit 50/s .* 0 waiting");
    send(b"fails", 3);
    browser.wait_for_text(
        "1 warning .* 0 due .* 2 behind their keys .* 1 waiting .* 1 until 20m .* Arriving",
    );
    assert_eq!(
        worker.end().code(),
        Some(0),
        "an open page does not delay the shutdown"
    );
    browser.wait_for_text("Connection lost");

    send(b"unread", 7);
    let probes = Probes::on_free_port();
    let _page = Binary::page(&text, probes.address());
    browser.open(&probes);
    browser.wait_for_text("Stopped .* ≤ 7 due .* No worker is alive");

    // Cause every problem at once, so that the report has each kind of entry.
    kafka.delete_before(&source, 0, 8);
    let _worker = Binary::run(&text, 0);
    browser.wait_for_text("Records lost .* Lost · task 0");
    eventually("the pipeline is paused", || {
        redrive(&text, &["pause", "--ticket", "OPS-1", "--yes"]).0 == Some(0)
    });
    // The deletion can make the task restore, and a task that restores does not know the ticket.
    browser.wait_for_text("Paused · task 0 .* ticket OPS-1");
    kafka.delete(topology.pipelines[0].tiers[0].topic.name.as_str());
    browser.wait_for_text("Records lost .* Blocked · task 0 .* Paused · task 0");
    browser.finish();
}
