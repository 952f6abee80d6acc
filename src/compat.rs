//! Every path that was public in version 0.1.0. `lib.rs` re-exports these modules, hidden from rustdoc.
//!
//! `Name as OldName` keeps the released name of a renamed item. Add nothing here: new items belong in the crate root.
#![allow(missing_docs, reason = "hidden")]

pub mod core {
    pub mod breaker {
        pub use redrive_core::worker::breaker::{BreakerState, Trip};
    }
    pub mod case {
        pub use redrive_core::operator::case::{
            Case, CaseChangeInfo as Story, CaseId, CaseIndex as Docket, Change, Count, Holder,
            Receipt, State, Step, Tally,
        };
    }
    pub mod class {
        pub use redrive_core::record::class::{Class, Reason, ReasonName, UnknownWord};
    }
    pub mod classify {
        pub use redrive_core::failure::classify::{
            Classified, classify, classify_undecodable, classify_unverified,
        };
    }
    pub mod control {
        pub use redrive_core::operator::control::{
            BadAnswer, BadRequestId, Head, LONGEST_NAME, Refusal, RequestId,
            RequestStatus as Compliance, Trace, Withdrawal, is_name,
        };
        pub use redrive_core::released::control::{Answer, Command, Reply, Request, read};
    }
    pub mod custody {
        pub use redrive_core::released::recovery::{Charge, Custody};
    }
    pub mod decoded {
        pub use redrive_core::record::decoded::{AsJson, Decoded, Decoding, Found, Undecodable};
    }
    pub mod envelope {
        pub use redrive_core::record::envelope::{
            Envelope, FirstFailure, Identity, LastFailure, RetryState as Life,
        };
        pub use redrive_core::released::envelope::DeliveryId;
    }
    pub mod event {
        pub use redrive_core::released::event::{
            AbortCause, Delivery, Fate, FateKind, Report, Restored, StopReason, Target, TaskCommit,
            Transaction, TransactionResult, Write,
        };
        pub use redrive_core::worker::event::{
            Dropped, Generation, LaneStart, Part, RecordDefect as Flaw, Slot, Suspects,
            TransactionId,
        };
        pub use redrive_engine::released::{Action, Event};
    }
    pub mod floor {
        pub use redrive_core::released::isolation::Arbiter;
        pub use redrive_core::worker::isolation::{
            IsolationGrant as Floor, IsolationRequest as Stance,
        };
    }
    pub mod forecast {
        pub use redrive_core::worker::forecast::{Backlog, approximate, forecast, per_second};
    }
    pub mod growth {
        pub use redrive_core::state::repartition::{
            Barrier as Gate, KEYS_MOVED as PLACED, KEYS_MOVED_KEY as PLACED_KEY, Layout, Move,
            Partitioner, Put, STAGE_KEY, Stage, StateSnapshot as Census,
        };
    }
    pub mod guard {
        pub use redrive_core::state::guard::{
            Entry, KeyHash, KeyHasher, Version, VersionTable, fingerprint,
        };
        pub mod judge {
            pub use redrive_core::released::order::latest;
            pub use redrive_core::state::guard::judge::{Counted, Judgement, contiguous};
        }
    }
    pub mod headers {
        pub use redrive_core::ingest::{NoOperationId, ReplayRecord as Copied, from_source};
        pub use redrive_core::record::headers::{
            BadControlHeader, LONGEST_DETAIL, LONGEST_ID, PREFIX, Packed, Packer, Payload,
            TierRecord as Waiting, cut_detail, foreign, read_held, read_source_due_time as due_of,
            read_tier_record as read_waiting, salvage_envelope as lenient, stripped,
            with_replay_kind as with_errand,
        };
        pub use redrive_core::released::policy::read_copy;
        pub mod name {
            pub use redrive_core::record::headers::name::{
                ALL, ATTEMPT, CASE, CLASS, DEADLINE_AT, DETAIL, DUE, ERRAND, EVENT_ID, EXECUTIONS,
                FIRST_ATTEMPT_AT, FIRST_CLASS, FIRST_FAILED_AT, FIRST_LANE, FIRST_REASON, FORCED,
                GAP_DUE, HISTORY, IN_DOUBT, OPERATION_ID, OPERATOR, ORIGIN_OFFSET,
                ORIGIN_PARTITION, ORIGIN_TIMESTAMP, ORIGIN_TOPIC, PAYLOAD_REF, REASON, REPLAY_ID,
                REPLAYS, SCHEMA_ID, VERSION,
            };
        }
    }
    pub mod history {
        pub use redrive_core::record::history::{BadHistory, Entry, History, LONGEST};
    }
    pub mod invariant {
        pub use redrive_core::worker::invariant::{Breach, InvariantId};
    }
    pub mod limits {
        pub use redrive_core::config::limits::{
            BreakerPolicy, ByShare, Fraction, Limits, PartitionCounts as Spread, Rate, Share,
            Shares,
        };
    }
    pub mod loss {
        pub use redrive_core::state::loss::Lost;
    }
    pub mod mask {
        pub use redrive_core::record::mask::{MASKED, Mask, Secrets};
    }
    pub mod outcome {
        pub use redrive_core::failure::outcome::{
            Cause, Failure, Outcome, Output, OutputName, VerifyResult as Finding,
        };
        pub use redrive_core::record::class::Verdict;
    }
    pub mod pointer {
        pub use redrive_core::record::pointer::{BadPointer, Notation, Pointer, Step};
    }
    pub mod policy {
        pub use redrive_core::config::policy::{
            Contiguous, DeadLetterPolicy, DuplicateInstances as Twins, Equal, FailurePolicy, First,
            Flow, HeldBounds, IdentityPolicy, InPlace, OnExhausted, OrderKey,
            RetrySchedule as Ladder, Source, TombstoneVersion, UnknownOutcome, WhileRetrying,
        };
        pub use redrive_core::released::order::{Guard, Latest, OrderPolicy};
        pub use redrive_core::released::policy::{Outputs, Policy};
    }
    pub mod position {
        pub use redrive_core::record::position::{
            BadOffsetRange, Epoch, InitialPartitionCount as Founding, Offset, OffsetRange, Origin,
            Partition, Sequence, TierIndex, TopicId, TopicName, WriterId,
        };
        pub use redrive_core::released::position::{CommitMark, Lane};
        pub use redrive_core::state::commit_mark::{BadCommitMark, LaneMark, ResumeState as Going};
    }
    pub mod processor {
        pub use redrive_engine::released::{NotAccepted, Processor};
    }
    pub mod record {
        pub use redrive_core::record::{Header, HeaderName, Record};
    }
    pub mod replay {
        pub use redrive_core::record::replay::{
            Replay, ReplayId, ReplayKind as Errand, ReplayResult,
        };
    }
    pub mod route {
        pub use redrive_core::released::policy::{
            after_attempt, after_execution, after_pending, most_attempts,
        };
        pub use redrive_core::retry::{Next, Step, fits_in_place, hop, longest_wait};
    }
    pub mod rule {
        pub use redrive_core::failure::rule::{Condition, Rule, Stage};
    }
    pub mod state {
        pub use redrive_core::released::state::StateEntry;
        pub use redrive_core::state::{
            Applied, BadStateEntry, Blocker, Blockers, DeadPredecessor, Held, HeldEntry, Keys,
            LanePosition, PAUSE_KEY, Pause, PositionAccuracy as Standing, TaskClock, Withdrawn,
            applied_key, blockers_key, clock_key, held_key, is_held_key, position_key,
            withdrawn_key, withdrawn_value,
        };
    }
    pub mod status {
        pub use redrive_core::released::status::TaskStatus;
        pub use redrive_core::worker::status::{Head, KeyStatus, WorkerStatus};
    }
    pub mod sweep {
        pub use redrive_core::released::expiry::ExpiryScan as Sweep;
        pub use redrive_core::state::expiry::{ExpiryFilter as Sieve, ExpiryScanResult as Swept};
    }
    pub mod time {
        pub use redrive_core::time::{
            Monotonic, Now, Timestamp, format_duration as in_words, lasting,
        };
    }
    pub mod trace {
        pub use redrive_core::failure::outcome::pass_on_trace as pass_on;
        pub use redrive_core::record::trace::{TRACEPARENT, TRACESTATE, TraceContext};
    }
}

