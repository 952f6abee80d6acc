//! With every worker down, all numbers come from the brokers, and are exact.

use std::io::{BufRead, BufReader};
use std::process::Command;

use tempfile::NamedTempFile;

use super::book::{Book, End};
use super::observed::{Observed, Sample, list, whole};
use crate::binary::Binary;
use crate::process::eventually;
use crate::rights::{Right, leave_only};
use crate::support::Kafka;
use crate::topology::Draft;
use crate::unauthorised::strict;

/// The seconds that a tier keeps records on top of its delay.
pub(super) const WEEK: f64 = 7.0 * 86_400.0;

#[test]
fn transactions_compaction_retention_and_empty_lanes_are_told_as_they_were_written() {
    let kafka = Kafka::shared();
    let source = &*kafka.name("source");
    // A segment is closed by a record that is 20 minutes younger than its first, and only then compacted.
    kafka.create(
        source,
        7,
        &[
            ("cleanup.policy", "compact,delete"),
            ("retention.ms", "3600000"),
            ("segment.ms", "1200000"),
        ],
    );
    let it = Observed::on(kafka, Draft::new(kafka, 7).source(source));
    let [
        plain,
        aborted,
        only_aborted,
        open,
        compacted,
        expired,
        _empty,
    ] = [0, 1, 2, 3, 4, 5, 6].map(|at| (source, at));
    let mut book = Book::of(&it);
    book.write(expired, "old", 7_200..7_208);
    book.write(expired, "new", 20..23);
    book.log(expired).start = 8;
    book.write(compacted, "old", 1_800..1_810);
    book.write(compacted, "new", 5..7);
    book.log(compacted).times[..9].fill(None);
    book.write(plain, "key", 40..50);
    book.transact(aborted, 90..95, End::Abort);
    book.transact(aborted, 70..73, End::Commit);
    book.transact(only_aborted, 30..32, End::Abort);
    book.write(open, "key", 200..203);
    book.transact(open, 120..124, End::StayOpen);
    book.write(open, "key", 10..12);
    book.commit(&[
        (plain, 4),
        (aborted, 0),
        (only_aborted, 0),
        (open, 1),
        (compacted, 3),
        (expired, 2),
    ]);
    eventually("the broker has compacted and deleted", || {
        kafka
            .read(source)
            .iter()
            .filter(|found| found.key.as_deref() == Some(b"old"))
            .count()
            == 1
    });

    let page = it.page();
    let (served, once) = (
        page.until("the loss is seen", |sample| sample.is("LOST")),
        it.until("the open transaction is dated", |sample| {
            sample.finds("LSO_STUCK")
        }),
    );
    for sample in [&served, &once] {
        book.assert_true(sample, source, Some(3_600.0));
        book.assert_true(sample, it.pipeline.control.name.as_str(), None);
        book.assert_true(sample, it.pipeline.replay.name.as_str(), None);
        assert!(sample.0["cases"].is_null(), "only workers count cases");
    }
    assert!(
        once.is("LOST") && once.finds("STOPPED"),
        "{}",
        once.0["findings"]
    );
    assert_eq!(once.0["exit_code"], 1);
    page.assert_metrics_agree();
    assert_eq!(it.assert_kafka_agrees(&once), 6);

    // What was learnt of first records does not outlive them.
    book.commit(&[(plain, 10), (aborted, 7), (open, 4)]);
    book.write(only_aborted, "key", 15..16);
    book.close(open);
    let after = page.until("the transaction has ended", |sample| {
        sample.total("uncommitted") == 0
    });
    assert!(!after.finds("LSO_STUCK"));
    book.assert_true(&page.fresh(), source, Some(3_600.0));
    page.end();
}

