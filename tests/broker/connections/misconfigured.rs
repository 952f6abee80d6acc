//! Common mistakes with TLS, logins and ACLs. `run` and `doctor` must each name the cause.

use std::thread;

use redrive_testkit::cluster::CA_FILE;
use redrive_testkit::repository_path;
use serde_json::json;

use super::secured::{PASSWORD, SecuredBroker, file_with, redrive, with_tls};
use crate::authorizer::{AclOperation, deny, grant};
use crate::binary::Binary;
use crate::process::eventually;
use crate::topology::TopologyBuilder;
use redrive_testkit::run;

const WRONG_PASSWORD: &str = "made-up-wrong-password";

/// The exit code of `run`, if it does not keep retrying, and a text in its log.
type Run<'a> = (Option<i32>, &'a str);
/// The exit code of `doctor`, the check that fails, and a text in that finding.
type Doctor<'a> = (i32, &'a str, &'a str);

/// Runs a few cases at a time, and those of one test only. Each starts two processes whose clients
/// repeat TLS handshakes, and all at once keep a busy broker from responding within `doctor`'s 15 s.
fn check_each<T: Sync>(cases: &[T], check: impl Fn(&T) + Sync) {
    let _turn = run::lock("misconfigured");
    thread::scope(|scope| {
        for first in 0..3 {
            let cases = cases.iter().skip(first).step_by(3);
            let check = &check;
            scope.spawn(move || cases.for_each(check));
        }
    });
}

/// Runs both commands concurrently.
fn assert_named(
    topology: &str,
    (run_code, logged): Run<'_>,
    (doctor_code, check, found): Doctor<'_>,
) {
    let (mut process, log) = Binary::run_captured(topology, 0);
    let (code, report) = redrive(topology, "doctor");
    let mut lines = report.lines().skip_while(|line| {
        !(line.split_whitespace().take(2).eq(["failed", check]) && line.contains(found))
    });
    assert!(
        lines.nth(1).is_some_and(|line| line.contains("hint: ")),
        "{found}: {report}"
    );
    assert_eq!(code, doctor_code, "{report}");
    eventually(logged, || log.contents().contains(logged));
    match run_code {
        Some(_) => assert_eq!(process.wait().code(), run_code, "{logged}"),
        None => assert!(process.is_running(), "{logged}"),
    }
    let output = report + &log.contents();
    assert!(
        !output.contains(PASSWORD) && !output.contains(WRONG_PASSWORD),
        "{output}"
    );
}

#[test]
fn each_mistake_in_tls_or_the_login_is_named() {
    let broker = SecuredBroker::shared();
    let password = file_with(WRONG_PASSWORD);
    let draft = || TopologyBuilder::new(&broker.kafka, 1);
    let at = |listener, draft: TopologyBuilder| draft.text_for(&broker.address(listener));
    let login = |mechanism: &str| {
        with_tls(draft(), "SASL_SSL")
            .property("sasl.mechanism", &format!("{mechanism:?}"))
            .property("sasl.username", "'shop'")
            .property(
                "sasl.password",
                &format!("{{ file = {:?} }}", password.path()),
            )
    };
    let tls = || with_tls(draft(), "SSL");
    let system_ca = || draft().property("security.protocol", "'SSL'");
    let not_the_ca = format!(
        "{:?}",
        repository_path(CA_FILE).with_file_name("server.pem")
    );
    let untrusted = "the broker's TLS certificate is not trusted";
    // The topology, whether the mistake ends `run`, the check, and the cause.
    let cases = [
        (at("TLS", system_ca()), false, "tls", untrusted),
        (
            at("TLS", system_ca().property("ssl.ca.location", &not_the_ca)),
            false,
            "tls",
            untrusted,
        ),
        (
            at("TLS", tls()).replace("localhost", "127.0.0.1"),
            false,
            "tls",
            untrusted,
        ),
        (
            at(
                "TLS",
                system_ca().property("ssl.ca.location", "'/no/such/ca.pem'"),
            ),
            true,
            "tls",
            "ssl.ca.location failed",
        ),
        (
            at("MTLS", tls()),
            false,
            "tls",
            "requires a client certificate",
        ),
        (at("TLS", draft()), false, "tls", "probably expects TLS"),
        (
            tls().text(&broker.kafka),
            false,
            "tls",
            "probably does not use TLS",
        ),
        (
            at("LOGIN", tls()),
            false,
            "login",
            "probably requires a SASL login",
        ),
        (
            at("TLS", broker.with_login(draft())),
            true,
            "login",
            "the listener does not use SASL",
        ),
        (
            at("LOGIN", login("PLAIN")),
            true,
            "login",
            "the broker rejected the credentials",
        ),
        (
            at("LOGIN", login("SCRAM-SHA-512")),
            true,
            "login",
            "does not offer this SASL mechanism",
        ),
        (
            at("OAUTH", login("OAUTHBEARER")),
            true,
            "login",
            "has no token source",
        ),
        (
            at("MISADVERTISED", draft()),
            false,
            "connection",
            "advertises",
        ),
    ];
    check_each(&cases, |(topology, is_fatal, check, cause)| {
        let (run, doctor) = if *is_fatal { (Some(2), 2) } else { (None, 1) };
        assert_named(topology, (run, cause), (doctor, check, cause));
    });
}