pub mod topology {
    pub mod code {
        pub use redrive_topology::code::Code;
    }
    pub mod diagnostic {
        pub use redrive_topology::diagnostic::{Diagnostic, Diagnostics};
    }
    pub mod duration {
        pub use redrive_topology::duration::{BadDuration, parse};
    }
    pub mod environment {
        pub use redrive_topology::environment::{Environment, Process, Unreadable};
    }
    pub mod model {
        pub use redrive_topology::model::{
            AdminListen, Auth, Body, Cleanup, FRAMING_HEADERS, FailRule, Format, HandlerSpec, Http,
            HttpHandler, HttpProtocol, IDENTITY_HEADERS, Kafka, LogLevel, Membership, OutputSchema,
            OwnTopic, Passthrough, Payload, Protocol, SchemaRegistry, Shown, Start, Text, Tier,
            Token, TopicSettings, Tracing, Verify, VerifyMethod, VerifyStatus as Said, Workers,
        };
        pub use redrive_topology::released::{Pipeline, Topology};
    }
}

#[cfg(feature = "runtime")]
pub mod admin {
    pub use redrive_ops::http::{ListenError, Listener, Sources, Stopwatch, listen};
    pub mod health {
        pub use redrive_ops::http::health::{
            ActiveTransaction as Transacting, Health, LoopStatus as Pulse, Membership, Snapshot,
            Worker, WorkerHealth,
        };
    }
    pub mod probe {
        pub use redrive_ops::http::probe::{Verdict, live, ready};
    }
}

