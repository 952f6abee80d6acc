//! Every reader of group offsets meets a coordinator that moves, and one that is late.

use std::fmt::Debug;
use std::path::Path;

use rdkafka::ClientConfig;
use rdkafka::consumer::CommitMode;
use rdkafka::mocking::{MockCluster, MockCoordinator};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::*;
use crate::admin::failover::FailoverClient;
use crate::admin::offsets::OffsetFetcher;
use crate::client::config;
use crate::client::config::Isolation;
use crate::client::lookup::LookupConsumer;
use crate::fixture;
use crate::operator::group_info::GroupInfo;
use crate::reader::range_reader::RangeReader;
use crate::restore::start;
use redrive_core::config::sources::{Sources, TopicList, TopicPattern};
use redrive_core::time::Timestamp;
use redrive_topology::model::{Kafka, Pipeline};

const PATIENCE: Duration = Duration::from_secs(100);
const TIMEOUT: Duration = Duration::from_secs(1);
const COPIER_GROUP: &str = "t.p.sources";
pub(crate) const COMMITTED: Offset = Offset(7);

/// A mock cluster whose broker 1 leads all partitions. Brokers 2 and 3 coordinate the groups of a
/// pipeline and of its copier, which both have an offset for the pipeline's source.
pub(crate) struct Coordinators {
    owner: BaseConsumer,
    pub(crate) kafka: Kafka,
    pub(crate) pipeline: Pipeline,
}

impl Coordinators {
    #[expect(unsafe_code, reason = "the safe API cannot name a controller")]
    pub(crate) fn start() -> Self {
        let owner: BaseConsumer = ClientConfig::new()
            .set("test.mock.num.brokers", "3")
            .create()
            .unwrap();
        // SAFETY: the consumer owns the mock cluster.
        unsafe {
            let client = owner.client().native_ptr();
            let cluster = rdkafka::bindings::rd_kafka_handle_mock_cluster(client);
            rdkafka::bindings::rd_kafka_mock_set_controller_id(cluster, 1);
        }
        let bootstrap = owner.client().mock_cluster().unwrap().bootstrap_servers();
        let this = Self {
            owner,
            kafka: fixture::kafka(&bootstrap),
            pipeline: fixture::pipeline("p"),
        };
        for lane in this.pipeline.policy.topic_lanes() {
            let topic = this.pipeline.topic_of(lane).as_str();
            this.cluster().create_topic(topic, 1, 3).unwrap();
            this.cluster().partition_leader(topic, 0, Some(1)).unwrap();
        }
        this.move_to(2);
        for group in [&this.pipeline.group, COPIER_GROUP] {
            let mut list = TopicPartitionList::new();
            let offset = ClientOffset::Offset(COMMITTED.0);
            list.add_partition_offset(this.pipeline.source.as_str(), 0, offset)
                .unwrap();
            this.client(group)
                .0
                .commit(&list, CommitMode::Sync)
                .unwrap();
        }
        this
    }

    pub(crate) fn client(&self, group: &str) -> LookupConsumer {
        let mut config = config::lane_consumer(&self.kafka, &self.pipeline);
        LookupConsumer::new(config.set("group.id", group), &self.kafka).unwrap()
    }

    /// `read` may fail during a fault, but must never return another value, and must recover.
    pub(crate) fn assert_reads<T: PartialEq + Debug, E: Debug>(
        &self,
        expected: T,
        mut read: impl FnMut() -> Result<T, E>,
    ) {
        let mut recovers = || {
            let clock = MonotonicTimer::start();
            loop {
                match read() {
                    Ok(found) => return assert_eq!(found, expected),
                    Err(error) => assert!(clock.elapsed() < PATIENCE, "{error:?}"),
                }
                thread::sleep(BACKOFF);
            }
        };
        recovers();
        self.move_to(3);
        self.refuse_requests();
        recovers();
        self.cluster().broker_down(3).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| {
                // The outage outlasts the usual request timeout of 5 s.
                thread::sleep(Duration::from_secs(6));
                self.cluster().broker_up(3).unwrap();
            });
            recovers();
        });
        recovers();
    }

    fn refuse_requests(&self) {
        let errors = [
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE,
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
        ];
        self.cluster()
            .request_errors(RDKafkaApiKey::OffsetFetch, &errors);
    }

    fn move_to(&self, broker: i32) {
        for group in [&self.pipeline.group, COPIER_GROUP] {
            let group = MockCoordinator::Group(group.to_owned());
            self.cluster().coordinator(group, broker).unwrap();
        }
    }

    pub(crate) fn cluster(&self) -> MockCluster<'_, rdkafka::consumer::DefaultConsumerContext> {
        self.owner.client().mock_cluster().unwrap()
    }
}

