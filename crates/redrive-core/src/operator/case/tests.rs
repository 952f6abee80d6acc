//! Tests of case transitions, the stored format and the index.

use bytes::Bytes;

use super::*;
use crate::record::position::Origin;
use crate::record::replay::{ReplayId, ReplayResult};

const MINUTE: Duration = Duration::from_secs(60);

/// The key of the second change of `orders/3/17#1`. Released: never change these bytes.
const KEY: &[u8] = b"\0\0\0\x01c\0\0\0\x0dorders/3/17#1\0\0\0\x04\0\0\0\x02";
/// Format 1 of a case change. Released: never change these bytes.
const STEP: &[u8] =
    b"\x01\x01\x01\0\0\0\0\0\0\x07\xd0\0\0\0\0\0\0\x0b\xb8\0\0\0\0\0\0\x03\xe8\0\0\0\0\0\0\0\x3c\
                      \0\0\0\x03ada{\"by\":\"ada\",\"what\":\"claim\"}";

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_millis(seconds * 1_000)
}

fn id(text: &str) -> CaseId {
    text.parse().unwrap()
}

/// A case produced at second 1, opened at 2, and changed to `state` at 3.
fn case(state: State, holder: Option<&str>) -> Case {
    let holder = holder.map(|name| Holder {
        name: name.into(),
        lease: MINUTE,
    });
    Case {
        by_reference: true,
        ..Case::open(at(2), at(1))
    }
    .next(state, holder, at(3))
}

fn step() -> Step {
    let story = CaseChangeInfo {
        what: "claim".to_owned(),
        by: Some("ada".to_owned()),
        ..CaseChangeInfo::default()
    };
    Step::new(
        id("orders/3/17#1"),
        case(State::Claimed, Some("ada")),
        &story,
    )
}

/// The names of the changes that Ada may make at this time.
fn allowed(case: &Case, seconds: i64) -> Vec<&'static str> {
    let close = Change::Close(State::WontFix, String::new());
    let changes = [
        Change::Claim(MINUTE),
        Change::Release,
        close,
        Change::Reopen,
    ];
    changes
        .iter()
        .filter(|change| change.of(case, "ada", MINUTE, at(seconds)).is_ok())
        .map(Change::word)
        .collect()
}

#[test]
fn each_state_allows_its_changes_and_no_others() {
    let table: [(_, _, &[&str]); 10] = [
        (State::Open, None, &["claim", "close"]),
        (State::Claimed, Some("ada"), &["claim", "release", "close"]),
        (State::Claimed, Some("bob"), &["release"]),
        (State::Replaying, Some("ada"), &[]),
        (State::Recovered, Some("fix"), &[]),
        (State::Failed, Some("fix"), &[]),
        (State::Failed, None, &["reopen"]),
        (State::Stale, Some("fix"), &["reopen"]),
        (State::WontFix, None, &["reopen"]),
        (State::Cancelled, None, &["reopen"]),
    ];
    for (state, holder, expected) in table {
        assert_eq!(
            allowed(&case(state, holder), 4),
            expected,
            "{state} {holder:?}"
        );
    }
}

#[test]
fn a_claim_ends_with_its_lease_and_a_replay_is_lost_once_it_is_overdue() {
    let claimed = case(State::Claimed, Some("bob"));
    let replaying = case(State::Replaying, Some("fix"));
    assert_eq!(
        (claimed.owner(at(62)), claimed.owner(at(63))),
        (Some("bob"), None)
    );
    assert_eq!(
        (allowed(&claimed, 63), claimed.in_words(at(63))),
        (vec!["claim", "close"], "open".to_owned())
    );
    assert_eq!(
        (allowed(&replaying, 63), allowed(&replaying, 64)),
        (vec![], vec!["reopen"])
    );
}

#[test]
fn a_change_increments_the_claim_version_and_keeps_the_other_fields() {
    let claimed = Change::Claim(MINUTE)
        .of(&case(State::Open, None), "ada", MINUTE, at(9))
        .unwrap();
    assert_eq!(
        claimed,
        Case {
            version: 3,
            changed: at(9),
            ..case(State::Claimed, Some("ada"))
        }
    );
}

