//! A team's own consumer: failures, returns and their records.

use super::guard_fixture::as_record;
use super::replay::copy_of;
use super::*;
use redrive_core::config::policy::fixture::{failure, with_consumer};
use redrive_core::record::position::Origin;
use redrive_core::state::returns::StoredReturns;
use redrive_core::worker::consumer::FailureCopy;

/// Every step has a new owner, so only what was committed counts.
struct Pipeline {
    policy: Policy,
    stored: StoredReturns,
    offset: i64,
    millis: u64,
}

impl Pipeline {
    fn new(tiers: &[u64]) -> Self {
        Self {
            policy: with_consumer(tiers),
            stored: StoredReturns::default(),
            offset: 0,
            millis: 0,
        }
    }

    /// Returns the tier record, dead letter or return that a record causes.
    fn step(&mut self, lane: Lane, record: Record) -> Option<Write> {
        self.millis += 60_000;
        let mut worker = Worker {
            millis: self.millis,
            ..Worker::new(self.policy.clone())
        };
        worker.handle(Input::Assigned(vec![P]));
        let lanes = self
            .policy
            .topic_lanes()
            .map(|_| LaneStart::Committed(Offset(0)));
        let found = Box::new(Restored {
            lanes: lanes.collect(),
            returns: self.stored.clone(),
            ..Restored::default()
        });
        worker.handle(Input::Restored(RestoredTask {
            partition: P,
            epoch: worker.epoch(),
            found,
        }));
        worker.fetch(lane, vec![record]);
        if !worker.deliveries.is_empty() {
            worker.answer(done());
        }
        worker.wait(100);
        let mut writes = Vec::new();
        while !worker.transactions.is_empty() {
            writes.extend(worker.end(TransactionResult::Committed).writes);
        }
        assert!(worker.breaches().is_empty());
        for write in writes.iter().filter(|write| write.target == Target::State) {
            if let Ok(StateEntry::Return(id)) = StateEntry::read(write.key.as_deref(), None) {
                self.stored.set(id, write.value.as_deref());
            }
        }
        writes
            .into_iter()
            .find(|write| !matches!(write.target, Target::State | Target::Cases))
    }

    fn fail(&mut self, headers: &[(&str, &str)]) -> Option<Write> {
        let origin = Origin::read(&format!("dlt/0/{}", self.offset)).unwrap();
        self.offset += 1;
        let copy = FailureCopy::of(&failure(Some("v"), headers), &self.policy).unwrap();
        self.step(Lane::Source, copy.into_record(origin))
    }

    /// Lets a tier record return, and gives its token.
    fn wait_out(&mut self, retry: Option<Write>) -> String {
        let retry = retry.unwrap();
        let Target::Tier(tier) = retry.target else {
            panic!("{retry:?}")
        };
        token_of(&self.step(Lane::Tier(tier), as_record(&retry, 0)).unwrap())
    }
}

fn token_of(returned: &Write) -> String {
    assert_eq!(
        (returned.target, returned.value.as_deref()),
        (Target::Output, Some(&b"v"[..]))
    );
    header(&returned.headers, "redrive-return").unwrap()
}

fn case_and_reason(letter: &Write) -> [String; 2] {
    ["redrive-case", "redrive-reason"].map(|name| header(&letter.headers, name).unwrap())
}

#[test]
fn failures_continue_one_history_through_the_tiers_with_or_without_the_token() {
    for name in ["redrive-return", "redrive-unknown"] {
        let mut pipeline = Pipeline::new(&[5, 10]);
        let mut write = pipeline.fail(&[]);
        for _ in 0..2 {
            let token = pipeline.wait_out(write);
            write = pipeline.fail(&[(name, &token), ("redrive-failure-detail", "no stock")]);
        }
        let letter = write.unwrap();
        assert_eq!(case_and_reason(&letter), ["dlt/0/0#1", "exhausted"]);
        assert_eq!(
            header(&letter.headers, "redrive-detail").unwrap(),
            "no stock"
        );
    }
}

