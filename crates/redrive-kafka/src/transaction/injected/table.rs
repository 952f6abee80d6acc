//! The expected outcome of each error on each request.

use rdkafka::types::RDKafkaApiKey::{
    self, AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, FindCoordinator, InitProducerId, Produce,
    TxnOffsetCommit,
};
use rdkafka::types::RDKafkaRespErr::{self, *};

use super::FOR_EVER;

/// The operation in progress when the error occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The producers are first initialised.
    Start,
    /// A transaction that is to be committed.
    Commit,
    /// A transaction is aborted because its task was lost.
    Abort,
    /// A producer is recreated after a failed delivery.
    Remake,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ends {
    /// Committed after retries.
    Committed,
    /// Aborted with a transient cause. The producer is reused.
    Transient,
    /// As [`Self::Transient`], with a new producer.
    TransientWithNewProducer,
    /// Aborted because of the topic. The producer is reused.
    Unwritable,
    /// As [`Self::Unwritable`], with a new producer.
    UnwritableWithNewProducer,
    /// Aborted because of a record. The producer is reused.
    Refused,
    /// As [`Self::Refused`], with a new producer.
    RefusedWithNewProducer,
    /// Fenced, with a new producer.
    Fenced,
    /// The outcome is unknown. The marks are read after the producer is recreated.
    UnknownAndReadBack,
    /// The transactor reports the error and stops.
    Fatal,
    /// The transactor fails to start.
    RefusedAtStart,
}

/// How librdkafka classifies an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorClass {
    Retried,
    Abortable,
    Fatal,
}

