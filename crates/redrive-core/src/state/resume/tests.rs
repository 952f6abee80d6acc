use std::convert::Infallible;

use super::*;
use crate::record::position::{InitialPartitionCount, TierIndex, TopicName};
use crate::state::PositionAccuracy::{AtLeast, Exact};
use crate::state::finished::finished_entry;
use crate::time::Timestamp;

const TIER: Lane = Lane::Tier(TierIndex(0));

/// A lane whose checkpoint is at 10.
struct Scene {
    lane: Lane,
    standing: PositionAccuracy,
    /// The value of its entry of finished offsets.
    entry: Option<Vec<u8>>,
    log: Range<Offset>,
    is_cut: bool,
    /// The offsets without a record.
    markers: Range<Offset>,
}

/// Where the lane starts, and the numbers of its finished and its skipped offsets.
type Found = (LaneStart, u64, u64);

impl Scene {
    fn new(lane: Lane, standing: PositionAccuracy) -> Self {
        Self {
            lane,
            standing,
            entry: None,
            log: Offset(0)..Offset(100),
            is_cut: false,
            markers: Offset(0)..Offset(0),
        }
    }

    /// The call for 10 is slow, and the 50 records after it are finished.
    fn with_finished(self) -> Self {
        let finished: FinishedOffsets = std::iter::once(Offset(11)..Offset(61)).collect();
        let entry = finished_entry("lane", &finished).1.map(Vec::from);
        Self { entry, ..self }
    }

    fn set_to(&self, offset: i64) -> Found {
        self.resume(Some((offset, OffsetWriter::Tool)))
    }

