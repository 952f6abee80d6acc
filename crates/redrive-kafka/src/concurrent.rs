//! Runs blocking requests side by side, so that their round trips and timeouts do not add up.

use std::{panic, thread};

/// A call may open clients, each of which has a thread and file descriptors for every broker.
const MOST_THREADS: usize = 64;

/// Applies `call` to each item, and returns the results in the order of the items.
pub fn map<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    call: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let shares = in_shares(items, |share| Vec::from_iter(share.into_iter().map(&call)));
    shares.into_iter().flatten().collect()
}

/// Like [`map`], but returns the error of the first item that has one. A thread makes no further
/// call after an error, so an outage costs one timeout.
pub(crate) fn try_map<T: Send, R: Send, E: Send>(
    items: impl IntoIterator<Item = T>,
    call: impl Fn(T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let shares = in_shares(items, |share| share.into_iter().map(&call).collect());
    let shares: Result<Vec<Vec<R>>, E> = shares.into_iter().collect();
    Ok(shares?.into_iter().flatten().collect())
}

/// Gives each thread a run of the items. The last one goes to this thread.
fn in_shares<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(Vec<T>) -> R + Sync,
) -> Vec<R> {
    let mut items = Vec::from_iter(items).into_iter();
    let size = items.len().div_ceil(MOST_THREADS);
    let work = &work;
    thread::scope(|scope| {
        let mut threads = Vec::new();
        while items.len() > size {
            let share = items.by_ref().take(size).collect();
            threads.push(scope.spawn(move || work(share)));
        }
        let last = work(items.collect());
        threads
            .into_iter()
            .map(|thread| {
                thread
                    .join()
                    .unwrap_or_else(|bug| panic::resume_unwind(bug))
            })
            .chain([last])
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn each_item_has_a_thread_up_to_the_limit_and_results_keep_their_order() {
        for (count, expected) in [(0, 0), (1, 1), (50, 50), (10 * MOST_THREADS, MOST_THREADS)] {
            let items = Vec::from_iter(0..count);
            let results = map(&items, |item| (*item, thread::current().id()));
            let (order, threads): (Vec<_>, HashSet<_>) = results.into_iter().unzip();
            assert_eq!((order, threads.len()), (items, expected));
        }
    }

    #[test]
    fn the_first_error_is_returned_and_each_thread_stops_at_its_own() {
        let items = Vec::from_iter(0..10 * MOST_THREADS);
        let calls = AtomicUsize::new(0);
        let result = try_map(&items, |item| {
            calls.fetch_add(1, Ordering::Relaxed);
            if *item < 3 { Ok(()) } else { Err(*item) }
        });
        assert_eq!((result, calls.into_inner()), (Err(3), 3 + MOST_THREADS));
    }
}
