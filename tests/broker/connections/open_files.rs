//! A process whose open file limit is too low for its connections.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use super::secured::file_with;
use crate::binary::{Binary, CapturedLog};
use crate::fixture::{TestPipeline, runtime};
use crate::probe::Probes;
use crate::process::eventually;
use crate::server::{Server, answer};
use crate::support::Kafka;
use crate::topology::TopologyBuilder;

const ANY_PORT: &str = "127.0.0.1:0";

fn run_under(limit: &str, listen: &str) -> (TopologyBuilder, Binary, CapturedLog) {
    let draft = TopologyBuilder::new(Kafka::shared(), 1).listen(listen);
    draft.create(Kafka::shared());
    let (process, log) = start_under(limit, &draft);
    (draft, process, log)
}

fn start_under(limit: &str, draft: &TopologyBuilder) -> (Binary, CapturedLog) {
    let kafka = Kafka::shared();
    let file = file_with(&draft.text(kafka));
    let (log, stderr) = CapturedLog::capture();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("ulimit {limit} && exec \"$0\" run")])
        .arg(env!("CARGO_BIN_EXE_redrive"))
        .env("REDRIVE_TOPOLOGY", file.path())
        .stderr(stderr);
    (Binary::spawn(&mut shell, Some(file)), log)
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

#[test]
fn a_backlog_for_a_slow_handler_stays_within_a_limit_of_1024() {
    let server = runtime().block_on(Server::start(|_| async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        answer(200, &[], b"done")
    }));
    let probes = Probes::on_free_port();
    let draft = TopologyBuilder::new(Kafka::shared(), 6)
        .http(&server.url)
        .handler_key("concurrency = 10000");
    let test = TestPipeline::of(&draft.listen(probes.address()));
    test.send_words(20_000, |_| "order");
    let (process, log) = start_under("-n 1024", &test.draft);
    let mut most = 0;
    eventually("the backlog is handled", || {
        let files = std::fs::read_dir(format!("/proc/{}/fd", process.id()));
        most = most.max(files.unwrap().count());
        test.is_drained()
    });
    println!("the process had up to {most} open files");
    assert_eq!(process.end().code(), Some(0));
    let log = log.contents();
    assert!(most < 1024 && !log.contains("open file"), "{most} {log}");
    assert_eq!(server.seen().len(), 20_000);
}
