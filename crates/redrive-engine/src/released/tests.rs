//! Drives a processor as a program does that has no codec.

use redrive_core::config::policy::{self as internal, fixture};
use redrive_core::config::policy::{Equal, Guard, Latest, Source, TombstoneVersion, VersionSource};
use redrive_core::failure::outcome::{Cause, Failure};
use redrive_core::operator::case::CaseIndex;
use redrive_core::record::class::Class;
use redrive_core::record::position::InitialPartitionCount;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_core::released::event::TransactionResult;
use redrive_core::released::policy::split;
use redrive_core::state::Keys;
use redrive_core::state::guard::KeyHasher;
use redrive_core::time::{Monotonic, Timestamp};
use redrive_core::worker::event::LaneStart;

use super::*;

fn policy() -> internal::Policy {
    let mut policy = fixture::policy(&[5]);
    policy.partial_rows = true;
    policy.in_place.executions = 1;
    policy.order.guard = Guard::Latest(Latest {
        version: VersionSource::Fields(vec![Source::Header(HeaderName::from_static("rev"))]),
        equal: Equal::Conflict,
        tombstone: TombstoneVersion::DeadLetter,
        stale_output: None,
    });
    policy
}

/// A version of one key, with a header of this name.
fn record(offset: i64, value: &'static str, header: &str) -> Record {
    let headers = ["rev", header].map(|name| Header {
        name: HeaderName::new(name),
        value: Some(offset.to_string().into()),
    });
    Record {
        offset: Offset(offset),
        timestamp: Timestamp::from_millis(0),
        key: Some("k".into()),
        value: Some(value.into()),
        headers: headers.into(),
        unnamed_headers: 0,
        decoded: None,
    }
}

/// Fails every call. Returns the offsets called.
fn calls(records: &[Record]) -> Vec<i64> {
    let (released, options) = split(policy());
    let policy = policy();
    let mut processor = Processor::with_options(Arc::new(released), options, WriterId(7), 1);
    let mut events = VecDeque::from([Event::Assigned(vec![Partition(0)])]);
    let mut calls = Vec::new();
    for step in 0..40_u32 {
        let now = Now {
            wall: Timestamp::from_millis(i64::from(step) * 100),
            mono: Monotonic::from_start(Duration::from_millis(100) * step),
        };
        processor.handle(events.pop_front().unwrap_or(Event::Tick), now);
        while let Some(action) = processor.poll_action() {
            if let Action::Restore { partition, epoch } = action {
                let lanes = policy.topic_lanes();
                let found = Restored {
                    initial_partitions: InitialPartitionCount(1),
                    lanes: lanes.map(|_| LaneStart::Committed(Offset(0))).collect(),
                    keys: Some(Box::new(Keys::for_order(KeyHasher::new(1), &policy.order))),
                    ends: vec![Offset(0)],
                    ..Restored::default()
                };
                events.push_back(Event::Restored {
                    partition,
                    epoch,
                    found: Box::new(found.into()),
                });
                events.push_back(Event::Fetched {
                    partition,
                    epoch,
                    lane: Lane::Source,
                    records: records.to_vec(),
                });
            } else if let Action::ReadCases { partition, epoch } = action {
                events.push_back(Event::Cases {
                    partition,
                    epoch,
                    docket: CaseIndex::default().into(),
                });
            } else if let Action::Transact(transaction) = action {
                events.push_back(Event::Transacted {
                    transaction: transaction.id,
                    result: TransactionResult::Committed,
                });
            } else if let Action::Handle(delivery) = action {
                calls.push(delivery.envelope.origin.offset.0);
                let failure = Failure {
                    cause: Cause::Named {
                        class: Class::Transient,
                        reason: "broken".parse().unwrap(),
                    },
                    detail: String::new(),
                    retry_after: None,
                };
                events.push_back(Event::Handled {
                    delivery: delivery.id,
                    outcome: Outcome::Failed(failure),
                });
            }
        }
    }
    calls
}

#[test]
fn without_a_codec_only_a_row_with_a_placeholder_is_partial() {
    let after_insert = |value, header| calls(&[record(0, "{}", "a"), record(1, value, header)]);
    let partial = r#"{"after":{"note":"__debezium_unavailable_value"}}"#;
    assert_eq!(after_insert(r#"{"after":{"note":"x"}}"#, "a"), [0, 1]);
    assert_eq!(after_insert(partial, "a"), [0]);
    assert_eq!(after_insert(partial, "redrive-complete-row"), [0]);
}
