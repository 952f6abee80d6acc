//! `redrive try` under `guard = "strict"`.

use std::time::{Duration, SystemTime};

use super::run;

const TOPOLOGY: &str = "edition = 2\napp = 'shop'\nkafka.bootstrap = ['127.0.0.1:1']\n[pipeline.orders]\nsource = 'orders'\n\
    start = 'earliest'\nhandler.passthrough = {}\nretry.tiers = ['5s', '1m']\norder.guard = 'strict'\ndue.header = 'at'\n";

#[test]
fn a_delayed_record_is_a_delay_and_not_a_poll() {
    let due = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(3_600);
    let header = format!("at={}", due.as_millis());
    let arguments = ["--key", "k", "--value", "v", "--header", &header];
    let tried = run(TOPOLOGY, &arguments, b"");
    assert!(
        tried.stdout.contains("delay the record until it is due"),
        "{}{}",
        tried.stdout,
        tried.stderr
    );
}

#[test]
fn a_dead_letter_stops_its_key_if_it_has_one() {
    for (key, stops) in [(&["--key", "k"][..], true), (&[], false)] {
        let due = if stops { "at=never" } else { "at=0" };
        let arguments = [key, &["--value", "v", "--header", due]].concat();
        let tried = run(TOPOLOGY, &arguments, b"");
        assert!(
            tried.stdout.contains("dead-letter the record"),
            "{}",
            tried.stderr
        );
        assert_eq!(tried.stderr.contains("would stop its key"), stops);
    }
}
