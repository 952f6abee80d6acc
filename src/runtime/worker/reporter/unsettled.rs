//! Remembers why records wait for another topology, between the times that they are looked at.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redrive_core::failure::unsettled::CHECK_INTERVAL;
use redrive_core::record::position::Partition;
use redrive_core::time::Monotonic;

/// A check can be late, because it needs a free slot.
const KEPT_FOR: Duration = CHECK_INTERVAL.saturating_mul(6);

/// Records decide how many reasons there are, and every heartbeat repeats those of each task.
const MAX_REASONS_PER_TASK: usize = 3;

/// When each reason was last seen in a task.
#[derive(Debug, Default)]
pub(super) struct UnsettledTasks(BTreeMap<Partition, BTreeMap<String, Monotonic>>);

impl UnsettledTasks {
    /// Returns the reasons that are new to a task, each with these tasks.
    pub(super) fn update(
        &mut self,
        seen: BTreeMap<Partition, BTreeSet<String>>,
        is_owned: impl Fn(Partition) -> bool,
        now: Monotonic,
    ) -> BTreeMap<String, Vec<Partition>> {
        let mut new = BTreeMap::<_, Vec<_>>::new();
        for (task, reasons) in seen.into_iter().filter(|(task, _)| is_owned(*task)) {
            let known = self.0.entry(task).or_default();
            for why in reasons {
                let has_room = known.len() < MAX_REASONS_PER_TASK || known.contains_key(&why);
                if has_room && known.insert(why.clone(), now).is_none() {
                    new.entry(why).or_default().push(task);
                }
            }
        }
        self.0.retain(|task, known| {
            known.retain(|_, at| now.since(*at) < KEPT_FOR);
            is_owned(*task) && !known.is_empty()
        });
        new
    }

    /// Each task with waiting records, and what an operator reads about it.
    pub(super) fn summaries(&self) -> BTreeMap<Partition, String> {
        let summary = |known: &BTreeMap<String, Monotonic>| {
            Vec::from_iter(known.keys().map(String::as_str)).join(". Also: ")
        };
        let tasks = self.0.iter();
        tasks.map(|(task, known)| (*task, summary(known))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_new_once_and_lasts_between_checks_but_not_forever() {
        let at = |seconds| Monotonic::from_start(Duration::from_secs(seconds));
        let seen = || BTreeMap::from([(Partition(1), BTreeSet::from(["why".to_owned()]))]);
        let mut tasks = UnsettledTasks::default();
        assert_eq!(tasks.update(seen(), |_| true, at(0)).len(), 1);
        assert!(tasks.update(seen(), |_| true, at(5)).is_empty());
        tasks.update(BTreeMap::new(), |_| true, at(34));
        assert_eq!(tasks.summaries()[&Partition(1)], "why");
        tasks.update(BTreeMap::new(), |_| true, at(35));
        assert!(tasks.summaries().is_empty());
    }
}
