//! Whoever measures lag does not storm a broker that is down.

use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

use crate::binary::Binary;
use crate::probe::Probes;
use crate::process::eventually;
use crate::stopwatch::Stopwatch;
use crate::support::Kafka;
use crate::topology::Draft;

#[test]
fn a_broker_that_is_down_is_asked_with_pauses() {
    let (kafka, probes) = (Kafka::start(), Probes::somewhere());
    let draft = Draft::new(&kafka, 1);
    draft.made(&kafka);
    let _page = Binary::page(&draft.text(&kafka), probes.address());
    eventually("lag is measured", || probes.says("/lag", 200, "\"committed\""));
    kafka.kill();
    eventually("it is known that no broker answers", || probes.says("/lag", 200, "\"UNKNOWN\""));

    let door = TcpListener::bind(kafka.bootstrap()).expect("the port of the broker");
    door.set_nonblocking(true).unwrap();
    let (clock, mut knocks) = (Stopwatch::start(), 0);
    while clock.seconds() < 8.0 {
        match door.accept() {
            Ok(_) => knocks += 1,
            Err(_) => sleep(Duration::from_micros(200)),
        }
    }
    println!("{knocks} connections in 8 s");
    assert!((1..1_000).contains(&knocks), "{knocks} connections in 8 s");
}
