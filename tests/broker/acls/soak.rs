//! Each ACL that `redrive acls` prints is needed, and Kafka's own tools accept the scripts.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use serde_json::Value;

use super::trial::{HINT, SKIPPED, Trial, succeeds};
use crate::dead_letters::incident::ends;
use crate::support::command;

/// Most trials wait for a timeout, so several run at once.
const THREADS: usize = 4;

/// Runs the role once for each of its ACLs, without that one.
fn assert_each_is_needed(role: &'static str) {
    let count = Trial::new(role, |_| false).acls().len();
    let next = AtomicUsize::new(0);
    assert!(count >= 12, "only {count} ACLs");
    let without = |omitted: usize| {
        let trial = Trial::new(role, |at| at != omitted);
        let acl = &trial.acls()[omitted];
        // A trial ends before the first trimming. The test with the ACLs of 0.5.0 waits for it.
        if acl["operation"] == "delete" {
            return None;
        }
        let Err(symptom) = trial.exercise() else {
            return Some(format!("{acl} is not needed"));
        };
        println!("without {acl}:\n{symptom}\n");
        if trial.denials().is_empty() {
            return Some(format!("without {acl}, nothing was denied: {symptom}"));
        }
        let has_hint = symptom.contains(HINT) || symptom.starts_with(SKIPPED);
        (!has_hint).then(|| format!("without {acl}, there is no hint: {symptom}"))
    };
    let work = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        indexes
            .take_while(|at| *at < count)
            .filter_map(without)
            .collect::<Vec<_>>()
    };
    let problems = thread::scope(|scope| {
        [(); THREADS]
            .map(|()| scope.spawn(work))
            .map(|thread| thread.join().unwrap())
    });
    let problems = problems.concat();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_worker_needs_each_acl() {
    assert_each_is_needed("worker");
}

#[test]
fn without_read_on_its_output_a_worker_runs_and_warns_and_so_does_its_search() {
    let is_output_read = |acl: &Value| {
        let acl = acl.to_string();
        acl.contains("-out\"") && acl.to_lowercase().contains("\"read\"")
    };
    let acls = Trial::new("worker", |_| false).acls();
    let trial = Trial::new("worker", |at| !is_output_read(&acls[at]));
    let text = trial.text("worker");
    succeeds(&trial.text("admin"), "topics apply").unwrap();
    trial.process(&text).unwrap();

    let log = trial.resume(&text).unwrap_err();
    let (stdout, stderr) = ends(&text, 0, "trace --key flaky");

    assert!(stdout.contains("verdict: succeeded"), "{stdout}");
    for warning in [log, stderr] {
        assert!(
            warning.contains("cannot read `") && warning.contains("-out`"),
            "{warning}"
        );
    }
}

#[test]
fn an_operator_needs_each_acl() {
    assert_each_is_needed("operator");
}

#[test]
fn a_provisioner_needs_each_acl() {
    assert_each_is_needed("provisioner");
}

#[test]
fn a_worker_runs_on_the_topics_and_acls_that_the_scripts_create() {
    let trial = Trial::new("worker", |_| false);
    let folder = tempfile::tempdir().unwrap();
    let text = trial.text("worker");
    let path = |name| folder.path().join(name);
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"right\";";
    fs::write(path("admin.properties"), login).unwrap();
    let jars = command(&[], "classpath", folder.path(), &[])
        .output()
        .unwrap()
        .stdout;
    let jars = String::from_utf8(jars).unwrap();

    for (line, variable, class) in [
        (
            "acls --role worker --principal worker",
            "KAFKA_ACLS",
            "AclCommand",
        ),
        (
            "topics export --partitions 1",
            "KAFKA_TOPICS",
            "TopicCommand",
        ),
    ] {
        let tool = format!(
            "#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -cp '{}' org.apache.kafka.tools.{class} \"$@\"",
            jars.trim()
        );
        fs::write(path(class), tool).unwrap();
        fs::set_permissions(path(class), fs::Permissions::from_mode(0o755)).unwrap();
        let script = succeeds(&text, &format!("{line} --format sh")).unwrap();
        let ran = Command::new("sh")
            .args(["-c", &script, "script", "--command-config"])
            .arg(path("admin.properties"))
            .env(variable, path(class))
            .output()
            .unwrap();
        assert!(ran.status.success(), "{ran:?}");
    }

    succeeds(&trial.text("admin"), "topics plan").unwrap();
    trial.process(&text).unwrap();
    assert_eq!(trial.denials(), [""; 0]);
}
