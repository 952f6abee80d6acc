//! A pipeline with `sources`, whose input topic is `orders`.

use redrive_ledger::{DefaultId, Kind, Order, Role, Seen};

use super::found;
use super::run::{Run, header, put, rules};

/// The value and the origin of each input record. All have one key.
const RECORDS: [(&str, &str, i64); 3] = [("first", "a", 7), ("retried", "a", 8), ("other", "b", 7)];

/// The record of topic `b` overtakes the retry of an equal key in topic `a`.
fn good() -> Run {
    let mut run = Run::empty(rules());
    run.rules.order = Order::All;
    for (offset, (value, ..)) in (0..).zip(RECORDS) {
        run.source(0, offset, "k", value);
    }
    for (seen, (_, topic, offset)) in run.history.records.iter().zip(RECORDS) {
        let real = Seen {
            partition: 3,
            offset,
            timestamp: 30,
            ..seen.clone()
        };
        run.history
            .sources
            .entry(topic.to_owned())
            .or_default()
            .push(real);
    }
    for id in ["a/3/7", "a/3/8", "b/3/7"] {
        run.start(id, 1, None, 50);
    }
    run.output(0, 0, (0, 0), 60);
    run.copy(0, 0, 0, (0, 1), 1, 100);
    run.output(0, 1, (0, 2), 110);
    run.start("a/3/8", 2, Some(5_100), 5_103);
    run.output(0, 2, (0, 1), 5_110);
    run.commit(Role::Source, 0, 3);
    run.commit(Role::Tier(0), 0, 1);
    for seen in &mut run.history.records {
        let is_own =
            |source: &(&str, &str, i64)| seen.value.as_deref() == Some(source.0.as_bytes());
        let position = RECORDS.iter().position(is_own).unwrap();
        let (_, topic, offset) = RECORDS[position];
        seen.headers
            .retain(|(name, _)| !name.starts_with("redrive-origin-"));
        if seen.role != Role::Source {
            put(
                &mut seen.headers,
                "redrive-event-id",
                &format!("{topic}/3/{offset}"),
            );
        }
        if seen.role != Role::Output {
            seen.headers.extend([
                header("redrive-origin-topic", topic),
                header("redrive-origin-partition", "3"),
                header("redrive-origin-offset", &offset.to_string()),
                header("redrive-origin-timestamp", "30"),
            ]);
        }
        if seen.role == Role::Tier(0) {
            seen.headers
                .push(header("redrive-input", &format!("orders/0/{position}")));
        }
    }
    run
}

#[track_caller]
fn assert_finds(kind: Kind, fault: impl FnOnce(&mut Run)) {
    let mut run = good();
    fault(&mut run);
    let found = found(&run);
    assert!(found.contains(&kind), "{found:?}");
}

#[test]
fn equal_keys_of_two_topics_have_no_order() {
    assert_eq!(found(&good()), []);
    assert_finds(Kind::OutOfOrder, |run| {
        run.record(Role::Output, "first").offset = 9
    });
}

#[test]
fn each_source_record_has_exactly_one_copy() {
    assert_finds(Kind::Lost, |run| {
        run.remove(Role::Source, "other");
        run.remove(Role::Output, "other");
    });
    assert_finds(Kind::Doubled, |run| run.repeat(Role::Source, "other"));
    assert_finds(Kind::Stray, |run| drop(run.history.sources.remove("b")));
}

#[test]
fn copies_keep_the_order_and_the_partition_of_their_key() {
    assert_finds(Kind::OutOfOrder, |run| {
        run.rules.order = Order::Unchecked;
        run.record(Role::Source, "first").offset = 5;
    });
    assert_finds(Kind::Misplaced, |run| {
        run.record(Role::Source, "first").partition = 1
    });
}

#[test]
fn a_copy_has_the_bytes_and_the_origin_of_its_source_record() {
    assert_finds(Kind::WrongBytes, |run| {
        run.record(Role::Source, "first").value = None
    });
    assert_finds(Kind::WrongBytes, |run| {
        run.set(Role::Source, "first", "trace", "y")
    });
    assert_finds(Kind::BadHeader, |run| {
        run.set(Role::Source, "first", "redrive-origin-timestamp", "40");
    });
    assert_finds(Kind::BadHeader, |run| {
        let forged = header("redrive-origin-topic", "b");
        run.record(Role::Source, "first").headers.push(forged);
    });
}

#[test]
fn origins_and_positions_are_not_confused() {
    assert_finds(Kind::Stray, |run| {
        run.set(Role::Output, "first", "redrive-event-id", "orders/0/0");
    });
    assert_finds(Kind::Stray, |run| {
        run.call("a/3/7", 1).event_id = "orders/0/0".to_owned()
    });
    assert_finds(Kind::BadHeader, |run| {
        run.set(Role::Tier(0), "retried", "redrive-input", "a/3/8")
    });
    assert_finds(Kind::BadHeader, |run| {
        for (part, to) in [("topic", "orders"), ("partition", "0"), ("offset", "1")] {
            run.set(
                Role::Tier(0),
                "retried",
                &format!("redrive-origin-{part}"),
                to,
            );
        }
    });
    assert_finds(Kind::BadHeader, |run| {
        let position = header("redrive-input", "orders/0/0");
        run.record(Role::Output, "first").headers.push(position);
    });
}

#[test]
fn a_content_id_hashes_the_topic() {
    let found_with = |id: &str| {
        let mut run = good();
        run.rules.default_id = DefaultId::Content("shop.orders".to_owned());
        let is_first = |seen: &Seen| seen.value.as_deref() == Some(b"first".as_slice());
        run.history.records.retain(is_first);
        run.history
            .sources
            .values_mut()
            .for_each(|records| records.retain(is_first));
        run.history.starts = None;
        run.set(Role::Output, "first", "redrive-event-id", id);
        found(&run)
    };
    let with_topic = "c1-0af1d34360308fa1e7727ad48ce4d0bbcbbfe3cc46c7dadb35842a31";
    let without_topic = "c1-732a1b0d7bf20fbca058578f7fc7ec60c9d41cf9bd5264d5c20e6b80";
    assert_eq!(found_with(with_topic), []);
    assert_eq!(found_with(without_topic), [Kind::Lost, Kind::Stray]);
}