impl Ends {
    pub(super) fn is_of(self, kind: ErrorClass) -> bool {
        match self {
            Self::Committed => kind == ErrorClass::Retried,
            Self::Transient | Self::Unwritable | Self::Refused => kind == ErrorClass::Abortable,
            Self::UnwritableWithNewProducer | Self::RefusedWithNewProducer => {
                kind == ErrorClass::Abortable
            }
            // A failed delivery forces a new producer. A fatal error before the commit looks the
            // same.
            Self::TransientWithNewProducer => kind != ErrorClass::Retried,
            Self::Fenced | Self::UnknownAndReadBack | Self::Fatal | Self::RefusedAtStart => {
                kind == ErrorClass::Fatal
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) request: RDKafkaApiKey,
    pub(super) error: RDKafkaRespErr,
    pub(super) times: usize,
    pub(super) occasion: Occasion,
    pub(super) ends: Ends,
}

/// The errors that must each have a row in the table.
pub(super) const LISTED: [(ErrorClass, &[RDKafkaApiKey], &[RDKafkaRespErr]); 11] = [
    // A coordinator that loads, has moved or is busy with the last transaction.
    (
        ErrorClass::Retried,
        &[
            AddPartitionsToTxn,
            AddOffsetsToTxn,
            TxnOffsetCommit,
            EndTxn,
            InitProducerId,
        ],
        &[
            RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE,
            RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
            RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS,
        ],
    ),
    // The topic's metadata has not propagated yet.
    (
        ErrorClass::Retried,
        &[
            AddPartitionsToTxn,
            AddOffsetsToTxn,
            TxnOffsetCommit,
            Produce,
        ],
        &[RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART],
    ),
    // A leader that has moved, and replicas that lag.
    (
        ErrorClass::Retried,
        &[Produce],
        &[
            RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
            RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE,
            RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
            RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ],
    ),
    // A connection that breaks.
    (
        ErrorClass::Retried,
        &[
            Produce,
            AddPartitionsToTxn,
            AddOffsetsToTxn,
            TxnOffsetCommit,
            EndTxn,
            InitProducerId,
        ],
        &[RD_KAFKA_RESP_ERR__TRANSPORT],
    ),
    // The member is no longer current.
    (
        ErrorClass::Abortable,
        &[TxnOffsetCommit],
        &[
            RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION,
            RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID,
            RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID,
            RD_KAFKA_RESP_ERR_STALE_MEMBER_EPOCH,
            RD_KAFKA_RESP_ERR_FENCED_MEMBER_EPOCH,
            RD_KAFKA_RESP_ERR_REBALANCE_IN_PROGRESS,
            RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE,
        ],
    ),
    // ACLs are missing.
    (
        ErrorClass::Abortable,
        &[AddOffsetsToTxn, TxnOffsetCommit],
        &[
            RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
            RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
        ],
    ),
    (
        ErrorClass::Abortable,
        &[AddPartitionsToTxn],
        &[RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED],
    ),
    // Records are rejected.
    (
        ErrorClass::Abortable,
        &[Produce],
        &[
            RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
            RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
            RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
            RD_KAFKA_RESP_ERR_INVALID_RECORD,
            RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP,
            RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
        ],
    ),
    // The producer is fenced: another one has its id, or its transaction timed out.
    (
        ErrorClass::Fatal,
        &[AddPartitionsToTxn, EndTxn],
        &[
            RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH,
            RD_KAFKA_RESP_ERR_PRODUCER_FENCED,
        ],
    ),
    // An id that may not be used.
    (
        ErrorClass::Fatal,
        &[
            AddPartitionsToTxn,
            AddOffsetsToTxn,
            TxnOffsetCommit,
            EndTxn,
            InitProducerId,
            FindCoordinator,
        ],
        &[RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED],
    ),
    (
        ErrorClass::Fatal,
        &[InitProducerId],
        &[RD_KAFKA_RESP_ERR_INVALID_TRANSACTION_TIMEOUT],
    ),
];

#[expect(clippy::too_many_lines, reason = "a table of cases")]
pub(super) fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |occasion, times, request, ends, errors: &[RDKafkaRespErr]| {
        rows.extend(errors.iter().map(|error| Row {
            request,
            error: *error,
            times,
            occasion,
            ends,
        }));
    };
    let coordinator = [
        RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
        RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE,
        RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
        RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS,
        RD_KAFKA_RESP_ERR__TRANSPORT,
    ];
    let unknown_topic = [RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART];
    let denied_id = [RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED];

    // These are retried by librdkafka, or by the transactor if librdkafka returns them as retriable
    // (when adding offsets).
    for request in [AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit, EndTxn] {
        add(Occasion::Commit, 1, request, Ends::Committed, &coordinator);
    }
    for request in [
        AddPartitionsToTxn,
        AddOffsetsToTxn,
        TxnOffsetCommit,
        Produce,
    ] {
        add(
            Occasion::Commit,
            1,
            request,
            Ends::Committed,
            &unknown_topic,
        );
    }
    add(
        Occasion::Commit,
        1,
        Produce,
        Ends::Committed,
        &[
            RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
            RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE,
            RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
            RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            // The batch was corrupted in transit.
            RD_KAFKA_RESP_ERR_INVALID_MSG,
            RD_KAFKA_RESP_ERR__TRANSPORT,
        ],
    );
    add(
        Occasion::Start,
        1,
        InitProducerId,
        Ends::Committed,
        &coordinator,
    );
    add(
        Occasion::Start,
        1,
        FindCoordinator,
        Ends::Committed,
        &[RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE],
    );

    // The transaction times out. No cause is known, and the producer may still have requests in
    // flight.
    add(
        Occasion::Commit,
        FOR_EVER,
        Produce,
        Ends::TransientWithNewProducer,
        &[
            RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
            RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
        ],
    );
    add(
        Occasion::Commit,
        FOR_EVER,
        AddPartitionsToTxn,
        Ends::TransientWithNewProducer,
        &[
            RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS,
            RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
        ],
    );
    add(
        Occasion::Commit,
        FOR_EVER,
        AddOffsetsToTxn,
        Ends::TransientWithNewProducer,
        &[RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS],
    );
    // librdkafka makes this error abortable on timeout.
    add(
        Occasion::Commit,
        FOR_EVER,
        TxnOffsetCommit,
        Ends::Transient,
        &[RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS],
    );

    // The transaction is aborted and tried again with the group's metadata of that moment, if the
    // task is still ours.
    add(
        Occasion::Commit,
        1,
        TxnOffsetCommit,
        Ends::Transient,
        &[
            RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION,
            RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID,
            RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID,
            RD_KAFKA_RESP_ERR_STALE_MEMBER_EPOCH,
            RD_KAFKA_RESP_ERR_FENCED_MEMBER_EPOCH,
            RD_KAFKA_RESP_ERR_REBALANCE_IN_PROGRESS,
            RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE,
        ],
    );
    for request in [AddOffsetsToTxn, TxnOffsetCommit] {
        add(
            Occasion::Commit,
            1,
            request,
            Ends::Transient,
            &[
                RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
                RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
            ],
        );
    }

    // The topic is the cause. The failed records leave a gap in the sequence numbers.
    for request in [AddPartitionsToTxn, Produce] {
        add(
            Occasion::Commit,
            1,
            request,
            Ends::UnwritableWithNewProducer,
            &[RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED],
        );
    }
    add(
        Occasion::Commit,
        1,
        Produce,
        Ends::UnwritableWithNewProducer,
        &[
            RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION,
            RD_KAFKA_RESP_ERR_POLICY_VIOLATION,
            RD_KAFKA_RESP_ERR_UNSUPPORTED_FOR_MESSAGE_FORMAT,
        ],
    );
    // The record is the cause.
    add(
        Occasion::Commit,
        1,
        Produce,
        Ends::RefusedWithNewProducer,
        &[
            RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
            RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
            RD_KAFKA_RESP_ERR_INVALID_RECORD,
            RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP,
            RD_KAFKA_RESP_ERR_INVALID_MSG_SIZE,
        ],
    );
    // Neither is the cause: the broker's producer state differs, or the error is unknown.
    add(
        Occasion::Commit,
        1,
        Produce,
        Ends::TransientWithNewProducer,
        &[
            RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
            RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
            RD_KAFKA_RESP_ERR_UNKNOWN_PRODUCER_ID,
            RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING,
            RD_KAFKA_RESP_ERR_UNKNOWN,
        ],
    );

    // Fenced or timed out before the commit was sent.
    let fenced = [
        RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH,
        RD_KAFKA_RESP_ERR_PRODUCER_FENCED,
    ];
    add(
        Occasion::Commit,
        1,
        AddPartitionsToTxn,
        Ends::Fenced,
        &fenced,
    );
    add(Occasion::Abort, 1, EndTxn, Ends::Fenced, &fenced);
    for request in [Produce, AddOffsetsToTxn, TxnOffsetCommit] {
        add(
            Occasion::Commit,
            1,
            request,
            Ends::Fenced,
            &[RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH],
        );
    }
    // Once the commit was sent, the outcome is unknown regardless of the error.
    add(
        Occasion::Commit,
        1,
        EndTxn,
        Ends::UnknownAndReadBack,
        &fenced,
    );
    add(
        Occasion::Commit,
        1,
        EndTxn,
        Ends::UnknownAndReadBack,
        &[
            RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
            RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING,
            RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT,
            RD_KAFKA_RESP_ERR_UNKNOWN,
        ],
    );
    add(
        Occasion::Commit,
        FOR_EVER,
        EndTxn,
        Ends::UnknownAndReadBack,
        &[RD_KAFKA_RESP_ERR__TRANSPORT],
    );
    // An abort needs no confirmation, since a new producer ends the open transaction.
    add(
        Occasion::Abort,
        1,
        EndTxn,
        Ends::TransientWithNewProducer,
        &[
            RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
        ],
    );
    add(Occasion::Abort, 1, EndTxn, Ends::Transient, &coordinator);

    // The producer has failed. Recreating it shows whether its id is still usable.
    for request in [AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit] {
        add(
            Occasion::Commit,
            1,
            request,
            Ends::TransientWithNewProducer,
            &denied_id,
        );
        add(
            Occasion::Commit,
            1,
            request,
            Ends::TransientWithNewProducer,
            &[RD_KAFKA_RESP_ERR_INVALID_TXN_STATE],
        );
    }
    for request in [InitProducerId, FindCoordinator] {
        add(
            Occasion::Start,
            FOR_EVER,
            request,
            Ends::RefusedAtStart,
            &denied_id,
        );
    }
    add(
        Occasion::Start,
        FOR_EVER,
        InitProducerId,
        Ends::RefusedAtStart,
        &[
            RD_KAFKA_RESP_ERR_INVALID_TRANSACTION_TIMEOUT,
            RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
        ],
    );
    add(
        Occasion::Remake,
        FOR_EVER,
        InitProducerId,
        Ends::Fatal,
        &denied_id,
    );
    add(
        Occasion::Remake,
        1,
        InitProducerId,
        Ends::TransientWithNewProducer,
        &coordinator,
    );
    // Another producer was initialised concurrently. The retry gets a newer epoch.
    add(Occasion::Start, 1, InitProducerId, Ends::Committed, &fenced);
    add(
        Occasion::Remake,
        1,
        InitProducerId,
        Ends::TransientWithNewProducer,
        &fenced,
    );
    rows
}
