//! With no worker running, all figures come from the brokers and are exact.

use std::io::{BufRead, BufReader};
use std::process::Command;

use tempfile::NamedTempFile;

use super::log_model::{End, LogModel};
use super::observed::assert_kafka_agrees;
use super::observed::await_lag;
use super::observed::measure;
use super::observed::start_page;
use super::observed::{Sample, integer, list};
use crate::authorizer::{AclOperation, allow_only};
use crate::binary::Binary;
use crate::fixture::TestPipeline;
use crate::missing_acls::acl_broker;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// A tier's retention beyond its delay, in seconds.
const WEEK: f64 = 7.0 * 86_400.0;

#[test]
fn lag_is_exact_with_transactions_compaction_retention_and_empty_lanes() {
    let kafka = Kafka::shared();
    let source = &*kafka.name("source");
    // A segment is compacted only after it rolls, which takes a record 20 minutes newer than its
    // first.
    kafka.create(
        source,
        7,
        &[
            ("cleanup.policy", "compact,delete"),
            ("retention.ms", "3600000"),
            ("segment.ms", "1200000"),
        ],
    );
    let test = TestPipeline::on(kafka, &TopologyBuilder::new(kafka, 7).source(source));
    let [
        plain,
        aborted,
        only_aborted,
        open,
        compacted,
        expired,
        _empty,
    ] = [0, 1, 2, 3, 4, 5, 6].map(|at| (source, at));
    let mut model = LogModel::of(&test);
    model.write(expired, "old", 7_200..7_208);
    model.write(expired, "new", 20..23);
    model.log(expired).start = 8;
    model.write(compacted, "old", 1_800..1_810);
    model.write(compacted, "new", 5..7);
    model.log(compacted).times[..9].fill(None);
    model.write(plain, "key", 40..50);
    model.transact(aborted, 90..95, End::Abort);
    model.transact(aborted, 70..73, End::Commit);
    model.transact(only_aborted, 30..32, End::Abort);
    model.write(open, "key", 200..203);
    model.transact(open, 120..124, End::StayOpen);
    model.write(open, "key", 10..12);
    model.commit(&[
        (plain, 4),
        (aborted, 0),
        (only_aborted, 0),
        (open, 1),
        (compacted, 3),
        (expired, 2),
    ]);
    eventually("the broker has compacted and deleted", || {
        kafka
            .read_from_start(source)
            .iter()
            .filter(|found| found.key.as_deref() == Some(b"old"))
            .count()
            == 1
    });

    let page = start_page(&test);
    let served = page.until("the loss is seen", |sample| sample.is("LOST"));
    let once = await_lag(
        &test,
        "the open transaction is reported as stuck",
        |sample| sample.finds("LSO_STUCK"),
    );
    for sample in [&served, &once] {
        model.assert_matches(sample, source, Some(3_600.0));
        model.assert_matches(sample, test.pipeline.control.name.as_str(), None);
        model.assert_matches(sample, test.pipeline.replay.name.as_str(), None);
        assert!(sample.0["cases"].is_null(), "only workers count cases");
    }
    assert!(
        once.is("LOST") && once.finds("STOPPED"),
        "{}",
        once.0["findings"]
    );
    assert_eq!(once.0["exit_code"], 1);
    page.assert_metrics_agree();
    assert_eq!(assert_kafka_agrees(&test, &once), 6);

    // Cached timestamps of first records must be dropped once those records are consumed.
    model.commit(&[(plain, 10), (aborted, 7), (open, 4)]);
    model.write(only_aborted, "key", 15..16);
    model.close(open);
    let after = page.until("the transaction has ended", |sample| {
        sample.total("uncommitted") == 0
    });
    assert!(!after.finds("LSO_STUCK"));
    model.assert_matches(&page.fresh(), source, Some(3_600.0));
    page.end();
}

