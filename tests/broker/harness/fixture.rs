//! The pipeline of a test: its topics, its processes, its records and their audit.

mod load;

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rdkafka::message::{Header, OwnedHeaders};
use redrive_topology::model::{Pipeline, Topology};
use tokio::runtime::Runtime;

pub(crate) use self::load::{Calls, KEYS, Plan};
use crate::binary::{Binary, CapturedLog};
use crate::handler::{HttpHandler, Responder};
use crate::ledger::{Cut, Report, Rules, audit};
use crate::process::eventually;
use crate::support::{FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;
use crate::watching::LedgerWatch;
use crate::{group, readback};

/// Runs the servers of a test, such as its handler.
pub(crate) fn runtime() -> &'static Runtime {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));
    &RUNTIME
}

/// Starts an HTTP handler.
pub(crate) fn serve(respond: Responder) -> HttpHandler {
    let handler = runtime().block_on(HttpHandler::start("/work", respond));
    handler.expect("a handler")
}

/// The `topic/partition/offset` of a default event id.
pub(crate) fn origin_of(event_id: &str) -> &str {
    event_id
        .rsplit_once('-')
        .expect("a hash after the origin")
        .0
}

/// A pipeline whose topics exist. Creating it starts no process.
#[derive(Debug)]
pub(crate) struct TestPipeline {
    pub(crate) kafka: &'static Kafka,
    pub(crate) draft: TopologyBuilder,
    /// The text of [`Self::draft`].
    pub(crate) text: String,
    pub(crate) topology: Topology,
    pub(crate) pipeline: Pipeline,
    handler: Option<HttpHandler>,
    may_keep_attempt: bool,
    sent: AtomicUsize,
}

impl TestPipeline {
    /// Creates the topics on the shared broker.
    pub(crate) fn of(draft: &TopologyBuilder) -> Self {
        Self::on(Kafka::shared(), draft)
    }

    pub(crate) fn on(kafka: &'static Kafka, draft: &TopologyBuilder) -> Self {
        let topology = draft.create(kafka);
        Self {
            kafka,
            draft: draft.clone(),
            text: draft.text(kafka),
            pipeline: topology.pipelines[0].clone(),
            topology,
            handler: None,
            may_keep_attempt: false,
            sent: AtomicUsize::new(0),
        }
    }

    /// Adds the handler that the draft names. Audits then include its calls.
    pub(crate) fn served_by(mut self, handler: HttpHandler) -> Self {
        self.handler = Some(handler);
        self
    }

    /// Lets the audit accept retries that use no attempt, as in an outage or for a tenant's limit.
    pub(crate) const fn keeping_attempts(mut self) -> Self {
        self.may_keep_attempt = true;
        self
    }

    pub(crate) fn handler(&self) -> &HttpHandler {
        self.handler.as_ref().expect("an HTTP handler")
    }

    /// Changes the topology of later processes. Creates no topic.
    pub(crate) fn change(&mut self, change: impl FnOnce(TopologyBuilder) -> TopologyBuilder) {
        self.draft = change(self.draft.clone());
        self.text = self.draft.text(self.kafka);
        self.topology = self.draft.compile(self.kafka);
        self.pipeline = self.topology.pipelines[0].clone();
    }

    /// The text of a changed topology.
    pub(crate) fn changed(
        &self,
        change: impl FnOnce(TopologyBuilder) -> TopologyBuilder,
    ) -> String {
        change(self.draft.clone()).text(self.kafka)
    }

    pub(crate) fn source(&self) -> &str {
        self.pipeline.source.as_str()
    }

    pub(crate) fn output(&self) -> &str {
        self.pipeline.output().unwrap().as_str()
    }

    pub(crate) fn tier(&self, index: usize) -> &str {
        self.pipeline.tiers[index].topic.name.as_str()
    }

    pub(crate) fn dlq(&self) -> &str {
        self.pipeline.dead_letter.name.as_str()
    }

    /// Produces keys and values to the source.
    pub(crate) fn produce(
        &self,
        records: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) {
        self.produce_with(OwnedHeaders::new(), records);
    }

    /// Like [`Self::produce`], with these headers on every record.
    pub(crate) fn produce_with(
        &self,
        headers: OwnedHeaders,
        records: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) {
        // An output has the content type of the response, and the ledger expects that of the source.
        let content_type = Header {
            key: "content-type",
            value: Some("text/plain; charset=utf-8"),
        };
        let headers = match self.handler {
            Some(_) => headers.insert(content_type),
            None => headers,
        };
        let records = Vec::from_iter(records);
        let with_headers = records
            .iter()
            .map(|(key, value)| (Some(key.as_ref()), Some(value.as_ref()), headers.clone()));
        self.kafka
            .produce_with_headers(self.source(), None, with_headers);
        self.sent.fetch_add(records.len(), Ordering::SeqCst);
    }

    /// Produces records whose key and value consist of a word and the record's number.
    pub(crate) fn send_words(&self, count: usize, word: impl Fn(usize) -> &'static str) {
        let texts = (self.sent()..)
            .take(count)
            .map(|number| format!("{} {number}", word(number)));
        self.produce(texts.map(|text| (text.clone(), text)));
    }

    /// The number of records that [`Self::produce`] has written.
    pub(crate) fn sent(&self) -> usize {
        self.sent.load(Ordering::SeqCst)
    }

    /// Starts a process.
    pub(crate) fn run(&self, instance: u32) -> Binary {
        Binary::run(&self.text, instance)
    }

