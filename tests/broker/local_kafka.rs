//! Tests the test broker itself and `scripts/kafka`.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use crate::binary::Binary;
use crate::process::eventually;
use crate::support::{Kafka, command};

#[test]
fn records_and_port_survive_a_kill() {
    let kafka = Kafka::start();
    let topic = kafka.topic("survive", 3);
    kafka.produce(
        &topic,
        Some(2),
        &[
            (Some(b"k"), Some(b"v")),
            (None, Some(b"")),
            (Some(b""), None),
        ],
    );
    let before = kafka.read(&topic);

    kafka.kill();
    kafka.restart();

    assert_eq!(kafka.read(&topic), before);
    let bytes: Vec<_> = before
        .into_iter()
        .map(|found| (found.partition, found.key, found.value))
        .collect();
    assert_eq!(
        bytes,
        [
            (2, Some(b"k".to_vec()), Some(b"v".to_vec())),
            (2, None, Some(Vec::new())),
            (2, Some(Vec::new()), None)
        ]
    );
}

#[test]
fn a_killed_broker_is_fenced_before_it_leads_again() {
    let kafka = Kafka::start();
    for _ in 0..2 {
        kafka.kill();
        kafka.restart();
        // If the old session expired after the restart, partitions in use would lose their leader.
        assert!(!kafka.log().contains("because its session has timed out"));
    }
}

#[test]
fn two_brokers_run_side_by_side_and_share_nothing() {
    let one = Kafka::start();
    let other = Kafka::start();
    assert_ne!(one.bootstrap(), other.bootstrap());
    one.create("alike", 1, &[]);
    other.create("alike", 1, &[]);
    one.produce("alike", Some(0), &[(None, Some(b"one"))]);

    assert_eq!(one.read("alike").len(), 1);
    assert_eq!(other.read("alike"), []);
}

#[test]
fn a_broker_is_found_by_any_spelling_of_its_directory() {
    let parent = tempfile::tempdir().unwrap();
    let owner = std::process::id().to_string();
    let started = command(&[], "start", &parent.path().join("k"), &["--owner", &owner])
        .output()
        .unwrap();
    let address = String::from_utf8(started.stdout).unwrap();
    assert!(TcpStream::connect(address.trim()).is_ok());
    assert!(
        command(&[], "kill", &parent.path().join("./k/"), &[])
            .status()
            .unwrap()
            .success()
    );
    eventually("the broker has stopped", || {
        TcpStream::connect(address.trim()).is_err()
    });
}

/// Starts and kills a broker whose `java` first runs the shell commands of `prelude`.
fn start_and_kill_after(prelude: &str) {
    let directory = tempfile::tempdir().unwrap();
    let java = directory.path().join("java");
    let script = format!(
        r#"#!/usr/bin/env bash
        PATH=${{PATH#*:}}
        if [[ $* = *kafka.Kafka* ]]; then {prelude}; fi
        exec java "$@""#
    );
    fs::write(&java, script).unwrap();
    fs::set_permissions(&java, fs::Permissions::from_mode(0o755)).unwrap();
    let first_in_path = directory.path().to_str().unwrap();
    let launcher = ["sh", "-c", r#"PATH=$0:$PATH exec "$@""#, first_in_path];

    let kafka = Kafka::start_within(launcher.map(String::from).into(), &[]);
    assert!(TcpStream::connect(kafka.bootstrap()).is_ok());
    kafka.kill();
    assert!(TcpStream::connect(kafka.bootstrap()).is_err());
}

/// A process has no command line during `exec`. The prelude makes that moment last a second.
#[test]
fn a_broker_starts_although_its_command_line_changes() {
    start_and_kill_after(
        r#"sleep 0.5; REST=$(printf '%q ' "$@") exec bash -c 'sleep 1; eval "exec java $REST"'"#,
    );
}

#[test]
fn a_broker_is_ready_although_its_log_continues_at_length() {
    start_and_kill_after("echo 'Kafka Server started'; seq 200000");
}

#[test]
fn a_broker_is_cleaned_up_if_its_owner_dies_during_startup() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("k");
    let mut owner = Command::new("sleep").arg("600").spawn().unwrap();
    let mut start = command(
        &[],
        "start",
        &folder,
        &["--owner", &owner.id().to_string(), "--wipe"],
    );
    let _start = Binary::spawn(start.stdout(Stdio::null()), None);
    eventually("the broker is starting", || folder.join("engine").exists());
    owner.kill().unwrap();
    owner.wait().unwrap();
    eventually("the directory is deleted", || !folder.exists());
}
