//! `redrive failover`. A test replaces its topics and offsets with the copies that a mirror would
//! make: with other topic ids and offsets, and with the old offset metadata.

mod decisions;
mod mirrors;
mod procedures;
mod soak;

use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use redrive_kafka::fail_point::VARIABLE;
use serde_json::Value;

use crate::fixture::TestPipeline;
use crate::handler::now;
use crate::process::eventually;
use crate::support::{BROKER_TIMEOUT, FetchedRecord, Kafka};
use crate::topology::TopologyBuilder;

/// The offset of the mirror's first source record.
const SHIFT: i64 = 2;
const CONTENT_IDS: (&str, &str) = ("identity.default-id", "\"content\"");

/// A pipeline with one partition.
struct Scene {
    test: TestPipeline,
}

fn draft() -> TopologyBuilder {
    TopologyBuilder::new(Kafka::shared(), 1)
        .dynamic()
        .tiers(&["30m"])
}

fn content_draft() -> TopologyBuilder {
    draft().key(CONTENT_IDS.0, CONTENT_IDS.1)
}

fn write(topic: &str, records: &[FetchedRecord]) {
    write_to(Kafka::shared(), topic, records);
}

fn write_to(kafka: &Kafka, topic: &str, records: &[FetchedRecord]) {
    write_to_partition(kafka, (topic, 0), records);
}

pub(crate) fn write_to_partition(kafka: &Kafka, to: (&str, i32), records: &[FetchedRecord]) {
    let (topic, partition) = to;
    let producer: BaseProducer = kafka.config().create().unwrap();
    for fetched in records {
        let add = |all: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            all.insert(Header {
                key,
                value: value.as_ref(),
            })
        };
        let record = BaseRecord::<[u8], [u8]> {
            topic,
            partition: Some(partition),
            payload: fetched.value.as_deref(),
            key: fetched.key.as_deref(),
            timestamp: fetched.timestamp,
            headers: Some(fetched.headers.iter().fold(OwnedHeaders::new(), add)),
            delivery_opaque: (),
        };
        producer.send(record).unwrap();
    }
    producer.flush(BROKER_TIMEOUT).unwrap();
}

/// Records from texts such as `a 1`: a key and a version. The value is the whole text.
fn records(texts: &[&str], timestamp: i64) -> Vec<FetchedRecord> {
    let record = |text: &&str| {
        let (key, version) = text.split_once(' ').unwrap();
        let headers = [("rev", version), ("tenant", key)];
        FetchedRecord {
            partition: 0,
            offset: 0,
            timestamp: Some(timestamp),
            key: Some(key.into()),
            value: Some(text.as_bytes().to_vec()),
            headers: headers
                .map(|(name, value)| (name.to_owned(), Some(value.into())))
                .into(),
        }
    };
    texts.iter().map(record).collect()
}

/// The exit code and the output of a command, with optional fail-point actions.
pub(crate) fn run_command(topology: &str, line: &str, fail: Option<&str>) -> (Option<i32>, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, topology).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    command
        .args(line.split_whitespace())
        .arg("-f")
        .arg(file.path());
    let ran = command
        .env("USER", "oncall")
        .envs(fail.map(|actions| (VARIABLE, actions)));
    let ran = ran.output().unwrap();
    eprint!("{}", String::from_utf8_lossy(&ran.stderr));
    (ran.status.code(), String::from_utf8(ran.stdout).unwrap())
}

/// The offset of the pipeline's group, with its metadata.
pub(crate) fn committed(
    test: &TestPipeline,
    (topic, partition): (&str, i32),
) -> Option<(i64, String)> {
    let mut list = TopicPartitionList::new();
    list.add_partition(topic, partition);
    let client = test.kafka.group_client(&test.pipeline.group);
    let list = client.committed_offsets(list, BROKER_TIMEOUT).ok()?;
    let found = list.find_partition(topic, partition)?;
    let Offset::Offset(offset) = found.offset() else {
        return None;
    };
    Some((offset, found.metadata().to_owned()))
}

