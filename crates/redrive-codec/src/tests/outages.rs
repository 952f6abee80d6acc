//! Records wait while the registry is unreachable. They become poison only if the registry keeps
//! reporting their schema as unknown.

use std::thread;
use std::time::{Duration, Instant};

use super::{Lab, record, told, until};
use redrive_registry_testkit::{Fault, Stub, framed};

const AVRO: &str = "decode = \"avro\"";
const AT_ONCE: &str = "unknown-schema-after = \"0s\"";

fn with_schema() -> Stub {
    let registry = Stub::start();
    registry.has(7, r#""null""#);
    registry
}

#[test]
fn registry_faults_never_make_a_record_poison_and_are_not_cached() {
    let holds_up = |fault| {
        let registry = with_schema();
        registry.fails(fault);
        let timeout = if fault == Fault::Hangs { "1s" } else { "1m" };
        let keys = format!("{AT_ONCE}\ntimeout = \"{timeout}\"");
        let mut lab = Lab::new(AVRO, &[&registry.url], &keys);
        let words = lab.hindered(record(framed(7, &[])));
        assert!(
            words.starts_with(&format!("cannot fetch schema `7`: {}", registry.url)),
            "{words}"
        );
        until("it is asked again", || {
            lab.turn().is_empty() && registry.seen().len() > 2
        });
        registry.recover();
        assert!(lab.finish()[0].is_ok(), "{fault:?}");
    };
    thread::scope(|scope| {
        Fault::OUTAGES
            .into_iter()
            .for_each(|fault| drop(scope.spawn(move || holds_up(fault))))
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "never early")]
fn concurrent_lookups_share_one_request_and_the_schema_is_cached() {
    let registry = with_schema();
    let begun = Instant::now();
    registry.fails(Fault::Status(503));
    let first = Lab::new(AVRO, &[&registry.url], "");
    let like = |_| Lab {
        codec: first.codec.clone(),
        records: vec![record(framed(7, &[])); 100],
        awaited: Default::default(),
    };
    let mut workers: Vec<Lab> = (0..4).map(like).collect();
    workers
        .iter_mut()
        .for_each(|worker| assert_eq!(worker.turn(), []));
    registry.recover();
    // A shared lookup has sent at most one request per 100 ms of backoff, and its next one succeeds.
    let failed = 1 + usize::try_from(begun.elapsed().as_millis() / 100).unwrap();
    workers.push(like(4));
    assert_eq!(
        workers.iter_mut().flat_map(Lab::finish).flatten().count(),
        500
    );
    assert!(registry.seen().len() <= failed + 1);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "never early")]
fn failed_lookups_back_off_and_stop_when_no_record_waits() {
    let registry = with_schema();
    let begun = Instant::now();
    registry.fails(Fault::Status(429));
    let mut lab = Lab::new(AVRO, &[&registry.url], "");
    lab.hindered(record(framed(7, &[])));
    let first = registry.seen().len();
    until("the lookup is repeated", || {
        registry.seen().len() >= first + 3
    });
    assert!(begun.elapsed() >= Duration::from_millis(100 + 200 + 400));

    lab.awaited = Default::default();
    let asked = registry.seen().len();
    // Longer than the next two backoffs. One request may be in flight.
    thread::sleep(Duration::from_secs(3));
    assert!(registry.seen().len() <= asked + 1);
}

#[test]
fn a_waiting_record_blocks_only_later_records() {
    let registry = with_schema();
    let mut lab = Lab::new(AVRO, &[&registry.url], "");
    lab.read(record(framed(7, &[]))).unwrap();
    lab.records
        .extend([7, 8, 7].map(|id| record(framed(id, &[]))));
    assert_eq!(lab.turn().len(), 1);
    assert!(
        lab.hindered(record(framed(7, &[])))
            .starts_with("the registry does not have schema `8`")
    );
    registry.has(8, r#""null""#);
    assert_eq!(
        lab.finish()
            .into_iter()
            .map(|decoded| decoded.unwrap().schema_id.unwrap())
            .collect::<Vec<_>>(),
        [8, 7, 7]
    );
}

#[test]
#[expect(clippy::disallowed_methods, reason = "never early")]
fn unknown_ids_are_poison_after_their_time_which_runs_for_all_at_once_and_are_known_once_they_are_registered()
 {
    let registry = Stub::start();
    let begun = Instant::now();
    let mut lab = Lab::new(AVRO, &[&registry.url], "unknown-schema-after = \"2s\"");
    lab.records
        .extend((100..140).map(|id| record(framed(id, &[]))));
    let mut all = lab.finish();
    assert!(begun.elapsed() >= Duration::from_secs(2));
    assert_eq!(
        told(all.remove(0)),
        "unknown-schema: the value names schema `100`, which the registry does not have"
    );
    lab.records.push(record(framed(100, &[])));
    assert_eq!(lab.turn().len(), 1, "its next record does not wait again");
    registry.has(100, r#""null""#);
    until("it is known", || lab.read(record(framed(100, &[]))).is_ok());
}

#[test]
#[expect(clippy::disallowed_methods, reason = "never early")]
fn the_time_of_an_outage_does_not_count_for_an_unknown_id() {
    let registry = Stub::start();
    let begun = Instant::now();
    let mut lab = Lab::new(AVRO, &[&registry.url], "unknown-schema-after = \"3s\"");
    lab.records.push(record(framed(7, &[])));
    assert_eq!(lab.turn(), []);
    until("it says 404", || !registry.seen().is_empty());

    registry.fails(Fault::Status(503));
    let before = begun.elapsed();
    let asked = registry.seen().len();
    until("it says 503", || registry.seen().len() > asked);
    thread::sleep(Duration::from_secs(3));

    let recovered = Instant::now();
    registry.recover();
    until("it says 404 again", || {
        let is_poison = !lab.turn().is_empty();
        assert!(!is_poison || before + recovered.elapsed() >= Duration::from_secs(3));
        let hindrance = lab.awaited.hindrance();
        is_poison || hindrance.is_some_and(|words| words.contains("404"))
    });
}

#[test]
fn a_schema_is_unknown_only_if_every_registry_url_says_so() {
    let down = with_schema();
    let behind = Stub::start();
    let ahead = with_schema();
    down.fails(Fault::Status(503));
    let mut lab = Lab::new(AVRO, &[&down.url, &behind.url, &ahead.url], AT_ONCE);
    assert!(lab.read(record(framed(7, &[]))).is_ok());
    ahead.has(8, r#""null""#);
    assert!(lab.read(record(framed(8, &[]))).is_ok());
    assert_eq!(
        down.seen().len(),
        1,
        "the one that has answered is asked first"
    );
    assert!(
        lab.hindered(record(framed(9, &[])))
            .contains(&format!("{} answers 503", down.url))
    );
    down.recover();
    assert!(told(lab.finish().remove(0)).starts_with("unknown-schema"));
}

#[test]
fn a_password_or_token_is_sent_and_reloaded_from_its_file() {
    for (auth, expected) in [
        ("user = \"me\", password", "Basic bWU6bmV3"),
        ("token", "Bearer new"),
    ] {
        let registry = with_schema();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old\n").unwrap();
        registry.fails(Fault::Status(401));
        let mut lab = Lab::new(
            AVRO,
            &[&registry.url],
            &format!("auth = {{ {auth}.file = {:?} }}", file.path()),
        );
        assert!(
            lab.hindered(record(framed(7, &[])))
                .ends_with("check `schema-registry.auth`")
        );
        std::fs::write(&file, "new\n").unwrap();
        until("the new one is sent", || {
            registry.seen().last().unwrap().1.as_deref() == Some(expected)
        });
    }
}

#[test]
fn records_wait_for_the_schema_of_the_output_however_long_it_is_unknown() {
    let registry = Stub::start();
    let mut lab = Lab::new(
        "output = \"done\"\nencode = \"avro\"",
        &[&registry.url],
        AT_ONCE,
    );
    assert!(
        lab.hindered(record(b"{}".to_vec()))
            .contains("register it under subject `done-value`")
    );
    registry.has(7, r#""null""#);
    registry.answers(
        "/subjects/done-value/versions/latest",
        serde_json::json!({ "id": 7 }),
    );
    until("it goes on", || lab.turn() == [None]);
}