#[test]
fn nobody_can_close_a_case_as_recovered() {
    let close = Change::Close(State::Recovered, String::new());
    assert!(
        close
            .of(&case(State::Open, None), "ada", MINUTE, at(4))
            .is_err()
    );
}

#[test]
fn an_id_round_trips_and_invalid_ids_are_rejected() {
    assert_eq!(id("a#b/c/3/17#2").to_string(), "a#b/c/3/17#2");
    for bad in [
        "",
        "t/3/17",
        "t/3/17#0",
        "t/3/17#",
        "t/3/17#-1",
        "t/-3/17#1",
        "t/3/-1#1",
        "/3/17#1",
        "3/17#1",
    ] {
        assert!(bad.parse::<CaseId>().is_err(), "{bad}");
    }
}

#[test]
fn a_step_round_trips_in_the_released_format() {
    assert_eq!((&step().key()[..], &step().to_bytes()[..]), (KEY, STEP));
    let read = Step::read(KEY, Some(&Bytes::from_static(STEP))).unwrap();
    assert_eq!((read.story().by.as_deref(), &read), (Some("ada"), &step()));
}

#[test]
fn each_state_keeps_its_number_and_name() {
    let words =
        "open claimed replaying recovered failed compensated duplicate stale wont-fix cancelled";
    for (number, word) in (0..).zip(words.split(' ')) {
        let step = Step::new(
            step().id,
            case(word.parse().unwrap(), None),
            &CaseChangeInfo::default(),
        );
        assert_eq!(step.to_bytes()[1], number, "{word}");
        assert_eq!(Step::read(KEY, Some(&step.to_bytes())), Some(step));
    }
}

#[test]
fn nobody_can_act_on_a_case_whose_step_is_truncated_or_of_a_newer_format() {
    let cut = (0..42).map(|length| STEP[..length].to_vec());
    for value in cut.chain([[&[2], &STEP[1..]].concat(), [&[1, 99], &STEP[2..]].concat()]) {
        let Step { id, case, .. } = Step::read(KEY, Some(&value.into())).unwrap();
        let mut index = CaseIndex::default();
        index.set(&id, &case);
        index.forget(&expiring_at_once(), at(4_000_000_000));
        let kept = index.case(&id).unwrap();
        assert_eq!(
            (kept.state, kept.version, allowed(&kept, 4_000_000_000)),
            (State::Replaying, 2, vec![])
        );
    }
}

#[test]
fn truncated_keys_and_tombstones_are_not_steps() {
    let value = Bytes::from_static(STEP);
    (0..KEY.len()).for_each(|length| assert_eq!(Step::read(&KEY[..length], Some(&value)), None));
    assert_eq!(Step::read(KEY, None), None);
}

#[test]
fn a_receipt_is_read_by_its_own_replay_only() {
    let replay = |id: &str| id.parse::<ReplayId>().unwrap();
    for (result, is_first) in ReplayResult::ALL
        .into_iter()
        .zip([true, false].into_iter().cycle())
    {
        let subject = "orders/3/17#1".to_owned();
        let words = "why".to_owned();
        let receipt = Receipt {
            replay: replay("fix"),
            subject,
            result,
            is_first,
            words,
        };
        let key = receipt.key();
        let value = receipt.to_bytes();
        assert_eq!(
            Receipt::read(&replay("fix"), &key, Some(&value)),
            Some(receipt)
        );
        assert_eq!(Receipt::read(&replay("fi"), &key, Some(&value)), None);
        assert_eq!(Receipt::read(&replay("fix"), &key, Some(&value[..1])), None);
        assert_eq!(Step::read(&key, Some(&value)), None);
    }
}

#[test]
fn the_index_separates_origins_and_returns_the_last_change() {
    let mut index = CaseIndex::default();
    for name in ["a/0/5#1", "a/0/5#3", "a/0/6#7", "a/1/5#8", "b/0/5#9"] {
        index.set(&id(name), &case(State::Open, None));
    }
    index.set(&id("a/0/5#1"), &case(State::Claimed, Some("ada")));
    assert_eq!(
        index.case(&id("a/0/5#1")),
        Some(case(State::Claimed, Some("ada")))
    );
    assert_eq!(
        (index.case(&id("a/0/5#2")), index.cases().count()),
        (None, 5)
    );
    assert_eq!(
        ["a/0/5#1", "a/0/4#1", "c/0/5#1"].map(|name| index.highest(&id(name).origin)),
        [3, 0, 0]
    );
    let has = |(name, born)| index.has_record(&id(name), at(born));
    assert_eq!(
        [("a/0/5#2", 1), ("a/0/5#2", 2), ("a/0/5#4", 1)].map(has),
        [true, false, false]
    );
}