pub(crate) fn commit(
    test: &TestPipeline,
    (topic, partition): (&str, i32),
    offset: i64,
    metadata: &str,
) {
    let mut offsets = TopicPartitionList::new();
    let mut element = offsets.add_partition(topic, partition);
    element.set_offset(Offset::Offset(offset)).unwrap();
    element.set_metadata(metadata);
    let client = test.kafka.group_client(&test.pipeline.group);
    eventually("the offset is copied", || {
        client.commit(&offsets, CommitMode::Sync).is_ok()
    });
}

/// A topic as a mirror reads it.
struct Original {
    topic: String,
    records: Vec<FetchedRecord>,
    committed: Option<(i64, String)>,
}

impl Scene {
    fn new(draft: &TopologyBuilder) -> Self {
        Self {
            test: TestPipeline::of(draft),
        }
    }

    fn send(&self, texts: &[&str]) {
        write(self.test.source(), &records(texts, now()));
    }

    fn committed(&self, topic: &str) -> Option<(i64, String)> {
        committed(&self.test, (topic, 0))
    }

    /// Runs a worker until it has committed the whole source, and `is_done` holds.
    fn work_until(&self, is_done: impl Fn() -> bool) {
        let process = self.test.run(0);
        let source = self.test.source();
        let end = self
            .test
            .kafka
            .read(source)
            .last()
            .map_or(0, |record| record.offset + 1);
        eventually("the source is committed", || {
            self.committed(source)
                .is_some_and(|(offset, _)| offset == end)
                && is_done()
        });
        assert_eq!(process.end().code(), Some(0));
    }

    fn work(&self) {
        self.work_until(|| true);
    }

    /// Replaces each topic with a copy of as many records as `keep` returns for its name and length.
    /// With `None`, its offsets are not copied either.
    fn mirror(&self, keep: impl Fn(&str, usize) -> Option<usize>) {
        let old = self.originals();
        self.recreate(&old);
        for original in &old {
            if let Some(count) = keep(&original.topic, original.records.len()) {
                self.copy(original, 0..count);
            }
        }
    }

    fn originals(&self) -> Vec<Original> {
        let test = &self.test;
        let pipeline = &self.test.pipeline;
        let own = [
            &pipeline.state,
            &pipeline.cases,
            &pipeline.control,
            &pipeline.replay,
        ];
        let topics = [test.source(), test.tier(0), test.dlq()].into_iter();
        let topics = topics.chain(pipeline.output().map(|topic| topic.as_str()));
        let topics = topics.chain(own.map(|topic| topic.name.as_str()));
        Vec::from_iter(topics.map(|topic| Original {
            topic: topic.to_owned(),
            records: test.kafka.read_stable(topic),
            committed: self.committed(topic),
        }))
    }

    fn recreate(&self, old: &[Original]) {
        let test = &self.test;
        old.iter()
            .for_each(|original| test.kafka.delete(&original.topic));
        eventually("the old offsets are deleted", || {
            old.iter()
                .all(|original| self.committed(&original.topic).is_none())
        });
        test.draft.create(test.kafka);
        write(test.source(), &records(&["expired 1", "expired 2"], now()));
        test.kafka.delete_before(test.source(), 0, SHIFT);
    }

    /// Appends these records of a topic to its mirror, and translates its offset.
    fn copy(&self, original: &Original, range: Range<usize>) {
        let topic = original.topic.as_str();
        let copied = &original.records[range];
        write(topic, copied);
        if let Some((offset, metadata)) = &original.committed {
            let unread = copied
                .iter()
                .filter(|record| record.offset >= *offset)
                .count();
            let first = if topic == self.test.source() {
                SHIFT
            } else {
                0
            };
            let end = self
                .test
                .kafka
                .read_stable(topic)
                .last()
                .map_or(first, |record| record.offset + 1);
            commit(
                &self.test,
                (topic, 0),
                end - i64::try_from(unread).unwrap(),
                metadata,
            );
        }
    }

