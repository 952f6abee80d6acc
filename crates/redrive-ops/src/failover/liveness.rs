//! Whether the mirror is copying, as far as its own cluster shows.
//!
//! A rehearsal needs a mirror that keeps up, and a failover one that has stopped. An idle mirror and
//! a stopped one both write nothing, except that MirrorMaker 2's heartbeat connector writes to
//! [`HEARTBEATS`]. Its checkpoint connector writes only when an offset advances.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::FailoverRequest;
use super::mirror::Mirror;
use crate::lag::task_list::named;
use redrive_core::record::position::{Offset, OffsetRange, Partition, TopicName};
use redrive_core::state::failover::CLOCK_SKEW;
use redrive_core::state::write_log::{UNNAMED_LAG, WriteLog};
use redrive_core::time::{Timestamp, format_duration};
use redrive_kafka::client::error::OpsError;

const HEARTBEATS: &str = "heartbeats";
/// Follows the name of the mirrored cluster.
const CHECKPOINTS: &str = ".checkpoints.internal";

pub(super) const UNCONFIRMED: &str = "cannot tell whether the mirror has stopped or is only idle, because this cluster has no \
    heartbeats of it\n\
    hint: stop it, check that its processes or pods have ended, and pass --mirror-stopped";

/// Writes that a task's last mirrored commit names, and that a partition of the mirror lacks.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) topic: TopicName,
    pub(super) written: Range<Timestamp>,
    pub(super) committed_at: Timestamp,
}

/// How far the mirror has copied a task's offset, and how far its records.
struct OffsetProgress<'a> {
    /// The time of the commit that the mirrored offset is from.
    committed_at: Timestamp,
    checkpoints: &'a [(Timestamp, Offset)],
    /// The source has a record that is newer than that commit, and older than the lag allows.
    has_old_record: bool,
}

/// Whether MirrorMaker 2 writes to this topic itself. `names` has all topics of the cluster.
pub(super) fn is_mirrormakers(topic: &str, names: &BTreeSet<String>) -> bool {
    topic == HEARTBEATS || topic.ends_with(CHECKPOINTS) || is_copied_heartbeat(topic, names)
}

/// The refusals of a rehearsal whose mirror is more than `max_lag` behind.
pub(super) fn stalls(
    mirror: &Mirror<'_>,
    gaps: &[Gap],
    max_lag: Duration,
) -> Result<Vec<String>, OpsError> {
    let gaps = gaps.iter().filter(|gap| gap.is_stall(max_lag));
    let topics = gaps.min_by_key(|gap| gap.written.start).map(|gap| {
        format!(
            "the mirror has copied the group's offsets, but lacks the records of `{}` since {}\n\
             hint: check that it includes that topic, and that none of its tasks has failed, as on a record above `max.request.size`",
            gap.topic,
            gap.written.start.to_rfc3339()
        )
    });
    let all = [
        stalled_offsets(mirror, max_lag)?,
        topics,
        silence(mirror, max_lag)?,
    ];
    Ok(all.into_iter().flatten().collect())
}

/// Whether the mirror would write to this cluster if it were running. Heartbeats that ended before its
/// last work are from an earlier setup.
pub(super) fn has_heartbeats(
    mirror: &Mirror<'_>,
    request: &FailoverRequest,
) -> Result<bool, OpsError> {
    let tasks = mirror.source().iter().map(|log| log.partition);
    let checkpoints = tasks.filter_map(|task| mirror.checkpoint(task, "source"));
    let worked_at = checkpoints.map(|checkpoint| checkpoint.at).max();
    match worked_at.or(request.since) {
        Some(at) => has_record_since(
            mirror,
            mirror.log(&TopicName::new(HEARTBEATS)),
            at.minus(CLOCK_SKEW),
        ),
        None => Ok(false),
    }
}