#[test]
fn a_tally_follows_changes_leases_retention_and_removals() {
    let mut index = CaseIndex::default();
    (1..=3).for_each(|number| index.set(&id(&format!("a/0/5#{number}")), &case(State::Open, None)));
    index.set(&id("a/0/5#1"), &case(State::Claimed, Some("ada")));
    index.set(
        &id("a/0/5#2"),
        &Case {
            changed: at(9),
            ..case(State::Recovered, Some("fix"))
        },
    );
    let counts = |index: &CaseIndex, kept_since, now| {
        let Tally { states, references } = index.tally(at(kept_since), at(now));
        let states: Vec<_> = states
            .iter()
            .map(|(state, count)| format!("{} {state}", count.cases))
            .collect();
        (
            states.join(", "),
            references.into_iter().collect::<Vec<_>>(),
        )
    };
    assert_eq!(
        counts(&index, 2, 62),
        (
            "1 open, 1 claimed, 1 recovered".to_owned(),
            vec![((at(0), State::Open), 1), ((at(0), State::Claimed), 1)]
        )
    );
    assert_eq!(
        counts(&index, 2, 63),
        (
            "2 open, 1 recovered".to_owned(),
            vec![((at(0), State::Open), 2)]
        )
    );
    assert_eq!(
        counts(&index, 3, 62),
        ("1 recovered, 2 evidence-lost".to_owned(), vec![])
    );
    index.forget(&expiring_at_once(), at(9));
    assert_eq!(counts(&index, 2, 62), ("1 recovered".to_owned(), vec![]));
}

#[test]
fn new_cases_are_numbered_above_the_floor_even_after_its_entry_has_expired() {
    let now = Timestamp::from_millis(1_800_000_000_500);
    let (key, value) = CaseFloor::at(now).entry();
    assert_eq!(value[..], [1, 0x6b, 0x49, 0xd2, 0]);
    assert!(Step::read(&key, Some(&value)).is_none());

    let mut index = CaseIndex::default();
    let other = Origin::read("in/0/9").unwrap();
    index.raise_floor(CaseFloor::read(Some(&key), Some(&value)).unwrap());
    assert_eq!(index.highest(&other), 1_800_000_000);

    let mut index = CaseIndex::default();
    let id = "in/0/7#1800000001".parse::<CaseId>();
    index.set(&id.unwrap(), &Case::open(now, now));
    assert_eq!(index.highest(&other), 1_800_000_000);
}

#[test]
fn cases_before_the_first_dead_letter_have_lost_their_evidence_even_within_one_minute() {
    let second = |seconds: i64| Timestamp::from_millis(seconds * 1_000);
    let mut index = CaseIndex::default();
    let id = |offset: i64| format!("t/0/{offset}#1").parse::<CaseId>().unwrap();
    for at in [61, 62, 70] {
        index.set(&id(at), &Case::open(second(at), second(at)));
    }
    let counts = |index: &CaseIndex| {
        let states = index.tally(second(0), second(80)).states;
        [State::Open, State::EvidenceLost]
            .map(|state| states.get(&state).map_or(0, |count| count.cases))
    };
    index.set_first_letter(second(70));
    assert_eq!(counts(&index), [1, 2]);
    let closed = Case::open(second(61), second(61)).next(State::Failed, None, second(75));
    index.set(&id(61), &closed);
    assert_eq!(counts(&index), [1, 1]);
    index.set_first_letter(second(62));
    assert_eq!(counts(&index), [2, 0]);
}

fn expiring_at_once() -> crate::config::policy::DeadLetterPolicy {
    crate::config::policy::DeadLetterPolicy {
        retention: Duration::ZERO,
        open_cases_expire: true,
        ..Default::default()
    }
}