    /// A mirror that lacks the last `lag` records of one topic.
    fn mirror_with_lag(&self, lagging: &str, lag: usize) {
        self.mirror(|topic, all| Some(if topic == lagging { all - lag } else { all }));
    }

    fn command(&self, line: &str, fail: Option<&str>) -> (Option<i32>, String) {
        run_command(&self.test.text, line, fail)
    }

    #[track_caller]
    fn failover(&self, flags: &str, outcome: &str) -> Value {
        let quiet = if flags.contains("--quiet-for") {
            ""
        } else {
            "--quiet-for=1ms"
        };
        let (code, text) = self.command(
            &format!("failover --output=json --mirror-stopped {quiet} {flags}"),
            None,
        );
        let report: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(report["outcome"], outcome, "{report}");
        let codes = [
            ("done", 0),
            ("ready", 0),
            ("not-needed", 0),
            ("dry-run", 1),
            ("refused", 2),
        ];
        assert!(codes.contains(&(outcome, code.unwrap())), "{code:?}");
        report
    }

    #[track_caller]
    fn assert_refused(&self, flags: &str, why: &str) {
        let refusals = self.failover(flags, "refused")["refusals"].to_string();
        assert!(refusals.contains(why), "{refusals}");
    }

    /// Runs `meanwhile` while a worker is blocked.
    fn assert_blocked(&self, meanwhile: impl FnOnce()) {
        let (process, log) = self.test.run_captured(0);
        eventually("the task names the command", || {
            log.contents().contains("redrive failover")
        });
        meanwhile();
        assert_eq!(process.end().code(), Some(0));
    }

    /// The values of the outputs, in order for each key.
    fn outputs(&self) -> Vec<String> {
        let mut all = self.test.kafka.read_stable(self.test.output());
        all.sort_by_key(|record| record.key.clone());
        Vec::from_iter(
            all.into_iter()
                .map(|record| String::from_utf8(record.value.unwrap()).unwrap()),
        )
    }
}

#[test]
fn a_mirror_blocks_the_task_until_a_failover_repeats_the_records_after_its_complete_point() {
    let order = "guard = \"latest\"\nversion = { header = \"rev\" }\nwhile-retrying = \"park\"";
    let scene = Scene::new(&draft().order(order).fail("bad", None, "permanent"));
    write(
        scene.test.source(),
        &records(&["a 1", "b 1"], now() - 60_000),
    );
    scene.work();
    scene.send(&["bad 1", "a 2", "a 3"]);
    scene.work();
    scene.mirror_with_lag(scene.test.dlq(), 1);
    scene.assert_blocked(|| drop(scene.failover("--check --accept-new-keys", "ready")));

    let planned = scene.failover("--check", "refused");
    assert_eq!(planned["repeats_at_most"], 3);
    assert_eq!(planned["new_keys_at_most"], 3);
    scene.failover("--accept-new-keys --yes", "done");
    scene.send(&["d 1"]);
    scene.work();
    assert_eq!(
        scene.outputs(),
        ["a 1", "a 2", "a 3", "a 2", "a 3", "b 1", "d 1"]
    );
    assert_eq!(scene.test.dead_letters().len(), 1);
    assert!(
        !scene
            .committed(scene.test.source())
            .unwrap()
            .1
            .contains("lost=")
    );
}

mod further {
    use super::*;

    fn mirrored(draft: &TopologyBuilder) -> Scene {
        let scene = Scene::new(draft);
        scene.send(&["a 1", "a 2", "a 3"]);
        scene.work();
        scene.mirror_with_lag(scene.test.output(), 1);
        scene
    }