#[test]
fn tiers_are_split_into_due_and_waiting_and_an_open_page_is_told_when_that_is_due() {
    let kafka = Kafka::shared();
    let it = Observed::on(kafka, Draft::new(kafka, 3).tiers(&["100ms", "30m"]));
    let (short, long) = (it.tier(0), it.tier(1));
    let mut book = Book::of(&it);
    // The end of a transaction that is older than the delay, and behind it records that are not.
    book.transact((short, 0), 5..7, End::Commit);
    eventually("it has ended", || kafka.read(short).len() == 2);
    book.write((short, 0), "key", -2_602..-2_600);
    book.write((long, 0), "key", 1_900..1_905);
    book.write((long, 0), "key", 1_210..1_214);
    book.write((long, 0), "key", 10..17);
    book.write((long, 1), "key", 610..615);
    book.write((long, 2), "key", 2_000..2_003);
    book.commit(&[
        ((short, 0), 2),
        ((long, 0), 2),
        ((long, 1), 0),
        ((long, 2), 0),
    ]);

    let page = it.page();
    let unwatched = page.latest();
    assert!(unwatched.0["timeline"].is_null());
    let watched = page
        .events()
        .take(20)
        .find(|sample| sample.0["timeline"].is_array())
        .expect("a timeline");
    for sample in [&unwatched, &watched, &it.lag()] {
        book.assert_true(sample, short, Some(WEEK + 0.1));
        book.assert_true(sample, long, Some(WEEK + 1_800.0));
    }
    let spans = list(&watched.0["timeline"])
        .iter()
        .map(|span| (whole(&span["within_seconds"]), whole(&span["records"])));
    let spans: Vec<_> = spans.filter(|(_, records)| *records > 0).collect();
    assert_eq!(spans, [(600, 4), (1_200, 5), (1_800, 7), (2_700, 3)]);
    page.assert_metrics_agree();
}

#[test]
fn the_rights_to_describe_and_to_read_are_enough_for_all_but_retention() {
    let kafka = strict();
    let it = Observed::on(kafka, Draft::new(kafka, 1).tiers(&["30m"]));
    let mut book = Book::of(&it);
    book.write((it.source(), 0), "key", 10..15);
    book.write((it.tier(0), 0), "key", 20..23);
    let replay = it.pipeline.replay.name.as_str();
    book.write((replay, 0), "key", 40..44);
    book.commit(&[
        ((it.source(), 0), 1),
        ((it.tier(0), 0), 0),
        ((replay, 0), 1),
    ]);
    leave_only(kafka, Right::JoinGroup, &it.pipeline.group);
    let own = [
        &it.pipeline.control,
        &it.pipeline.state,
        &it.pipeline.cases,
        &it.pipeline.dead_letter,
    ];
    for topic in
        own.map(|topic| topic.name.as_str())
            .into_iter()
            .chain([it.source(), it.tier(0), replay])
    {
        leave_only(kafka, Right::ReadTopic, topic);
    }
    // The broker learns of rules and topics in their order.
    kafka.topic("later", 1);

    let page = it.page();
    let sample = page.latest();
    book.assert_true(&sample, it.source(), None);
    book.assert_true(&sample, it.tier(0), None);
    book.assert_true(&sample, replay, None);
    assert!(sample.is("STOPPED") && page.probes.are_good() && page.probes.says("/", 200, "<html"));
}

#[test]
fn a_watch_has_a_line_for_each_refresh_and_ends_with_its_reader() {
    let kafka = Kafka::shared();
    let it = Observed::on(kafka, Draft::new(kafka, 1));
    let (file, (reader, writer)) = (NamedTempFile::new().unwrap(), std::io::pipe().unwrap());
    std::fs::write(&file, it.draft.text(kafka)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_redrive"));
    command
        .args(["lag", "--watch", "--output", "json", "-f"])
        .arg(file.path())
        .stdout(writer);
    let mut watch = Binary::spawn(&mut command, Some(file));
    drop(command);
    let mut lines = BufReader::new(reader).lines();
    let mut shows = |due| {
        eventually("the watch shows it", || {
            let sample = Sample::of(&lines.next().expect("it goes on").unwrap());
            sample.is_known() && sample.total("due") == due
        });
    };
    shows(0);
    Book::of(&it).write((it.source(), 0), "key", 0..3);
    shows(3);
    drop(lines);
    eventually("it ends", || watch.ended().is_some());
}
