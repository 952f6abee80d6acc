//! Chooses a consumer's `fetch.max.bytes` from the records that its fetches return.
//!
//! The property counts compressed bytes, and a response can inflate several thousand times.
//! librdkafka does not report the compressed size, so the ratio shows only in a fetch that the
//! limit cut short. Like a TCP congestion window, the size therefore starts small and grows only
//! while a lane has a backlog. The broker always returns one batch, so any size makes progress.

use std::collections::BTreeMap;

use crate::consumer::reader::LaneId;

/// The memory of librdkafka's structures for one queued record, rounded up.
pub(super) const RECORD_OVERHEAD: usize = 400;

/// The size of the first fetch, and the minimum. It admits one batch, or a few tiny ones.
pub(super) const SMALLEST: usize = 256;

/// A compressed record is assumed to take this many bytes at least: its offset, timestamp and key
/// differ from those of its neighbours.
const SMALLEST_RECORD: usize = 16;

/// The limit is divided by at least this many lanes, since more of them may receive records.
const FEWEST_LANES: usize = 8;

/// A fetch may always add this much to a lane's queue. Less would cost too many round trips.
const SMALLEST_TARGET: usize = 256 << 10;

/// The largest factor by which one fetch raises the size.
const LARGEST_STEP: usize = 4;

/// Without a backlog, the size halves after this many samples. If it fell sooner, a steady load
/// would have to fall behind again and again to raise it.
const SAMPLES_PER_DECAY: u8 = 10;

/// One read of a lane's queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) records: usize,
    pub(super) bytes: usize,
    /// The records left in the queue.
    pub(super) queued: usize,
    /// The offsets from the last record read to the high watermark.
    pub(super) lag: usize,
}

#[derive(Debug)]
pub(super) struct FetchSize {
    /// The memory for all queues.
    limit: usize,
    largest: usize,
    current: usize,
    samples_without_backlog: u8,
    /// The open lanes that have had records.
    lanes: BTreeMap<LaneId, LaneQueue>,
}

#[derive(Debug, Default)]
struct LaneQueue {
    /// The memory of a recent record.
    record_bytes: usize,
    /// The queue's length after the last read.
    left: usize,
    /// The queue's length at the last read or sample.
    queued: usize,
    /// The fetch size that suits the lane, if it has a backlog.
    size: Option<usize>,
    activity: Activity,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Activity {
    /// Read since the last sample.
    #[default]
    Read,
    Sampled,
    /// Has records but is not read, such as a tier that is not due. It is not fetched, so it must
    /// not limit the fetches of other lanes.
    Waiting,
}

impl FetchSize {
    pub(super) const fn new(limit: usize, largest: usize) -> Self {
        Self {
            limit,
            largest,
            current: SMALLEST,
            samples_without_backlog: 0,
            lanes: BTreeMap::new(),
        }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.current
    }

    pub(super) fn queued_bytes(&self) -> usize {
        let lanes = self.lanes.values();
        lanes
            .map(|lane| lane.queued.saturating_mul(lane.record_bytes))
            .fold(0, usize::saturating_add)
    }

    /// Notes that a lane is about to be read, and so may be fetched again.
    pub(super) fn resume(&mut self, id: LaneId) {
        if let Some(lane) = self.lanes.get_mut(&id)
            && std::mem::replace(&mut lane.activity, Activity::Read) == Activity::Waiting
        {
            self.choose();
        }
    }

    pub(super) fn record(&mut self, id: LaneId, read: Read) {
        let lane = self.lanes.entry(id).or_default();
        let mean = read.bytes / read.records.max(1) + RECORD_OVERHEAD;
        // Follows larger records at once, and smaller ones gradually.
        lane.record_bytes = mean.max(mean.midpoint(lane.record_bytes));
        let arrived = (read.records + read.queued).saturating_sub(lane.left);
        lane.left = read.queued;
        lane.queued = read.queued;
        if arrived == 0 {
            return;
        }
        // The margin allows for markers and for the records of an open transaction.
        let has_backlog = read.lag.saturating_sub(read.queued) > 2 * arrived + 2;
        let record_bytes = lane.record_bytes;
        let is_too_large = arrived.saturating_mul(record_bytes) > self.target();
        let size = (has_backlog || is_too_large).then(|| self.next_size(arrived, record_bytes));
        self.lanes.entry(id).and_modify(|lane| lane.size = size);
        self.choose();
    }

    /// Updates the length of each queue, and forgets the lanes that have none.
    pub(super) fn sample(&mut self, length: impl Fn(LaneId) -> Option<usize>) {
        self.lanes.retain(|id, lane| {
            let Some(queued) = length(*id) else {
                return false;
            };
            lane.queued = queued;
            // What looked like a backlog may have been the offsets of an aborted transaction.
            if lane.activity != Activity::Read && queued == 0 {
                lane.size = None;
            }
            lane.activity = if lane.activity == Activity::Read || queued == 0 {
                Activity::Sampled
            } else {
                Activity::Waiting
            };
            true
        });
        self.samples_without_backlog = if self.has_backlog() {
            0
        } else {
            self.samples_without_backlog + 1
        };
        if self.samples_without_backlog == SAMPLES_PER_DECAY {
            self.current /= 2;
            self.samples_without_backlog = 0;
        }
        self.choose();
    }

    /// Whether a lane that is being read can use up a whole fetch.
    pub(super) fn has_backlog(&self) -> bool {
        let mut lanes = self.lanes.values();
        lanes.any(|lane| lane.activity != Activity::Waiting && lane.size.is_some())
    }