    #[test]
    fn a_failover_is_refused_until_it_is_safe() {
        let mut scene = mirrored(&draft());
        scene.assert_refused("--yes", "--accept-new-keys");
        scene.assert_refused("--offsets-preserved --yes", "other offsets");
        scene.assert_blocked(|| scene.assert_refused("--accept-new-keys --yes", "has members"));

        let is_over = AtomicBool::new(false);
        let dlq = scene.test.dlq();
        let report = thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::SeqCst) {
                    write(dlq, &records(&["b 1"], now()));
                }
            });
            let report = scene.command("failover --accept-new-keys --quiet-for=5s --yes", None);
            is_over.store(true, Ordering::SeqCst);
            report
        });
        assert!(report.1.contains("still being written"), "{report:?}");

        let state = scene.test.pipeline.state.name.as_str();
        scene.test.kafka.alter(state, "cleanup.policy", "delete");
        scene.assert_refused("--accept-new-keys --yes", "`cleanup.policy` is `delete`");
        scene.test.change(TopologyBuilder::origin_ids);
        scene.assert_refused("--accept-new-keys --yes", "the default ids are offsets");
    }

    #[test]
    fn ten_times_the_history_causes_no_more_repeats() {
        let drafts = || [content_draft(), content_draft().without_output()];
        for (history, draft) in [30, 300]
            .into_iter()
            .flat_map(|history| drafts().map(|draft| (history, draft)))
        {
            let scene = Scene::new(&draft.fail("bad", None, "permanent"));
            let texts = Vec::from_iter((0..history).map(|number| format!("key-{number} 1")));
            let texts = Vec::from_iter(texts.iter().map(String::as_str));
            write(scene.test.source(), &records(&texts, now() - 60_000));
            scene.work();
            scene.send(&["bad 1", "a 1", "b 1"]);
            scene.work();
            scene.mirror_with_lag(scene.test.dlq(), 1);

            let report = scene.failover("--yes", "done");
            assert_eq!(report["repeats_at_most"], 3, "{history} records");
            scene.work();
            assert_eq!(scene.test.dead_letters().len(), 1);
        }
    }

    #[test]
    fn an_output_of_another_app_with_the_same_event_id_is_no_result() {
        let scene = Scene::new(&content_draft().key("identity.event-id", "{ header = \"rev\" }"));
        scene.send(&["a 1"]);
        scene.work();
        let mut foreign = scene.test.kafka.read_stable(scene.test.output());
        foreign[0].value = Some(b"foreign".to_vec());
        scene.mirror_with_lag(scene.test.output(), 1);
        write(scene.test.output(), &foreign);

        assert_eq!(scene.failover("--yes", "done")["repeats_at_most"], 1);
    }

    #[test]
    fn an_output_that_was_written_on_the_mirror_does_not_hide_its_lag() {
        let scene = Scene::new(&content_draft());
        write(
            scene.test.source(),
            &records(&["a 1", "b 1"], now() - 60_000),
        );
        scene.work();
        let mut foreign = scene.test.kafka.read_stable(scene.test.output());
        foreign.truncate(1);
        foreign[0].timestamp = Some(now() + 1_800_000);
        foreign[0].headers = vec![("redrive-event-id".to_owned(), Some(b"other".to_vec()))];
        scene.mirror_with_lag(scene.test.output(), 1);
        write(scene.test.output(), &foreign);

        assert_eq!(scene.failover("--yes", "done")["repeats_at_most"], 2);
    }

    #[test]
    fn a_pipeline_works_with_a_low_limit_on_offset_metadata() {
        let metadata_with = |limit: usize| {
            let setting = format!("offset.metadata.max.bytes={limit}");
            let kafka = Kafka::start_with(&[&setting]).leak();
            let scene = Scene {
                test: TestPipeline::on(kafka, &content_draft()),
            };
            write_to(kafka, scene.test.source(), &records(&["a 1"], now()));
            scene.failover("--since=1h --yes", "done");
            scene.work();
            assert_eq!(scene.outputs(), ["a 1"]);
            scene.committed(scene.test.source()).unwrap().1
        };
        let metadata = metadata_with(1_400);
        // The log of so small a pipeline fits, so only a lower limit makes the broker refuse it.
        let (required, log) = metadata.split_once(" writes=").unwrap();
        assert!(!metadata_with(required.len() + log.len() - 5).contains("writes="));
    }

    #[test]
    fn a_failover_that_is_killed_can_be_repeated_and_is_audited_once() {
        let scene = mirrored(&content_draft());
        let killed = scene.command(
            "failover --mirror-stopped --quiet-for=1ms --yes",
            Some("before-commit=kill"),
        );
        assert_eq!(killed.0, None);
        assert_eq!(scene.failover("", "dry-run")["repeats_at_most"], 3);
        assert_eq!(scene.failover("--yes", "done")["new_keys_at_most"], 0);
        scene.failover("--yes", "not-needed");
        scene.work();
        assert_eq!(scene.outputs(), ["a 1", "a 2", "a 1", "a 2", "a 3"]);
        let audit = scene
            .test
            .kafka
            .read_stable(scene.test.topology.audit.name.as_str());
        assert_eq!(audit.len(), 1);
    }

    #[test]
    fn a_mirror_of_only_the_source_needs_since_and_keeps_content_ids_and_rising_versions() {
        let draft = content_draft().retry("deadline", "'40m'");
        let scene = Scene::new(&draft.order("guard = \"latest\"\nversion = \"offset\""));
        write(
            scene.test.source(),
            &records(&["a 1", "b 1"], now() - 7_200_000),
        );
        scene.send(&["a 2"]);
        scene.work();
        let last_id = || {
            let all = scene.test.kafka.read_stable(scene.test.output());
            let last = all
                .iter()
                .find(|record| record.value.as_deref() == Some(b"a 2"));
            last.unwrap().text("redrive-operation-id")
        };
        let id = last_id();
        scene.mirror(|topic, all| (topic == scene.test.source()).then_some(all));

        scene.assert_refused("--yes", "--since");
        assert_eq!(
            scene.failover("--since=1h --yes", "done")["repeats_at_most"],
            1
        );
        scene.work();
        assert_eq!((scene.outputs(), last_id()), (vec!["a 2".to_owned()], id));

        let mut scene = scene;
        scene
            .test
            .change(|draft| draft.fail("bad", None, "permanent"));
        scene.send(&["bad 1"]);
        scene.work();
        let letters = scene.test.kafka.read_stable(scene.test.dlq());
        assert!(letters[0].number("redrive-version") > now() * 999);
    }

    #[test]
    fn retries_and_held_records_restart_or_become_dead_letters_with_new_case_numbers() {
        let healthy =
            content_draft()
                .order("while-retrying = \"park\"")
                .fail("bad", None, "permanent");
        let mut scene = Scene::new(&healthy.clone().fail("slow", None, "transient"));
        scene.send(&["bad 1", "slow 1", "ok 1", "slow 2", "slower 1"]);
        scene.work();
        scene.mirror_with_lag(scene.test.source(), 1);
        scene.test.change(|_| healthy);

        let report = scene.failover("--yes", "done");
        let counts = [
            "repeats_at_most",
            "waiting_restarted",
            "waiting_dead_lettered",
            "dead_letters",
        ];
        assert_eq!(
            counts.map(|field| report[field].as_u64().unwrap()),
            [2, 2, 1, 1]
        );
        scene.send(&["bad 2"]);
        scene
            .work_until(|| scene.test.dead_letters().len() == 3 && scene.test.outputs().len() == 3);
        assert_eq!(scene.outputs(), ["ok 1", "slow 1", "slow 2"]);

        let letters = scene.test.dead_letters();
        let orphan = letters
            .iter()
            .find(|letter| letter.text("redrive-reason") == "failover");
        assert_eq!(orphan.unwrap().value.as_deref(), Some(&b"slower 1"[..]));
        for letter in &letters[1..] {
            let case = letter.text("redrive-case");
            assert!(case.split_once('#').unwrap().1.parse::<u32>().unwrap() > 1_000_000_000);
        }
    }

    #[test]
    fn a_stopped_key_stays_stopped_whether_or_not_the_source_has_its_records() {
        let healthy = content_draft().order("guard = \"strict\"");
        let failing = healthy.clone().fail("bad", None, "permanent");
        let mut scene = Scene::new(&failing.fail("old", None, "permanent"));
        scene.send(&["old 1", "old 2", "bad 1", "bad 2", "old 3", "ok 1"]);
        scene.work();
        scene.mirror_with_lag(scene.test.source(), 0);
        scene
            .test
            .kafka
            .delete_before(scene.test.source(), 0, SHIFT + 2);
        scene.test.change(|_| healthy);

        scene.failover("--yes", "done");
        scene.work();
        assert_eq!(scene.outputs(), ["ok 1"]);
        assert_eq!(scene.test.dead_letters().len(), 2);
        let _process = scene.test.run(0);
        let (code, printed) = scene.command("dlq replay --all --ticket OPS-1 --yes", None);
        assert_eq!(code, Some(0), "{printed}");
        scene.test.await_outputs(6);
        assert_eq!(
            scene.outputs(),
            ["bad 1", "bad 2", "ok 1", "old 1", "old 2", "old 3"]
        );
    }

    #[test]
    fn a_held_record_that_the_source_does_not_have_yet_does_not_pass_those_that_start_again() {
        let healthy = content_draft().order("guard = \"strict\"");
        let mut scene = Scene::new(&healthy.clone().fail("bad", None, "permanent"));
        scene.send(&["ok 1", "bad 1", "bad 2", "bad 3"]);
        scene.work();
        scene.mirror_with_lag(scene.test.source(), 1);
        scene.test.change(|_| healthy);

        scene.failover("--yes", "done");
        scene.work_until(|| scene.test.dead_letters().len() == 2);
        assert_eq!(scene.outputs(), ["ok 1"]);

        let (_, printed) = scene.command("dlq ls", None);
        assert!(printed.contains("failover"), "{printed}");
    }

    #[test]
    fn case_numbers_stay_above_the_old_ones_after_the_cases_have_expired() {
        let scene = mirrored(&content_draft().fail("bad", None, "permanent"));
        scene.failover("--yes", "done");
        scene.work();
        let kafka = scene.test.kafka;
        let cases = scene.test.pipeline.cases.name.as_str();
        kafka.delete_before(cases, 0, kafka.read(cases).last().unwrap().offset + 1);

        scene.send(&["bad 1"]);
        scene.work();
        let case = scene.test.dead_letters()[0].text("redrive-case");
        assert!(case.split_once('#').unwrap().1.parse::<u32>().unwrap() > 1_000_000_000);
    }

    #[test]
    fn a_task_with_offsets_as_versions_does_not_warn_of_unknown_versions() {
        let scene = mirrored(&content_draft().order("guard = \"latest\"\nversion = \"offset\""));
        scene.failover("--yes", "done");
        let (process, log) = scene.test.run_captured(0);
        eventually("the repeats have outputs", || scene.outputs().len() > 2);
        assert_eq!(process.end().code(), Some(0));
        assert!(!log.contents().contains("knows no version"));
    }

    #[test]
    fn deferred_records_are_found_again_and_their_tenant_stays_paused() {
        let scene = Scene::new(&content_draft().key("tenants.key", "{ header = \"tenant\" }"));
        let request = |line| {
            let process = scene.test.run(0);
            eventually(line, || scene.command(line, None).0 == Some(0));
            assert_eq!(process.end().code(), Some(0));
        };
        request("pause --tenant=a --yes");
        scene.send(&["a 1", "b 1", "a 2"]);
        scene.work();
        scene.mirror(|_, all| Some(all));

        let report = scene.failover("--yes", "done");
        let counts = [
            "repeats_at_most",
            "deferred_at_most",
            "tasks_with_paused_tenants",
        ];
        assert_eq!(
            counts.map(|field| report[field].as_u64().unwrap()),
            [2, 2, 1]
        );
        scene.work();
        assert_eq!(scene.outputs(), ["b 1"]);
        request("resume --tenant=a --yes");
        scene.work_until(|| scene.test.outputs().len() == 3);
        assert_eq!(scene.outputs(), ["a 1", "a 2", "b 1"]);
    }
}
