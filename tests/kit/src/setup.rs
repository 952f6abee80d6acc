//! Setup steps that the demo, the benchmarks and the chaos rounds share.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, ensure};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;

use crate::found;

/// The replication factor that selects the broker's default.
pub const DEFAULT_REPLICATION: i32 = -1;

/// Finds the `redrive` binary that was built with the running example. The error suggests `make <make_target>`.
pub fn built_redrive(make_target: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context("finding this program")?;
    let built = own
        .ancestors()
        .nth(2)
        .context("this program is not where examples are built")?
        .join("redrive");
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
    let results = admin.create_topics(&topics, options).await;
    for result in results.context("creating topics")? {
        result.map_err(|(topic, error)| anyhow!("creating topic `{topic}`: {error}"))?;
    }
    Ok(())
}
