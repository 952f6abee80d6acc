//! Admin requests against brokers with fixed responses. The mock cluster lacks these requests.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bytes::{Buf, BufMut};
use rdkafka::ClientConfig;
use rdkafka::mocking::MockCluster;

use super::configs::{ConfigRequest, Resource};
use super::group::AssignedTopics;
use super::*;
use crate::fixture;

const PATIENCE: Duration = Duration::from_secs(60);
const METADATA: i16 = 3;
const FIND_COORDINATOR: i16 = 10;
const DESCRIBE_GROUPS: i16 = 15;
const API_VERSIONS: i16 = 18;
const DESCRIBE_CONFIGS: i16 = 32;
const NOT_COORDINATOR: i16 = 16;

/// Two brokers that describe only the topic `b`, whatever is requested. The coordinator of the empty
/// group `g` moves from broker 0 to broker 1 when the group is first described.
struct Brokers {
    ports: [u16; 2],
    has_moved: AtomicBool,
}

impl Brokers {
    /// Returns the bootstrap server.
    fn start() -> String {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let brokers = Arc::new(Self {
            ports: listeners.each_ref().map(port),
            has_moved: AtomicBool::new(false),
        });
        for (id, listener) in (0..).zip(listeners) {
            let brokers = Arc::clone(&brokers);
            thread::spawn(move || {
                for stream in listener.incoming() {
                    let brokers = Arc::clone(&brokers);
                    thread::spawn(move || brokers.serve(id, stream?));
                }
            });
        }
        format!("127.0.0.1:{}", brokers.ports[0])
    }

    fn serve(&self, id: u8, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut request = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
            stream.read_exact(&mut request)?;
            let correlation_id = &request[4..8];
            let body = self.response(id, request.as_slice().get_i16());
            let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
            stream.write_all(&[&length, correlation_id, &body].concat())?;
        }
    }

    fn response(&self, id: u8, api: i16) -> Vec<u8> {
        let mut body = Vec::new();
        match api {
            API_VERSIONS => {
                body.put_slice(&[0, 0, 5]); // No error, and four entries.
                for api in [
                    METADATA,
                    FIND_COORDINATOR,
                    DESCRIBE_GROUPS,
                    DESCRIBE_CONFIGS,
                ] {
                    body.put_i16(api);
                    body.put_i16(0);
                    body.put_i16((api == METADATA).into()); // The highest version.
                    body.put_u8(0);
                }
                body.put_bytes(0, 5); // No throttling and no tags.
            }
            METADATA => {
                body.put_i32(2);
                for id in [0, 1] {
                    self.put_address(&mut body, id);
                    put_string(&mut body, "rack");
                }
                body.put_i32(0); // The controller.
                body.put_i32(1);
                body.put_i16(0);
                put_string(&mut body, "b");
                body.put_bytes(0, 5); // Not internal, and no partitions.
            }
            FIND_COORDINATOR => {
                body.put_i16(0);
                self.put_address(&mut body, self.has_moved.load(Ordering::SeqCst).into());
            }
            DESCRIBE_GROUPS => {
                self.has_moved.store(true, Ordering::SeqCst);
                body.put_i32(1);
                body.put_i16(if id == 0 { NOT_COORDINATOR } else { 0 });
                for text in ["g", "Empty", "consumer", ""] {
                    put_string(&mut body, text);
                }
                body.put_i32(0);
            }
            DESCRIBE_CONFIGS => {
                body.put_i32(0);
                body.put_i32(1);
                body.put_slice(&[0, 0, 0, 0, 2]); // No error, no message, and a topic.
                put_string(&mut body, "b");
                body.put_i32(0);
            }
            other => panic!("request {other} is not advertised"),
        }
        body
    }

    fn put_address(&self, body: &mut Vec<u8>, id: u8) {
        body.put_i32(id.into());
        put_string(body, "127.0.0.1");
        body.put_i32(self.ports[usize::from(id)].into());
    }
}

fn put_string(body: &mut Vec<u8>, text: &str) {
    body.put_i16(text.len().try_into().unwrap());
    body.put_slice(text.as_bytes());
}

/// `describe` returns the number of results.
fn assert_omissions_fail(describe: impl Fn(&BaseConsumer, &[&str]) -> KafkaResult<usize>) {
    let consumer = ClientConfig::new()
        .set("bootstrap.servers", Brokers::start())
        .create()
        .unwrap();
    assert_eq!(describe(&consumer, &["b"]), Ok(1));
    for names in [["a", "b"], ["b", "c"]] {
        let error = describe(&consumer, &names).unwrap_err().to_string();
        assert!(error.contains("BadMessage"), "{error}");
    }
}

#[test]
fn a_response_that_omits_a_configuration_is_an_error() {
    assert_omissions_fail(|consumer, names| {
        let topics: Vec<_> = names.iter().copied().map(Resource::Topic).collect();
        let request = ConfigRequest::Describe;
        Ok(configs::request_all(consumer.client(), &topics, request, PATIENCE)?.len())
    });
}

#[test]
fn a_response_that_omits_a_topic_is_an_error() {
    assert_omissions_fail(|consumer, names| {
        let names: Vec<_> = names.iter().copied().map(TopicName::new).collect();
        Ok(topics(consumer, &Vec::from_iter(&names), PATIENCE)?.len())
    });
}

#[test]
fn a_group_is_described_although_its_coordinator_moves() {
    let kafka = fixture::kafka(&Brokers::start());
    let members = group::describe(&kafka, &fixture::pipeline("p"), "g", PATIENCE);
    assert_eq!(members, Ok(AssignedTopics::NoMembers));
}

#[test]
fn the_description_of_a_group_times_out_while_its_coordinator_is_down() {
    let cluster = MockCluster::new(2).unwrap();
    let group = rdkafka::mocking::MockCoordinator::Group("g".to_owned());
    cluster.coordinator(group, 2).unwrap();
    cluster.broker_down(2).unwrap();
    let kafka = fixture::kafka(&cluster.bootstrap_servers());
    let within = Duration::from_millis(1_500);
    let members = group::describe(&kafka, &fixture::pipeline("p"), "g", within);
    assert_eq!(members, Err("its coordinator did not respond".to_owned()));
}
