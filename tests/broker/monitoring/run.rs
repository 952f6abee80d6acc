//! A pipeline that uses every feature that has metrics.

use std::process::Command;

use rdkafka::message::{Header, OwnedHeaders};
use tempfile::NamedTempFile;

use super::prometheus::sum;
use crate::binary::Binary;
use crate::control::redrive;
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ORDER: &str =
    "guard = 'contiguous'\nversion = { header = 'rev' }\ngap-timeout = '50m'\nfirst = 1\n";

/// Options that add metric families. No span is sampled, so no collector is needed.
const OPTIONS: &str =
    "[tracing]\nendpoint = 'http://127.0.0.1:9'\nsample = 'off'\n[http]\ncompat = true\n";

/// Keys that start with `once` fail once. `down` keys fail until they wait in the long tier, and
/// `bad` keys fail permanently.
pub(super) struct Run {
    pub(super) probes: Probes,
    pub(super) source: String,
    pub(super) file: NamedTempFile,
}

impl Run {
    /// Creates the topics and the topology file, but starts no process.
    pub(super) fn new() -> Self {
        let kafka = Kafka::shared();
        let probes = Probes::on_free_port();
        let draft = TopologyBuilder::new(kafka, 1)
            .tiers(&["1s", "30m"])
            .order(ORDER)
            .fail("once", Some(1), "transient")
            .fail("down", None, "transient")
            .fail("bad", None, "permanent")
            .key("limits.rate", "'50/s'")
            .tier_retention("7d")
            .key("dead-letter.retention", "'14d'")
            .property("statistics.interval.ms", "'500'")
            .listen(probes.address());
        draft.create(kafka);
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, draft.text(kafka).replace("[http]\n", OPTIONS)).unwrap();
        Self {
            probes,
            source: draft.source_topic(),
            file,
        }
    }

    /// Starts a long-running command.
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

    /// Starts a faulty worker that dead-letters keys starting with `mended` instead of `bad`.
    pub(super) fn work_badly(&self) -> Binary {
        Binary::run(
            &self
                .text()
                .replace("key-prefix = \"bad\"", "key-prefix = \"mended\""),
            0,
        )
    }

    /// Replays all open cases and asserts the results in `expect`.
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

    /// The worker's metrics, or an empty string if it does not respond.
    pub(super) fn scrape(&self) -> String {
        self.probes
            .ask("/metrics")
            .map(|response| response.text)
            .unwrap_or_default()
    }

    /// The first scrape in which every selector sums to more than 0.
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

/// Serves the metrics of a pipeline with `sources` that has one uncopied record, and also lists the
/// `missing` topics. Returns the first scrape that has the record's expiry.
pub(super) fn page_with_sources(missing: &[&str]) -> (Probes, Binary, String) {
    let kafka = Kafka::shared();
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(kafka, 1).sources();
    let topic = draft.one_of_sources("a");
    kafka.create(&topic, 1, &[]);
    kafka.produce(&topic, None, &[(None, Some(&b"a"[..]))]);
    draft.create(kafka);
    let names = missing.iter().map(|name| draft.one_of_sources(name));
    let list = names.fold("sources = [".to_owned(), |list, name| {
        format!("{list}{name:?}, ")
    });
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, draft.text(kafka).replace("sources = [", &list)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    command.args(["page", "--listen", probes.address(), "-f"]);
    let page = Binary::spawn(command.arg(file.path()), None);
    let mut scrape = String::new();
    eventually("the uncopied record has an expiry", || {
        scrape = probes
            .ask("/metrics")
            .map(|response| response.text)
            .unwrap_or_default();
        sum(&scrape, "source_expires_in_seconds") > 0.0
    });
    (probes, page, scrape)
}
