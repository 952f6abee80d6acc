//! Splits a `ListOffsets` call into batches.
//!
//! librdkafka 2.16 scans the whole request twice for each partition, so the cost is quadratic: half
//! a second of CPU for 8,000 partitions.

use std::collections::BTreeMap;

use rdkafka::error::KafkaResult;

use crate::concurrent;

/// Maximum partitions per call.
const MAX_BATCH: usize = 2_000;

/// Takes pairs of leader id and item, and returns the response to each non-empty batch.
///
/// Leaders with few items share a batch, which saves threads. The batches of one leader use one
/// thread, because a broker handles the requests of a connection one at a time.
pub(super) fn request<T: Sync, R: Send>(
    items: impl Iterator<Item = (i32, T)>,
    call: impl Fn(&[T]) -> KafkaResult<R> + Sync,
) -> KafkaResult<Vec<R>> {
    let mut by_leader: BTreeMap<_, Vec<T>> = BTreeMap::new();
    items.for_each(|(leader, item)| by_leader.entry(leader).or_default().push(item));
    let mut by_thread: Vec<Vec<T>> = Vec::new();
    for items in by_leader.into_values() {
        match by_thread.last_mut() {
            Some(last) if last.len() + items.len() <= MAX_BATCH => last.extend(items),
            _ => by_thread.push(items),
        }
    }
    let responses: Vec<Vec<R>> = concurrent::try_map(&by_thread, |items| {
        items.chunks(MAX_BATCH).map(&call).collect()
    })?;
    Ok(responses.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use rdkafka::error::KafkaError;

    use super::*;

    /// Assigns the partitions to `leaders` round-robin.
    fn led(partitions: usize, leaders: &[i32]) -> impl Iterator<Item = (i32, usize)> {
        leaders.iter().copied().cycle().zip(0..partitions)
    }

    /// Returns the batch sizes and the number of threads.
    fn sizes(partitions: usize, leaders: &[i32]) -> (Vec<usize>, usize) {
        let call = |batch: &[usize]| Ok((batch.to_vec(), thread::current().id()));
        let responses = request(led(partitions, leaders), call).unwrap();
        let (batches, threads): (Vec<_>, HashSet<_>) = responses.into_iter().unzip();
        let mut all = batches.concat();
        all.sort_unstable();
        assert!(all.into_iter().eq(0..partitions), "each is asked for once");
        (batches.iter().map(Vec::len).collect(), threads.len())
    }

    #[test]
    fn few_partitions_form_one_batch() {
        assert_eq!(sizes(2_000, &[1, 2, 3]), (vec![2_000], 1));
        assert_eq!(sizes(0, &[1]), (vec![], 0));
    }

    #[test]
    fn many_partitions_are_split_by_leader() {
        assert_eq!(sizes(4_500, &[1, 2, 3]), (vec![1_500; 3], 3));
        assert_eq!(sizes(4_500, &[1, 2, 3, 4, 5]), (vec![1_800, 1_800, 900], 3));
    }

    #[test]
    fn the_batches_of_one_leader_use_one_thread() {
        assert_eq!(sizes(5_000, &[1]), (vec![2_000, 2_000, 1_000], 1));
    }

    #[test]
    fn a_leader_gets_no_further_batch_after_an_error() {
        let calls = AtomicUsize::new(0);
        let result: KafkaResult<Vec<()>> = request(led(5_000, &[1]), |_| {
            calls.fetch_add(1, Ordering::Relaxed);
            Err(KafkaError::Canceled)
        });
        assert_eq!((result, calls.into_inner()), (Err(KafkaError::Canceled), 1));
    }
}