#[test]
fn each_missing_acl_is_named() {
    let broker = SecuredBroker::shared();
    let kafka = &broker.kafka;
    // Once a resource has an ACL for another principal, the broker denies everything else on it.
    let reserve = |resource: &str, prefix: &str| {
        let acl = json!({
            "resource_type": resource, "pattern_type": "prefixed", "name": prefix, "operation": "write",
        });
        grant(kafka, "other", &acl);
    };
    // Each function takes the source, the output and the group.
    type Mistake<'a> = &'a (dyn Fn([&str; 3]) + Sync);
    let cases: [(Mistake<'_>, Run<'_>, Doctor<'_>); 5] = [
        (
            &|[source, ..]| reserve("topic", source),
            (Some(1), "cannot be described without the ACLs DESCRIBE"),
            (1, "topics", "cannot be described without the ACLs DESCRIBE"),
        ),
        (
            &|[source, ..]| deny(kafka, AclOperation::ReadTopic, source),
            (None, "Topic authorization failed"),
            (1, "acls", "lacks READ on topic `p-"),
        ),
        (
            &|[_, output, _]| deny(kafka, AclOperation::WriteTopic, output),
            (None, "Topic authorization failed"),
            (1, "acls", "lacks WRITE on topic `p-"),
        ),
        (
            &|[.., group]| deny(kafka, AclOperation::JoinGroup, group),
            (None, "Group authorization failed"),
            (1, "acls", "lacks READ on group `app-"),
        ),
        (
            &|[.., group]| reserve("transactional-id", &format!("{group}.")),
            (Some(3), "it needs WRITE and DESCRIBE on transactional ids"),
            (1, "transaction", "Transactional Id authorization failed"),
        ),
    ];
    check_each(&cases, |(mistake, run, doctor)| {
        let draft = TopologyBuilder::new(kafka, 1);
        let source = draft.source_topic();
        let topology = draft.create(kafka);
        kafka.produce(&source, None, &[(None, Some(b"value"))]);
        mistake([&source, &draft.output_topic(), &topology.pipelines[0].group]);
        // The broker applies its metadata log in order, so the ACL is in effect afterwards.
        kafka.topic("barrier", 1);
        let text = broker.with_login(draft).text_for(&broker.address("LOGIN"));
        assert_named(&text, *run, *doctor);
    });
}

#[test]
fn the_certificate_file_of_the_environment_replaces_the_system_store() {
    let broker = SecuredBroker::shared();
    let draft = TopologyBuilder::new(&broker.kafka, 1).property("security.protocol", "'SSL'");
    let ca_file = repository_path(CA_FILE).display().to_string();
    let text = draft.text_for(&broker.address("TLS"));
    let (mut process, log) =
        Binary::run_captured_with(&text, 0, "warn", &[("SSL_CERT_FILE", &ca_file)]);
    assert_eq!(process.wait().code(), Some(1));
    assert!(log.contents().contains("the source topic does not exist"));
}