#[test]
fn one_call_follows_a_coordinator_that_moves() {
    let test = Coordinators::start();
    let client = test.client(COPIER_GROUP);
    test.refuse_requests();
    let all = all_places(&client.0, PATIENCE).unwrap();
    let found = committed(&client.0, &all, PATIENCE).unwrap();
    let found: Vec<_> = found.values().map(|stored| stored.next).collect();
    assert_eq!(found, [COMMITTED]);
}

#[test]
fn the_offsets_of_all_topics_are_read_again_after_a_timeout() {
    let test = Coordinators::start();
    let client = test.client(COPIER_GROUP);
    test.assert_reads(1, || {
        committed(&client.0, &all_places(&client.0, TIMEOUT)?, TIMEOUT).map(|found| found.len())
    });
}

#[test]
fn lag_is_reported_again_for_the_tasks_and_the_copier() {
    let test = Coordinators::start();
    let mut pipeline = test.pipeline.clone();
    let list = TopicList {
        include: vec![TopicPattern::new(pipeline.source.as_str())],
        exclude: Vec::new(),
    };
    pipeline.policy.sources = Some(Sources::new(list, COPIER_GROUP).into());
    let topology = fixture::topology(&test.kafka.bootstrap[0], pipeline);
    let mut fetchers = OffsetFetcher::open_all(&topology, &topology.pipelines).unwrap();
    test.assert_reads(vec![COMMITTED; 2], || {
        fetchers[0].read(|| Timestamp::from_millis(0)).map(|lag| {
            let copier = lag.sources.unwrap().offsets.into_values();
            let all = lag.offsets.into_values().chain(copier);
            all.filter_map(|offsets| offsets.committed).collect()
        })
    });
}

#[test]
fn a_growth_reads_the_offsets() {
    let test = Coordinators::start();
    let group = GroupInfo::open(&test.kafka, &test.pipeline).unwrap();
    test.assert_reads([(Partition(0), COMMITTED)].into(), || {
        group.offsets(&test.pipeline.source, 1)
    });
}

#[test]
fn a_failover_reads_the_offsets() {
    let test = Coordinators::start();
    let client = FailoverClient::open(&test.kafka, &test.pipeline).unwrap();
    test.assert_reads([(Partition(0), (COMMITTED, String::new()))].into(), || {
        client.offsets(&test.pipeline.source, 1)
    });
}

#[test]
fn a_search_reads_the_offsets() {
    let test = Coordinators::start();
    let reader = RangeReader::open(&test.kafka, &test.pipeline, Isolation::Committed).unwrap();
    test.assert_reads(1, || {
        let found = reader.committed(&test.pipeline.source, [Partition(0)].into_iter());
        found.map(|found| found.len())
    });
}

#[test]
fn a_starting_worker_reads_the_offsets() {
    let test = Coordinators::start();
    let client = test.client(&test.pipeline.group);
    test.assert_reads(true, || {
        start::is_committed(&client.0, &test.pipeline, TIMEOUT)
    });
}

/// The other readers, such as a restore and the copier, have the behaviour that is tested above only
/// if they use the same request.
#[test]
fn no_other_module_requests_group_offsets() {
    fn callers(path: &Path) -> Vec<String> {
        let name = path.file_stem().unwrap().to_string_lossy();
        if name == "tests" {
            return Vec::new();
        }
        if path.is_dir() {
            let entries = path.read_dir().unwrap();
            return entries
                .flat_map(|entry| callers(&entry.unwrap().path()))
                .collect();
        }
        let text = std::fs::read_to_string(path).unwrap();
        let calls = [".committed_offsets(", "_ListConsumerGroupOffsets("];
        let calls = calls.iter().flat_map(|call| text.matches(call));
        calls.map(|_| path.display().to_string()).collect()
    }
    let mut found = callers(Path::new("src"));
    found.sort();
    // The lease only asks whether the coordinator responds, and has its own test.
    assert_eq!(
        found,
        ["src/client/offsets.rs", "src/consumer/source/session.rs"]
    );
}
