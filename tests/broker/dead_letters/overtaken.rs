//! Retries and replays under the default order and under `strict`, judged by the handler's data.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::incident::{Incident, NONE_FAILS, assert_contains, ends, file, lines, states};
use crate::control::redrive;
use crate::fixture::{TestPipeline, origin_of, runtime};
use crate::handler::{Behaviour, HttpHandler, now};
use crate::process::eventually;
use crate::produce::{RawRecord, produce_raw};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

/// A key and a value.
type Row = (Option<String>, Option<String>);

/// A pipeline with one partition and no `order`. The value `flaky …` gets one 500, and `bug …` is
/// rejected until the fix.
struct Table {
    test: TestPipeline,
    is_fixed: Arc<AtomicBool>,
    /// By offset.
    sent: Vec<Row>,
}

impl Table {
    fn new() -> Self {
        let is_fixed = Arc::new(AtomicBool::new(false));
        let fix = Arc::clone(&is_fixed);
        let mut called = HashSet::new();
        let script = move |value: &[u8]| {
            if value.starts_with(b"flaky") && called.insert(value.to_vec()) {
                Behaviour::Fail
            } else if value.starts_with(b"bug") && !fix.load(Ordering::SeqCst) {
                Behaviour::Refuse(StatusCode::UNPROCESSABLE_ENTITY)
            } else {
                Behaviour::Succeed
            }
        };
        let handler = runtime().block_on(HttpHandler::scripted(script)).unwrap();
        let draft = TopologyBuilder::new(Kafka::shared(), 1)
            .http(&handler.url)
            .tiers(&["200ms"])
            .key("dead-letter.allow-edit", "true");
        Self {
            test: TestPipeline::of(&draft).served_by(handler),
            is_fixed,
            sent: Vec::new(),
        }
    }

    /// Sends the records, and waits until the pipeline has finished them.
    fn send(&mut self, rows: impl IntoIterator<Item = Row>) {
        let rows = Vec::from_iter(rows);
        let records = Vec::from_iter(rows.iter().map(|(key, value)| {
            let [key, value] = [key, value].map(|text| text.as_deref().map(str::as_bytes));
            (key, value)
        }));
        let source = self.test.source();
        self.test.kafka.produce(source, None, &records);
        self.sent.extend(rows);
        eventually("the records are finished", || {
            self.effects().len() + self.test.dead_letters().len() >= self.sent.len()
        });
    }

    /// The records that have taken effect, in that order.
    fn effects(&self) -> Vec<&Row> {
        let writes = self.test.handler().writes().into_iter();
        let row = |event_id: &str| {
            let (_, offset) = origin_of(event_id).rsplit_once('/').unwrap();
            &self.sent[offset.parse::<usize>().unwrap()]
        };
        let applied = writes.filter(|write| write.took_effect);
        applied.map(|write| row(&write.event_id)).collect()
    }

    /// How many keys with this prefix end at each kind of value.
    fn ends_of(&self, prefix: &str) -> Value {
        let keyed = self.effects().into_iter();
        let keyed = keyed.filter_map(|(key, value)| Some((key.as_ref()?, value)));
        let mut counts = BTreeMap::<&str, u32>::new();
        let mut last = BTreeMap::new();
        for (key, value) in keyed.filter(|(key, _)| key.starts_with(prefix)) {
            last.insert(key, value.as_deref().unwrap_or("deleted"));
        }
        for value in last.values() {
            *counts.entry(value.split(' ').next().unwrap()).or_default() += 1;
        }
        json!(counts)
    }

    #[track_caller]
    fn run(&self, code: i32, command: &str) -> String {
        let (stdout, stderr) = ends(&self.test.text, code, command);
        stdout + &stderr
    }

    #[track_caller]
    fn json(&self, code: i32, command: &str) -> Value {
        lines(&self.test.text, code, command).remove(0)
    }
}

fn row(prefix: &str, number: usize, kind: &str) -> Row {
    let value = (kind != "deleted").then(|| format!("{kind} {number}"));
    (Some(format!("{prefix}{number}")), value)
}

