//! Seeds that once failed, each with the bug that it found.

/// These seeds always run. A change to a plan's random draws changes what each seed does, so the
/// seeds must then be found again.
pub(super) const SEEDS: &[u64] = &[
    // A blocked task whose probe failed for another reason was never tried again.
    352,
    1394,
    1403,
    4499,
    // A reassigned task was blocked by the transaction of its previous assignment.
    2934,
    3149,
    // A transaction had room for only part of an atomic group of writes and repeatedly took
    // nothing.
    5103,
    // A success after a rejected output is undone, and there is no room to hold its record.
    3048,  // A gap expires in the transaction that applies a duplicate of the awaited version.
    6920,  // The probe of a blocked task has nothing to write.
    10696, // A worker opens a task that it has lost, while the new owner has an open gap.
    12269, // After a rejected output, a record replaced a released one of the same version.
    26114,
    31254,
    // Progress that was settled but never committed kept resetting the start count before a poison
    // pill.
    1_000_000_098,
    // A queued pause was bypassed while no response could be written.
    1_000_000_609,
    // A record that was executed and held again was not verified at its next release.
    1_000_004_636,
    // The dead letter of a poison pill was rejected once, and the next record crashed the process
    // before the second try.
    1_000_007_842,
    1_000_009_023, // A hold waits a minute for its commit because of a low rate limit.
    // The committed offset passed a finished record before it was fetched, and it was handled again.
    1_750_000_067,
    // A version was called although the output of the retry before it had been refused.
    1_000_000_041,
    // With a crash limit of 1, a task committed an in-flight marker that changed nothing.
    1_250_000_041,
    // The first tier filled every transaction, so the retry that it waited for was never committed.
    1_250_000_241,
    // Under `park`, resent records beyond `held-per-key` went to a tier, and later ones passed them.
    2_000_011_671,
    2_000_012_240,
    2_000_012_604,
    // The parked records of a paused tenant filled their key, which paused the source for all tenants.
    2_000_012_173,
    // A calm run read held records slowly, which looked like a delay by tenants.
    2_000_000_328,
    2_000_012_692,
    // Versions without room to be held were deferred in each round of the tier, so no gap timed out.
    2_000_010_761,
    // The offsets expired before a rewind was stored, and the checker expected the rewound position.
    2_000_012_084,
    2_000_012_309,
    // The model took a record that its failing server had sent to a tier for one that never failed.
    2_000_011_936,
    // A deferred record was compacted after an uncommitted call, and a lower version replaced it.
    2_000_013_181,
    // After a growth, a scheduled record that recreated a moved key was a `version-conflict`.
    2_000_003_324,
    2_000_014_924,
    // A version was dropped for an attempted one, whose deferred record was compacted.
    2_000_014_654,
    // A record failed, its in-place retry was in a batch that was split, and then it expired.
    2_000_013_852,
    // A cancelled record was replayed, and the checker expected the source's filter to exclude the copy.
    2_000_100_050,
    2_000_101_526,
    // Both runs reached the worker's limit of held records, and different keys found room.
    2_000_104_879,
    // Too many tenants started to hang at once for 12 slots, which the checker took for spare capacity.
    2_000_111_704,
    // A record was stale only for one that retention deleted, so the next owner called and retried it.
    2_000_109_623,
    // A key was forgotten while the replay of an older version waited in the replay topic.
    2_000_116_043,
    // A retry waited for its commit until the entry of its key expired, and was dropped as stale.
    2_000_105_598,
    // An output was rejected, and only the attempted version of a later call was committed.
    2_000_104_626,
    // The replay of a cancelled record passed an earlier deferred record of its key.
    2_000_115_144,
    2_000_102_825,
    2_000_105_688,
    // Crash isolation ended before the backlog with the poison pill had its turn.
    2_000_112_544,
    // The retry of a cut call was delayed at each turn of its hanging tenant, and lost that turn.
    2_000_116_657,
    // A tenant waited for one `Retry-After` after another, which outlasted the time to settle.
    2_000_102_231,
    // A deferred record was lost while a rewound source lane had it, and was listed and lost again.
    2_000_116_490,
    // A replay was stored behind deferred records while an earlier replay of its key had no fate.
    2_000_107_700,
    // The source showed an old dead letter as stale, so its replay did not wait for its key.
    2_000_201_599,
    // A record went to a tier because its server was down, and a newer version overtook it.
    2_000_116_605,
    // A record was deferred again after a failure that did not count, and retention deleted it.
    2_000_102_432,
    // A crash suspect's call held no slot of its tenant, and its revocation let other calls start.
    2_000_108_088,
    2_000_114_597,
    // The topic of a refused record was deleted, and the bisection tried it in empty transactions.
    2_000_113_318,
    // A deferred record was cancelled after an uncommitted call, and a lower version followed.
    2_000_101_449,
    2_000_103_591,
    2_000_111_848,
    2_000_113_063,
    2_000_116_466,
    // With offsets as versions, the replay of a cancelled record overtook a deferred record of its key.
    2_000_102_825,
    2_000_105_688,
    // Calls used the base of a rewind before its commit, and a second rewind chose the same base.
    2_000_105_360,
    2_000_109_958,
    // A record of a draining tier could not connect and had no tier left, so it was tried in place.
    2_000_108_717,
    // A failed replay did not renew the entry of its key, which expired before the retry.
    2_000_118_551,
    // A worker that had lost its task called a stored record that the new owner had stored again.
    2_000_118_101,
    2_000_118_281,
    // After a version conflict, only the attempted version of the next call was committed.
    2_000_117_345,
    // After an expired record, only the attempted version of the next call was committed.
    2_000_202_689,
    // Loaded records that waited for their key took the room of their tenant's other deferred keys.
    2_000_216_263,
    2_000_218_137,
    // A last attempt could not connect and its tier would pass the deadline, so it was tried in place.
    2_000_216_187,
    // The slow calls of a partition, one after another, used up the time to settle.
    2_000_409_260,
    // One fetch was held beyond the worker's limit, and two were not, which looked like a delay by tenants.
    2_000_408_699,
    // Compaction removed the tombstone that ended an ordered partition, so a resend looked like its last record.
    2_000_409_470,
    // The retries of tenants with open breakers used up the probes of the pipeline's breaker.
    2_000_407_804,
    // Versions behind a gap exceeded `held-per-key` in one run only, because the gap closed 0.2 s later.
    2_000_410_147,
    // A deferred record before a rewind got the raised base, and superseded a later, cancelled one.
    2_000_411_628,
    // A burst was deferred whole, so its tenant lost its turn to later tenants that hung.
    2_000_412_010,
    // The control topic was deleted before a task could read the pause in it.
    2_000_419_507,
    // A record of a recreated topic lost its value, because an earlier one with its origin was too large.
    2_000_000_256,
    // A consumer's retry lost its history in a rejected copy, and its replay got a second receipt.
    2_000_000_033,
    // A retry with the only job slot waited for its key, whose owner waited for that slot.
    2_000_000_154,
    // A tombstone with a forged token continued its history with the token at its origin.
    2_000_000_648,
    // A rewound record was replayed, and the checker compared it with the offsets before the rewind.
    2_007_314_729,
    // A retry that waited for a job slot kept the poll behind it from being fetched.
    2_000_000_080,
    // A deferred record that was parked was evaluated again, and rightly followed a later entry of its lane.
    500_000_061,
    // A consumer's next failure lost the exemption of `--ignore-expiry`.
    4_031_000_708,
    // A deferred record passed an earlier one of its key, because compaction had removed the one between.
    4_031_000_584,
    // A call was not verified after a crash and an offset reset, because its task had no checkpoint yet.
    4_032_001_912,
    // A commit that only changes the count of open jobs was taken for an empty one.
    4_032_001_921,
    // The stored body of a tombstone with a held fate was due in 1970.
    4_032_003_062,
    // A simulated transaction never timed out, because the group had refused its offsets.
    4_032_003_462,
    // Which records followed a conflict of versions looked like an effect of tenants.
    4_032_002_470,
    // A new owner stopped for a growth before a deferred record, for which `topics grow` waited.
    4_033_000_157,
    // Versions without room to be held passed through a tier, for which `topics grow` waited.
    4_033_000_234,
    // After a change of the order settings, loaded source records kept the retries that they waited for from loading.
    4_034_002_430,
    // Two producers that wrote one key in the same millisecond were taken to have an order.
    4_034_000_244,
];

