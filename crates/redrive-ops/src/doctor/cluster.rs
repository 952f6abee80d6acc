//! The checks of the Kafka cluster.

use super::{Check, Finding, topics};
use crate::lag::consumer::{self};
use crate::lag::problems::ProblemKind;
use redrive_core::time::Timestamp;
use redrive_kafka::admin;
use redrive_kafka::admin::probe::{
    AclReport, ClusterProbe, MissingAcl, OffsetMetadata, Release, TransactionProbeError,
};
use redrive_kafka::admin::return_topic::Subscription;
use redrive_kafka::client::cause::{Cause, Layer};
use redrive_kafka::client::error::AdminError;
use redrive_kafka::client::security;
use redrive_kafka::concurrent;
use redrive_kafka::restore::deployment::Deployment;
use redrive_topology::model::{Kafka, Pipeline, Protocol, Topology};

/// The checks that need a connection.
const CHECKS: [Check; 7] = [
    Check::Connection,
    Check::Tls,
    Check::Login,
    Check::Version,
    Check::Acls,
    Check::Topics,
    Check::Transaction,
];

/// Runs the checks, and passes the findings of each to `report` as soon as it ends.
pub fn check_cluster<E>(
    topology: &Topology,
    now: Timestamp,
    mut report: impl FnMut(Vec<Finding>) -> Result<(), E>,
) -> Result<(), E> {
    let kafka = &topology.kafka;
    let probe = match connect(topology) {
        Ok((probe, connection)) => {
            report(vec![connection, tls(kafka), login(kafka)])?;
            probe
        }
        Err((failed, finding)) => {
            let others = CHECKS.into_iter().filter(|check| *check != failed);
            report(vec![finding])?;
            return report(
                others
                    .map(|check| check.skipped("no usable connection to the brokers"))
                    .collect(),
            );
        }
    };
    let release = probe
        .release()
        .map(|release| vec![version(release, kafka.protocol)]);
    report(or_failure(Check::Version, release))?;
    report(or_failure(Check::Acls, probe.acls().map(acls)))?;
    let plan = admin::plan(topology).map(|plan| topics::findings(topology, &plan));
    let mut findings = or_failure(Check::Topics, plan);
    findings.extend(topics::changes(&Deployment::compare(topology)));
    let pipelines = &topology.pipelines;
    let consumers = concurrent::map(pipelines, |pipeline| own_consumer(kafka, pipeline, now));
    findings.extend(consumers.concat());
    report(findings)?;
    report(concurrent::map(pipelines, |pipeline| transaction(&probe, pipeline)).concat())
}

fn or_failure(check: Check, findings: Result<Vec<Finding>, AdminError>) -> Vec<Finding> {
    findings.unwrap_or_else(|error| vec![check.failed_as((&error).into(), error)])
}

/// Fails unless a broker responds at its advertised address.
fn connect(topology: &Topology) -> Result<(ClusterProbe<'_>, Finding), (Check, Finding)> {
    let failed = |error: AdminError| {
        let check = check_of(&error);
        (check, check.failed_as((&error).into(), error))
    };
    let probe = ClusterProbe::connect(topology).map_err(failed)?;
    let (reached, silent) = probe.brokers().map_err(failed)?;
    let finding = if silent.is_empty() {
        let millis = probe.round_trip().map_err(failed)?.as_millis();
        Check::Connection.ok(format_args!(
            "reached {}; the round trip is {millis} ms",
            reached.join(", ")
        ))
    } else {
        Check::Connection
            .failed(format_args!("no response from {}, which the cluster advertises", silent.join(", ")))
            .hint("check that each broker is up, and that its `advertised.listeners` is reachable from here")
    };
    if reached.is_empty() {
        return Err((Check::Connection, finding));
    }
    Ok((probe, finding))
}

