use proptest::prelude::*;

use super::*;
use crate::config::sources::{TopicList, TopicPattern};
use crate::state::deferred::BackloggedTopics;
use crate::state::repartition::Partitioner;
use crate::time::Timestamp;

type Place = (TopicName, Partition);

/// A cluster with a one-partition input topic, and a driver as the module describes it.
#[derive(Default)]
struct World {
    list: TopicList,
    list_bytes: Option<usize>,
    placement: Option<Placement>,
    /// The id of each topic and the log ends of its partitions.
    logs: BTreeMap<TopicName, (u8, Vec<i64>)>,
    offline: BTreeSet<TopicName>,
    offsets: BTreeMap<Place, StoredOffset>,
    input: Vec<Origin>,
    done: usize,
    backlogged: BackloggedTopics,
    copier: Option<Copier>,
    fetches: BTreeMap<Place, Offset>,
    troubles: Vec<Trouble>,
    resets: Vec<(Partition, Offset)>,
    now: Monotonic,
}

fn name(text: &str) -> TopicName {
    TopicName::new(text)
}

const fn without_timestamp(offset: Offset) -> Record {
    Record {
        offset,
        timestamp: Timestamp::from_millis(-1),
        key: None,
        value: None,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

impl World {
    /// Its `start` is `latest`.
    fn of(include: &[&str]) -> Self {
        let mut world = Self::default();
        world.restart_with(include);
        world
    }

    fn restart_with(&mut self, include: &[&str]) {
        self.list.include = include
            .iter()
            .map(|pattern| TopicPattern::new(pattern))
            .collect();
        self.copier = None;
    }

    fn set(&mut self, topic: &str, ends: &[i64]) {
        self.logs.entry(name(topic)).or_default().1 = ends.to_vec();
    }

    /// A tool sets the offset of a topic's first partition while no copier runs.
    fn reset(&mut self, topic: &str, offset: i64) {
        let stored = StoredOffset {
            next: Offset(offset),
            metadata: String::new(),
        };
        self.offsets.insert((name(topic), Partition(0)), stored);
        self.copier = None;
    }

    fn progress(&self) -> [InputProgress; 1] {
        let [done, end] =
            [self.done, self.input.len()].map(|count| Offset(count.try_into().unwrap()));
        [InputProgress {
            done,
            end,
            backlogged: self.backlogged.clone(),
        }]
    }

    fn start(&mut self) -> Copier {
        self.fetches.clear();
        let sources = Sources {
            placement: self.placement.unwrap_or(Placement::Key),
            ..Sources::new(self.list.clone(), "sources")
        };
        let settings = CopierSettings {
            sources: Arc::new(sources),
            input: name("input"),
            partitions: NonZeroU32::MIN,
            lead_records: 200,
            recommit: Duration::from_secs(3_600),
            list_bytes: self.list_bytes.unwrap_or(LIST_BYTES),
        };
        let mark = self.offsets.get(&(name("input"), LIST_PARTITION));
        let mark = mark.map(|stored| stored.metadata.clone());
        Copier::new(settings, mark, &self.progress(), self.now)
    }

    fn discover(&mut self, copier: &mut Copier) {
        let matching = self
            .logs
            .iter()
            .filter(|(name, _)| self.list.contains(name.as_str()));
        let listed = matching.map(|(name, (id, ends))| {
            let id = Some(TopicId([*id; 16]));
            let partitions = ends.len();
            (name.clone(), Listed { id, partitions })
        });
        for topic in copier.discover(listed.collect(), self.now) {
            let facts = (0..)
                .zip(&self.logs[&topic].1)
                .map(|(at, end)| PartitionFacts {
                    stored: self.offsets.get(&(topic.clone(), Partition(at))).cloned(),
                    log: (!self.offline.contains(&topic)).then_some(Offset(0)..Offset(*end)),
                    start: Some(Offset(*end)),
                });
            let facts = Vec::from_iter(facts);
            match copier.plan(&topic, &facts) {
                Ok(plan) => {
                    self.resets.extend(&plan.reset);
                    copier.adopt(plan, self.now);
                }
                Err(trouble) => {
                    if matches!(trouble, Trouble::PastEnd(_)) {
                        copier.note_past_end(&topic, &facts);
                    }
                    self.troubles.push(trouble);
                }
            }
        }
    }

    /// Fetches up to `most` records of each partition, last partition first.
    fn step(&mut self, most: i64, commits: bool) {
        self.now = self.now.plus(Duration::from_secs(1));
        let mut copier = self.copier.take().unwrap_or_else(|| self.start());
        self.discover(&mut copier);
        if copier.needs_progress(self.now) {
            copier.on_progress(&self.progress(), self.now);
        }
        for topic in copier.needs_ends(self.now) {
            let ends = Vec::from_iter(self.logs[&topic].1.iter().copied().map(Offset));
            copier.on_ends(&topic, &ends, self.now);
        }
        let changes = copier.fetch_changes();
        for place in changes.close {
            assert!(self.fetches.remove(&place).is_some());
        }
        for origin in changes.open {
            let before = self
                .fetches
                .insert((origin.topic, origin.partition), origin.offset);
            assert_eq!(before, None);
        }
        let mut copies = Vec::new();
        for ((topic, partition), next) in self.fetches.iter_mut().rev() {
            let end = self.logs[topic].1[usize::try_from(partition.0).unwrap()];
            let at = |offset| Origin {
                topic: topic.clone(),
                partition: *partition,
                offset,
            };
            for _ in 0..most.min(end - next.0) {
                let origin = at(mem::replace(next, next.next()));
                if copier.is_merging(topic) {
                    copier.queue(topic, *partition, without_timestamp(origin.offset));
                } else {
                    copies.extend(copier.admit(&origin, None, 1, self.now).map(|_| origin));
                }
            }
            copier.passed(&at(*next), self.now);
        }
        while let Some((origin, _)) = copier.next_merged(self.now) {
            copies.extend(copier.admit(&origin, None, 1, self.now).map(|_| origin));
        }
        let offsets = copier.take_offsets(self.now);
        if commits {
            self.input.extend(copies);
            for (origin, metadata) in offsets {
                let next = origin.offset;
                self.offsets.insert(
                    (origin.topic, origin.partition),
                    StoredOffset { next, metadata },
                );
            }
            self.copier = Some(copier);
        }
    }

    fn run(&mut self) {
        (0..10).for_each(|_| self.step(1_000, true));
    }

    fn copied(&self, topic: &str) -> Vec<(i32, i64)> {
        let copies = self
            .input
            .iter()
            .filter(|origin| origin.topic.as_str() == topic);
        copies
            .map(|origin| (origin.partition.0, origin.offset.0))
            .collect()
    }
}

#[test]
fn only_topics_that_the_stored_list_matches_start_at_their_beginning() {
    let mut world = World::of(&["a*", "named"]);
    world.set("a1", &[1]);
    world.set("b1", &[1]);
    world.run();
    world.set("a2", &[1]);
    world.set("named", &[1]);
    world.restart_with(&["*"]);
    world.run();
    let counts = ["a1", "b1", "a2", "named"].map(|topic| world.copied(topic).len());
    assert_eq!(counts, [0, 0, 1, 1]);
}

#[test]
fn a_topic_that_was_offline_at_the_first_start_still_follows_start() {
    let mut world = World::of(&["*"]);
    world.set("old", &[1]);
    world.offline.insert(name("old"));
    world.run();
    world.offline.clear();
    world.set("new", &[1]);
    world.restart_with(&["*"]);
    world.run();
    assert_eq!(
        ["old", "new"].map(|topic| world.copied(topic).len()),
        [0, 1]
    );
}

#[test]
fn a_recreated_topic_starts_again_and_a_relisted_one_continues() {
    let mut world = World::of(&["a", "b"]);
    world.set("a", &[1]);
    world.set("b", &[1]);
    world.run();
    world.restart_with(&["a"]);
    world.run();
    world.logs.insert(name("a"), (1, vec![2]));
    world.set("b", &[2]);
    world.restart_with(&["a", "b"]);
    world.run();
    assert_eq!(world.copied("a"), [(0, 0), (0, 1)]);
    assert_eq!(world.copied("b"), [(0, 1)]);
}

#[test]
fn nothing_is_fetched_before_the_first_offsets_are_committed() {
    let mut world = World::of(&["a"]);
    world.set("a", &[1]);
    for commits in [false, true] {
        world.step(1, commits);
        assert!(world.fetches.is_empty());
    }
    world.step(1, true);
    assert_eq!(world.fetches.len(), 1);
}

#[test]
fn an_offset_from_a_tool_is_reported_unless_it_can_skip_nothing() {
    let mut world = World::of(&["a"]);
    world.set("a", &[2]);
    for offset in [1, 0, 2] {
        world.reset("a", offset);
        world.run();
    }
    assert_eq!(world.resets, [(Partition(0), Offset(2))]);
    assert_eq!(world.copied("a"), [(0, 1), (0, 0), (0, 1)]);
}

#[test]
fn a_reset_of_all_offsets_of_a_grown_topic_keeps_its_placement() {
    let mut world = World::of(&["a"]);
    world.placement = Some(Placement::SourcePartition);
    world.set("a", &[1, 1]);
    world.run();
    for stored in world.offsets.values_mut() {
        stored.metadata = stored.metadata.replace("of=2", "of=2 by=java");
    }
    world.copier = None;
    world.set("a", &[1, 1, 1]);
    world.run();

    world.reset("a", 0);
    let from_tool = world.offsets[&(name("a"), Partition(0))].clone();
    for partition in [1, 2].map(Partition) {
        world
            .offsets
            .insert((name("a"), partition), from_tool.clone());
    }
    world.run();

    let mark = CopyMark::read(&world.offsets[&(name("a"), Partition(2))].metadata).unwrap();
    assert_eq!(mark.first_count.get(), 2);
    assert_eq!(mark.partitioner, Some(Partitioner::Java));
}

#[test]
fn an_offset_past_the_end_stays_refused_until_it_is_corrected() {
    let mut world = World::of(&["a"]);
    world.set("a", &[1]);
    world.reset("a", 2);
    world.run();
    world.set("a", &[3]);
    world.copier = None;
    world.run();
    assert!(world.copied("a").is_empty());
    world.reset("a", 1);
    world.run();
    assert_eq!(world.copied("a"), [(0, 1), (0, 2)]);
}

#[test]
fn a_merge_survives_a_restart_and_ends_without_losing_a_queued_record() {
    let is_merging = |world: &World| {
        let stored = &world.offsets[&(name("a"), Partition(0))];
        CopyMark::read(&stored.metadata)
            .unwrap()
            .merged_from
            .is_some()
    };
    let mut world = World::of(&["a"]);
    world.set("a", &[0]);
    world.run();
    world.set("a", &[0, 0]);
    world.run();
    world.copier = None;
    world.run();
    assert!(is_merging(&world));
    for end in 1..=700 {
        world.set("a", &[end, end]);
        world.done = world.input.len();
        world.step(10, true);
    }
    assert!(!is_merging(&world));
    world.run();
    let copied = world.copied("a");
    assert_eq!(copied.len(), 1_400);
    assert_eq!(BTreeSet::from_iter(copied).len(), 1_400);
}

#[test]
fn expired_offsets_are_not_guessed() {
    let mut world = World::of(&["a"]);
    world.run();
    world.set("a", &[2]);
    world.run();
    world.offsets.clear();
    for _ in 0..2 {
        world.copier = None;
        world.run();
    }
    assert_eq!(world.troubles, vec![Trouble::OffsetsGone; 20]);
    assert!(world.offsets.is_empty());
}

#[test]
fn a_topic_that_was_invisible_until_its_offsets_expired_waits_unless_it_was_recreated() {
    let mut world = World::of(&["*"]);
    world.run();
    world.set("a", &[2]);
    world.run();
    world.logs.clear();
    world.run();
    world.offsets.remove(&(name("a"), Partition(0)));
    world.set("a", &[3]);
    world.copier = None;
    world.run();
    assert_eq!(world.troubles, vec![Trouble::OffsetsGone; 10]);
    world.logs.insert(name("a"), (1, vec![1]));
    world.run();
    assert_eq!(world.copied("a"), [(0, 0), (0, 1), (0, 0)]);
}

#[test]
fn deleted_topics_do_not_make_a_topic_with_expired_offsets_look_new() {
    let mut world = World::of(&["*"]);
    world.run();
    world.set("a", &[2]);
    world.run();
    world.logs.clear();
    world.run();
    world.offsets.remove(&(name("a"), Partition(0)));
    world.set("a", &[2]);
    for number in 0..40 {
        world.set(&format!("short-lived-{number}"), &[0]);
    }
    world.run();
    world.logs.retain(|topic, _| topic.as_str() == "a");
    world.run();
    world.copier = None;
    world.run();
    assert_eq!(world.copied("a"), [(0, 0), (0, 1)]);
}

#[test]
fn the_start_is_stored_once_every_topic_of_the_list_has_offsets() {
    let progress = |world: &World| {
        let mark = world.offsets.get(&(name("input"), LIST_PARTITION));
        StartProgress::of(mark.map(|stored| stored.metadata.as_str()), &world.list)
    };
    let mut world = World::of(&["a"]);
    world.set("a", &[1]);
    world.offline.insert(name("a"));
    for _ in 0..2 {
        assert_eq!(progress(&world), StartProgress::Pending);
        world.run();
    }
    world.offline.clear();
    world.run();
    assert_eq!(progress(&world), StartProgress::Stored);
    world.restart_with(&["*"]);
    assert_eq!(progress(&world), StartProgress::OtherList);
}

#[test]
fn a_long_list_fits_the_metadata() {
    let names = Vec::from_iter((0..1_000).map(|number| format!("topic-{number}")));
    let mut world = World::of(&Vec::from_iter(names.iter().map(String::as_str)));
    world.run();
    assert!(
        world
            .offsets
            .values()
            .all(|stored| stored.metadata.len() <= 1_400)
    );
    world.set("topic-7", &[1]);
    world.copier = None;
    world.run();
    assert_eq!(world.copied("topic-7").len(), 1);
}

#[test]
fn a_refused_list_is_shortened_and_no_beginning_is_guessed() {
    let globs = Vec::from_iter((0..60).map(|number| format!("shop.table-{number}.*")));
    let mut world = World::of(&Vec::from_iter(globs.iter().map(String::as_str)));
    world.set("older", &[1]);
    world.run();
    world.list_bytes = Some(512);
    world.set("shop.table-7.new", &[1]);
    world.copier = None;
    world.run();
    assert!(
        world
            .offsets
            .values()
            .all(|stored| stored.metadata.len() <= 512)
    );
    assert_eq!(world.copied("shop.table-7.new").len(), 1);
    world.restart_with(&["*"]);
    world.run();
    assert!(!world.offsets.contains_key(&(name("older"), Partition(0))));
}

#[test]
fn a_backlog_waits_for_the_tasks_and_lets_a_quiet_topic_pass() {
    let mut world = World::of(&["*"]);
    world.run();
    world.set("busy", &[4_000]);
    world.run();
    world.set("quiet", &[1]);
    world.run();
    assert_eq!(
        ["busy", "quiet"].map(|topic| world.copied(topic).len()),
        [200, 1]
    );
    for _ in 0..20 {
        world.done = world.input.len();
        world.step(100_000, true);
    }
    assert_eq!(world.copied("busy").len(), 4_000);
}

#[test]
fn a_topic_waits_while_a_task_reports_its_backlog_also_after_a_restart() {
    let mut world = World::of(&["*"]);
    world.run();
    world.set("busy", &[300]);
    world.run();
    world.done = world.input.len();
    world.backlogged = BackloggedTopics::new(vec![(200, &"busy".into())]);
    world.run();
    world.copier = None;
    world.set("quiet", &[1]);
    world.run();
    assert_eq!(
        ["busy", "quiet"].map(|topic| world.copied(topic).len()),
        [200, 1]
    );
    world.backlogged = BackloggedTopics::default();
    world.run();
    assert_eq!(world.copied("busy").len(), 300);
}

/// Runs 12 tasks for 10 s, on an endless backlog. Returns the records that
/// are finished in each 100 ms, and the largest lead.
fn drain(per_second: i64) -> (Vec<i64>, i64) {
    let mut input = vec![InputProgress::new(&(Offset(0)..Offset(0)), None); 12];
    let mut now = Monotonic::default();
    let mut lead = Lead::new(LEAD_RECORDS, &input, now);
    let topic = name("busy");
    let mut finished = Vec::new();
    let mut most = 0;
    let mut copies = 0;
    let mut done = 0;
    for _ in 0..100 {
        let step = (per_second / 10).min(copies - done);
        for record in done..done + step {
            input[usize::try_from(record % 12).unwrap()].done.0 += 1;
        }
        done += step;
        finished.push(step);
        if lead.needs_progress(now) {
            lead.on_progress(&input, now);
        }
        while lead.try_add(&topic, Partition((copies % 12).try_into().unwrap()), 100) {
            input[usize::try_from(copies % 12).unwrap()].end.0 += 1;
            copies += 1;
        }
        most = most.max(copies - done);
        now = now.plus(Duration::from_millis(100));
    }
    (finished, most)
}

#[test]
fn the_lead_is_bounded_and_keeps_the_handler_busy() {
    for rate in [60, 12_000, 100_000] {
        let (finished, most) = drain(rate);
        assert!(
            finished[10..].iter().all(|count| *count == rate / 10),
            "{rate}"
        );
        assert!(most <= 51_000, "{most} at {rate}");
    }
}

#[test]
fn busy_topics_share_one_lead_and_quiet_ones_take_no_share() {
    for (busy, share) in [(1, 50_000), (2, 25_000), (10, 5_000), (100, 1_000)] {
        let input = [InputProgress::new(&(Offset(0)..Offset(0)), None)];
        let now = Monotonic::default();
        let mut lead = Lead::new(LEAD_RECORDS, &input, now);
        for number in 0..200 {
            let topic = name(&format!("topic-{number}"));
            for _ in 0..if number < busy { 1_000 } else { 1 } {
                assert!(lead.try_add(&topic, Partition(0), 100));
            }
        }
        let copied = InputProgress::new(&(Offset(0)..Offset(200_000)), None);
        lead.on_progress(&[copied], now);
        let topic = name("topic-0");
        let more = (0..).take_while(|_| lead.try_add(&topic, Partition(0), 100));
        assert_eq!(1_000 + more.count(), share, "{busy} topics");
    }
}

#[test]
fn deleted_records_are_reported_as_lost() {
    let facts = PartitionFacts {
        log: Some(Offset(5)..Offset(9)),
        start: Some(Offset(2)),
        stored: None,
    };
    let plan = Plan::new(&name("a"), None, Beginning::Start, &[facts]).unwrap();
    assert_eq!(plan.lost, [(Partition(0), Offset(2)..Offset(5))]);
}

#[test]
fn a_start_group_with_finished_offsets_is_refused() {
    let start = |metadata: &str| {
        let next = Offset(3);
        let metadata = metadata.to_owned();
        group_start([("old", &StoredOffset { next, metadata })].into_iter())
    };
    assert_eq!(start(""), Ok(Some(Offset(3))));
    let refused = |cause| Err(Trouble::GroupUnfinished("old".to_owned(), cause));
    let mark = "1 seq=1 by=0000000000000001 of=1";
    assert_eq!(start(mark), Ok(Some(Offset(3))));
    assert_eq!(start(&format!("{mark} held=0")), Ok(Some(Offset(3))));
    for (words, cause) in [
        ("held=1", super::Unfinished::Held),
        ("stale", super::Unfinished::Stale),
        ("starts=1 held=0", super::Unfinished::Crashed),
        ("doubt=512", super::Unfinished::InDoubt),
    ] {
        assert_eq!(start(&format!("{mark} {words}")), refused(cause));
    }
    assert_eq!(
        start("2 finished=1:FB"),
        refused(super::Unfinished::Finished)
    );
}

#[test]
fn only_a_record_that_is_refused_alone_loses_its_value() {
    let [small, large] = ["a/0/0", "a/0/1"].map(|origin| Origin::read(origin).unwrap());
    let mut refusals = Refusals::default();
    refusals.on_refused(&[small.clone(), large.clone()]);
    refusals.on_refused(std::slice::from_ref(&large));
    assert_eq!(refusals.form(&small), Some(Form::Alone));
    assert_eq!(refusals.form(&large), Some(Form::KeyAndHeaders));
}

#[test]
fn a_record_of_a_recreated_topic_keeps_its_value_at_a_refused_origin() {
    let origin = Origin::read("a/0/0").unwrap();
    let listed = |id| {
        let id = Some(TopicId([id; 16]));
        let partitions = 1;
        BTreeMap::from([(origin.topic.clone(), Listed { id, partitions })])
    };
    let mut refusals = Refusals::default();
    refusals.on_discovered(&listed(1));
    refusals.on_refused(std::slice::from_ref(&origin));
    refusals.on_discovered(&listed(1));
    assert_eq!(refusals.form(&origin), Some(Form::KeyAndHeaders));
    refusals.on_discovered(&listed(2));
    assert_eq!(refusals.form(&origin), None);
}

proptest! {
    #[test]
    fn every_record_is_copied_once_and_a_new_partition_after_the_old_ones(
        actions in prop::collection::vec((0..7_u8, 0..3_usize, 1..150_i64), 0..80),
    ) {
        let mut world = World::of(&["*"]);
        world.run();
        // The topic and its ends before each growth.
        let mut growths = Vec::new();
        for (action, topic, number) in actions {
            let topic = name(["a", "b", "c"][topic]);
            let is_known = world.offsets.contains_key(&(topic.clone(), Partition(0)));
            let ends = &mut world.logs.entry(topic.clone()).or_insert((0, vec![0])).1;
            let index = usize::try_from(number).unwrap() % ends.len();
            match action {
                0 | 1 => ends[index] += number,
                2 if is_known => {
                    growths.push((topic, ends.clone()));
                    ends.push(number);
                }
                3 => world.done = world.input.len(),
                _ => world.step(number, action != 4),
            }
        }
        for _ in 0..200 {
            world.done = world.input.len();
            world.step(1_000, true);
        }
        for (topic, (_, ends)) in &world.logs {
            let mut copied = world.copied(topic.as_str());
            copied.sort_by_key(|place| place.0);
            let all = (0..).zip(ends).flat_map(|(at, end)| (0..*end).map(move |offset| (at, offset)));
            prop_assert_eq!(copied, Vec::from_iter(all));
        }
        for (topic, ends) in growths {
            let copied = world.copied(topic.as_str());
            // Partitions that are discovered together have no order.
            let is_older = |place: &(i32, i64)| place.0 == 0 && place.1 < ends[0];
            let is_new = |place: &(i32, i64)| usize::try_from(place.0).unwrap() == ends.len();
            prop_assert!(copied.iter().rposition(is_older) < copied.iter().position(is_new));
        }
    }
}
