//! A set of offsets as ranges, so that a check costs the same however many records are finished.

use std::ops::Range;

/// Its ranges ascend, and are neither empty nor adjacent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OffsetSet(Vec<Range<i64>>);

impl OffsetSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.ranges().map(Iterator::count).sum()
    }

    pub(crate) fn end(&self) -> Option<i64> {
        Some(self.0.last()?.end)
    }

    pub(crate) fn contains(&self, offset: i64) -> bool {
        let index = self.0.partition_point(|range| range.end <= offset);
        self.0.get(index).is_some_and(|range| range.start <= offset)
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = Range<i64>> {
        self.0.iter().cloned()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = i64> {
        self.ranges().flatten()
    }

    pub(crate) fn starting_at(&self, first: i64) -> Self {
        self.ranges()
            .map(|range| range.start.max(first)..range.end)
            .collect()
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut left = Vec::new();
        for Range { mut start, end } in self.ranges() {
            let first = other.0.partition_point(|range| range.end <= start);
            for removed in other.0[first..]
                .iter()
                .take_while(|range| range.start < end)
            {
                left.push(start..removed.start);
                start = removed.end;
            }
            left.push(start..end);
        }
        left.into_iter().collect()
    }
}

impl FromIterator<Range<i64>> for OffsetSet {
    fn from_iter<I: IntoIterator<Item = Range<i64>>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges);
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        Self(ranges)
    }
}

#[test]
fn it_agrees_with_a_bit_set() {
    let set = |bits: u32| -> OffsetSet {
        let offsets = (0..6).rev().filter(|bit| bits >> bit & 1 == 1);
        offsets.map(|offset| offset..offset + 1).collect()
    };
    for left in 0..64_u32 {
        assert_eq!(set(left).len(), left.count_ones() as usize);
        assert_eq!(set(left).contains(3), left & 8 != 0);
        assert_eq!(set(left).starting_at(3), set(left & !7));
        for right in 0..64 {
            assert_eq!(set(left).without(&set(right)), set(left & !right));
            let union = OffsetSet::from_iter(set(left).ranges().chain(set(right).ranges()));
            assert_eq!(union, set(left | right));
        }
    }
}
