//! Tells a mirror of the cluster from a recreated topic.
//!
//! Every release stores topic ids with a task's group offsets and checkpoints. A recreated topic
//! changes one of them. A mirror copies the stored ids, but none of its topics has one of them.
//!
//! A mirror that continues after a failover, as in a drill, replaces only the positions of the lanes
//! that move on the other cluster. That looks like recreated topics, and is taken for a mirror.

use crate::record::position::{Lane, TopicId};

/// The cluster that a task's positions refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Provenance {
    /// No position has a topic id.
    Unknown,
    ThisCluster,
    /// Or all topics were recreated, which looks the same.
    OtherCluster,
}

/// Compares the topic ids in one store, the group's offsets or the checkpoints, with the current ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdMatches {
    same: usize,
    different: usize,
    is_source_same: Option<bool>,
}

impl IdMatches {
    pub fn add(&mut self, lane: Lane, stored: Option<TopicId>, current: Option<TopicId>) {
        let Some((stored, current)) = stored.zip(current) else {
            return;
        };
        self.same += usize::from(stored == current);
        self.different += usize::from(stored != current);
        if lane == Lane::Source {
            self.is_source_same = Some(stored == current);
        }
    }

    pub const fn has_match(self) -> bool {
        self.same > 0
    }

    pub const fn has_difference(self) -> bool {
        self.different > 0
    }
}

impl Provenance {
    /// For a task whose state shows an earlier failover.
    pub fn after_failover(offsets: IdMatches, checkpoints: IdMatches) -> Self {
        let has_continued =
            |store: IdMatches| store.is_source_same == Some(false) || store.different > 1;
        if has_continued(offsets) || has_continued(checkpoints) {
            Self::OtherCluster
        } else {
            Self::of(offsets, checkpoints)
        }
    }

    pub fn of(offsets: IdMatches, checkpoints: IdMatches) -> Self {
        let is_foreign = |store: IdMatches| store.same == 0 && store.different > 1;
        // No worker commits a mark that is older than its checkpoint, but a running mirror does.
        let is_overwritten =
            (offsets.is_source_same, checkpoints.is_source_same) == (Some(false), Some(true));
        if is_foreign(offsets) || is_foreign(checkpoints) || is_overwritten {
            Self::OtherCluster
        } else if offsets.same + checkpoints.same > 0 {
            Self::ThisCluster
        } else if offsets.has_difference() || checkpoints.has_difference() {
            Self::OtherCluster
        } else {
            Self::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store has `=` or `x` for the source, the control topic and the replay topic, or `-` for no id.
    fn store(text: &str) -> IdMatches {
        let mut matches = IdMatches::default();
        for (lane, sign) in [Lane::Source, Lane::Control, Lane::Replay]
            .into_iter()
            .zip(text.bytes())
        {
            let stored = (sign != b'-').then_some(TopicId([sign; 16]));
            matches.add(lane, stored, Some(TopicId([b'='; 16])));
        }
        matches
    }

    fn judge(offsets: &str, checkpoints: &str) -> Provenance {
        Provenance::of(store(offsets), store(checkpoints))
    }

    #[test]
    fn an_idle_lane_does_not_hide_a_mirror_that_has_continued_after_a_failover() {
        let judge = |ids| Provenance::after_failover(store(ids), store(ids));
        assert_eq!(["x==", "=xx"].map(judge), [Provenance::OtherCluster; 2]);
        assert_eq!(["===", "==x"].map(judge), [Provenance::ThisCluster; 2]);
    }

    #[test]
    fn a_recreated_topic_is_on_this_cluster() {
        for (offsets, checkpoints) in [
            ("-==", "x=="),
            ("x==", "x=="),
            ("---", "x=="),
            ("=--", "=xx"),
        ] {
            assert_eq!(judge(offsets, checkpoints), Provenance::ThisCluster);
        }
        assert_eq!(judge("---", "---"), Provenance::Unknown);
    }

    #[test]
    fn mirrored_offsets_or_checkpoints_are_from_another_cluster() {
        let mirrored = [("xxx", "xxx"), ("x--", "---"), ("---", "xxx")];
        let overwritten = [("===", "xxx"), ("xxx", "==="), ("x==", "===")];
        for (offsets, checkpoints) in mirrored.into_iter().chain(overwritten) {
            assert_eq!(judge(offsets, checkpoints), Provenance::OtherCluster);
        }
    }
}
