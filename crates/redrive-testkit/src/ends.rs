//! Fetches the end offsets of a pipeline's partitions and the committed offsets of its consumer
//! group.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::found::reader;
use crate::found::{Isolation, client, partitions};
use redrive_ledger::{Commit, Ends, Role};

/// The timeout of one broker request.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client that fetches offsets and never fetches records.
pub struct OffsetFetcher {
    topics: Vec<(Role, String)>,
    stable: BaseConsumer,
    all: BaseConsumer,
    group: BaseConsumer,
}

impl fmt::Debug for OffsetFetcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetFetcher")
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}

impl OffsetFetcher {
    pub fn new(bootstrap: &str, group: &str, topics: &[(Role, String)]) -> Result<Self> {
        let mut group = client(bootstrap).set("group.id", group).clone();
        // With `read_committed`, the offset fetch would wait for open transactions. This client
        // returns the committed offsets at once.
        group
            .set("isolation.level", Isolation::Uncommitted.as_str())
            .set("enable.auto.commit", "false");
        Ok(Self {
            topics: topics.to_vec(),
            stable: reader(bootstrap, &[], Isolation::Committed)?,
            all: reader(bootstrap, &[], Isolation::Uncommitted)?,
            group: group.create().context("creating a consumer")?,
        })
    }

    /// The current end offsets of every partition.
    pub fn ends(&self) -> Result<Vec<Ends>> {
        let mut found = Vec::new();
        for (role, topic) in &self.topics {
            for partition in partitions(&self.all, topic)? {
                let watermarks = |client: &BaseConsumer| watermarks(client, topic, partition);
                // Fetch the last stable offset first, so that it never exceeds the high watermark.
                let (_, stable) = watermarks(&self.stable)?;
                let (start, end) = watermarks(&self.all)?;
                found.push(Ends {
                    role: *role,
                    partition,
                    start,
                    stable,
                    end,
                });
            }
        }
        Ok(found)
    }

    /// The group's committed offsets in its lanes.
    pub fn commits(&self) -> Result<Vec<Commit>> {
        let lanes = || self.topics.iter().filter(|(role, _)| role.is_lane());
        let mut list = TopicPartitionList::new();
        for (_, topic) in lanes() {
            for partition in partitions(&self.group, topic)? {
                list.add_partition(topic, partition);
            }
        }
        let committed = self
            .group
            .committed_offsets(list, TIMEOUT)
            .context("fetching a group's offsets")?;
        let mut found = Vec::new();
        for element in committed.elements() {
            // Without this check, a failed fetch would look like a missing offset.
            element
                .error()
                .with_context(|| format!("fetching the offset in `{}`", element.topic()))?;
            let role = lanes()
                .find(|(_, topic)| topic == element.topic())
                .map(|(role, _)| *role);
            if let (Some(role), Offset::Offset(offset)) = (role, element.offset()) {
                found.push(Commit {
                    role,
                    partition: element.partition(),
                    offset,
                });
            }
        }
        Ok(found)
    }
}

/// Whether every transaction in this topic has its commit or abort marker.
pub fn is_stable(bootstrap: &str, topic: &str) -> Result<bool> {
    let stable = reader(bootstrap, &[], Isolation::Committed)?;
    let all = reader(bootstrap, &[], Isolation::Uncommitted)?;
    for partition in partitions(&all, topic)? {
        if watermarks(&stable, topic, partition)? != watermarks(&all, topic, partition)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The low and high watermarks of a partition. Retries on errors, because the leader may be moving.
fn watermarks(client: &BaseConsumer, topic: &str, partition: i32) -> Result<(i64, i64)> {
    let until = now() + TIMEOUT;
    loop {
        match client.fetch_watermarks(topic, partition, TIMEOUT) {
            Ok(watermarks) => return Ok(watermarks),
            Err(_) if now() < until => std::thread::sleep(Duration::from_millis(100)),
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("asking where `{topic}/{partition}` ends"));
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the bound of a wait")]
fn now() -> Instant {
    Instant::now()
}
