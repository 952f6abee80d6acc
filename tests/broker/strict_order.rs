//! `guard = "strict"` keeps a ledger of balances right. The ledger refuses an overdraft, so a payment
//! that passes an earlier deposit is rejected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex};

use axum::http::StatusCode;
use bytes::Bytes;
use rusqlite::Connection;

use crate::control::redrive;
use crate::fixture::{TestPipeline, serve};
use crate::handler::{HandlerResponse, text_response};
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ACCOUNTS: i64 = 12;
/// Deposits and payments of the whole balance take turns.
const ENTRIES: i64 = 30;
/// Until it is fixed, the ledger rejects this deposit of every third account.
const REJECTED: i64 = 10;

static IS_FIXED: AtomicBool = AtomicBool::new(false);
static DATABASE: LazyLock<Mutex<Connection>> = LazyLock::new(|| {
    let database = Connection::open("").unwrap();
    let tables = "CREATE TABLE entries (account INTEGER, number INTEGER, UNIQUE (account, number));
                  CREATE TABLE balances (account INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0))";
    database.execute_batch(tables).unwrap();
    Mutex::new(database)
});

fn amount(number: i64) -> i64 {
    if number % 2 == 0 {
        number + 10
    } else {
        -(number + 8)
    }
}

/// Applies `<account> <number>` once.
fn book(attempt: u32, value: Bytes) -> HandlerResponse {
    let (account, number) = str::from_utf8(&value).unwrap().split_once(' ').unwrap();
    let [account, number] = [account, number].map(|digits| digits.parse::<i64>().unwrap());
    if account % 3 == 0 && number == REJECTED && !IS_FIXED.load(Ordering::SeqCst) {
        return text_response(StatusCode::UNPROCESSABLE_ENTITY, "unknown currency");
    }
    if attempt == 1 && (account + number) % 16 == 0 {
        return text_response(StatusCode::SERVICE_UNAVAILABLE, "try later");
    }
    let mut database = DATABASE.lock().unwrap();
    let transaction = database.transaction().unwrap();
    let entry = "INSERT OR IGNORE INTO entries VALUES (?1, ?2)";
    if transaction.execute(entry, [account, number]).unwrap() == 1 {
        transaction
            .execute("INSERT OR IGNORE INTO balances VALUES (?1, 0)", [account])
            .unwrap();
        let update = "UPDATE balances SET balance = balance + ?2 WHERE account = ?1";
        if transaction
            .execute(update, [account, amount(number)])
            .is_err()
        {
            return text_response(StatusCode::UNPROCESSABLE_ENTITY, "overdraft");
        }
    }
    transaction.commit().unwrap();
    text_response(StatusCode::OK, "booked")
}

fn column(query: &str) -> Vec<i64> {
    let database = DATABASE.lock().unwrap();
    let mut statement = database.prepare(query).unwrap();
    let rows = statement.query_map([], |row| row.get(0)).unwrap();
    rows.map(Result::unwrap).collect()
}

fn await_entries(count: i64) {
    eventually("the entries are booked", || {
        column("SELECT count(*) FROM entries")[0] >= count
    });
}

#[test]
fn a_ledger_ends_right_after_kills_rebalances_rejections_a_fix_and_one_replay() {
    let handler = serve(book);
    let draft = TopologyBuilder::new(Kafka::shared(), 3)
        .http(&handler.url)
        .tiers(&["200ms"])
        .retry("last-tier-repeats", "10")
        .order("guard = \"strict\"");
    let test = TestPipeline::of(&draft).served_by(handler);
    let send = |numbers: std::ops::Range<i64>| {
        let entries =
            numbers.flat_map(|number| (0..ACCOUNTS).map(move |account| (account, number)));
        test.produce(
            entries.map(|(account, number)| (account.to_string(), format!("{account} {number}"))),
        );
    };

    send(0..15);
    let first = test.run(0);
    await_entries(ACCOUNTS);
    first.kill();
    let first = test.run(0);
    await_entries(ACCOUNTS * REJECTED);
    let second = test.run(1);
    send(15..ENTRIES);
    let stopped = ACCOUNTS / 3;
    let booked = (ACCOUNTS - stopped) * ENTRIES + stopped * REJECTED;
    await_entries(booked);
    eventually("the keys are stopped", || test.dead_letters().len() == 4);
    first.kill();
    let first = test.run(0);
    assert_eq!(second.end().code(), Some(0));
    assert_eq!(column("SELECT count(*) FROM entries"), [booked]);

    IS_FIXED.store(true, Ordering::SeqCst);
    let replay = ["dlq", "replay", "--all", "--ticket", "OPS-1", "--yes"];
    let (code, printed, errors) = redrive(&test.text, &replay);
    assert_eq!(code, Some(0), "{printed}{errors}");
    test.await_outputs(usize::try_from(ACCOUNTS * ENTRIES).unwrap());
    assert_eq!(first.end().code(), Some(0));

    let balance: i64 = (0..ENTRIES).map(amount).sum();
    assert_eq!(column("SELECT balance FROM balances"), [balance; 12]);
    let in_order = Vec::from_iter((0..ACCOUNTS).flat_map(|_| 0..ENTRIES));
    assert_eq!(
        column("SELECT number FROM entries ORDER BY account, rowid"),
        in_order
    );
    assert_eq!(
        (test.dead_letters().len(), test.outputs().len()),
        (4, in_order.len())
    );
}

mod full {
    use super::*;
    use crate::guard::{FAILS, answer};

    #[test]
    fn a_lost_retry_stops_its_key_and_is_replayed_from_the_source_with_its_id() {
        let handler = serve(answer);
        let draft = TopologyBuilder::new(Kafka::shared(), 1)
            .http(&handler.url)
            .tiers(&["30m"])
            .order("guard = \"strict\"");
        let mut test = TestPipeline::of(&draft).served_by(handler);
        test.produce([("k", FAILS), ("k", "a")]);
        let process = test.run(0);
        eventually("the retry waits", || !test.copies(0).is_empty());
        assert_eq!(process.end().code(), Some(0));
        let retry = test.copies(0).remove(0);
        test.kafka.delete_before(test.tier(0), 0, retry.offset + 1);

        let healthy = serve(|_, value| answer(2, value));
        test.change(|draft| draft.http(&healthy.url));
        let _process = test.run(0);
        eventually("the key is stopped", || !test.dead_letters().is_empty());
        assert_eq!(test.dead_letters()[0].text("redrive-reason"), "retry-lost");
        assert_eq!(test.outputs(), []);
        let replay = "dlq replay --all --verified --ticket OPS-1 --yes";
        let ended = redrive(&test.text, &Vec::from_iter(replay.split(' ')));
        assert_eq!(ended.0, Some(0), "{ended:?}");
        test.await_outputs(2);
        let outputs = test.outputs();
        assert_eq!(outputs[0].value.as_deref(), Some(FAILS.as_bytes()));
        assert_eq!(
            outputs[0].text("redrive-event-id"),
            retry.text("redrive-event-id")
        );
    }
}