#[test]
fn by_default_neither_a_retry_nor_a_replay_undoes_a_later_record() {
    let mut table = Table::new();
    let _worker = table.test.run(0);
    let first = (0..20).map(|key| row("a", key, "flaky"));
    let second = (0..20).map(|key| row("a", key, ["update", "deleted"][key % 2]));
    let keyless = (0..5).map(|number| (None, Some(format!("free {number}"))));
    table.send(first.chain(second).chain(keyless));
    assert_eq!(table.effects().len(), 45);
    assert_eq!(table.ends_of("a"), json!({ "update": 10, "deleted": 10 }));

    let rejected = (0..20).map(|key| row("b", key, "bug"));
    table.send(rejected.chain((0..10).map(|key| row("b", key, "update"))));
    table.is_fixed.store(true, Ordering::SeqCst);
    let listed = lines(&table.test.text, 0, "dlq ls --overtaken");
    assert!(listed.len() == 10 && listed.iter().all(|line| line["overtaken"] == "yes"));
    let legend = "overtaken: a later record of its key may have taken effect";
    assert_contains(&table.run(0, "dlq ls"), &["open (overtaken)", legend]);
    table.run(2, "dlq replay --all --expect recovered=10,overtaken=10");
    let report = table.run(1, "dlq replay --all --ticket OPS-1 --yes");
    let send = "dlq replay --overtaken --send-overtaken";
    let close = "dlq close --as stale --note overtaken --overtaken";
    assert_contains(&report, &["10 recovered", "10 overtaken", send, close]);
    assert_eq!(table.ends_of("b"), json!({ "update": 10, "bug": 10 }));
    let text = &table.test.text;
    assert_eq!(states(text), json!({ "recovered": 10, "open": 10 }));

    let refusal = table.run(1, "dlq replay --all --ticket OPS-1 --yes");
    assert_contains(&refusal, &["excluded: 10 overtaken", send, close]);
    assert_edits_and_resends_are_stopped_too(&table);

    table.run(0, &format!("{send} --limit 4 --ticket OPS-2 --yes"));
    table.run(0, &format!("{close} --yes"));
    assert_eq!(table.ends_of("b"), json!({ "update": 6, "bug": 14 }));
    assert_eq!(states(text), json!({ "recovered": 14, "stale": 6 }));
}

fn assert_edits_and_resends_are_stopped_too(table: &Table) {
    let source = table.test.source();
    let value = file("corrected");
    let edit = format!("dlq edit {source}/0/45 --value {}", value.path().display());
    let refusal = table.run(1, &format!("{edit} --ticket OPS-1 --yes"));
    assert_contains(&refusal, &["excluded: 1 overtaken", "--send-overtaken"]);
    let forced = table.json(0, &format!("{edit} --send-overtaken"));
    assert_eq!(forced["sent_overtaken"], 1);

    // Only the first five keys have their second record in this range.
    let resend = format!("resend --origin {source}/0/0-25 --ticket OPS-1 --yes");
    let job = table.json(1, &resend);
    assert_eq!(
        [&job["results"], &job["left_out"]],
        [&json!({ "recovered": 10 }), &json!({ "overtaken": 15 })]
    );
    assert_eq!(table.ends_of("a"), json!({ "update": 10, "deleted": 10 }));
    assert_eq!(table.ends_of("b"), json!({ "update": 10, "bug": 10 }));
}

#[test]
fn the_replay_limit_is_named_and_does_not_keep_a_key_stopped() {
    let incident = Incident::begin(1, |draft| draft.order("guard = 'strict'"));
    incident.fixture.produce([("k", "first"), ("k", "second")]);
    incident.await_dead_letters(1);
    let replay = "dlq replay --all --ticket OPS-1 --yes";
    for _ in 0..3 {
        assert_eq!(incident.json(1, replay)["results"], json!({ "failed": 1 }));
    }
    incident.set_failures(NONE_FAILS);

    let ways_out = ["`max-replays`", "--ignore-max-replays", "close"];
    assert_contains(&incident.run(1, replay), &ways_out);
    eventually("`status` names the limit", || {
        let (_, status, _) = redrive(&incident.fixture.text, &["status"]);
        ways_out.iter().all(|words| status.contains(words))
    });
    let shown = incident.run(0, &format!("dlq show {}", incident.case(0, 4)));
    assert_contains(&shown, &["next: redrive dlq replay --ignore-max-replays"]);
    incident.run(0, &format!("{replay} --ignore-max-replays"));
    incident.fixture.await_outputs(2);
}

#[test]
fn a_close_shows_the_cases_for_which_the_search_cannot_tell() {
    let incident = Incident::begin(1, |draft| {
        draft.tiers(&["30m"]).key("due", "{ header = 'at' }")
    });
    let due = now() + 3_600_000;
    let delayed = RawRecord {
        timestamp: now(),
        key: Some("a".into()),
        value: Some("delayed".into()),
        headers: vec![("at".into(), Some(due.to_string().into()))],
    };
    produce_raw(Kafka::shared(), incident.fixture.source(), 0, &delayed);
    eventually("the record is pending", || {
        incident.lines(0, "pending ls").len() == 1
    });
    incident.run(0, "pending expedite --key a --yes");
    incident.fixture.produce([("b", "first")]);
    incident.await_dead_letters(2);
    incident.set_failures(NONE_FAILS);
    incident.fixture.produce([("b", "second")]);
    incident.fixture.await_outputs(1);

    let warning = "1 record counts as overtaken only because the search";
    let refusal = incident.run(1, "dlq replay --all");
    assert_contains(&refusal, &["excluded: 2 overtaken", warning]);
    let close = "dlq close --overtaken --as stale --note overtaken";
    let previewed = incident.lines(0, close).into_iter();
    let doubtful = previewed.filter(|line| line["maybe_overtaken"] == true);
    let doubtful = Vec::from_iter(doubtful.map(|line| line["subject"].clone()));
    assert_eq!(doubtful, [json!(incident.case(0, 1))]);
    for command in [close.to_owned(), format!("{close} --yes")] {
        assert_contains(&incident.run(0, &command), &["maybe overtaken: ", warning]);
    }
}
