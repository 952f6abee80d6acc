//! Bugs that can be planted in a run, to test that the checks detect them.

use redrive_core::operator::control::Answer;
use redrive_core::worker::event::{Target, Write};
use redrive_core::worker::invariant::InvariantId::{
    self, R1, R2, R3, R4, R5, R6, R7, R8, R9, R10, R11, R12, R13, R14, R15,
};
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
}

impl Bug {
    /// Each bug with the invariants of which one must be reported. The list is empty if only a
    /// stall reveals the bug.
    pub(crate) const ALL: [(Self, &'static [InvariantId]); 65] = [
        (Self::LaneMetadata, &[R2]),
        (Self::MetadataRefreshed, &[R2]),
        (Self::CommitBeforeProduce, &[R1]),
        (Self::EpochUnchecked, &[R2]),
        (Self::UnstableRestore, &[R1]),
        (Self::ReadBackBeforeInit, &[R1]),
        (Self::MarkOffByOne, &[R1]),
        (Self::NoWaitForGiveBack, &[R2]),
        (Self::HeaderDropped, &[R7]),
        (Self::RecordSkippedAtOpen, &[R1]),
        (Self::SendErrorSwallowed, &[R1]),
        (Self::ReadUncommitted, &[R1, R3]),
        (Self::UnknownAsAborted, &[R1, R8]),
        (Self::CommittedTooEarly, &[R1, R8]),
        (Self::AbortedVisible, &[R10]),
        (Self::OutputOutside, &[R1, R10]),
        (Self::AnswerBeforeEnd, &[R9]),
        (Self::DueFromWrongTier, &[R3]),
        (Self::OffsetTooHigh, &[R1]),
        (Self::OffsetTooLow, &[R1, R8]),
        (Self::WriteDropped, &[R1]),
        (Self::WriteDoubled, &[R1]),
        (Self::HopCountsAsAttempt, &[R4]),
        (Self::AttemptNotCounted, &[R4]),
        (Self::SequenceNotRaised, &[R1]),
        (Self::OriginChanged, &[R1, R7]),
        (Self::DeadlineMoved, &[R7]),
        (Self::GiveBackTooEarly, &[R2]),
        (Self::ResultsForgotten, &[R6]),
        (Self::AnswerOutside, &[R1, R10]),
        (Self::AnsweredTwice, &[R1]),
        (Self::DeafWhileBlocked, &[]),
        (Self::IdleTransaction, &[R8]),
        (Self::GroupErrorAccuses, &[R1, R7]),
        (Self::MateAccused, &[R1, R7]),
        (Self::RefusedHandledAgain, &[R6]),
        (Self::ValueLeftBehind, &[R7]),
        (Self::EndAsked, &[R1]),
        (Self::NoteKept, &[R1]),
        (Self::NoteTooHigh, &[R1]),
        (Self::StateReadToLastStable, &[R1, R5]),
        (Self::VersionsKept, &[R5]),
        (Self::UncommittedVersions, &[R1]),
        (Self::FailedVersions, &[R1]),
        (Self::AttemptsForgotten, &[R5]),
        (Self::FollowerFirst, &[R5]),
        (Self::BlockerForgotten, &[R1, R5, R9]),
        (Self::ClockWhileStopped, &[R1]),
        (Self::HoldLostOnAbort, &[R1, R10]),
        (Self::DoubtForgotten, &[R11]),
        (Self::RateNotSplit, &[R12]),
        (Self::PauseForgotten, &[R13]),
        (Self::CondemnedAtOnce, &[R14]),
        (Self::CaseLostOnAbort, &[R15]),
        (Self::ChangesForgotten, &[R15]),
        (Self::WithdrawnForgotten, &[R1]),
        (Self::FinishedDropped, &[R1]),
        (Self::FinishedIgnored, &[R1]),
        (Self::FinishedCoversHole, &[R1, R9]),
        (Self::FinishedInFormatOne, &[R1]),
        (Self::EntryNotWritten, &[R1]),
        (Self::EntryNotReplaced, &[R1]),
        (Self::CheckpointWithoutEntry, &[R1]),
        (Self::EntryKept, &[R1]),
        (Self::StaleEntryRestored, &[R1]),
    ];

    /// The bugs that need a swarm seed, each with the check that must fail.
    pub(crate) const IN_SWARM: [(Self, &'static str); 38] = [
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