#[test]
fn a_second_report_is_a_duplicate_and_one_without_a_token_does_not_start_again() {
    let mut pipeline = Pipeline::new(&[5, 10]);
    let first = pipeline.fail(&[]);
    let token = pipeline.wait_out(first);
    assert!(pipeline.fail(&[("redrive-return", &token)]).is_some());
    assert_eq!(pipeline.fail(&[("redrive-return", &token)]), None);
    assert_eq!(
        pipeline.fail(&[]).unwrap().target,
        Target::Tier(TierIndex(1))
    );
}

#[test]
fn a_forged_or_expired_token_makes_a_dead_letter() {
    let mut pipeline = Pipeline::new(&[5, 10]);
    let first = pipeline.fail(&[]);
    let token = pipeline.wait_out(first);
    let forged = format!("{}-0", token.rsplit_once('-').unwrap().0);
    let letter = pipeline.fail(&[("redrive-return", &forged)]).unwrap();
    assert_eq!(case_and_reason(&letter), ["dlt/0/1#1", "unmatched-return"]);
    pipeline.millis += 25 * 3_600_000;
    let letter = pipeline.fail(&[("redrive-return", &token)]).unwrap();
    assert_eq!(case_and_reason(&letter), ["dlt/0/2#1", "unmatched-return"]);
    assert!(pipeline.stored.0.is_empty());
}

#[test]
fn beyond_the_memory_budget_entries_are_deleted() {
    let mut pipeline = Pipeline::new(&[5]);
    let first = pipeline.fail(&[]);
    pipeline.wait_out(first);
    pipeline.policy.memory_bytes = Some(300);
    pipeline.fail(&[("redrive-return", "x-y")]);
    assert_eq!(pipeline.stored.0.len(), 1);
    pipeline.policy.memory_bytes = Some(200);
    pipeline.fail(&[("redrive-return", "x-y")]);
    assert!(pipeline.stored.0.is_empty());
}

#[test]
fn a_failure_after_a_replay_opens_the_next_case() {
    let mut pipeline = Pipeline::new(&[]);
    let letter = pipeline.fail(&[]).unwrap();
    let returned = pipeline.step(Lane::Replay, copy_of(&letter, "r1", &[]));
    let letter = pipeline.fail(&[("redrive-return", &token_of(&returned.unwrap()))]);
    assert_eq!(
        case_and_reason(&letter.unwrap()),
        ["dlt/0/0#2", "exhausted"]
    );
}

#[test]
fn a_named_origin_tells_a_second_report_from_an_equal_record() {
    let mut pipeline = Pipeline::new(&[5, 10]);
    let mut at = |offset, group| {
        let place = [
            ("source_topic", "orders"),
            ("source_partition", "0"),
            ("source_offset", offset),
            ("source_attempts", "1"),
            ("source_consumer_group", group),
        ];
        pipeline.fail(&place).map(|write| write.target)
    };
    let first = Some(Target::Tier(TierIndex(0)));
    assert_eq!(
        [
            at("7", "billing"),
            at("7", "billing"),
            at("8", "billing"),
            at("9", "other")
        ],
        [first, None, first, None]
    );
}

#[test]
fn a_publisher_that_drops_the_token_and_names_new_origins_makes_no_loop() {
    let mut pipeline = Pipeline::new(&[3600]);
    for offset in 0..24 {
        let place = [
            ("source_topic", "orders"),
            ("source_partition", "0"),
            ("source_offset", &offset.to_string()),
            ("source_attempts", "1"),
        ];
        let write = pipeline.fail(&place).unwrap();
        if write.target == Target::DeadLetter {
            assert!(offset > 10, "a few equal records keep their own attempts");
            assert_eq!(case_and_reason(&write)[1], "unmatched-return");
            return;
        }
        pipeline.millis += 3_600_000;
        pipeline.wait_out(Some(write));
    }
    panic!("the record still returns");
}