    /// The size after a full fetch that returned `arrived` records of one lane.
    fn next_size(&self, arrived: usize, record_bytes: usize) -> usize {
        let target = self.target();
        let fetched = arrived.saturating_mul(record_bytes);
        if fetched > target {
            return self.current.saturating_mul(target) / fetched;
        }
        // The root leaves room for a second step, since a fetch of the old size may be in flight.
        let tenths = (target.saturating_mul(100) / fetched).isqrt();
        let grown = self.current.saturating_mul(tenths.min(10 * LARGEST_STEP)) / 10;
        grown.max(safe_size(target, record_bytes))
    }

    /// The memory that one fetch may add to one queue. A quarter is left for its threshold.
    fn target(&self) -> usize {
        let lanes = self.lanes.values();
        let in_use = lanes.filter(|lane| lane.queued > 0 || lane.size.is_some());
        (self.limit / 4 * 3 / in_use.count().max(FEWEST_LANES)).max(SMALLEST_TARGET)
    }

    fn choose(&mut self) {
        let fetched = self.lanes.values();
        let fetched = fetched.filter(|lane| lane.activity != Activity::Waiting);
        // Without a backlog, the size decays until it is safe for a backlog of any ratio.
        let size = fetched.filter_map(|lane| lane.size).min().or_else(|| {
            let largest = self.lanes.values().map(|lane| lane.record_bytes).max()?;
            Some(safe_size(self.target(), largest).max(self.current))
        });
        self.current = size.unwrap_or(SMALLEST).min(self.largest).max(SMALLEST);
    }
}

/// The fetch size that stays within `target` however well the records are compressed.
fn safe_size(target: usize, record_bytes: usize) -> usize {
    target.saturating_mul(SMALLEST_RECORD) / record_bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use redrive_core::record::position::{Lane, Partition};

    const LIMIT: usize = 64 << 20;
    const TARGET: usize = LIMIT / 4 * 3 / FEWEST_LANES;
    const LARGEST: usize = 4 << 20;

    const fn lane(partition: i32) -> LaneId {
        LaneId {
            partition: Partition(partition),
            lane: Lane::Source,
        }
    }

    /// Reads `records` of `bytes` each, which empties the queue.
    fn read(size: &mut FetchSize, id: LaneId, records: usize, bytes: usize, lag: usize) {
        size.resume(id);
        let read = Read {
            records,
            bytes: records * bytes,
            queued: 0,
            lag,
        };
        size.record(id, read);
    }

    /// Fetches from a backlog, and returns the memory of the response.
    fn fetch(size: &mut FetchSize, id: LaneId, bytes: usize, compressed: usize) -> usize {
        let records = (size.bytes() / compressed).max(1);
        read(size, id, records, bytes, usize::MAX);
        records * (bytes + RECORD_OVERHEAD)
    }

    #[test]
    fn a_fetch_approaches_the_target_from_below_at_any_compression_ratio() {
        for (bytes, compressed) in [
            (200, 200),
            (10_000, 1_000),
            (96_000, 30),
            (900_000, 900_000),
        ] {
            let mut size = FetchSize::new(LIMIT, LARGEST);
            let fetched = [0; 16].map(|_| fetch(&mut size, lane(0), bytes, compressed));
            assert!(fetched.iter().all(|bytes| *bytes <= TARGET), "{fetched:?}");
            assert!(fetched[15] > TARGET / 3, "{fetched:?}");
        }
    }

    #[test]
    fn the_size_does_not_grow_without_a_backlog() {
        let mut size = FetchSize::new(LIMIT, LARGEST);
        (0..100).for_each(|_| read(&mut size, lane(0), 1, 96_000, 1));
        assert!(fetch(&mut size, lane(0), 96_000, 30) <= TARGET);
    }

    #[test]
    fn the_size_that_a_backlog_has_reached_decays_with_time_and_not_with_reads() {
        let mut size = FetchSize::new(LIMIT, LARGEST);
        for _ in 0..16 {
            fetch(&mut size, lane(0), 10_000, 10_000);
        }
        let reached = size.bytes();
        (0..100).for_each(|_| read(&mut size, lane(0), 1, 10_000, 0));
        assert_eq!(size.bytes(), reached);
        (0..SAMPLES_PER_DECAY).for_each(|_| size.sample(|_| Some(0)));
        assert_eq!(size.bytes(), reached / 2);
    }

    #[test]
    fn a_lane_that_gets_no_more_records_stops_limiting_the_others() {
        let mut size = FetchSize::new(LIMIT, LARGEST);
        read(&mut size, lane(0), 1, 96_000, 100);
        let small = size.bytes();
        (0..2).for_each(|_| size.sample(|_| Some(0)));
        fetch(&mut size, lane(1), 200, 200);
        assert!(size.bytes() > 100 * small);
    }

    #[test]
    fn the_size_falls_after_one_fetch_that_is_too_large() {
        let mut size = FetchSize::new(LIMIT, LARGEST);
        for _ in 0..16 {
            fetch(&mut size, lane(0), 10_000, 10_000);
        }
        assert!(fetch(&mut size, lane(0), 10_000, 100) > TARGET);
        assert!(fetch(&mut size, lane(0), 10_000, 100) <= TARGET);
    }

    #[test]
    fn a_lane_limits_the_others_only_while_it_is_read() {
        let mut size = FetchSize::new(LIMIT, LARGEST);
        fetch(&mut size, lane(0), 96_000, 30);
        let small = size.bytes();
        fetch(&mut size, lane(1), 200, 200);
        assert_eq!(size.bytes(), small);
        (0..2).for_each(|_| size.sample(|_| Some(1)));
        fetch(&mut size, lane(1), 200, 200);
        assert!(size.bytes() > 100 * small);
        size.resume(lane(0));
        assert_eq!(size.bytes(), small);
    }
}
