//! Setup steps that the demo, the benchmarks and the chaos rounds share.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication, TopicResult};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::found;

/// The replication factor that selects the broker's default.
pub const DEFAULT_REPLICATION: i32 = -1;

/// Finds the `redrive` binary that was built with the running program. The error suggests `make <make_target>`.
pub fn built_redrive(make_target: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context("finding this program")?;
    let built = own.with_file_name("redrive");
    ensure!(
        built.exists(),
        "`{}` is missing; `make {make_target}` builds it",
        built.display()
    );
    Ok(built)
}

/// Creates an admin client.
pub fn admin(bootstrap: &str) -> Result<AdminClient<DefaultClientContext>> {
    found::client(bootstrap)
        .create()
        .context("creating an admin client")
}

/// Creates topics in one request, and fails if the broker rejects any of them.
pub async fn create_topics(
    admin: &AdminClient<DefaultClientContext>,
    names: &[&str],
    partitions: i32,
    replication: i32,
    options: &AdminOptions,
) -> Result<()> {
    let topics: Vec<_> = names
        .iter()
        .map(|name| NewTopic::new(name, partitions, TopicReplication::Fixed(replication)))
        .collect();
    let mut results = admin.create_topics(&topics, options).await;
    // librdkafka drops a broker's connection, with its requests, when the metadata omits that broker.
    let is_repeated = matches!(
        results,
        Err(KafkaError::AdminOp(
            RDKafkaErrorCode::BrokerTransportFailure
        ))
    );
    if is_repeated {
        results = admin.create_topics(&topics, options).await;
    }
    for result in results.context("creating topics")? {
        match result {
            Ok(_) => {}
            Err((_, RDKafkaErrorCode::TopicAlreadyExists)) if is_repeated => {}
            Err((topic, error)) => bail!("creating topic `{topic}`: {error}"),
        }
    }
    Ok(())
}

/// When [`apply_topics`] runs a failed command again.
#[derive(Clone, Copy, Debug)]
pub enum Retry {
    Never,
    /// After any failure, for this long.
    AnyFailure(Duration),
    /// While the command prints the hint to try again, for this long.
    WhenHinted(Duration),
}

/// Runs the caller's `redrive topics apply` command. The error contains the command's output.
pub fn apply_topics(apply: &mut Command, retry: Retry) -> Result<()> {
    let begun = Instant::now();
    loop {
        let applied = apply.output().context("running redrive")?;
        if applied.status.success() {
            return Ok(());
        }
        let stdout = String::from_utf8_lossy(&applied.stdout);
        let stderr = String::from_utf8_lossy(&applied.stderr);
        let (again, pause) = match retry {
            Retry::Never => (false, Duration::ZERO),
            Retry::AnyFailure(timeout) => (begun.elapsed() < timeout, Duration::from_millis(200)),
            // The command has already waited before it prints the hint.
            Retry::WhenHinted(timeout) => (
                stderr.contains("hint: try again") && begun.elapsed() < timeout,
                Duration::ZERO,
            ),
        };
        ensure!(
            again,
            "redrive topics apply failed ({})\n{stdout}{stderr}",
            applied.status
        );
        std::thread::sleep(pause);
    }
}

/// Deletes the topics whose names match, and returns the broker's result for each.
///
/// `timeout` limits the request that lists the topics.
pub fn delete_topics(
    admin: &AdminClient<DefaultClientContext>,
    runtime: &Runtime,
    timeout: Duration,
    options: &AdminOptions,
    matches: impl Fn(&str) -> bool,
) -> Result<Vec<TopicResult>> {
    let metadata = admin
        .inner()
        .fetch_metadata(None, timeout)
        .context("asking for all topics")?;
    let names = metadata.topics().iter().map(|topic| topic.name());
    let names: Vec<&str> = names.filter(|&name| matches(name)).collect();
    runtime
        .block_on(admin.delete_topics(&names, options))
        .context("deleting topics")
}
