//! A pipeline that has everything of which there are metrics.

use std::process::Command;

use rdkafka::message::{Header, OwnedHeaders};
use tempfile::NamedTempFile;

use super::prometheus::sum;
use crate::binary::Binary;
use crate::control::redrive;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::Draft;

const ORDER: &str =
    "guard = 'contiguous'\nversion = { header = 'rev' }\ngap-timeout = '50m'\nfirst = 1\n";

/// What adds families. No span is made, so no collector is needed.
const OPTIONS: &str =
    "[tracing]\nendpoint = 'http://127.0.0.1:9'\nsample = 'off'\n[http]\ncompat = true\n";

/// Keys that begin with `once` fail once, with `down` until they wait in the long tier, and with `bad` for good.
pub(super) struct Run {
    pub(super) probes: Probes,
    pub(super) source: String,
    pub(super) file: NamedTempFile,
}

impl Run {
    /// Without any process.
    pub(super) fn new() -> Self {
        let (kafka, probes) = (Kafka::shared(), Probes::somewhere());
        let draft = Draft::new(kafka, 1)
            .tiers(&["1s", "30m"])
            .order(ORDER)
            .fail("once", Some(1), "transient")
            .fail("down", None, "transient")
            .fail("bad", None, "permanent")
            .key("limits.rate", "'50/s'")
            .property("statistics.interval.ms", "'500'")
            .listen(probes.address());
        draft.made(kafka);
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, draft.text(kafka).replace("[http]\n", OPTIONS)).unwrap();
        Self {
            probes,
            source: draft.source_topic(),
            file,
        }
    }

    /// Starts a command that goes on.
    pub(super) fn start(&self, arguments: &[&str]) -> Binary {
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        Binary::spawn(
            command.args(arguments).arg("-f").arg(self.file.path()),
            None,
        )
    }

    /// Starts the worker.
    pub(super) fn work(&self) -> Binary {
        self.start(&["run", "--log-level", "warn"])
    }

    /// Starts a worker with a defect: it gives up keys that begin with `mended`, in place of `bad`.
    pub(super) fn work_badly(&self) -> Binary {
        Binary::run(
            &self
                .text()
                .replace("key-prefix = \"bad\"", "key-prefix = \"mended\""),
            0,
        )
    }

    /// Replays all open cases, which must have these results.
    pub(super) fn replay(&self, expect: &str) {
        let arguments = [
            "dlq", "replay", "--all", "--ticket", "OPS-1", "--expect", expect, "--yes",
        ];
        let (code, stdout, stderr) = redrive(&self.text(), &arguments);
        assert_eq!(code, Some(0), "{stdout}{stderr}");
    }

    /// Writes records: key, version, value.
    pub(super) fn send<'a>(&self, records: impl IntoIterator<Item = (&'a str, &'a str, &'a str)>) {
        let records = records.into_iter().map(|(key, version, value)| {
            let headers = OwnedHeaders::new().insert(Header {
                key: "rev",
                value: Some(version),
            });
            (Some(key.as_bytes()), Some(value.as_bytes()), headers)
        });
        Kafka::shared().produce_with_headers(&self.source, None, records);
    }

    /// What the worker exports; nothing where it does not answer.
    pub(super) fn scrape(&self) -> String {
        self.probes
            .ask("/metrics")
            .map(|said| said.text)
            .unwrap_or_default()
    }

    /// The first scrape in which all these are above 0.
    pub(super) fn scrape_with(&self, selectors: &[&str]) -> String {
        let mut scrape = String::new();
        eventually(&format!("{selectors:?} are above 0"), || {
            scrape = self.scrape();
            selectors
                .iter()
                .all(|selector| sum(&scrape, selector) > 0.0)
        });
        scrape
    }

    fn text(&self) -> String {
        std::fs::read_to_string(self.file.path()).unwrap()
    }
}
