//! Records that an operator sends through the pipeline again, by a resend or by moving offsets.
//!
//! The checker follows one copy of a record at a time. So operators repeat only records that have
//! ended, and that have no case.

use redrive_core::record::position::Lane;

use super::super::cluster::{Cluster, TopicPartition};
use super::super::coverage::Situation;
use super::super::lineage::RecordOrigin;
use super::super::model::Pass;
use super::super::offset_set::OffsetSet;
use super::super::swarm::SHORT_RETENTION;
use super::{Checker, State};

impl Checker {
    /// Ends a source record that another client has committed before the pipeline starts.
    pub(crate) fn skip(&mut self, root: RecordOrigin) {
        self.committed.insert(root.place, root.offset + 1);
        self.finish(root, State::Dropped);
    }

    /// Whether every record has ended, and no resent copy waits.
    pub(crate) fn has_ended_all(&self) -> bool {
        self.unfinished == 0 && self.resends.is_empty()
    }

    pub(crate) fn was_repeated(&self, root: RecordOrigin) -> bool {
        self.histories[&root].was_repeated
    }

    /// Returns false if the record cannot be resent now.
    pub(crate) fn begin_resend(&mut self, root: RecordOrigin) -> bool {
        let can_resend = self.can_repeat(root) && !self.histories[&root].is_filtered;
        if can_resend {
            self.unverified.remove(&root);
            self.resends.insert(root, self.journal.resent.len());
            self.journal.resent.push(root);
        }
        can_resend
    }

    /// Sets a task's source offset back by at most `by`, without finished offsets. Returns the new
    /// offset and the records that are repeated. Only an offset before the `checkpoint` is a rewind.
    pub(crate) fn rewind(
        &mut self,
        cluster: &Cluster,
        partition: i32,
        by: i64,
        checkpoint: Option<i64>,
    ) -> Option<(i64, Vec<RecordOrigin>)> {
        let place = TopicPartition::lane(Lane::Source, partition);
        let committed = cluster.committed(place)?.offset;
        let lowest = (committed - by).max(cluster.log(place).start());
        let records = self.committed_from(cluster, place, lowest);
        let last_fixed = records
            .iter()
            .rfind(|root| !self.can_rewind(cluster, **root));
        let to = last_fixed.map_or(lowest, |root| root.offset + 1);
        if to > committed || checkpoint.is_some_and(|checkpoint| to >= checkpoint) {
            return None;
        }
        let repeated = self.read_again(cluster, place, to)?;
        self.finished.expire(place, OffsetSet::default());
        self.committed.insert(place, to);
        self.noted.remove(&place);
        self.reached.insert(Situation::Swarm("offsets reset"));
        Some((to, repeated))
    }

    /// Makes the source records from an offset on unread, if all of them can be repeated.
    pub(super) fn read_again(
        &mut self,
        cluster: &Cluster,
        place: TopicPartition,
        from: i64,
    ) -> Option<Vec<RecordOrigin>> {
        let mut records = self.committed_from(cluster, place, from);
        if !records.iter().all(|root| self.can_rewind(cluster, *root)) {
            return None;
        }
        self.finished.forget_from(place, from);
        self.loss.rewind(place.partition);
        self.moved.insert(place.partition);
        records.retain(|root| self.histories[root].state != State::Deferred);
        for root in &records {
            self.repeat(*root, Pass::Rewound, State::Unread);
        }
        if self.policy.order.uses_offsets() {
            self.versions.rewind(place.partition, from);
        }
        if !self.policy.order.is_guarded() {
            self.handler_data.forget(place.partition);
        }
        Some(records)
    }

    /// Starts a new retry history for a record that has ended.
    pub(super) fn repeat(&mut self, root: RecordOrigin, pass: Pass, state: State) {
        let history = self.histories.get_mut(&root).expect("it has ended");
        // A replay that was dropped has left no dead letter with its first attempt.
        if history.state == State::Dropped {
            history.first_attempt_at = None;
        }
        history.pass = pass;
        history.state = state;
        history.earlier = history.ends;
        history.attempt = 0;
        history.deadline_at = None;
        history.due = 0;
        if pass != Pass::Replayed {
            history.first_attempt_at = None;
            history.arrived = None;
            history.was_repeated = true;
        }
        self.unverified.remove(&root);
        self.unfinished += 1;
        self.holds.forget(root);
    }

    fn committed_from(
        &self,
        cluster: &Cluster,
        place: TopicPartition,
        from: i64,
    ) -> Vec<RecordOrigin> {
        let first = RecordOrigin {
            place,
            offset: from,
        };
        let end = RecordOrigin {
            place,
            offset: cluster.log(place).end().max(from),
        };
        let roots = self.histories.range(first..end).map(|(root, _)| *root);
        roots
            .filter(|root| self.is_committed(place, root.offset))
            .collect()
    }

    fn can_rewind(&self, cluster: &Cluster, root: RecordOrigin) -> bool {
        let log = cluster.log(root.place);
        (self.can_repeat(root) || self.histories[&root].state == State::Deferred)
            && !log.is_compacted(root.offset)
            && root.offset >= log.start()
    }

    fn can_repeat(&self, root: RecordOrigin) -> bool {
        let history = &self.histories[&root];
        // A guard that has forgotten a key rightly accepts its old versions.
        let is_recent = history
            .arrived
            .is_some_and(|at| at + SHORT_RETENTION > self.acted_at);
        (is_recent || !self.forgets || self.policy.order.uses_offsets())
            && matches!(history.state, State::Emitted | State::Dropped)
            && history.ends.dead == 0
            && !self.inherited.contains(&root)
            && !self.resends.contains_key(&root)
    }
}