    fn stored<T>(
        &self,
        committed: Option<(i64, OffsetWriter)>,
        ask: impl FnOnce(&StoredLane<'_>) -> T,
    ) -> T {
        let mut entries = FinishedEntries::default();
        entries.set("lane", self.entry.as_deref());
        let checkpoint = LanePosition {
            offset: Offset(10),
            standing: self.standing,
            at: Timestamp::from_millis(0),
            founding: InitialPartitionCount(1),
            topic: TopicName::new("topic"),
            id: None,
        };
        let stored = StoredLane {
            lane: self.lane,
            name: "lane",
            committed: committed.map(|(offset, writer)| GroupOffset {
                offset: Offset(offset),
                metadata: "",
                writer,
            }),
            checkpoint: Some(&checkpoint),
            is_cut: self.is_cut,
            entries: &entries,
            log: self.log.clone(),
        };
        ask(&stored)
    }

    fn resume(&self, committed: Option<(i64, OffsetWriter)>) -> Found {
        let resume = self.stored(committed, |stored| stored.resume().unwrap().unwrap());
        let Ok(skipped) = resume.skipped(self.log.start, |range, finished| {
            let mut offsets = (range.start.0..range.end.0).map(Offset);
            let first = offsets.find(|at| !self.markers.contains(at) && !finished.contains(*at));
            Ok::<_, Infallible>(first)
        });
        (
            resume.start(&self.log),
            resume.finished.count_in(resume.offset..Offset(i64::MAX)),
            skipped.map_or(0, |skipped| resume.unfinished_in(skipped)),
        )
    }
}

const fn fresh(offset: i64) -> LaneStart {
    LaneStart::Fresh(Offset(offset))
}

const fn stale(from: i64) -> LaneStart {
    LaneStart::Stale {
        from: Offset(from),
        to: Offset(100),
    }
}

#[test]
fn an_offset_that_is_written_back_or_deleted_keeps_its_finished_offsets() {
    for lane in [Lane::Source, TIER, Lane::Replay, Lane::Control] {
        let scene = Scene::new(lane, Exact).with_finished();
        assert_eq!(scene.set_to(10), (fresh(10), 50, 0));
        assert_eq!(scene.resume(None), (fresh(10), 50, 0));
    }
}

#[test]
fn only_the_source_is_rewound() {
    for standing in [Exact, AtLeast] {
        let source = Scene::new(Lane::Source, standing).with_finished();
        assert_eq!(source.set_to(9), (fresh(9), 0, 0));
    }
    let tier = |standing| Scene::new(TIER, standing).with_finished().set_to(9);
    assert_eq!(tier(Exact), (fresh(10), 50, 0));
    assert_eq!(tier(AtLeast), (stale(10), 0, 0));
}

#[test]
fn a_skip_counts_the_unfinished_offsets_and_repeats_no_finished_one() {
    for lane in [Lane::Source, TIER] {
        let scene = Scene::new(lane, Exact).with_finished();
        assert_eq!(scene.set_to(20), (fresh(61), 0, 1));
        assert_eq!(scene.set_to(100), (fresh(100), 0, 40));
    }
}

#[test]
fn transaction_markers_after_the_checkpoint_are_no_skip_but_deleted_offsets_are() {
    let mut scene = Scene::new(TIER, Exact);
    scene.markers = Offset(10)..Offset(13);
    assert_eq!(scene.set_to(13), (fresh(13), 0, 0));
    assert_eq!(scene.set_to(14), (fresh(14), 0, 1));
    scene.log.start = Offset(12);
    assert_eq!(scene.set_to(13), (fresh(13), 0, 3));
}

#[test]
fn after_a_lower_bound_a_possible_skip_is_counted_and_possible_repeats_need_an_operator() {
    let source = Scene::new(Lane::Source, AtLeast);
    assert_eq!(source.set_to(30), (fresh(30), 0, 20));
    assert_eq!(source.set_to(10), (stale(10), 0, 0));
    assert_eq!(source.with_finished().set_to(30), (stale(30), 0, 20));
    assert_eq!(Scene::new(TIER, AtLeast).set_to(30), (stale(30), 0, 20));
}

#[test]
fn an_unreadable_entry_makes_an_exact_checkpoint_a_lower_bound() {
    let mut scene = Scene::new(Lane::Source, Exact);
    scene.entry = Some(b"?".to_vec());
    assert_eq!(scene.set_to(10), (stale(10), 0, 0));
}

#[test]
fn a_stale_task_keeps_the_offset_that_a_tool_has_set() {
    let committed = Some((30, OffsetWriter::StaleTask));
    let resume = |standing| Scene::new(Lane::Source, standing).resume(committed);
    assert_eq!(resume(AtLeast), (stale(30), 0, 0));
    assert_eq!(resume(Exact), (fresh(30), 0, 0));
}

#[test]
fn an_offset_in_a_truncated_log_is_a_repair() {
    let mut scene = Scene::new(TIER, Exact).with_finished();
    scene.log.end = Offset(40);
    assert_eq!(scene.set_to(5), (fresh(5), 0, 0));
    assert_eq!(scene.set_to(10), (fresh(10), 0, 0));
}

#[test]
fn the_correction_after_a_truncation_skips_no_record_once_the_log_has_grown_again() {
    let scene = Scene::new(Lane::Source, Exact).with_finished();
    let corrected = |end| scene.set_to(scene.stored(None, |lane| lane.correction(Offset(end))).0);
    assert_eq!(corrected(5), (fresh(5), 0, 0));
    assert_eq!(corrected(40), (fresh(9), 0, 0));
    assert_eq!(corrected(61), (fresh(10), 50, 0));
}

#[test]
fn a_noted_truncation_makes_the_correction_skip_no_record_in_any_lane() {
    for lane in [Lane::Source, TIER, Lane::Replay, Lane::Control] {
        for (start, end) in [(0, 5), (10, 40)] {
            let mut scene = Scene::new(lane, Exact).with_finished();
            scene.log.start = Offset(start);
            scene.is_cut = scene.stored(None, |lane| lane.is_past(Offset(end)));
            let correction = scene.stored(None, |lane| lane.correction(Offset(end)));
            assert_eq!(scene.set_to(correction.0), (fresh(end.min(10)), 0, 0));
        }
    }
}