impl Gap {
    /// A log shows the start of a gap only to the hour. The last record of an idle partition may have
    /// expired instead.
    fn is_stall(&self, max_lag: Duration) -> bool {
        self.written.end.since(self.written.start) > max_lag.saturating_add(UNNAMED_LAG)
            && self.committed_at.since(self.written.end) <= max_lag
    }
}

impl OffsetProgress<'_> {
    /// A checkpoint that follows a commit can be the first to show that commit's offset, however late.
    /// So a rise proves a later commit only if it starts from such a checkpoint, or if a record explains it.
    fn is_stalled(&self, max_lag: Duration, now: Timestamp) -> bool {
        let later = self.committed_at.plus(margin(max_lag));
        let pairs = self.checkpoints.iter().zip(self.checkpoints.iter().skip(1));
        pairs
            .filter(|((_, from), (at, to))| from < to && *at > later)
            .any(|((before, _), (at, _))| {
                self.has_old_record || *before >= self.committed_at && now.since(*at) > max_lag
            })
    }
}

fn stalled_offsets(mirror: &Mirror<'_>, max_lag: Duration) -> Result<Option<String>, OpsError> {
    let now = mirror.client.now();
    let committed_at = |task: Partition| Some(WriteLog::read(&mirror.committed(task)?.1)?.at());
    let after_commit = |task| committed_at(task).map_or(now, |at| at.plus(margin(max_lag)));
    let logs = &mirror.client.logs;
    let newer = logs.since(mirror.source().to_vec(), after_commit)?;
    let recent = logs.since(mirror.source().to_vec(), |_| now.minus(max_lag))?;
    let stalled = newer.iter().zip(&recent).filter_map(|(newer, recent)| {
        let task = newer.partition;
        let progress = OffsetProgress {
            committed_at: committed_at(task)?,
            checkpoints: &mirror.history.get(&task)?.checkpoints,
            has_old_record: newer.from < recent.from,
        };
        progress
            .is_stalled(max_lag, now)
            .then_some((task.0, progress.committed_at))
    });
    let (tasks, times): (Vec<_>, Vec<_>) = stalled.unzip();
    Ok(times.into_iter().min().map(|oldest| {
        format!(
            "{}: the mirror has not copied the offsets of group `{}` since {}, although the workers have continued\n\
             hint: in MirrorMaker 2, check the checkpoint connector, `groups`, `sync.group.offsets.enabled` and `offset.lag.max`, \
             that the source is still copied, and that the group has no members on this cluster",
            named(&tasks),
            mirror.client.pipeline.group,
            oldest.to_rfc3339()
        )
    }))
}

/// The refusal if nothing has arrived for `max_lag`.
fn silence(mirror: &Mirror<'_>, max_lag: Duration) -> Result<Option<String>, OpsError> {
    let since = mirror.client.now().minus(max_lag);
    let topics = mirror.watched_logs().map(|(topic, _)| topic.as_str());
    let signs = signs_of_life(&Vec::from_iter(topics), &mirror.topic_names);
    for topic in signs {
        if has_record_since(mirror, mirror.log(&TopicName::new(topic)), since)? {
            return Ok(None);
        }
    }
    Ok(Some(format!(
        "the mirror has copied no record of the pipeline and no heartbeat for {}, so it has stopped, or the pipeline is idle\n\
         hint: check the mirror; for an idle pipeline, run MirrorMaker 2's heartbeat connector, or raise --max-lag above the longest idle time",
        format_duration(max_lag)
    )))
}

/// The topics in which a new record shows that the mirror copies. The heartbeat connector continues
/// while the main cluster is unreachable, so heartbeats that were copied from there take precedence.
fn signs_of_life<'a>(topics: &[&'a str], names: &BTreeSet<String>) -> Vec<&'a str> {
    let has_copied = topics.iter().any(|topic| is_copied_heartbeat(topic, names));
    let topics = topics.iter().copied();
    topics
        .filter(|topic| !(has_copied && *topic == HEARTBEATS))
        .collect()
}

