//! Bugs that can be planted in a run, to test that the checks detect them.

use redrive_core::operator::control::Answer;
use redrive_core::worker::event::{Target, Write};
use redrive_core::worker::invariant::Invariant;
use redrive_sim::swarm::burst::Burst;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// Offsets are sent without member and generation, as by a consumer that never subscribed.
    LaneMetadata,
    /// Member and generation are read when the offsets are sent, not when the batch is built.
    MetadataRefreshed,
    /// The commit is sent before the records.
    CommitBeforeProduce,
    /// Epochs are not checked before offsets are sent.
    EpochUnchecked,
    /// A task is restored without waiting for pending offsets.
    UnstableRestore,
    /// The read-back runs before it has fenced the producer in doubt.
    ReadBackBeforeInit,
    /// The read-back reports the mark one too high.
    MarkOffByOne,
    /// A revoked task is released immediately.
    NoWaitForGiveBack,
    /// A user header is lost on the way to the broker.
    HeaderDropped,
    /// The lanes are opened one record too far.
    RecordSkippedAtOpen,
    /// A failed send is ignored.
    SendErrorSwallowed,
    /// The lanes are read without waiting for transactions to end.
    ReadUncommitted,
    /// A commit without a response is treated as aborted.
    UnknownAsAborted,
    /// A commit is treated as successful as soon as it is sent.
    CommittedTooEarly,
    /// The broker exposes the records of aborted transactions.
    AbortedVisible,
    /// Output is written outside the transaction.
    OutputOutside,
    /// The handler's outcome is reported before the handler has finished.
    AnswerBeforeEnd,
    /// Due times are read as if every lane were the first tier.
    DueFromWrongTier,
    /// The committed offset is one too high.
    OffsetTooHigh,
    /// The committed offset of a tier is one too low.
    OffsetTooLow,
    /// A write is lost.
    WriteDropped,
    /// A write is made twice.
    WriteDoubled,
    /// A hop counts as an attempt.
    HopCountsAsAttempt,
    /// A retry does not count as an attempt.
    AttemptNotCounted,
    /// The sequence number is not incremented.
    SequenceNotRaised,
    /// The origin's offset is wrong in retry copies.
    OriginChanged,
    /// The deadline is reset on every retry.
    DeadlineMoved,
    /// A task is released while its transaction is open.
    GiveBackTooEarly,
    /// Results are forgotten when a transaction is aborted: the handlers run again.
    ResultsForgotten,
    /// A response is written outside the transaction.
    AnswerOutside,
    /// After an abort, a request gets an extra response.
    AnsweredTwice,
    /// The control lane is not read while a task is blocked.
    DeafWhileBlocked,
    /// An empty transaction is started repeatedly.
    IdleTransaction,
    /// An abort that names no record is treated as a rejection of the first record.
    GroupErrorAccuses,
    /// Another record of the batch is blamed for a rejection.
    MateAccused,
    /// A rejected record is handled again.
    RefusedHandledAgain,
    /// A dead letter omits a value that its topic would accept.
    ValueLeftBehind,
    /// A worker that exits because of a duplicate instance fences that instance first.
    TwinTakesIdBack,
    /// The position of an idle lane is taken from the log's end offset, not from the records that
    /// were delivered.
    EndAsked,
    /// Positions in the state topic are not cleared when their lanes advance.
    NoteKept,
    /// The stored position of a lane is one offset too high.
    NoteTooHigh,
    /// A new owner reads the state topic only up to the last stable offset, not to its end.
    StateReadToLastStable,
    /// A worker that had a task before keeps the versions that it read then.
    VersionsKept,
    /// Versions count as applied before their commit.
    UncommittedVersions,
    /// The version of a record that failed and waits counts as applied: its retry is taken for a duplicate.
    FailedVersions,
    /// A new owner forgets the versions that were attempted and not applied.
    AttemptsForgotten,
    /// A record that follows one of its key from another lane is committed before it.
    FollowerFirst,
    /// A new owner forgets which records of its keys wait in tiers.
    BlockerForgotten,
    /// A new owner does not know which keys dead letters have stopped.
    StopsForgotten,
    /// The gap timer keeps running while the task is stopped.
    ClockWhileStopped,
    /// A hold whose transaction was aborted is not written again.
    HoldLostOnAbort,
    /// A new owner assumes that no call was in flight when the previous owner died.
    DoubtForgotten,
    /// Each worker uses the whole rate limit.
    RateNotSplit,
    /// A new owner forgets a pause.
    PauseForgotten,
    /// A suspect is treated as a poison pill after the first owner that leaves it behind.
    CondemnedAtOnce,
    /// The case of a dead letter whose transaction was aborted is not written again.
    CaseLostOnAbort,
    /// A new owner sees every case in its initial state.
    ChangesForgotten,
    /// A new owner forgets which records were withdrawn from its tiers.
    WithdrawnForgotten,
    /// The offset metadata lacks the finished offsets.
    FinishedDropped,
    /// A new owner ignores the finished offsets.
    FinishedIgnored,
    /// The finished offsets include the unfinished records between them.
    FinishedCoversHole,
    /// The commit mark has format 1 although offsets are finished.
    FinishedInFormatOne,
    /// The state entry of finished offsets is never written.
    EntryNotWritten,
    /// The metadata lists additions to an entry that was not replaced.
    EntryNotReplaced,
    /// An exact checkpoint is written without replacing the entry.
    CheckpointWithoutEntry,
    /// The entry and format 2 stay after all records are committed.
    EntryKept,
    /// A new owner takes the finished offsets from the entry alone, which is out of date.
    StaleEntryRestored,
    /// The range of doubt does not grow with the records behind a hot key.
    DoubtOfOneWindow,

    /// The offset of a deferred record is committed, and its entry is not.
    DeferralNotWritten,
    /// The entry of a handled record is not removed.
    DeferralNotRemoved,
    /// A new owner does not know the keys of deferred records.
    DeferredKeysForgotten,
    /// A new owner forgets the paused tenants.
    TenantPauseForgotten,
    /// A load takes a record for compacted.
    DeferredSkipped,
    /// A load takes a record that retention has deleted for compacted.
    DeferredLossUnreported,
    /// Compaction removes deferred records that nothing replaces.
    DeferredCompacted,
    /// The commit mark does not count the deferred records.
    DeferredUncounted,
    /// The commit mark omits when the oldest stored record became due.
    DeferredAgeOmitted,
    /// The status counts one held record too many.
    HeldMiscounted,
    /// The status leaves out the first record of each lane.
    HeadSkipped,
    /// A resend sends its records in reverse.
    ResendReversed,
    /// The rejection of one record is taken for that of its whole batch.
    BatchRejectedWhole,
    /// All records are given the same tenant.
    TenantsMerged,
    /// The engine gets the overrides of tenants without their `concurrency`.
    OverriddenConcurrencyIgnored,
    /// Some calls fail before they reach the handler, so later records pass one that did not fail.
    CallNotPassedOn,
    /// A job in a state that no rule lists is a success.
    UnlistedStateSucceeds,
    /// A failover takes all records below the offset of the group for finished.
    UnprovenSkipped,
    /// A failover leaves the base of the versions as it is, although the mirror's offsets are lower.
    BaseKeptOnMirror,
    /// A growth does not move the state of the keys.
    KeysNotMoved,
    /// An old task reads on after the source has grown.
    MovedKeysRead,
    /// A task reads its source while retries from before the order setting wait.
    EarlierRetriesIgnored,
    /// A worker trusts the offsets of a commit with an unknown result.
    TearNotRepaired,
    /// A task starts from a torn commit.
    TearNotChecked,
    /// The undo of a torn commit only rewinds the offsets.
    TornStateKept,
    /// A failover repeats a record without the later successes of its key.
    LaterRecordsNotRepeated,
    /// A failover repeats a record that an edit has recovered.
    EditsForgotten,
    /// The mirror gives the source records other timestamps.
    TimestampsNotMirrored,
    /// With `sources`, the applied versions are stored under their keys without the topic.
    KeysNotJoined,
    /// The copier reads the new partitions of a source without waiting for the old ones.
    GrowthBarrierMissing,
    /// The copier's offsets are committed although its copies are aborted.
    CopyOffsetsOutside,
    /// The copier does not wait for the tasks.
    LeadUnbounded,
    /// The copier stops before a task has read enough of a hot key to defer it.
    LeadBelowReadAhead,
    /// Beside this burst, the source topics do not take turns.
    TopicsMerged(Burst),
    /// The copier takes an older topic that a changed list takes in for a new one.
    ListChangeMissed,
    /// A new owner restores no records of returns.
    ReturnsForgotten,
    /// Each task takes all of `max-open` for its share.
    MaxOpenNotDivided,
    /// Every replay is sent as if it were forced.
    ReplaysForced,
    /// A new owner does not know which calls have followed the last dead letters of a key.
    FloorsForgotten,
    /// A search of the source finds only the first record of each key.
    LaterRecordsNotScanned,
    /// A new owner does not know the last dead letters of the keys, so all count as overtaken.
    TailsForgotten,
    /// A replay lacks the place of its dead letter, so a rejected record overtakes it.
    PlaceNotReplayed,
    /// A job does not say that it also sends the later records of a key.
    JobNotDeclared,
    /// A renamed pipeline makes its ids from its new name.
    RenameChangesIds,
    /// A key gets an entry for a record that has succeeded.
    SuccessStored,
    /// Under `key`, a retry holds up its whole partition.
    SourceWaitsForRetries,
}

