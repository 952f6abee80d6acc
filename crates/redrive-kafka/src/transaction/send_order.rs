//! The order in which the records of a transaction are queued.
//!
//! librdkafka sends `AddPartitionsToTxn` a millisecond after the first record is queued. A partition
//! that gets its first record later needs another request, which the coordinator writes to its log.

use std::collections::BTreeSet;

/// Yields the items with their indexes, starting with the first of each group. Keeps the order
/// within each group.
pub(super) fn first_of_each_group_first<T, K: Ord + Copy>(
    items: &[T],
    group: impl Fn(&T) -> K,
) -> impl Iterator<Item = (usize, &T)> {
    let mut seen = BTreeSet::new();
    let mut previous = None;
    let (firsts, rest): (Vec<_>, Vec<_>) = items.iter().enumerate().partition(|(_, item)| {
        let group = group(item);
        previous.replace(group) != Some(group) && seen.insert(group)
    });
    firsts.into_iter().chain(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_group_starts_at_the_front_and_keeps_its_order() {
        let (indexes, items): (Vec<usize>, Vec<i32>) =
            first_of_each_group_first(&[10, 11, 20, 12, 21, 30], |item| item / 10).unzip();
        assert_eq!(items, [10, 20, 30, 11, 12, 21]);
        assert_eq!(indexes, [0, 2, 5, 1, 3, 4]);
    }
}