#[test]
fn an_error_is_not_stored_if_the_masked_fields_of_its_record_are_unknown() {
    let mut pipeline = Pipeline::new(&[5]);
    pipeline.policy.dead_letters.mask.pointers = vec!["/card".parse().unwrap()];
    let bare = failure(None, &[("redrive-failure-detail", "bad card 41111111")]);
    let copy = FailureCopy::of(&bare, &pipeline.policy).unwrap();
    let record = copy.into_record(Origin::read("dlt/0/0").unwrap());
    let letter = pipeline.step(Lane::Source, record).unwrap();
    let detail = header(&letter.headers, "redrive-detail").unwrap();
    assert!(!detail.contains("41111111"), "{detail}");
}

#[test]
fn failures_with_other_user_headers_have_their_own_attempts_whatever_their_trace() {
    let mut pipeline = Pipeline::new(&[5, 10]);
    let mut tier_of = |id, trace| {
        let retry = pipeline.fail(&[("ce_id", id), ("traceparent", trace)]);
        let target = retry.as_ref().unwrap().target;
        pipeline.wait_out(retry);
        target
    };
    let tiers = [
        tier_of("1", "a"),
        tier_of("2", "a"),
        tier_of("3", "a"),
        tier_of("1", "b"),
    ];
    assert_eq!(
        tiers,
        [0, 0, 0, 1].map(|tier| Target::Tier(TierIndex(tier)))
    );
}

#[test]
fn an_equal_record_that_fails_again_first_does_not_make_the_other_a_duplicate() {
    let mut pipeline = Pipeline::new(&[5, 10]);
    let tokens = [(); 2].map(|()| {
        let retry = pipeline.fail(&[]);
        pipeline.wait_out(retry)
    });
    for token in tokens.iter().rev() {
        let letter = pipeline.fail(&[("redrive-return", token)]).unwrap();
        assert_eq!(letter.target, Target::DeadLetter);
    }
}

#[test]
fn an_entry_of_the_last_release_is_continued() {
    let mut pipeline = Pipeline::new(&[5, 10]);
    let retry = pipeline.fail(&[("ce_id", "1")]);
    pipeline.wait_out(retry);
    pipeline
        .stored
        .0
        .values_mut()
        .for_each(|entry| entry.identity = 0);
    let retry = pipeline.fail(&[("ce_id", "1")]).unwrap();
    assert_eq!(retry.target, Target::Tier(TierIndex(1)));
}

#[test]
fn returns_dead_letters_and_replays_keep_the_first_origin() {
    let place = |topic| {
        [
            ("__connect.errors.topic", topic),
            ("__connect.errors.partition", "0"),
            ("__connect.errors.offset", "7"),
        ]
    };
    let first = |write: &Write| {
        ["origin", "timestamp"]
            .map(|suffix| header(&write.headers, &format!("redrive-first-{suffix}")).unwrap())
    };
    let mut pipeline = Pipeline::new(&[5]);
    let retry = pipeline.fail(&place("refunds")).unwrap();
    let returned = pipeline
        .step(Lane::Tier(TierIndex(0)), as_record(&retry, 0))
        .unwrap();
    let token = token_of(&returned);
    let own = [
        ("redrive-return", token.as_str()),
        ("redrive-first-origin", "forged/0/0"),
    ];
    let letter = pipeline
        .fail(&[&place("orders.done")[..], &own].concat())
        .unwrap();
    assert_eq!(case_and_reason(&letter), ["dlt/0/0#1", "exhausted"]);
    let replayed = pipeline
        .step(Lane::Replay, copy_of(&letter, "r1", &[]))
        .unwrap();
    for write in [returned, letter, replayed] {
        assert_eq!(first(&write), ["refunds/0/7", "1"]);
    }
}
