//! Builds state topic records for tests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use redrive_core::config::policy::{
    Contiguous, Equal, First, Latest, OrderMode, OrderPolicy, TombstoneVersion, VersionSource,
};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::headers::{self, Packer};
use redrive_core::record::mask::Mask;
use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
use redrive_core::record::{Header, Record};
use redrive_core::redact::{Redaction, Redactor};
use redrive_core::state::guard::{SourcePosition, Version};
use redrive_core::state::{
    Applied, Attempts, Blocker, Blockers, DeadPredecessor, Floor, GuardKey, Held, Stop,
    StoredAttempts, TaskClock, applied_key, blockers_key, clock_key, held_key, stop_key,
};
use redrive_core::time::Timestamp;
use redrive_kafka::operator::state_log::StateRecord;

/// 2023-11-14T22:13:20Z.
pub const AT: i64 = 1_700_000_000_000;

pub fn counting(first: First) -> OrderPolicy {
    let gap_timeout = Duration::from_secs(60);
    let rules = Contiguous {
        version: Vec::new(),
        gap_timeout,
        first,
        stale_output: None,
    };
    OrderPolicy {
        mode: OrderMode::Contiguous(rules),
        ..OrderPolicy::default()
    }
}

pub fn latest() -> OrderPolicy {
    let mode = OrderMode::Latest(Latest {
        version: VersionSource::Fields(Vec::new()),
        equal: Equal::Conflict,
        tombstone: TombstoneVersion::DeadLetter,
        retrying: Default::default(),
        stale_output: None,
    });
    OrderPolicy {
        mode,
        ..OrderPolicy::default()
    }
}

pub fn strict() -> OrderPolicy {
    OrderMode::Strict.into()
}

pub fn origin(offset: i64) -> Origin {
    Origin {
        topic: TopicName::new("orders"),
        partition: Partition(3),
        offset: Offset(offset),
    }
}

/// A state topic. Entries are stamped a second apart.
#[derive(Debug, Default)]
pub struct Log(Vec<FixtureRecord>);

#[derive(Debug)]
struct FixtureRecord {
    partition: i32,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<Header>,
}

impl Log {
    pub fn raw(mut self, partition: i32, key: impl Into<Bytes>, value: Option<Bytes>) -> Self {
        self.0.push(FixtureRecord {
            partition,
            key: Some(key.into()),
            value,
            headers: Vec::new(),
        });
        self
    }

    pub fn applied(self, partition: i32, key: &str, version: i64, first: i64) -> Self {
        let applied = Applied {
            record_key: None,
            version: Version(version),
            first: Some(Version(first)),
            skipped_from: None,
            fingerprint: 0,
            at: Timestamp::from_millis(AT),
            topic: "orders",
            partition: Partition(partition),
            offset: Offset(version),
        };
        self.raw(
            partition,
            applied_key(key.as_bytes()),
            Some(applied.to_bytes()),
        )
    }

    pub fn attempted(self, partition: i32, key: &str, version: i64) -> Self {
        let mut attempts = Attempts::default();
        attempts.raise(Floor {
            version: Version(version),
            position: SourcePosition::of(&envelope(key, version)),
        });
        let stored = StoredAttempts {
            attempts,
            at: Timestamp::from_millis(AT),
            record_key: None,
        };
        self.raw(
            partition,
            GuardKey::Attempts(key.as_bytes()).to_bytes(),
            Some(stored.to_bytes()),
        )
    }

    pub fn held(self, partition: i32, key: &str, place: i64, due_seconds: u64) -> Self {
        let due = Duration::from_secs(due_seconds);
        self.held_as(partition, (key, place), &envelope(key, place), due)
    }

    pub fn held_with(self, partition: i32, key: &str, place: i64, fate: &HeldFate) -> Self {
        let mut envelope = Arc::new(envelope(key, place));
        Arc::make_mut(&mut envelope).version = None;
        fate.clone().set(&mut envelope);
        self.held_as(partition, (key, place), &envelope, Duration::ZERO)
    }

    /// The key stopped at [`AT`]. An invalid `case` releases it.
    pub fn stopped(self, partition: i32, key: &str, case: &str) -> Self {
        let since = Timestamp::from_millis(AT);
        let value = case
            .parse()
            .ok()
            .map(|case| Stop { case, since }.to_bytes());
        self.raw(partition, stop_key(key.as_bytes()), value)
    }

    fn held_as(
        mut self,
        partition: i32,
        (key, place): (&str, i64),
        envelope: &Envelope,
        due: Duration,
    ) -> Self {
        let held = Held::of(envelope, due);
        self.0.push(FixtureRecord {
            partition,
            key: Some(held_key(key.as_bytes(), place)),
            value: Some(held.to_bytes()),
            headers: Packer::default().of_held(envelope).to_vec(),
        });
        self
    }

    pub fn released(self, partition: i32, key: &str, place: i64) -> Self {
        self.raw(partition, held_key(key.as_bytes(), place), None)
    }

    pub fn blocked(self, partition: i32, key: &str, waiting: &[i64], dead: Option<i64>) -> Self {
        let waits = |version: &i64| Blocker {
            origin: origin(*version),
            version: Some(Version(*version)),
        };
        let dead = dead.map(|version| DeadPredecessor {
            origin: origin(version),
            version: Some(Version(version)),
            followed_to: None,
        });
        let blockers = Blockers {
            waiting: waiting.iter().map(waits).collect(),
            dead,
            ..Blockers::default()
        };
        self.raw(
            partition,
            blockers_key(key.as_bytes()),
            Some(blockers.to_bytes()),
        )
    }

    pub fn clock(self, partition: i32, seconds: u64) -> Self {
        self.raw(
            partition,
            clock_key(),
            Some(TaskClock(Duration::from_secs(seconds)).to_bytes()),
        )
    }

    /// Passes each record to `each` in order.
    pub fn read(&self, mut each: impl FnMut(&StateRecord<'_>)) {
        for (
            offset,
            FixtureRecord {
                partition,
                key,
                value,
                headers,
            },
        ) in (0i64..).zip(&self.0)
        {
            each(&StateRecord {
                partition: Partition(*partition),
                offset: Offset(offset),
                at: Timestamp::from_millis(AT + offset * 1_000),
                key: key.as_deref(),
                value: value.as_deref(),
                headers: &|| headers.clone(),
            });
        }
    }
}

fn envelope(key: &str, version: i64) -> Envelope {
    let record = Record {
        offset: Offset(0),
        timestamp: Timestamp::from_millis(AT),
        key: Some(Bytes::copy_from_slice(key.as_bytes())),
        value: None,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    };
    let mut envelope = headers::salvage_envelope(record, origin(version));
    envelope.version = Some(Version(version));
    envelope
}

pub fn without_mask() -> Redactor {
    Redactor::without_record(&Mask::default(), Redaction::Masked)
}
