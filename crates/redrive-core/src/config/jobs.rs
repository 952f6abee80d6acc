//! The limit on the open jobs of a handler that accepts records and finishes them later.

use crate::record::position::Partition;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobLimits {
    /// The most open jobs of the pipeline, including requests in flight that may open one.
    pub max_open: u32,
}

impl JobLimits {
    /// A task's share of `max_open`. The first tasks get the remainder. A worker refuses to start
    /// with more partitions than that, but if a source grows so far, each task still gets one.
    pub fn share(self, task: Partition, partitions: u32) -> usize {
        let index = task.0.unsigned_abs();
        let partitions = partitions.max(index + 1);
        let share = self.max_open / partitions + u32::from(index < self.max_open % partitions);
        usize::try_from(share.max(1)).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_the_limit_and_none_is_empty() {
        let shares = |max_open| {
            [0, 1, 2].map(|partition| JobLimits { max_open }.share(Partition(partition), 3))
        };
        assert_eq!([shares(8), shares(9)], [[3, 3, 2], [3, 3, 3]]);
        assert_eq!(shares(2), [1, 1, 1]);
    }
}
