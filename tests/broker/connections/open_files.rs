//! A process whose open file limit is too low for its connections.

use std::net::TcpStream;
use std::process::Command;

use super::secured::file_with;
use crate::binary::{Binary, CapturedLog};
use crate::probe::Probes;
use crate::process::eventually;
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ANY_PORT: &str = "127.0.0.1:0";

fn run_under(limit: &str, listen: &str) -> (TopologyBuilder, Binary, CapturedLog) {
    let kafka = Kafka::shared();
    let draft = TopologyBuilder::new(kafka, 1).listen(listen);
    draft.create(kafka);
    let file = file_with(&draft.text(kafka));
    let (log, stderr) = CapturedLog::capture();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("ulimit {limit} && exec \"$0\" run")])
        .arg(env!("CARGO_BIN_EXE_redrive"))
        .env("REDRIVE_TOPOLOGY", file.path())
        .stderr(stderr);
    (draft, Binary::spawn(&mut shell, Some(file)), log)
}

#[test]
fn a_low_soft_limit_is_raised() {
    let kafka = Kafka::shared();
    let (draft, mut process, log) = run_under("-Sn 48", ANY_PORT);
    kafka.produce(&draft.source_topic(), None, &[(None, Some(b"value"))]);
    eventually("the record is handled", || {
        let log = log.contents();
        assert!(process.is_running() && !log.contains("open files"), "{log}");
        kafka.count(&draft.output_topic()) == 1
    });
    assert_eq!(process.end().code(), Some(0));
}

#[test]
fn a_low_hard_limit_is_refused_and_named() {
    let (_, mut process, log) = run_under("-n 48", ANY_PORT);
    assert_eq!(process.wait().code(), Some(1));
    assert!(
        log.contents().contains("the open file limit is 48"),
        "{}",
        log.contents()
    );
}

#[test]
fn a_limit_that_is_reached_later_is_logged() {
    let probes = Probes::on_free_port();
    let (_, _process, log) = run_under("-n 110", probes.address());
    eventually("the process is ready", || probes.are_healthy());
    // The worker has at least 30 files. The connections that it cannot accept wait in the backlog.
    let connect = |_| TcpStream::connect(probes.address()).unwrap();
    let _connections: Vec<_> = (0..100).map(connect).collect();
    eventually("the log names the limit", || {
        log.contents().contains("open file limit reached")
    });
}