/// Every replication policy copies the heartbeats of the cluster `main` to `main.heartbeats`.
fn is_copied_heartbeat(topic: &str, names: &BTreeSet<String>) -> bool {
    let cluster = topic.strip_suffix(HEARTBEATS);
    let cluster = cluster.and_then(|prefix| prefix.strip_suffix('.'));
    cluster.is_some_and(|cluster| names.contains(&format!("{cluster}{CHECKPOINTS}")))
}

/// Needs only the ACL Describe.
fn has_record_since(
    mirror: &Mirror<'_>,
    log: &[OffsetRange],
    time: Timestamp,
) -> Result<bool, OpsError> {
    let recent = mirror.client.logs.since(log.to_vec(), |_| time)?;
    Ok(recent.iter().any(|range| range.from < range.to))
}

/// How much later than a commit a time must be to follow it on any clock.
fn margin(max_lag: Duration) -> Duration {
    CLOCK_SKEW.min(max_lag)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_LAG: Duration = Duration::from_secs(900);
    const TWO_DAYS: i64 = 2 * 24 * 60;

    const fn at(minute: i64) -> Timestamp {
        Timestamp::from_millis(minute * 60_000)
    }

    /// The mirrored offset is from minute 10. Each checkpoint has a minute and an offset.
    fn stalls(checkpoints: &[(i64, i64)]) -> [bool; 2] {
        let checkpoints = checkpoints.iter();
        let checkpoints =
            Vec::from_iter(checkpoints.map(|(minute, offset)| (at(*minute), Offset(*offset))));
        [false, true].map(|has_old_record| {
            let progress = OffsetProgress {
                committed_at: at(10),
                checkpoints: &checkpoints,
                has_old_record,
            };
            progress.is_stalled(MAX_LAG, at(TWO_DAYS))
        })
    }

    #[test]
    fn offsets_are_stalled_if_the_task_has_moved_on_long_ago() {
        assert_eq!(stalls(&[(9, 1), (11, 5), (30, 9)]), [true; 2]);
    }

    #[test]
    fn the_offsets_of_an_idle_or_paused_task_are_not_stalled_by_a_restart() {
        assert_eq!(stalls(&[(9, 1), (11, 5), (600, 5)]), [false; 2]);
    }

    #[test]
    fn a_rise_that_is_recent_or_may_be_the_mirrored_commit_needs_an_old_record() {
        let after_idle_time = [(11, 5), (TWO_DAYS - 1, 6)];
        let after_kill = [(9, 1), (600, 5)];
        for checkpoints in [after_idle_time, after_kill] {
            assert_eq!(stalls(&checkpoints), [false, true]);
        }
    }

    #[test]
    fn only_a_long_gap_in_a_partition_that_is_still_written_is_a_stall() {
        let is_stall = |from, to| {
            let gap = Gap {
                topic: TopicName::new("out"),
                written: at(from)..at(to),
                committed_at: at(TWO_DAYS),
            };
            gap.is_stall(MAX_LAG)
        };
        assert!(is_stall(0, TWO_DAYS));
        assert!(!is_stall(TWO_DAYS - 60, TWO_DAYS) && !is_stall(0, 600));
    }

    #[test]
    fn copied_heartbeats_replace_those_of_the_connector() {
        let names = BTreeSet::from(["main.checkpoints.internal".to_owned()]);
        let signs = |other| signs_of_life(&["heartbeats", other], &names);
        assert_eq!(signs("main.heartbeats"), ["main.heartbeats"]);
        assert_eq!(signs("orders"), ["heartbeats", "orders"]);
    }

    #[test]
    fn a_topic_of_an_application_is_not_taken_for_heartbeats() {
        let names = BTreeSet::from(["main.checkpoints.internal".to_owned()]);
        for topic in ["heartbeats", "main.heartbeats", "main.checkpoints.internal"] {
            assert!(is_mirrormakers(topic, &names), "{topic}");
        }
        assert!(!is_mirrormakers("devices.heartbeats", &names));
    }
}
