//! Changes to a deployment that is not drained first, judged by the handler's rows.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tokio::runtime::Runtime;

use crate::binary::Binary;
use crate::control::redrive;
use crate::process::eventually;
use crate::server::{RecordedRequest, Reply, Server, answer};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

mod following;
mod growth;
mod plan;
mod settings;

const OFFSET_GUARD: &str = "guard = 'latest'\nversion = 'offset'\nwhile-retrying = 'park'\n";
const KEYS: u32 = 30;
/// Further keys, whose first revision always fails.
const DELAYED: Range<u32> = 200..210;

/// A handler that overwrites the row of a key with the revision in the value.
#[derive(Default)]
struct Table {
    rows: Mutex<BTreeMap<u32, u32>>,
    /// The revisions of each key's successful calls.
    history: Mutex<BTreeMap<u32, Vec<u32>>>,
    /// These keys and revisions fail permanently.
    rejected: Mutex<BTreeSet<(u32, u32)>>,
    /// Every call with this revision fails.
    failing: AtomicU32,
    /// Whether the first attempt of every fifth record fails.
    is_flaky: AtomicBool,
    failures: AtomicU32,
    successes: AtomicU32,
}

impl Table {
    fn respond(&self, request: &RecordedRequest) -> Reply {
        let (key, revision) = str::from_utf8(&request.body)
            .unwrap()
            .split_once(' ')
            .unwrap();
        let key: u32 = key.parse().unwrap();
        let revision: u32 = revision.parse().unwrap();
        let is_unlucky = self.is_flaky.load(Ordering::SeqCst)
            && request.header("redrive-attempt") == Some("1")
            && (key + revision).is_multiple_of(5);
        if self.rejected.lock().unwrap().contains(&(key, revision)) {
            return answer(400, &[], b"");
        }
        let is_delayed = revision == 1 && DELAYED.contains(&key);
        if is_unlucky || is_delayed || revision == self.failing.load(Ordering::SeqCst) {
            self.failures.fetch_add(1, Ordering::SeqCst);
            return answer(500, &[], b"");
        }
        let mut history = self.history.lock().unwrap();
        history.entry(key).or_default().push(revision);
        self.rows.lock().unwrap().insert(key, revision);
        self.successes.fetch_add(1, Ordering::SeqCst);
        answer(200, &[], &request.body)
    }
}

struct Scene {
    draft: TopologyBuilder,
    source: String,
    table: Arc<Table>,
    _server: (Server, Runtime),
}

/// A producer that places its keys by the partition count that it is told.
struct Writer<'a> {
    scene: &'a Scene,
    producer: BaseProducer,
}

impl Scene {
    /// The topics do not exist yet.
    fn draft(partitions: i32, change: impl FnOnce(TopologyBuilder) -> TopologyBuilder) -> Self {
        let runtime = Runtime::new().unwrap();
        let table = Arc::new(Table::default());
        let handler = Arc::clone(&table);
        let server = runtime.block_on(Server::start(move |request| {
            ready(handler.respond(&request))
        }));
        let draft = TopologyBuilder::new(Kafka::shared(), partitions)
            .http(&server.url)
            .tiers(&["1s"])
            .retry("last-tier-repeats", "1000")
            // Otherwise the failing records would wait for the circuit breaker, and not in a tier.
            .key("limits.breaker", "'off'");
        let draft = change(draft);
        Self {
            source: draft.source_topic(),
            draft,
            table,
            _server: (server, runtime),
        }
    }

    fn new(partitions: i32, order: &str) -> Self {
        let scene = Self::draft(partitions, |draft| draft.order(order));
        scene.draft.create(Kafka::shared());
        scene
    }

    fn with_sources(partitions: i32, order: &str) -> Self {
        let mut scene = Self::draft(2, |draft| draft.order(order).sources());
        scene.source = scene.draft.one_of_sources("orders");
        Kafka::shared().create(&scene.source, partitions, &[]);
        scene.draft.create(Kafka::shared());
        scene
    }

    fn text(&self) -> String {
        self.draft.text(Kafka::shared())
    }

    fn group(&self) -> String {
        self.draft.compile(Kafka::shared()).pipelines[0]
            .group
            .clone()
    }

    fn run(&self) -> Binary {
        Binary::run(&self.text(), 0)
    }

    /// It knows the partitions that exist now, and never learns of others.
    fn writer(&self, partitioner: &str, partitions: usize) -> Writer<'_> {
        let create = || {
            let mut config = Kafka::shared().config();
            config.set("partitioner", partitioner);
            let producer: BaseProducer = config.create().unwrap();
            let timeout = Duration::from_secs(60);
            let metadata = producer
                .client()
                .fetch_metadata(Some(&self.source), timeout);
            (metadata.unwrap().topics()[0].partitions().len() == partitions).then_some(producer)
        };
        let producer = std::iter::repeat_with(create).flatten().next().unwrap();
        Writer {
            scene: self,
            producer,
        }
    }

    fn send(&self, partitions: usize, revision: u32) {
        self.writer("murmur2_random", partitions)
            .send(0..KEYS, revision);
    }

    /// The exit code, and both outputs.
    fn command(&self, arguments: &str) -> (i32, String) {
        command(&self.text(), arguments)
    }

    /// Makes revision 1 of every key wait in the tier, until [`Self::heal`].
    fn fail_first_revision(&self, partitions: usize) {
        self.table.failing.store(1, Ordering::SeqCst);
        self.send(partitions, 1);
        let tier = self.draft.compile(Kafka::shared()).pipelines[0].tiers[0]
            .topic
            .name
            .clone();
        eventually("every key has a retry", || {
            let retries = Kafka::shared().read(tier.as_str());
            let keys = retries.iter().map(|retry| &retry.key);
            u32::try_from(BTreeSet::from_iter(keys).len()) == Ok(KEYS)
        });
    }

    fn heal(&self) {
        self.table.failing.store(0, Ordering::SeqCst);
    }

    fn await_status(&self, text: &str) {
        eventually(text, || {
            let (code, printed) = self.command("status");
            code == 1 && printed.contains(text)
        });
    }

    /// Waits for this many outputs, and checks that no row is older than the last revision.
    #[track_caller]
    fn assert_rows(&self, outputs: u32, revision: u32) {
        let count = || u32::try_from(Kafka::shared().count(&self.draft.output_topic())).unwrap();
        eventually("every record has its output", || count() >= outputs);
        let expected = BTreeMap::from_iter((0..KEYS).map(|key| (key, revision)));
        assert_eq!(*self.table.rows.lock().unwrap(), expected);
        assert_eq!(count(), outputs);
    }
}

impl Writer<'_> {
    fn send(&self, keys: impl Iterator<Item = u32>, revision: u32) {
        for key in keys {
            let value = format!("{key} {revision}");
            let key = format!("key-{key}");
            let record = BaseRecord::to(&self.scene.source).key(&key).payload(&value);
            let headers = OwnedHeaders::new().insert(Header {
                key: "rev",
                value: Some(&revision.to_string()),
            });
            self.producer.send(record.headers(headers)).unwrap();
        }
        self.producer.flush(Duration::from_secs(60)).unwrap();
    }
}

fn command(topology: &str, arguments: &str) -> (i32, String) {
    let (code, out, err) = redrive(topology, &Vec::from_iter(arguments.split(' ')));
    (code.unwrap(), out + &err)
}

#[track_caller]
fn assert_printed((code, printed): (i32, String), expected: i32, text: &str) {
    assert!(
        code == expected && printed.contains(text),
        "{code}: {printed}"
    );
}