impl Bug {
    /// Each bug with the invariants of which one must be reported. The list is empty if only a
    /// stall reveals the bug.
    pub(crate) const ALL: [(Self, &'static [Invariant]); 65] = [
        (
            Self::LaneMetadata,
            &[Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH],
        ),
        (
            Self::MetadataRefreshed,
            &[Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH],
        ),
        (Self::CommitBeforeProduce, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::EpochUnchecked,
            &[Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH],
        ),
        (Self::UnstableRestore, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::ReadBackBeforeInit, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::MarkOffByOne, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::NoWaitForGiveBack,
            &[Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH],
        ),
        (Self::HeaderDropped, &[Invariant::COPIES_PRESERVE_RECORD]),
        (Self::RecordSkippedAtOpen, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::SendErrorSwallowed, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::ReadUncommitted,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::NOT_HANDLED_BEFORE_DUE,
            ],
        ),
        (
            Self::UnknownAsAborted,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::ONE_OPEN_TRANSACTION,
            ],
        ),
        (
            Self::CommittedTooEarly,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::ONE_OPEN_TRANSACTION,
            ],
        ),
        (
            Self::AbortedVisible,
            &[Invariant::EVERY_RECORD_ACCOUNTED_FOR],
        ),
        (
            Self::OutputOutside,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::EVERY_RECORD_ACCOUNTED_FOR,
            ],
        ),
        (Self::AnswerBeforeEnd, &[Invariant::ONE_CALL_PER_KEY]),
        (Self::DueFromWrongTier, &[Invariant::NOT_HANDLED_BEFORE_DUE]),
        (Self::OffsetTooHigh, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::OffsetTooLow,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::ONE_OPEN_TRANSACTION,
            ],
        ),
        (Self::WriteDropped, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::WriteDoubled, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::HopCountsAsAttempt,
            &[Invariant::ATTEMPTS_WITHIN_LIMIT],
        ),
        (Self::AttemptNotCounted, &[Invariant::ATTEMPTS_WITHIN_LIMIT]),
        (Self::SequenceNotRaised, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::OriginChanged,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::COPIES_PRESERVE_RECORD,
            ],
        ),
        (Self::DeadlineMoved, &[Invariant::COPIES_PRESERVE_RECORD]),
        (
            Self::GiveBackTooEarly,
            &[Invariant::COMMIT_ONLY_IN_CURRENT_EPOCH],
        ),
        (Self::ResultsForgotten, &[Invariant::ABORT_KEEPS_RESULTS]),
        (
            Self::AnswerOutside,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::EVERY_RECORD_ACCOUNTED_FOR,
            ],
        ),
        (Self::AnsweredTwice, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::DeafWhileBlocked, &[]),
        (Self::IdleTransaction, &[Invariant::ONE_OPEN_TRANSACTION]),
        (
            Self::GroupErrorAccuses,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::COPIES_PRESERVE_RECORD,
            ],
        ),
        (
            Self::MateAccused,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::COPIES_PRESERVE_RECORD,
            ],
        ),
        (Self::RefusedHandledAgain, &[Invariant::ABORT_KEEPS_RESULTS]),
        (Self::ValueLeftBehind, &[Invariant::COPIES_PRESERVE_RECORD]),
        (Self::EndAsked, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::NoteKept, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::NoteTooHigh, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::StateReadToLastStable,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::VERSION_NEVER_DECREASES,
            ],
        ),
        (Self::VersionsKept, &[Invariant::VERSION_NEVER_DECREASES]),
        (Self::UncommittedVersions, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::FailedVersions, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::AttemptsForgotten,
            &[Invariant::VERSION_NEVER_DECREASES],
        ),
        (Self::FollowerFirst, &[Invariant::VERSION_NEVER_DECREASES]),
        (
            Self::BlockerForgotten,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::VERSION_NEVER_DECREASES,
                Invariant::ONE_CALL_PER_KEY,
            ],
        ),
        (Self::ClockWhileStopped, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::HoldLostOnAbort,
            &[
                Invariant::ONE_FATE_PER_RECORD,
                Invariant::EVERY_RECORD_ACCOUNTED_FOR,
            ],
        ),
        (Self::DoubtForgotten, &[Invariant::NO_REPEAT_WITH_VERIFY]),
        (Self::RateNotSplit, &[Invariant::WITHIN_RATE_LIMIT]),
        (Self::PauseForgotten, &[Invariant::NO_CALL_WHILE_PAUSED]),
        (
            Self::CondemnedAtOnce,
            &[Invariant::LETHAL_ONLY_AFTER_TWO_CRASHES],
        ),
        (
            Self::CaseLostOnAbort,
            &[Invariant::ONE_CASE_PER_DEAD_LETTER],
        ),
        (
            Self::ChangesForgotten,
            &[Invariant::ONE_CASE_PER_DEAD_LETTER],
        ),
        (Self::WithdrawnForgotten, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::FinishedDropped, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::FinishedIgnored, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::FinishedCoversHole,
            &[Invariant::ONE_FATE_PER_RECORD, Invariant::ONE_CALL_PER_KEY],
        ),
        (Self::FinishedInFormatOne, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::EntryNotWritten, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::EntryNotReplaced, &[Invariant::ONE_FATE_PER_RECORD]),
        (
            Self::CheckpointWithoutEntry,
            &[Invariant::ONE_FATE_PER_RECORD],
        ),
        (Self::EntryKept, &[Invariant::ONE_FATE_PER_RECORD]),
        (Self::StaleEntryRestored, &[Invariant::ONE_FATE_PER_RECORD]),
    ];

    /// The bugs that need a swarm seed, each with the check that must fail.
    pub(crate) const IN_SWARM: [(Self, &'static str); 48] = [
        (Self::DeferralNotWritten, "R1"),
        (Self::DeferralNotRemoved, "R1"),
        (Self::DeferredKeysForgotten, "R9"),
        (Self::TenantPauseForgotten, "R13"),
        (Self::DeferredSkipped, "R1"),
        (Self::DeferredLossUnreported, "R10"),
        (Self::DeferredCompacted, "fate"),
        (Self::DeferredUncounted, "deferred count"),
        (Self::DeferredAgeOmitted, "deferred age"),
        (Self::HeldMiscounted, "held count"),
        (Self::HeadSkipped, "waiting count"),
        (Self::ResendReversed, "resend order"),
        (Self::BatchRejectedWhole, "scheduling"),
        (Self::TenantsMerged, "isolation"),
        (Self::OverriddenConcurrencyIgnored, "R12"),
        (Self::CallNotPassedOn, "order"),
        (Self::UnprovenSkipped, "lost in failover"),
        (Self::BaseKeptOnMirror, "R5"),
        (Self::KeysNotMoved, "moved version"),
        (Self::MovedKeysRead, "changed"),
        (Self::EarlierRetriesIgnored, "changed"),
        (Self::TearNotRepaired, "torn"),
        (Self::TearNotChecked, "torn"),
        (Self::TornStateKept, "torn"),
        (Self::LaterRecordsNotRepeated, "newest version"),
        (Self::EditsForgotten, "uncorrected value"),
        (Self::TimestampsNotMirrored, "idempotency key"),
        (Self::KeysNotJoined, "R5"),
        (Self::GrowthBarrierMissing, "copy order"),
        (Self::CopyOffsetsOutside, "copied once"),
        (Self::LeadUnbounded, "copy lead"),
        (Self::ReturnsForgotten, "history"),
        (Self::MaxOpenNotDivided, "max-open"),
        (Self::ListChangeMissed, "copied once"),
        (Self::LeadBelowReadAhead, "isolation"),
        (Self::TopicsMerged(Burst::Import), "isolation"),
        (Self::TopicsMerged(Burst::Hanging), "isolation"),
        (Self::StopsForgotten, "R9"),
        (Self::UnlistedStateSucceeds, "job end"),
        (Self::ReplaysForced, "R5"),
        (Self::FloorsForgotten, "R5"),
        (Self::LaterRecordsNotScanned, "R5"),
        (Self::TailsForgotten, "R1"),
        (Self::PlaceNotReplayed, "R1"),
        (Self::JobNotDeclared, "R1"),
        (Self::RenameChangesIds, "R7"),
        (Self::SuccessStored, "R1"),
        (Self::SourceWaitsForRetries, "isolation"),
    ];

    /// The first seed of the range that can reveal the bug.
    pub(crate) const fn first_seed(self) -> u64 {
        match self {
            Self::DoubtForgotten
            | Self::RateNotSplit
            | Self::PauseForgotten
            | Self::CondemnedAtOnce => super::failure_policy::FIRST_SEED,
            Self::ChangesForgotten | Self::WithdrawnForgotten => super::operators::FIRST_SEED,
            Self::FinishedDropped
            | Self::FinishedIgnored
            | Self::FinishedCoversHole
            | Self::FinishedInFormatOne
            | Self::EntryNotWritten
            | Self::EntryNotReplaced
            | Self::CheckpointWithoutEntry
            | Self::EntryKept
            | Self::StaleEntryRestored => super::out_of_order::FIRST_SEED,
            _ => 1,
        }
    }

    /// Whether the bug sends this write outside the transaction.
    pub(crate) fn puts_outside(self, write: &Write) -> bool {
        match self {
            Self::OutputOutside => write.target == Target::Output,
            Self::AnswerOutside => is_answer(write),
            _ => false,
        }
    }
}

/// Whether a write is the response to a request.
pub(crate) fn is_answer(write: &Write) -> bool {
    let key = write.key.as_ref().filter(|_| write.target == Target::Cases);
    key.is_some_and(|key| Answer::read(key, write.value.as_deref()).is_some())
}