#[cfg(feature = "runtime")]
pub mod codec {
    pub use redrive_codec::{Awaited, Codec, CodecError, Registry};
    pub mod avro {
        pub use redrive_codec::avro::{BadSchema, NotAvro, Schema, Unfit};
    }
    pub mod json {
        pub use redrive_codec::json::{Finder, NotJson, Scalar};
    }
}

#[cfg(feature = "runtime")]
pub mod handler {
    pub use redrive_handler::released::build;
    pub use redrive_handler::{AnyHandler, BuildHandlerError, Handler, Handlers};
}

#[cfg(feature = "runtime")]
pub mod lag {
    pub use redrive_ops::lag::Feed;
}

#[cfg(feature = "runtime")]
pub mod telemetry {
    pub use redrive_telemetry::Telemetry;
    pub mod blocked {
        pub use redrive_telemetry::blocked::BlockedBy;
        pub use redrive_telemetry::released::unread;
    }
    pub mod event {
        pub use redrive_telemetry::event::{
            APPLY, AccessRefused, AdminEvent as Operated, BrokerReachable as BrokerFound,
            BrokersUnreachable as BrokerLost, ClientSampled, ExpiryScanFailed as SweepFailed,
            FatalError, HeartbeatEvent as Published, HeldMissing,
            InstanceIdAcquired as MemberNameGiven, InstanceIdInUse as MemberNameTaken,
            PartitionsAdded as PartitionsFollowed, ProducerRecreated as ProducerRemade,
            ReadinessProbed as Probed, Rebalance, RebalanceSeen, RecreateCause as RemakeCause,
            RoundTrips, SchemasAwaited, SchemasResolved as SchemasSettled, StateUnusable,
            StateUsable, TaskLeft, TaskRestoreProgress as TaskRestores,
            TaskRestoreStalled as TaskWaits, TaskRestored, TaskState, TasksCounted,
            TelemetryEvent as Happening, TimePassed, TooFewPartitions, TransactionLate,
            VersionsUnknown, WorkerSampled, WorkerStarted,
        };
        pub use redrive_telemetry::released::{
            EngineReported as Reported, ExecutionEnded, ExecutionStarted,
            LanePastLogEnd as LaneBehindEnd, LaneTopicAvailable as LaneBack,
            LaneTopicDeleted as LaneVanished, LaneTopicRecreated as LaneRemade, RecordsFetched,
            RecordsLost, Reloaded, TransactionEnded, WorkerStopped,
        };
    }
    pub mod metrics {
        pub use redrive_telemetry::metrics::Metrics;
    }
}

#[cfg(feature = "runtime")]
pub mod fail_point {
    #[cfg(feature = "fail-points")]
    pub use redrive_kafka::fail_point::{FailPoint, FailPointRuleError as BadOrder, VARIABLE};
}
