//! Decides when failures are logged: the first of each kind, periodic summaries, and the recovery.
//!
//! Pure: the time is an argument. [`crate::event`] writes the lines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_core::time::Monotonic;
use redrive_core::worker::calls::{CallCounts, FailureKind, Failures};

/// The shortest time between two summaries.
pub(crate) const SUMMARY_INTERVAL: Duration = Duration::from_secs(30);

/// Handlers can name their own reasons, so there may be any number of kinds. Further kinds only
/// count towards the totals.
const MAX_KINDS: usize = 16;

/// A recovery needs a success, and this long without a failure.
const MIN_QUIET: Duration = Duration::from_secs(10);

/// Failures that return within this time of a recovery multiply the quiet time, up to this time.
/// Sporadic failures then become one incident instead of many short ones.
const MAX_QUIET: Duration = Duration::from_secs(600);
const QUIET_FACTOR: u32 = 3;

/// A summary with this many failures, and fewer successes, is an outage: its recovery is logged
/// after [`MIN_QUIET`].
const OUTAGE_FAILURES: u64 = 10;

/// A line to log.
#[derive(Clone, Debug)]
pub enum FailureLogEntry {
    /// The first failures of a kind in this incident.
    First(FailureKind, Failures),
    /// The calls since the previous summary, or since the incident began.
    Summary {
        tally: SummaryCounts,
        period: Duration,
    },
    /// The end of an incident, with all its failures and the time from the first to the last.
    Recovered { failed: u64, lasted: Duration },
}

/// The calls of one summary.
#[derive(Clone, Debug, Default)]
pub struct SummaryCounts {
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    /// At most [`MAX_KINDS`].
    pub(crate) kinds: BTreeMap<FailureKind, Failures>,
}

/// What one worker has logged about failures.
#[derive(Debug, Default)]
pub struct FailureLog {
    incident: Option<FailureEpisode>,
    /// When the previous incident ended, and its quiet time.
    recovered: Option<(Monotonic, Duration)>,
}

#[derive(Debug)]
struct FailureEpisode {
    began: Monotonic,
    last_failure: Monotonic,
    succeeded_since: bool,
    quiet: Duration,
    failed: u64,
    logged_kinds: BTreeSet<FailureKind>,
    period_began: Monotonic,
    tally: SummaryCounts,
    /// Whether `tally` has failures that no [`FailureLogEntry::First`] has reported.
    has_unreported: bool,
}

impl FailureLog {
    /// Takes the calls since the previous sample, and returns the lines to log.
    pub fn record(&mut self, counts: &CallCounts, now: Monotonic) -> Vec<FailureLogEntry> {
        if self.incident.is_none() && !counts.failed.is_empty() {
            let relapse = self.recovered.filter(|(at, _)| now.since(*at) < MAX_QUIET);
            let quiet = relapse.map_or(MIN_QUIET, |(_, quiet)| {
                (quiet * QUIET_FACTOR).min(MAX_QUIET)
            });
            self.incident = Some(FailureEpisode::new(now, quiet));
        }
        let Some(incident) = &mut self.incident else {
            return Vec::new();
        };
        let mut entries = incident.add(counts, now);
        if now.since(incident.period_began) >= SUMMARY_INTERVAL {
            entries.extend(incident.summarise(now));
        }
        if incident.succeeded_since && now.since(incident.last_failure) >= incident.quiet {
            let lasted = incident.last_failure.since(incident.began);
            entries.push(FailureLogEntry::Recovered {
                failed: incident.failed,
                lasted,
            });
            self.recovered = Some((now, incident.quiet));
            self.incident = None;
        }
        entries
    }

    /// Returns the last summary of a worker that stops.
    pub fn flush(&mut self, now: Monotonic) -> Option<FailureLogEntry> {
        self.incident.as_mut()?.summarise(now)
    }
}

impl FailureEpisode {
    fn new(now: Monotonic, quiet: Duration) -> Self {
        Self {
            began: now,
            last_failure: now,
            succeeded_since: false,
            quiet,
            failed: 0,
            logged_kinds: BTreeSet::new(),
            period_began: now,
            tally: SummaryCounts::default(),
            has_unreported: false,
        }
    }

    fn add(&mut self, counts: &CallCounts, now: Monotonic) -> Vec<FailureLogEntry> {
        self.tally.succeeded = self.tally.succeeded.saturating_add(counts.succeeded);
        self.succeeded_since |= counts.succeeded > 0;
        let mut entries = Vec::new();
        for (kind, failures) in &counts.failed {
            self.last_failure = now;
            self.succeeded_since = false;
            self.failed = self.failed.saturating_add(failures.count);
            self.tally.failed = self.tally.failed.saturating_add(failures.count);
            if let Some(known) = self.tally.kinds.get_mut(kind) {
                known.count = known.count.saturating_add(failures.count);
            } else if self.tally.kinds.len() < MAX_KINDS {
                self.tally.kinds.insert(kind.clone(), failures.clone());
            }
            if self.logged_kinds.len() < MAX_KINDS && self.logged_kinds.insert(kind.clone()) {
                entries.push(FailureLogEntry::First(kind.clone(), failures.clone()));
            } else {
                self.has_unreported = true;
            }
        }
        entries
    }

