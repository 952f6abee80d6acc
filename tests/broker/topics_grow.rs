//! `redrive topics grow` on a real broker. The real client partitions the records, so a key that is
//! moved to the wrong partition fails the test.

use std::process::Command;
use std::time::Duration;

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use redrive_topology::model::Topology;

use crate::binary::Binary;
use crate::expired_offsets::delete_group;
use crate::guard::{output, pipeline};
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

struct Repartition {
    text: String,
    topology: Topology,
    /// The partitioner's name in redrive and in librdkafka.
    partitioner: [&'static str; 2],
    keys: usize,
}

impl Repartition {
    fn new(draft: &TopologyBuilder, partitioner: [&'static str; 2], keys: usize) -> Self {
        Self {
            topology: draft.create(Kafka::shared()),
            text: draft.text(Kafka::shared()),
            partitioner,
            keys,
        }
    }

    fn send(&self, versions: &[&str]) {
        let producer: BaseProducer = Kafka::shared()
            .config()
            .set("partitioner", self.partitioner[1])
            .create()
            .unwrap();
        for version in versions {
            for id in 0..self.keys {
                let key = format!("ké{id}");
                let value = format!(r#"{{"id":"{id}","rev":{version}}}"#);
                let headers = OwnedHeaders::new().insert(Header {
                    key: "rev",
                    value: Some(*version),
                });
                let record = BaseRecord::to(pipeline(&self.topology).source.as_str());
                producer
                    .send(record.key(&key).payload(&value).headers(headers))
                    .unwrap();
            }
        }
        producer.flush(Duration::from_secs(60)).unwrap();
    }

    fn outputs(&self, version: &str) -> usize {
        let all = output(Kafka::shared(), &self.topology);
        let end = format!(":{version}}}");
        all.iter()
            .filter(|found| found.value.as_ref().unwrap().ends_with(end.as_bytes()))
            .count()
    }

    fn run_until_version(&self, version: &str) {
        let (process, log) = Binary::run_captured(&self.text, 0);
        eventually("every key has the version", || {
            self.outputs(version) == self.keys
        });
        assert!(
            !log.contents().contains("held records are lost"),
            "{}",
            log.contents()
        );
        assert_eq!(process.end().code(), Some(0));
    }

    fn grow_source(&self, to: usize) {
        Kafka::shared().grow(pipeline(&self.topology).source.as_str(), to);
    }

    fn run(&self, args: &[&str], fail: Option<&str>) -> (Option<i32>, String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &self.text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
        command
            .args(["topics", "grow", "--partitioner", self.partitioner[0], "-f"])
            .arg(file.path());
        let ran = command
            .args(args)
            .envs(fail.map(|fail| ("REDRIVE_FAIL_POINT", fail)))
            .output()
            .unwrap();
        (
            ran.status.code(),
            String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap(),
        )
    }

    #[track_caller]
    fn assert_grow(&self, args: &[&str], code: i32, what: &str) {
        let (exit_code, printed) = self.run(args, None);
        assert!(
            exit_code == Some(code) && printed.contains(what),
            "{exit_code:?}: {printed}"
        );
    }
}

fn draft(order: &str) -> TopologyBuilder {
    TopologyBuilder::new(Kafka::shared(), 2)
        .tiers(&["1s"])
        .order(&format!("version = {{ header = \"rev\" }}\n{order}\n"))
}

#[test]
fn a_worker_finishes_an_interrupted_repartition_and_releases_the_held_records() {
    let draft = draft("guard = \"contiguous\"\nfirst = 1\ngap-timeout = \"30m\"");

    let scene = Repartition::new(&draft, ["java", "murmur2_random"], 2_500);
    scene.send(&["3", "1"]);
    scene.run_until_version("1");
    scene.grow_source(3);
    // The first transaction closes the tasks. The second moves some of the keys.
    assert_eq!(scene.run(&[], Some("before-commit:3=kill")).0, None);
    assert_eq!(scene.run(&[], Some("after-begin=kill")).0, None);
    scene.grow_source(5);
    let huge = ["--partitions", "2147483647"];
    scene.assert_grow(&[&huge[..], &["--dry-run"]].concat(), 2, "must be from");
    scene.send(&["1", "2"]);
    scene.run_until_version("3");
    assert_eq!([scene.outputs("1"), scene.outputs("2")], [2_500; 2]);
}

#[test]
fn the_versions_of_keys_from_values_move_with_or_without_the_command() {
    let draft = draft("guard = \"latest\"\nkey = { json = \"/id\" }\nco-partitioned = true");
    let draft = draft.protocol("consumer");
    let mut scene = Repartition::new(
        &draft.key("decode", "\"json\""),
        ["librdkafka", "consistent_random"],
        200,
    );
    scene.send(&["4"]);
    scene.run_until_version("4");
    scene.send(&["6"]);
    scene.grow_source(3);
    scene.assert_grow(&["--dry-run"], 1, "nothing is written");
    scene.assert_grow(&[], 0, "3 partitions");
    scene.run_until_version("6");
    scene.grow_source(6);
    scene.send(&["5", "7"]);
    scene.run_until_version("7");
    assert_eq!(scene.outputs("5"), 0);
    scene.partitioner[0] = "java";
    scene.assert_grow(&[], 2, "hint: pass `--partitioner librdkafka`");
}

#[test]
fn a_new_partition_is_read_from_the_beginning_even_without_group_offsets() {
    let kafka = Kafka::shared();
    let draft = draft("guard = \"latest\"");
    let mut scene = Repartition::new(&draft, ["java", "murmur2_random"], 50);
    scene.send(&["1"]);
    scene.run_until_version("1");
    scene.grow_source(4);
    scene.assert_grow(&[], 0, "4 partitions");
    scene.send(&["2"]);
    delete_group(kafka, pipeline(&scene.topology));
    scene.text = draft.start("\"latest\"").text(kafka);
    scene.run_until_version("2");
}

#[test]
fn a_command_without_workers_leaves_them_the_wait_for_a_custom_partitioner() {
    let scene = Repartition::new(&draft("guard = 'latest'"), ["custom", "murmur2_random"], 8);
    scene.send(&["1"]);
    scene.run_until_version("1");
    scene.grow_source(3);
    scene.assert_grow(&[], 0, "all tasks can run");
    scene.assert_grow(&["--dry-run"], 1, "their partitioner is unknown");
}

#[test]
fn a_new_task_waits_for_its_keys_even_without_group_offsets() {
    let kafka = Kafka::shared();
    let draft = draft("guard = \"latest\"");
    let scene = Repartition::new(&draft, ["java", "murmur2_random"], 50);
    scene.send(&["5"]);
    scene.run_until_version("5");
    scene.grow_source(4);
    draft.apply(kafka);
    delete_group(kafka, pipeline(&scene.topology));
    scene.send(&["3", "6"]);
    scene.run_until_version("6");
    assert_eq!(scene.outputs("3"), 0);
}
