//! The state entry that keeps the versions of deferred records when the [base](OffsetBase) rises.
//!
//! A reset of the group repeats only the records from its offset on. If a deferred record before
//! that offset got the raised base, it would supersede the later records of its key that have
//! failed or were cancelled, and nothing would handle those again.

use bytes::{BufMut, Bytes, BytesMut};

use super::offset_base::is_replaced;
use super::{OffsetBase, OffsetState, PartReader};
use crate::record::position::{Offset, TopicName};
use crate::state::guard::Version;
use crate::state::restored::Restored;

pub const EARLIER_BASES_KEY: &[u8] = b"\0\0\0\x01o\0\0\0\x07earlier";
const FORMAT: u8 = 1;

/// The bases of the offsets that no reset has repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierBases {
    /// The base that was stored with this entry. The entry is obsolete once that has risen.
    raised_to: Version,
    /// Ascending offsets, each with the base of the records before it.
    ranges: Vec<(Offset, Version)>,
}

impl EarlierBases {
    /// Returns those of a task that starts like this, with `base`. `None` if all its records have its base.
    pub fn resume(
        found: &Restored,
        state: &OffsetState,
        source: &TopicName,
        base: OffsetBase,
        first_deferred: Option<Offset>,
    ) -> Option<Self> {
        let first_deferred = first_deferred?;
        let stored = base_of(state.stored?);
        let earlier = state
            .earlier
            .as_ref()
            .filter(|earlier| earlier.raised_to == stored);
        let raised_to = base_of(base);
        if raised_to == stored {
            return earlier.cloned();
        }
        if state.has_grown || is_replaced(found, state, source) {
            return None;
        }
        let start = found.lanes.first()?.offset();
        let mut ranges = earlier
            .map(|earlier| earlier.ranges.clone())
            .unwrap_or_default();
        ranges.push((start, stored));
        for (end, _) in &mut ranges {
            *end = start.min(*end);
        }
        ranges.dedup_by_key(|range| range.0);
        ranges.retain(|range| first_deferred < range.0);
        (!ranges.is_empty()).then_some(Self { raised_to, ranges })
    }

    /// Returns the version of a source record, unless it has the current base.
    pub fn version(&self, offset: Offset) -> Option<Version> {
        let (_, base) = self.ranges.iter().find(|range| offset < range.0)?;
        Some(Version(base.0.saturating_add(offset.0)))
    }

    /// Encodes the value of the state entry.
    pub fn to_bytes(&self) -> Bytes {
        let mut value = BytesMut::new();
        value.put_u8(FORMAT);
        value.put_i64(self.raised_to.0);
        for (end, base) in &self.ranges {
            value.put_i64(end.0);
            value.put_i64(base.0);
        }
        value.freeze()
    }

    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let mut rest = PartReader::of_format(value, FORMAT)?;
        let raised_to = Version(rest.i64()?);
        let mut ranges = Vec::new();
        while !rest.0.is_empty() {
            let end = Offset(rest.i64()?);
            ranges.push((end, Version(rest.i64()?)));
        }
        Some(Self { raised_to, ranges })
    }
}

const fn base_of(base: OffsetBase) -> Version {
    base.version(Offset(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::restored::LaneStart;

    const STEP: i64 = 1_000_000_000_000;

    /// Resets the group while offset 10 is deferred, and returns the versions of 10, 60 and 90.
    fn reset(state: &mut OffsetState, to: i64) -> [Option<i64>; 3] {
        let source = TopicName::new("in");
        let found = Restored {
            lanes: vec![LaneStart::Committed(Offset(to))],
            is_mark_missing: true,
            ..Restored::default()
        };
        let base = found.offset_base(state, &source, None);
        let earlier = EarlierBases::resume(&found, state, &source, base, Some(Offset(10)));
        state.stored = Some(base);
        if let Some(earlier) = &earlier {
            state.earlier = EarlierBases::read(&earlier.to_bytes());
        }
        [10, 60, 90].map(|offset| Some(earlier.as_ref()?.version(Offset(offset))?.0))
    }

    #[test]
    fn the_stored_format_is_fixed() {
        let value = [&[1], [STEP, 50, 0].map(i64::to_be_bytes).as_flattened()].concat();
        let entry = EarlierBases {
            raised_to: Version(STEP),
            ranges: vec![(Offset(50), Version(0))],
        };
        assert_eq!(entry.to_bytes(), value);
        assert_eq!(EarlierBases::read(&value), Some(entry));
    }

    #[test]
    fn a_record_keeps_its_version_until_a_reset_repeats_it() {
        let mut state = OffsetState::default();
        assert_eq!(reset(&mut state, 0), [None; 3]);
        assert_eq!(reset(&mut state, 50), [Some(10), None, None]);
        assert_eq!(reset(&mut state, 80), [Some(10), Some(STEP + 60), None]);
        assert_eq!(reset(&mut state, 20), [Some(10), None, None]);
        assert_eq!(reset(&mut state, 10), [None; 3]);
        assert_eq!(reset(&mut state, 50), [Some(4 * STEP + 10), None, None]);
    }
}