    fn summarise(&mut self, now: Monotonic) -> Option<FailureLogEntry> {
        let tally = std::mem::take(&mut self.tally);
        let period = now.since(std::mem::replace(&mut self.period_began, now));
        if tally.failed >= OUTAGE_FAILURES && tally.failed > tally.succeeded {
            self.quiet = MIN_QUIET;
        }
        std::mem::take(&mut self.has_unreported)
            .then_some(FailureLogEntry::Summary { tally, period })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::class::{Class, Reason};

    fn counts(succeeded: u64, failed: &[(u16, u64)]) -> CallCounts {
        let entry = |&(status, count): &(u16, u64)| {
            let kind = FailureKind {
                class: Class::Transient,
                reason: Reason::Http(status),
                status: Some(status),
            };
            (
                kind,
                Failures {
                    count,
                    detail: String::new(),
                    origin: None,
                    server: None,
                },
            )
        };
        CallCounts {
            succeeded,
            failed: failed.iter().map(entry).collect(),
            ..CallCounts::default()
        }
    }

    /// Samples once a second, and returns each entry as text behind its second.
    fn logged(seconds: u64, at: impl Fn(u64) -> CallCounts) -> Vec<String> {
        let mut log = FailureLog::default();
        let mut lines = Vec::new();
        for second in 0..seconds {
            let entries = log.record(
                &at(second),
                Monotonic::from_start(Duration::from_secs(second)),
            );
            lines.extend(entries.into_iter().map(|entry| match entry {
                FailureLogEntry::First(kind, _) => format!("{second} first {}", kind.reason),
                FailureLogEntry::Summary { tally, .. } => {
                    format!("{second} summary {}/{}", tally.failed, tally.succeeded)
                }
                FailureLogEntry::Recovered { failed, .. } => format!("{second} recovered {failed}"),
            }));
        }
        lines
    }

    #[test]
    fn an_outage_logs_each_kind_once_then_summaries_then_the_recovery() {
        let lines = logged(200, |second| match second {
            5..20 => counts(0, &[(503, 10)]),
            20..70 => counts(0, &[(502, 1), (503, 9)]),
            _ => counts(10, &[]),
        });
        let expected = [
            "5 first http-503",
            "20 first http-502",
            "35 summary 310/0",
            "65 summary 300/0",
            "79 recovered 650",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn the_absence_of_calls_is_not_a_recovery() {
        let lines = logged(4_000, |second| match second {
            0 | 1 => counts(0, &[(422, 1_000)]),
            3_600 => counts(1, &[]),
            _ => counts(0, &[]),
        });
        assert_eq!(
            lines,
            [
                "0 first http-422",
                "30 summary 2000/0",
                "3600 recovered 2000"
            ]
        );
    }

    #[test]
    fn sporadic_failures_become_one_incident() {
        for every in [1, 15, 45, 200] {
            let failures = |second: u64| {
                if second.is_multiple_of(every) {
                    &[(500, 1)][..]
                } else {
                    &[]
                }
            };
            let lines = logged(3_600, |second| counts(30, failures(second)));
            let count = |word| lines.iter().filter(|line| line.contains(word)).count();
            assert!(
                count("first") <= 4 && count("recovered") <= 3,
                "every {every} s: {lines:?}"
            );
            assert!(
                (1..=120).contains(&count("summary")),
                "every {every} s: {lines:?}"
            );
        }
    }

    #[test]
    fn the_recovery_from_an_outage_is_logged_promptly_after_sporadic_failures() {
        let lines = logged(1_100, |second| match second {
            900..1_000 => counts(0, &[(500, 30)]),
            ..900 if second.is_multiple_of(100) => counts(30, &[(500, 1)]),
            _ => counts(30, &[]),
        });
        assert!(
            lines.last().unwrap().starts_with("1009 recovered"),
            "{lines:?}"
        );
    }

    #[test]
    fn the_number_of_logged_kinds_is_bounded_and_every_failure_is_counted() {
        let lines = logged(31, |second| {
            counts(0, &[(400 + u16::try_from(second).unwrap(), 1)])
        });
        assert_eq!(
            (lines.len(), lines.last().unwrap().as_str()),
            (MAX_KINDS + 1, "30 summary 31/0")
        );
    }

    #[test]
    fn a_worker_that_stops_logs_the_failures_that_it_has_not_reported() {
        let mut log = FailureLog::default();
        let now = Monotonic::default();
        log.record(&counts(0, &[(500, 1)]), now);
        log.record(&counts(0, &[(500, 2)]), now);
        assert!(matches!(
            log.flush(now),
            Some(FailureLogEntry::Summary {
                tally: SummaryCounts { failed: 3, .. },
                ..
            })
        ));
        assert!(log.flush(now).is_none());
    }
}