    /// Starts a process with fail-point actions.
    pub(crate) fn run_with_fail_points(&self, instance: u32, orders: &str) -> Binary {
        Binary::run_with_fail_points(&self.text, instance, orders)
    }

    /// Starts a process whose wall clock is `skew` milliseconds ahead.
    pub(crate) fn run_with_clock_skew(&self, instance: u32, skew: i64) -> Binary {
        Binary::run_with_clock_skew(&self.text, instance, skew)
    }

    /// Starts a process and captures its stderr.
    pub(crate) fn run_captured(&self, instance: u32) -> (Binary, CapturedLog) {
        Binary::run_captured(&self.text, instance)
    }

    /// Like [`Self::run_captured`], with fail-point actions.
    pub(crate) fn run_captured_with_fail_points(
        &self,
        instance: u32,
        orders: &str,
    ) -> (Binary, CapturedLog) {
        Binary::run_captured_with_fail_points(&self.text, instance, orders)
    }

    /// Does at once what the timeouts would do after a process was killed.
    pub(crate) fn expire(&self, instance: u32) {
        group::expire(self.kafka, &self.pipeline.group, instance);
    }

    /// The workers that have last committed the source's partitions.
    pub(crate) fn writers(&self) -> BTreeSet<u64> {
        group::writers(
            self.kafka,
            &self.pipeline.group,
            self.source(),
            self.draft.partitions,
        )
    }

    /// A lower bound on the number of transactions.
    pub(crate) fn transactions(&self) -> u64 {
        let marks = group::marks(
            self.kafka,
            &self.pipeline.group,
            self.source(),
            self.draft.partitions,
        );
        let sequences = marks.iter().flatten().map(|mark| mark.sequence.0);
        sequences.max().unwrap_or_default()
    }

    pub(crate) fn outputs(&self) -> Vec<FetchedRecord> {
        self.kafka.read(self.output())
    }

    /// All records written to a tier.
    pub(crate) fn copies(&self, tier: usize) -> Vec<FetchedRecord> {
        self.kafka.read(self.tier(tier))
    }

    pub(crate) fn dead_letters(&self) -> Vec<FetchedRecord> {
        self.kafka.read(self.dlq())
    }

    /// The number of outputs and dead letters.
    pub(crate) fn fates(&self) -> usize {
        self.kafka.count(self.output()) + self.kafka.count(self.dlq())
    }

    /// Whether every record has its fate.
    pub(crate) fn is_drained(&self) -> bool {
        self.fates() >= self.sent()
    }

    /// Waits until there are at least `count` outputs.
    pub(crate) fn await_outputs(&self, count: usize) {
        eventually(&format!("{count} outputs are committed"), || {
            self.kafka.count(self.output()) >= count
        });
    }

    /// Waits until every record has its fate, and the group has committed to the ends.
    pub(crate) fn drain(&self) {
        eventually("every record has its fate", || self.is_drained());
        let topics = readback::topics(&self.pipeline).unwrap();
        readback::committed_to_the_ends(self.kafka.bootstrap(), &self.pipeline.group, &topics)
            .unwrap_or_else(|error| panic!("{error:#}"));
    }

    /// Starts a ledger watch.
    pub(crate) fn watch(&self) -> LedgerWatch {
        let topics = readback::topics(&self.pipeline).unwrap();
        LedgerWatch::start(
            self.kafka.bootstrap(),
            &self.pipeline.group,
            &topics,
            self.rules(),
        )
        .expect("a watch")
    }

    /// Reads all topics back and audits them. Call this after the last process has exited.
    pub(crate) fn audit(&self) -> Report {
        self.audit_by(&self.rules())
    }

    /// Like [`Self::audit`], and includes the findings of a watch.
    pub(crate) fn audit_watched(&self, watching: LedgerWatch) -> Report {
        let mut report = self.audit();
        let starts = self.handler.as_ref().map(HttpHandler::starts);
        let watched = watching.finish(starts.as_deref());
        report.join(&self.rules(), &watched.expect("everything was watched"));
        report
    }

    /// Stops the processes, and asserts that every record has exactly one fate.
    pub(crate) fn close(&self, processes: impl IntoIterator<Item = Binary>) -> Report {
        self.close_at(Cut::Drained, processes)
    }

    /// Like [`Self::close`], but records may be unread or waiting.
    pub(crate) fn close_unfinished(&self, processes: impl IntoIterator<Item = Binary>) -> Report {
        self.close_at(Cut::Running, processes)
    }

    fn close_at(&self, cut: Cut, processes: impl IntoIterator<Item = Binary>) -> Report {
        for process in processes {
            assert_eq!(process.end().code(), Some(0));
        }
        let report = self.audit_by(&Rules {
            cut,
            ..self.rules()
        });
        assert!(report.is_clean() && report.balances(), "{report}");
        report
    }

    fn audit_by(&self, rules: &Rules) -> Report {
        let topics = readback::topics(&self.pipeline).unwrap();
        let starts = self.handler.as_ref().map(HttpHandler::starts);
        let history = readback::history(
            self.kafka.bootstrap(),
            &self.pipeline.group,
            &topics,
            starts,
        );
        let report = audit(rules, &history.expect("read everything back"));
        assert_eq!(report.source, self.sent(), "the number of source records");
        report
    }

    fn rules(&self) -> Rules {
        Rules {
            may_keep_attempt: self.may_keep_attempt,
            ..readback::rules(&self.pipeline)
        }
    }
}