/// The check that a failure to connect belongs to.
fn check_of(error: &AdminError) -> Check {
    let of_cause = |detail: &str, otherwise| match Cause::of(detail).map(Cause::layer) {
        Some(Layer::Network) => Check::Connection,
        Some(Layer::Tls) => Check::Tls,
        Some(Layer::Login) => Check::Login,
        None => otherwise,
    };
    if let AdminError::Authentication { detail } = error {
        of_cause(detail, Check::Login)
    } else if let AdminError::Unreachable { detail } = error {
        of_cause(detail, Check::Connection)
    } else {
        // The client could not be created. Its message names the property.
        let text = error.to_string().to_ascii_lowercase();
        [("sasl", Check::Login), ("ssl.", Check::Tls)]
            .into_iter()
            .find_map(|(word, check)| text.contains(word).then_some(check))
            .unwrap_or(Check::Connection)
    }
}

fn tls(kafka: &Kafka) -> Finding {
    match (security::uses_tls(kafka), security::mechanism(kafka)) {
        (true, _) if security::verifies_certificates(kafka) => {
            Check::Tls.ok("the brokers' certificates are trusted")
        }
        (true, _) => Check::Tls
            .warning("the brokers' certificates are not verified")
            .hint("remove `enable.ssl.certificate.verification`, and set `ssl.ca.location`"),
        (false, Some("PLAIN" | "OAUTHBEARER")) => Check::Tls
            .warning("credentials are sent without encryption")
            .hint("use a listener with `security.protocol` `SASL_SSL`"),
        (false, _) => Check::Tls.skipped("`security.protocol` does not use TLS"),
    }
}

fn login(kafka: &Kafka) -> Finding {
    match security::mechanism(kafka) {
        Some(mechanism) => Check::Login.ok(format_args!("logged in with SASL/{mechanism}")),
        None => Check::Login.skipped("`security.protocol` does not use SASL"),
    }
}

fn version(release: Option<Release>, protocol: Protocol) -> Finding {
    let Some(release) = release else {
        return Check::Version.skipped("the brokers did not list their API versions");
    };
    let found = format!("the brokers have the APIs of {release}");
    match (release, protocol) {
        (Release::Older, _) => Check::Version
            .failed(format_args!(
                "{found}, so transactions cannot commit offsets safely"
            ))
            .hint("use Kafka 3.3 or later, or a service that supports its transactions"),
        (Release::V2_5 | Release::V2_8, Protocol::Consumer) => Check::Version
            .failed(format_args!(
                "{found}, but `protocol = \"consumer\"` needs Kafka 4.0"
            ))
            .hint("set `kafka.protocol` to `classic`"),
        (Release::V2_5, Protocol::Classic) => Check::Version
            .warning(format_args!(
                "{found}, so a recreated topic cannot be detected"
            ))
            .hint("use Kafka 3.3 or later"),
        (Release::V2_8, Protocol::Classic) | (Release::V4_0, _) => Check::Version.ok(found),
    }
}

fn acls(report: AclReport) -> Vec<Finding> {
    let AclReport {
        missing,
        without_alter,
        without_delete,
        without_read,
        unchecked,
    } = report;
    let hint = "`redrive acls --role worker` lists the ACLs to grant";
    let failed = |MissingAcl {
                      operation,
                      resource,
                  }| {
        Check::Acls
            .failed(format_args!(
                "the principal lacks {operation} on {resource}"
            ))
            .hint(hint)
    };
    let mut findings: Vec<_> = missing.into_iter().map(failed).collect();
    for (operation, topics, effect) in [
        (
            "ALTER",
            without_alter,
            "a source that gains partitions needs `redrive topics grow`",
        ),
        (
            "DELETE",
            without_delete,
            "workers cannot trim finished records, and do not raise the retention",
        ),
        (
            "READ",
            without_read,
            "workers cannot check for a torn transaction",
        ),
    ] {
        if !topics.is_empty() {
            let topics = topics.join(", ");
            let text = format!("the principal lacks {operation} on {topics}, so {effect}");
            findings.push(Check::Acls.warning(text).hint(hint));
        }
    }
    if !unchecked.is_empty() {
        let unchecked = unchecked.join(", ");
        findings.push(Check::Acls.skipped(format_args!(
            "the brokers report no permissions for {unchecked}"
        )));
    }
    if findings.is_empty() {
        findings.push(
            Check::Acls.ok("the principal has a worker's permissions on the topics and groups"),
        );
    }
    findings
}