/// These seeds take long, so the full tier runs them.
pub(super) const LONG_SEEDS: &[u64] = &[
    // Versions without room to be held took more rounds of the tier, which looked like a delay by tenants.
    2_000_101_625,
    // Slow progress for many steps was taken for a stall.
    2_000_010_241,
    2_000_010_578,
    // Versions without room to be held passed through a 100 ms tier during one `Retry-After` after another.
    2_000_111_843,
    // The commit that restored the count of deferred records was aborted, and not repeated.
    2_007_312_532,
    // A cancel started the sequence of a key whose first record was unfinished, which made that stale.
    2_000_000_084,
    // A deferred key waited for a commit at each change of its tenant.
    2_007_311_608,
    // A simulated worker opened task 0 after its loss, and its copier fenced the owner's forever.
    2_007_312_597,
    // Two dead letters with one origin shared a transaction, and the checker judged the second first.
    2_007_313_341,
    // A scheduled tombstone followed a stale record with a higher offset, which the checker ignored.
    2_018_430_134,
    // A simulated member did not join again after an interrupted sync, which made a poll late.
    4_031_000_647,
    // The time at which an operator closed a case looked like a delay by tenants.
    4_031_000_696,
    // A stored retry had the only usable job slot, and was never loaded behind records that waited for it.
    4_032_003_324,
    // The extra calls for a waiting topic went to queued records of the topic that hung.
    4_032_001_433,
    4_034_001_000,
    // A task that waited for `topics grow` took all room to hold versions, so no gap of another timed out.
    4_034_000_474,
    4_034_002_067,
    // A replay that was held again after a refused output lost the time of its first attempt.
    4_034_000_743,
    // With partition commit order, a record that needed no call passed one of its key that was then deferred.
    4_034_001_177,
    4_034_002_334,
    // The wait after a cut call used the only token of a stopped tenant, so the record was deferred again.
    4_034_001_562,
    // The checker expected a loss to be counted before the new owner had read the log start offset.
    4_034_002_464,
    // The checker did not know of a stale record from before a growth.
    4_034_002_472,
    // A parked record followed a version conflict that was taken back after a refused output.
    4_035_000_475,
    // The checker did not expect the cancel of a record whose call was not committed.
    4_036_000_055,
    // After an offset reset, the only job slot belonged to a record that queued behind its key.
    4_036_000_070,
    // A failover kept the state entry of a loss, which a later offset reset brought back.
    4_036_000_284,
    // After a clock had stepped back, a failover took an earlier copy of a retry for the last write.
    4_036_000_432,
    // The checker compared the backlogged topics with metadata that the group did not show yet.
    4_036_000_526,
    // The second report of a last return counted an attempt beyond the schedule.
    4_036_002_112,
    // The checker expected the first attempt of a dropped replay in the next replay.
    4_036_002_824,
    // The return of a resent record committed the confirmation of a failure that was then read again.
    4_037_000_331,
    // The count of a missing tier named an offset that was not committed.
    4_037_001_236,
    // With `sources`, keys expired at the time of the backlog's copy instead of its source records.
    4_037_000_801,
    // An open breaker did not probe the tenants that had no recent call.
    4_037_001_516,
    // A header of the simulated copier gave a mirrored failure another content id.
    4_037_001_548,
    // The check of parked outputs did not expect a record to be evaluated again after a refused output.
    4_039_000_781,
    // After `park` was turned on, an earlier retry without room to be held ran after newer records.
    4_039_001_044,
    // After a lost state topic, a crash and an expiry of the offsets, a call was not verified.
    4_040_001_443,
    // The positions of two tiers had one hash, and the second got the count of the first.
    4_041_000_373,
    // A record waited behind a hanging call, and then for the first success of its worker.
    4_042_002_445,
    // An equal failure continued the history of a refused return, and changed its closed case.
    4_042_004_304,
    // The checker counted a call of a lost task, which the runtime drops, against its tenant.
    4_042_006_305,
    // The offsets were reset while the state topic could not take the copy of a loss.
    4_042_006_549,
    // The checker did not let a success without an output supersede an older version on a mirror.
    4_042_007_097,
    // Hanging calls filled a window that was less than twice the concurrency, and delayed a poll.
    4_042_007_684,
    // The first calls of a worker were those of three tenants that hung.
    4_042_008_201,
    // The model did not know that a record was compacted for one that a failover had finished.
    4_042_008_490,
    // A queued poll got no call beside a hanging one, once the other calls of its topic had ended.
    4_043_000_033,
    // Records with uncommitted successes followed a dead letter, and were replayed in order.
    4_043_000_633,
    // The checker did not expect a conflict of a replay with a tombstone from before a growth.
    4_042_008_857,
    // The checker did not expect a retry while the cancel of a later record was in the replay topic.
    4_043_004_578,
    // A replay started the sequence of its key before a lower version that was deferred.
    4_043_004_635,
    // The next owner called a tombstone that the guard had rejected because of a compacted record.
    4_043_006_082,
    // Each move of a task between two hosts shortened a long wait by the difference of their clocks.
    4_044_000_322,
    // A key was forgotten while an older version waited to be copied.
    4_044_004_505,
    // The checker did not expect the repeat of a loaded record that retention had deleted meanwhile.
    4_044_006_170,
    // The slow calls of a hot key took longer than the time allowed for all fates.
    4_044_010_015,
    // The checker did not expect the repeat of a record whose retry had succeeded before the offsets expired.
    4_044_010_904,
    // An equal failure continued a return that the broker then refused, and changed its ended case.
    4_044_011_513,
    // The checker did not expect a lower version after retention had deleted the first of a sequence.
    4_044_012_355,
    // The checker did not expect the loss of a record that was deferred again after a failed connection.
    4_044_012_918,
    // A retry in the replay topic was taken for lost when that topic went missing.
    4_044_013_895,
    // The simulated scan for expired keys stopped at the last stable offset, and missed a renewal.
    4_044_015_013,
    // After expired offsets, the simulated `verify` denied a record and confirmed later ones of its key.
    4_044_015_078,
    // A record waited behind a hanging call, and then for a first success just before its own call.
    4_044_015_337,
    // Without read-ahead, a burst was deferred by one window for each commit interval.
    4_044_013_554,
    // The replay of a cancelled record passed an earlier one that a new owner had not read again.
    4_044_014_809,
    // A replay was called, and dropped after a crash. The next replay of its case was not verified.
    2_000_007_314,
    // The version of a deferred record was stored as attempted before the success that preceded it.
    2_000_007_385,
    // The checker of torn commits did not expect a retry to be stale after a later record was verified.
    2_000_007_919,
    // A verification took each token of a stopped tenant, and its record was deferred before the next.
    5_000_000_124,
    // After an offset reset, a stored replay became a blocker of its key, and was called although overtaken.
    5_000_010_337,
    5_000_010_605,
    5_000_010_668,
    // The mark of a backlog that was given up filled the memory, so its deferred records were never read.
    5_000_011_230,
    // After a growth and a failover, a task reread its source before the keys had moved.
    5_000_012_565,
    // Two old partitions waited for each other in the copier's merge, and a new one passed them.
    5_000_013_084,
    // The simulated leader overlooked that the mirror has left the first task closed.
    5_000_014_014,
    // A round brought back the copy of a pending version that a later record had superseded.
    5_000_015_931,
    // The checker did not expect a forced replay to be held behind a later record whose output was refused.
    5_000_016_918,
    // After a growth, two tasks continued the history of one return, and opened cases with one id.
    5_000_014_102,
    // The checker did not expect a stored retry to count its attempts by a shortened schedule.
    5_000_017_073,
    // A record that waited for a job slot filled the window, and the slot's holder was a deferred retry.
    5_000_020_405,
    // Two deferred records whose keys waited for a job slot displaced each other from memory for ever.
    5_000_021_019,
    // The simulated operator came ever more rarely, while a paused partition needed it for each stop.
    5_000_022_251,
    // After the clock had stepped back, an earlier copy of a retry hid that Kafka had aborted the last one.
    5_000_023_189,
    // Each deferred record of a hot key waited for a batch that no other record could join.
    5_000_023_942,
    // The checker mixed up two cases of a recreated topic that have one id.
    5_000_017_739,
];