#[test]
fn tier_lag_is_split_into_due_and_waiting_and_an_open_web_ui_gets_a_timeline() {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 3).tiers(&["100ms", "30m"]);
    let test = TestPipeline::on(kafka, &draft.tier_retention("7d"));
    let short = test.tier(0);
    let long = test.tier(1);
    let mut model = LogModel::of(&test);
    // A transaction marker that is older than the delay, followed by records that are not.
    model.transact((short, 0), 5..7, End::Commit);
    eventually("the transaction is committed", || kafka.count(short) == 2);
    model.write((short, 0), "key", -2_602..-2_600);
    model.write((long, 0), "key", 1_900..1_905);
    model.write((long, 0), "key", 1_210..1_214);
    model.write((long, 0), "key", 10..17);
    model.write((long, 1), "key", 610..615);
    model.write((long, 2), "key", 2_000..2_003);
    model.commit(&[
        ((short, 0), 2),
        ((long, 0), 2),
        ((long, 1), 0),
        ((long, 2), 0),
    ]);

    let page = start_page(&test);
    let unwatched = page.latest();
    assert!(unwatched.0["timeline"].is_null());
    let watched = page
        .events()
        .take(20)
        .find(|sample| sample.0["timeline"].is_array())
        .expect("a timeline");
    for sample in [&unwatched, &watched, &measure(&test)] {
        model.assert_matches(sample, short, Some(WEEK + 0.1));
        model.assert_matches(sample, long, Some(WEEK + 1_800.0));
    }
    let spans = list(&watched.0["timeline"])
        .iter()
        .map(|span| (integer(&span["within_seconds"]), integer(&span["records"])));
    let spans: Vec<_> = spans.filter(|(_, records)| *records > 0).collect();
    // No task has counted these tiers, so the last bucket includes the marker, as `waiting` does.
    assert_eq!(spans, [(600, 4), (1_200, 5), (1_800, 7), (2_700, 3)]);
    page.assert_metrics_agree();
}

#[test]
fn describe_and_read_acls_suffice_for_everything_but_retention() {
    let kafka = acl_broker();
    let test = TestPipeline::on(kafka, &TopologyBuilder::new(kafka, 1).tiers(&["30m"]));
    let mut model = LogModel::of(&test);
    model.write((test.source(), 0), "key", 10..15);
    model.write((test.tier(0), 0), "key", 20..23);
    let replay = test.pipeline.replay.name.as_str();
    model.write((replay, 0), "key", 40..44);
    model.commit(&[
        ((test.source(), 0), 1),
        ((test.tier(0), 0), 0),
        ((replay, 0), 1),
    ]);
    allow_only(kafka, AclOperation::JoinGroup, &test.pipeline.group);
    let own = [
        &test.pipeline.control,
        &test.pipeline.state,
        &test.pipeline.cases,
        &test.pipeline.dead_letter,
    ];
    for topic in own.map(|topic| topic.name.as_str()).into_iter().chain([
        test.source(),
        test.tier(0),
        replay,
    ]) {
        allow_only(kafka, AclOperation::ReadTopic, topic);
    }
    // The broker applies ACLs and topics in order, so the ACLs are in effect once this topic
    // exists.
    kafka.topic("later", 1);

    let page = start_page(&test);
    let sample = page.latest();
    model.assert_matches(&sample, test.source(), None);
    model.assert_matches(&sample, test.tier(0), None);
    model.assert_matches(&sample, replay, None);
    assert!(
        sample.is("STOPPED")
            && page.probes.are_healthy()
            && page.probes.responds_with("/", 200, "<html")
    );
}

#[test]
fn lag_watch_prints_a_line_per_refresh_and_exits_when_its_pipe_closes() {
    let kafka = Kafka::shared();
    let test = TestPipeline::on(kafka, &TopologyBuilder::new(kafka, 1));
    let file = NamedTempFile::new().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    std::fs::write(&file, test.draft.text(kafka)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    command
        .args(["lag", "--watch", "--output", "json", "-f"])
        .arg(file.path())
        .stdout(writer);
    let mut watch = Binary::spawn(&mut command, Some(file));
    drop(command);
    let mut lines = BufReader::new(reader).lines();
    let mut shows = |due| {
        eventually("the watch shows the expected lag", || {
            let sample = Sample::of(&lines.next().expect("another line").unwrap());
            sample.is_known() && sample.total("due") == due
        });
    };
    shows(0);
    LogModel::of(&test).write((test.source(), 0), "key", 0..3);
    shows(3);
    drop(lines);
    eventually("the watch exits", || watch.ended().is_some());
}