fn own_consumer(kafka: &Kafka, pipeline: &Pipeline, now: Timestamp) -> Vec<Finding> {
    let subscription = subscription(kafka, pipeline);
    let concerns = consumer::concerns(kafka, pipeline, now);
    let is_known = |text: &str| {
        subscription
            .as_ref()
            .is_some_and(|finding| finding.message == text)
    };
    let concerns = concerns
        .into_iter()
        .filter(|concern| !is_known(&concern.reason));
    let findings = Vec::from_iter(concerns.map(|concern| {
        if concern.kind == ProblemKind::LiveSource {
            Check::Topics.failed(concern.reason)
        } else {
            Check::Topics.warning(concern.reason)
        }
    }));
    subscription.into_iter().chain(findings).collect()
}

fn subscription(kafka: &Kafka, pipeline: &Pipeline) -> Option<Finding> {
    Some(match Subscription::check(kafka, pipeline)? {
        Subscription::Found(text) => Check::Topics.ok(text),
        Subscription::Missing(text) => Check::Topics
            .warning(text)
            .hint("the consumer also needs `isolation.level=read_committed`"),
        Subscription::Unknown(text) => Check::Topics.skipped(text),
    })
}

fn transaction(probe: &ClusterProbe<'_>, pipeline: &Pipeline) -> Vec<Finding> {
    match probe.transaction(pipeline) {
        Ok((id, metadata)) => vec![
            Check::Transaction.ok(format_args!("`{id}` wrote a record and aborted it")),
            offset_metadata(&pipeline.group, metadata),
        ],
        Err(error @ TransactionProbeError::NoTopic { .. }) => {
            vec![Check::Transaction.skipped(error)]
        }
        Err(error) => vec![Check::Transaction.failed(error)],
    }
}

fn offset_metadata(group: &str, result: OffsetMetadata) -> Finding {
    match result {
        OffsetMetadata::Accepted { bytes } => Check::Transaction.ok(format_args!(
            "group `{group}` accepts {bytes} bytes of offset metadata"
        )),
        OffsetMetadata::TooLargeWithWriteLog { bytes } => Check::Transaction
            .warning(format_args!(
                "group `{group}` accepts fewer than {bytes} bytes of offset metadata, so a failover may need `--since`"
            ))
            .hint("workers can run despite this; raise `offset.metadata.max.bytes` if your brokers allow that"),
        OffsetMetadata::TooLarge { bytes } => Check::Transaction
            .failed(format_args!(
                "group `{group}` refuses {bytes} bytes of offset metadata"
            ))
            .hint("raise `offset.metadata.max.bytes` on the brokers; `workers.commit-order = \"partition\"` needs the least"),
        OffsetMetadata::Untested { detail } => Check::Transaction
            .warning(format_args!(
                "cannot test the offset metadata of group `{group}`: {detail}"
            ))
            .hint("`redrive canary` shows whether a worker can commit"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_required_release_depends_on_the_group_protocol() {
        let status = |release, protocol| format!("{:?}", version(Some(release), protocol));
        assert!(status(Release::V2_8, Protocol::Classic).contains("status: Ok"));
        assert!(status(Release::V2_8, Protocol::Consumer).contains("status: Failed"));
        assert!(status(Release::V2_5, Protocol::Classic).contains("status: Warning"));
        assert!(status(Release::Older, Protocol::Classic).contains("status: Failed"));
    }
}
