//! Creates and deletes the source topics of a round with `sources` while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use redrive_ledger::{Role, Seen};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use super::stage::{PARTITIONS, RoundPipeline, options};
use crate::ends::OffsetFetcher;
use crate::found::{self, Isolation};
use crate::readback;
use crate::setup::{DEFAULT_REPLICATION, admin, create_topics};

/// The interval between two checks of whether a topic is copied.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SourceTopics {
    bootstrap: String,
    /// The copier's consumer group.
    group: String,
    existing: BTreeSet<String>,
    /// The records that each deleted topic had.
    deleted: BTreeMap<String, Vec<Seen>>,
    next_check: Instant,
    runtime: Runtime,
}

impl SourceTopics {
    /// Returns `None` for a pipeline with one `source`.
    pub(super) fn of(stage: &RoundPipeline) -> Result<Option<Self>> {
        let Some(sources) = &stage.pipeline.policy.sources else {
            return Ok(None);
        };
        Ok(Some(Self {
            bootstrap: stage.bootstrap.clone(),
            group: sources.group.clone(),
            existing: stage.sources_at(0).into_iter().collect(),
            deleted: BTreeMap::new(),
            next_check: Instant::now(),
            runtime: Runtime::new().context("starting a runtime")?,
        }))
    }

    /// Creates a topic unless it exists. It fails while a node is down.
    pub(super) fn create(&mut self, topic: &str) -> Result<()> {
        if self.existing.contains(topic) {
            return Ok(());
        }
        // An attempt that failed may have taken effect.
        if !readback::exists(&self.bootstrap, topic)? {
            let admin = admin(&self.bootstrap)?;
            let names = [topic];
            let options = options();
            let create = create_topics(&admin, &names, PARTITIONS, DEFAULT_REPLICATION, &options);
            self.runtime.block_on(create)?;
        }
        self.existing.insert(topic.to_owned());
        Ok(())
    }

    /// Deletes a topic that gets no more records, if the copier has committed its ends. Returns
    /// its name.
    pub(super) fn delete_copied(&mut self, in_use: &[String]) -> Result<Option<String>> {
        let unused = self.existing.iter().find(|topic| !in_use.contains(topic));
        let Some(topic) = unused
            .filter(|_| Instant::now() >= self.next_check)
            .cloned()
        else {
            return Ok(None);
        };
        self.next_check = Instant::now() + CHECK_INTERVAL;
        let lanes = [(Role::Source, topic.clone())];
        let offsets = OffsetFetcher::new(&self.bootstrap, &self.group, &lanes)?;
        if !readback::behind(&offsets.ends()?, &offsets.commits()?).is_empty() {
            return Ok(None);
        }
        let records = self.read(&topic)?;
        let admin = admin(&self.bootstrap)?;
        self.deleted.insert(topic.clone(), records);
        self.existing.remove(&topic);
        let results = self
            .runtime
            .block_on(admin.delete_topics(&[&topic], &options()))?;
        for result in results {
            result.map_err(|(_, error)| error)?;
        }
        Ok(Some(topic))
    }

    /// The records of every topic that the round has had.
    pub(super) fn records(&self) -> Result<BTreeMap<String, Vec<Seen>>> {
        let mut all = self.deleted.clone();
        for topic in &self.existing {
            all.insert(topic.clone(), self.read(topic)?);
        }
        Ok(all)
    }

    fn read(&self, topic: &str) -> Result<Vec<Seen>> {
        let records = found::records(&self.bootstrap, topic, Isolation::Committed)?;
        let seen = |record| readback::seen(record, Role::Source);
        Ok(records.into_iter().map(seen).collect())
    }
}
