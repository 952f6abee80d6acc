//! Every case in which a check accepts what its rule forbids, or is skipped.
//!
//! A check evaluates its rule first, and asks [`Exemption::covers`] only about a violation. So a count
//! is the number of suppressed findings, or of skipped checks where the rule cannot be evaluated.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs};

/// Why a check may look away.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// The guarantee with this number does not hold. `docs/reference/guarantees.md` has the same words.
    Limit(u8),
    /// The product means to do this, and no guarantee forbids it.
    Intended,
    /// The checker cannot tell a right result from a wrong one.
    Unknown,
}

macro_rules! exemptions {
    ($($name:ident: $kind:ident $(($guarantee:literal))?, $reason:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Exemption {
            $(#[doc = $reason] $name,)*
        }

        const ALL: &[(Exemption, Kind, &str)] =
            &[$((Exemption::$name, Kind::$kind $(($guarantee))?, $reason)),*];
    };
}

exemptions! {
    DroppedForLaterAttempt: Limit(1),
        "Under `latest`, an uncommitted record can end as stale, without its output, once a higher version of its key is stored as attempted.";
    EqualFailures: Limit(1),
        "Failures of your own consumer with equal keys and values can share their attempts.";
    ReturnEntryGone: Limit(1),
        "After `retry.deadline`, beyond the memory budget or with lost state, a failed return loses its history. Without its header and origin, it starts again, and can loop.";
    SharedOrigin: Limit(1),
        "Records of a recreated source topic can have the origins, and so the case ids, of earlier ones.";
    TornAndRepeated: Limit(1),
        "If Kafka tears a transaction, and its worker is killed or loses the task before the repair, the committed part can be written twice.";
    ZombieCall: Limit(2),
        "A worker that has lost a task, and does not know it yet, still calls. Order, rates, pauses and `verify` do not cover those calls.";
    FailureRepeatedOnMirror: Limit(2),
        "After a failover, a repeated failure of your own consumer can be dropped as a duplicate, or start a new history with other ids.";
    ClockSkew: Limit(3),
        "A retry can be early by the difference between two hosts' clocks. A difference of more than a minute can count again each time that the task moves.";
    JoinsKeyLate: Limit(4),
        "A replayed, resent or rewound record, and one with a due time, takes its place in the order of its key only when it is due.";
    RejectedOutput: Limit(4),
        "If the broker rejects an output under a guard, the records of its key that depended on it are evaluated again, after later ones.";
    GrowthBeforeFirstCopy: Limit(4),
        "With `sources`, a key can lose its order if its topic has grown before the copier first reads it.";
    UnorderedReturn: Limit(4),
        "Returns to your own consumer have no order, also after a failover.";
    TornAndMissed: Limit(4),
        "If the next owner cannot find such a tear, a retry that is written twice can follow later records of its key.";
    LossCountedAgain: Limit(6),
        "After a reset or an expiry of the group's offsets, the count of lost records can include a record more than once.";
    LossNotStored: Limit(6),
        "A reset or an expiry of the group's offsets clears a loss that was found while the state topic could not be written. The log still has it.";
    BadHeaderName: Limit(7),
        "A record with a header name that is not UTF-8 becomes a dead letter that refers to its origin.";
    ValueTooLarge: Limit(7),
        "A dead letter lacks a value that the DLQ or the input topic rejects, and refers to its origin.";
    RepeatInOrder: Limit(9),
        "Uncommitted source records repeat in order, so an older version can be called and retried before the newer one repeats. If both become dead letters, it can also be replayed first.";
    NewerVersionDeleted: Limit(9),
        "If retention or compaction deletes a record whose call is not committed, the next owner cannot know of that call, and can send a lower version.";
    StaleForDeletedRecord: Limit(9),
        "If a record was stale only because of one that retention deletes before the commit, the next owner handles it, and then repeats the newer ones.";
    DroppedForDeletedRecord: Limit(9),
        "If retention or compaction deletes an attempted version, it leaves no dead letter, and older versions stay stale.";
    KeyForgotten: Limit(9),
        "After `forget-after`, a key accepts any version.";
    BehindHangingCall: Limit(10),
        "With `commit-order = \"partition\"`, a call that hangs can delay the later records of its task, also those of other topics, until it times out and any circuit breaker that it opens has closed. Before a worker's first success, that can take an eighth of the timeout longer.";

    UncountedExecution: Intended,
        "A failure of a whole batch, or during a flood of dead letters, is not an execution of its record.";
    ReconnectsInPlace: Intended,
        "A record that cannot connect and has no tier left is tried in place, beyond `in-place.executions`.";
    ConnectionFailed: Intended,
        "If the circuit breaker counts outages, a failed connection uses no attempt.";
    EndedBeforeCall: Intended,
        "A record that expires or crashes the process may end without another attempt.";
    StoredBetweenExecutions: Intended,
        "An attempt ends when its record is deferred between two executions.";
    ExecutionsSpent: Intended,
        "With `verify`, a record is exhausted once it has used the executions of all its attempts.";
    SuccessUndone: Intended,
        "Under `contiguous`, a success does not count if the output of the version before it is rejected.";
    FailureDetailsRejected: Intended,
        "A copy that the broker rejects is written again without its failure details.";
    JobWaitRestarts: Intended,
        "The wait for a poll or a job slot starts again at a hop, on a clock that may differ or jump.";
    StaleWithoutWaiting: Intended,
        "A resend or a replay that the source shows as stale is dropped without waiting for its key.";
    SecondReport: Intended,
        "A consumer's second report of a failure is dropped without waiting for its key.";
    UnorderedPoll: Intended,
        "Without a guard or `park`, a poll neither waits for its key nor holds it.";
    RepeatSuperseded: Intended,
        "With offsets as versions, any later record of its key makes a resent record stale, even a failed one.";
    UnplaceableTombstone: Intended,
        "A tombstone without a version is a duplicate or a dead letter if its place among the versions is ambiguous.";
    RetryBeforeTombstone: Intended,
        "A retry or a replay is a conflict if a later tombstone without a version may have deleted its key.";
    UncoveredCopy: Intended,
        "With offsets as versions, a copy has no version if neither the state nor the source shows its place.";
    TenantsTableRemoved: Intended,
        "A process without a `tenants` table resumes all tenants.";
    CallsOutlastLimit: Intended,
        "Calls outlast a reload, so a tenant's limit is the highest that the worker has had.";
    RateBurst: Intended,
        "A token bucket allows a burst of 5%, and each worker may keep one token and borrow one for a probe.";
    ControlTopicDeleted: Intended,
        "Requests without a response are lost with a deleted control topic.";
    ControlCheckpointLags: Intended,
        "A task responds to requests without a checkpoint while it is stale or cannot write one.";
    CancelledAndCompacted: Intended,
        "A cancelled record that compaction has removed has no copy.";
    CaseReopened: Intended,
        "An operator who reopens a case allows a second replay of it.";
    CaseTaken: Intended,
        "A replay's copy is dropped if its case was closed, or reserved by another copy, after it was sent.";
    SlotOfLostRecord: Intended,
        "The job slot of a record that Kafka has deleted stays until it expires.";
    JobPastDeadline: Intended,
        "A job past its deadline does not count against `max-open`.";
    LossNotNoticedYet: Intended,
        "A worker looks for deleted records only every few seconds.";
    EmptyProbe: Intended,
        "A probe may have nothing to write, and still ends the backoff.";
    RecoveryMark: Intended,
        "An owner commits its mark before a call, and after an aborted acceptance of repeats, even if it is unchanged.";
    ZombieCommit: Intended,
        "A worker that has lost its task does not know the committed offsets, and may commit no change.";
    ForkedHistory: Intended,
        "A doubled, stale or malformed report, a resend or a rewind gives a consumer's record a second history.";
    UnreadableFailure: Intended,
        "A consumer's failure that cannot be read or copied is a dead letter without an attempt.";
    SupersededOnMirror: Intended,
        "A failover need not repeat a record that its guard drops, or whose failure is reported twice.";
    Saturated: Intended,
        "Without spare capacity, tenants and jobs may delay other keys and polls.";
    TroubledTenant: Intended,
        "A key waits if one of its tenants is limited, paused or failing, and so does a poll in a burst.";
    FirstCallsHang: Intended,
        "Until a worker's first success, its adaptive concurrency limit rises by one call a second, also beside a topic or a tenant that hangs.";
    ManyNewHangs: Intended,
        "More than five tenants that start to hang at once can fill all slots until their first timeout.";

    LargeScenario: Unknown,
        "Above 300 records, the checks that read all open records would take too long after each commit.";
    AcknowledgedLoss: Unknown,
        "The checker does not track which part of a loss an acknowledgement has cleared.";
    LostOffsetOrRecord: Unknown,
        "A deleted offset may have been a transaction marker, or a record that was already filtered or compacted.";
    AssignedVersion: Unknown,
        "No log has the version of a tombstone that a later record of the same transaction follows.";
    GapTimerUnknown: Unknown,
        "A gap's timer starts when its record is evaluated, and the checker sees only the later commit.";
    BreakerMayBeOpen: Unknown,
        "A retry behind an open circuit breaker uses no attempt, and workers report that state late or not at all.";
    MarkInFlight: Unknown,
        "While a commit mark is pending, the checker does not know which suspect it names.";
    ResendReceipt: Unknown,
        "A resend has no case, so the checker does not follow its receipts.";
    CaseNumberFromHistory: Unknown,
        "A resent record and a consumer's failure continue case numbers that the checker does not follow.";
    ContinuedReplay: Unknown,
        "Whether a case follows its failed return depends on what operators have done since.";
    CaseOfFirstPhase: Unknown,
        "The second phase lacks the cases of the first, but a stored return can name one.";
    ContinuedOrigin: Unknown,
        "A consumer's failure has the origin of its history, which only the check `history` knows.";
    DeploymentChanged: Unknown,
        "The models know one order setting, one task for each key and whole transactions. Any other run is judged by the handler's rows and the outputs.";
    RewindWithoutGuard: Unknown,
        "Without a guard, a rewind takes the handler's rows back on purpose, so the model forgets them.";
    FateAfterTombstone: Unknown,
        "The version that a tombstone is given depends on what was in flight, and so do the later fates of its key.";
    FateBehindGap: Unknown,
        "Under `contiguous`, timing decides the fates behind a gap or a failure. R1 and R5 still judge each of them.";
    FateOfRace: Unknown,
        "Timing decides whether a retry is overtaken or a gap closes, so a record's fate can differ between two runs.";
    DelayBehindRetry: Unknown,
        "Which records of a key wait behind a retry, a job or a dead letter that stops it depends on the exact time of that retry, its poll or the end of the case.";
    NoRoomToHold: Unknown,
        "Under `contiguous`, timing decides which versions find room to be held, and which pass through a tier.";
    RunsNotComparable: Unknown,
        "A late rebalance, or other source records, delay one of two compared runs only.";
    FilteredOnMirror: Unknown,
        "The simulated filter goes by the offset, which a mirror changes.";
    StopsNotMirrored: Unknown,
        "A simulated failover keeps no cases, so it repeats the record of each stopped key. The broker tests keep such keys stopped.";
    StatusUnavailable: Unknown,
        "The worker reports no status for the task, so its held and waiting counts are not compared.";
}

thread_local! {
    /// A seed runs on one thread, through several worlds and the comparisons between them.
    static USES: RefCell<Uses> = RefCell::default();
}

impl Exemption {
    /// Returns `applies`, and counts a use if it is true.
    #[must_use]
    pub(crate) fn covers(self, applies: bool) -> bool {
        if applies {
            self.count();
        }
        applies
    }

    pub(crate) fn count(self) {
        USES.with_borrow_mut(|uses| *uses.0.entry(self).or_default() += 1);
    }
}

/// How often each exemption was used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uses(BTreeMap<Exemption, u64>);

impl Uses {
    /// Returns the uses on this thread since the last call.
    pub(crate) fn take() -> Self {
        USES.take()
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (exemption, count) in other.0 {
            *self.0.entry(exemption).or_default() += count;
        }
    }
}

impl fmt::Display for Uses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} exemptions used: {:?}",
            self.0.len(),
            ALL.len(),
            self.0
        )
    }
}

#[test]
fn the_guarantees_state_exactly_the_limits_that_the_checker_allows() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/guarantees.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, table) = page
        .split_once("| guarantee | exception | name |\n|---|---|---|\n")
        .unwrap();
    let stated: Vec<_> = table.lines().take_while(|line| !line.is_empty()).collect();
    let allowed: Vec<_> = ALL
        .iter()
        .filter_map(|(name, kind, reason)| match kind {
            Kind::Limit(guarantee) => Some(format!("| {guarantee} | {reason} | `{name:?}` |")),
            Kind::Intended | Kind::Unknown => None,
        })
        .collect();
    assert!(
        stated == allowed,
        "the table must be:\n{}",
        allowed.join("\n")
    );
}

#[test]
fn every_exemption_belongs_to_a_check() {
    let mut code = String::new();
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sim")];
    while let Some(path) = paths.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => code += &fs::read_to_string(path).unwrap(),
        }
    }
    for (name, ..) in ALL {
        assert!(
            code.contains(&format!("Exemption::{name:?}")),
            "no check uses {name:?}"
        );
    }
}
