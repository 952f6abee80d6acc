//! Reads the state that the released binaries wrote with the readers that a worker uses.
//!
//! The tests expect plain values, so the types may change.

mod v0_3;
mod v0_4;
mod v0_5;
mod v0_6;

use redrive_core::record::position::Offset;
use redrive_core::state::deferred::StoredDeferrals;
use redrive_core::state::guard::KeyHasher;
use redrive_core::state::{Keys, Setting};
use redrive_kafka::transaction::stored_topology::StoredTopology;
use redrive_testkit::compat::release::Release;
use redrive_testkit::compat::upgraded;
use redrive_topology::model::Pipeline;

use crate::decode;
use crate::records::{self, OFFSETS, Stored};

/// The records of a release, and the topology under which it wrote them.
#[derive(Clone, Copy)]
struct Baseline(Release);

impl Baseline {
    fn topic(self, name: &str) -> Vec<Stored> {
        let mut all = records::read(&self.0.baseline().join("records.jsonl"));
        all.retain(|record| record.topic == name);
        assert!(!all.is_empty(), "`{name}` was not recorded");
        all
    }

    fn pipeline(self, pipeline: &str) -> Pipeline {
        let topology = decode::compile(&self.0.baseline().join("topology/recorded.toml"), upgraded);
        let pipeline = topology
            .pipelines
            .iter()
            .find(|candidate| candidate.name == pipeline);
        pipeline.unwrap().clone()
    }

    fn deferrals(self, partition: i32) -> StoredDeferrals {
        let mut deferrals = StoredDeferrals::default();
        for entry in self.topic("shop.customers.state") {
            if entry.partition == partition {
                deferrals.take(
                    Offset(entry.offset),
                    entry.key.as_deref(),
                    entry.value.as_deref(),
                );
            }
        }
        assert!(deferrals.is_readable());
        deferrals
    }

    /// Restores the tasks of the first two partitions.
    fn tasks(self, pipeline: &str) -> [Keys; 2] {
        [0, 1].map(|partition| self.task(pipeline, partition))
    }

    fn task(self, pipeline: &str, partition: i32) -> Keys {
        let pipeline = self.pipeline(pipeline);
        let mut keys = Keys::for_order(KeyHasher::new(0), &pipeline.policy.order);
        for entry in self.topic(pipeline.state.name.as_str()) {
            if entry.partition == partition {
                let key = entry.key.as_deref();
                let value = entry.value.as_deref();
                let headers = || decode::record(&entry).headers;
                keys.take_record(Offset(entry.offset), key, value, headers)
                    .unwrap();
            }
        }
        assert_eq!(keys.unreadable(), None);
        keys
    }

    /// The offset and the metadata of partition 0 of `topic`, among the commits that are recorded as `commits`.
    fn commit(self, commits: &str, topic: &str) -> (i64, String) {
        let is_first = |commit: &Stored| {
            commit.partition == 0 && commit.key.as_deref() == Some(topic.as_bytes())
        };
        let commit = self.topic(commits).into_iter().find(is_first).unwrap();
        let metadata = String::from_utf8(commit.value.unwrap().into()).unwrap();
        (commit.offset, metadata)
    }

    /// A worker that derives other values from the same topology would stop every task after an upgrade.
    fn assert_same_topology(self, pipeline: &str) {
        let pipeline = self.pipeline(pipeline);
        let stored = StoredTopology::of(&pipeline);
        // The type has no public reader, so this looks for the values in its `Debug` output.
        let current = format!("{stored:?}");
        let mut entries = self.topic(pipeline.state.name.as_str());
        entries.retain(|entry| entry.key.as_ref().unwrap().starts_with(b"\0\0\0\x01t"));
        entries.retain(|entry| entry.key.as_deref() != Some(Setting::Commit.key()));
        assert!(!entries.is_empty());
        for entry in entries {
            let text = str::from_utf8(&entry.value.as_ref().unwrap()[1..]).unwrap();
            assert!(current.contains(&format!("{text:?}")), "{text}: {current}");
        }
        let (_, metadata) = self.commit(OFFSETS, pipeline.source.as_str());
        let mut words = metadata.split(' ');
        let hashes = words
            .find_map(|word| word.strip_prefix("topology="))
            .unwrap();
        let mut fields = hashes.split('.');
        for hash in fields.by_ref().take(3) {
            let hash = u64::from_str_radix(hash, 16).unwrap();
            assert!(current.contains(&hash.to_string()), "{hash}: {current}");
        }
        // Releases before 0.5.0 do not write this field.
        if let Some(flag) = fields.next() {
            let expected = format!("has_offset_guard: Some({})", flag == "1");
            assert!(current.contains(&expected), "{flag}: {current}");
        }
    }
}
