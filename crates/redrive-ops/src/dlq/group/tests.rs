use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::dlq::filter::{AWAITING, FilterArgs};
use crate::record::{header, record};
use redrive_core::record::HeaderName;
use redrive_core::record::headers::name;
use redrive_core::record::position::{Partition, TopicName};

const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

fn letter(reason: &str, detail: &str, history: &str) -> DeadLetter {
    let headers = vec![
        header(name::REASON, reason),
        header(name::DETAIL, detail),
        header(name::HISTORY, history),
    ];
    DeadLetter::new(
        &TopicName::new("dlq"),
        Partition(0),
        record(NOW, None, None, headers),
    )
}

/// Details are made of few pieces, so that many are equal, or prefixes of each other, or differ
/// only beyond the fingerprint.
fn any_letter() -> impl Strategy<Value = DeadLetter> {
    let pieces = [
        "500 ",
        "503 ",
        "Internal Server Error",
        ": Null",
        "#",
        "17",
        " ",
        ".*",
        "\n",
        "secret",
    ];
    let piece = prop_oneof![8 => select(pieces.to_vec()).prop_map(str::to_owned), 1 => Just("ü".repeat(80)), 1 => ".{0,3}"];
    let failure = (
        select(vec![
            "exhausted",
            "deadline",
            "http-500",
            "HTTP-500",
            "a: b",
            OTHERS,
        ]),
        prop::collection::vec(piece, 0..4),
        select(vec![
            "",
            "source transient http-500 1 1 1",
            "source unknown timeout 1 1 1",
            "+3",
        ]),
    );
    let rest = (
        select(vec!["permanent", "transient"]),
        0..3,
        prop::option::of(1..3),
        any::<bool>(),
    );
    (failure, rest, select(State::ALL.to_vec())).prop_map(
        |((reason, detail, history), (class, partition, schema, is_lost), state)| {
            let mut letter = letter(reason, &detail.concat(), history);
            let headers = &mut letter.record.headers;
            headers.extend([
                header(name::CLASS, class),
                header(HeaderName::from_static("token"), "secret"),
            ]);
            headers.extend(schema.map(|id| header(name::SCHEMA_ID, id)));
            letter.id.origin.partition = Partition(partition);
            letter.case.state = state;
            letter.is_lost = is_lost && state.awaits_person();
            letter
        },
    )
}

fn selected<'a>(letters: &'a [DeadLetter], terms: &FilterArgs, mask: &Mask) -> Vec<&'a DeadLetter> {
    let filter = terms.read(AWAITING, NOW).unwrap();
    let takes = |letter: &&DeadLetter| {
        filter.matches_record(letter, mask, |_| false)
            && filter.matches_case(&letter.case, letter.is_lost)
    };
    letters.iter().filter(takes).collect()
}

fn counted<'a>(letters: impl IntoIterator<Item = &'a DeadLetter>, mask: &Mask) -> Groups {
    let mut counts = Counts::default();
    letters
        .into_iter()
        .for_each(|letter| counts.add(letter, mask, NOW));
    counts.sorted()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_id_of_a_group_selects_exactly_the_dead_letters_counted_in_it(
        letters in prop::collection::vec(any_letter(), 0..30),
        state in prop::option::of(select(vec!["any", "open", "closed"])),
        reason in prop::option::of(Just("http-500")),
    ) {
        let mut mask = Mask::default();
        mask.headers.push(HeaderName::from_static("token"));
        let terms = FilterArgs { state: state.map(str::to_owned), reason: reason.map(str::to_owned), ..FilterArgs::default() };
        for (kind, groups) in counted(selected(&letters, &terms, &mask), &mask).by {
            for group in groups {
                let narrowed = FilterArgs { group: vec![group.id.unwrap()], ..terms.clone() };
                let again = counted(selected(&letters, &narrowed, &mask), &mask);
                let found: Vec<_> = again.by[kind].iter().map(|group| (&group.name, group.count)).collect();
                prop_assert_eq!((again.total, found), (group.count, vec![(&group.name, group.count)]));
            }
        }
    }
}

#[test]
fn dead_letters_beyond_the_group_limit_are_counted_without_an_id() {
    let mut counts = Counts::default();
    let case = letter("", "", "").id;
    for name in (0..MOST_GROUPS + 3).chain([0]) {
        counts.add_to(GroupKind::Detail, &name.to_string(), &case, NOW);
    }
    let groups = counts.sorted().by.remove("detail").unwrap();
    assert_eq!(
        (groups[0].name.as_str(), groups[0].count, &groups[0].id),
        (OTHERS, 3, &None)
    );
    assert_eq!((groups[1].name.as_str(), groups[1].count), ("0", 2));
}

#[test]
fn records_that_ran_out_of_retries_are_found_and_grouped_by_their_last_failure() {
    let error = "500 Internal Server Error";
    let letters = [
        letter(
            "exhausted",
            error,
            "source transient http-500 2 1 9; source unknown timeout 1 5 5",
        ),
        // The history was full, so it may not contain the last failure.
        letter("exhausted", error, "source unknown timeout 1 5 5; +2"),
        letter(
            "deadline",
            "timed out",
            "source transient http-500 1 1 1; retry.5s unknown timeout 1 5 5",
        ),
        letter(
            "http-422",
            "422 Unprocessable Entity",
            "source transient http-500 1 1 1",
        ),
    ];
    let mask = Mask::default();
    let groups = counted(&letters, &mask);
    let names = |kind| {
        groups.by[kind]
            .iter()
            .map(|group| format!("{} {}", group.count, group.name))
            .collect::<Vec<_>>()
    };
    assert_eq!(names("last-failure"), ["2 http-500", "1 timeout"]);
    assert_eq!(
        names("detail")[0],
        "2 exhausted (http-500): 500 Internal Server Error"
    );
    let found = |reason: &str| {
        selected(
            &letters,
            &FilterArgs {
                reason: Some(reason.to_owned()),
                ..FilterArgs::default()
            },
            &mask,
        )
        .len()
    };
    assert_eq!(
        ["http-500", "timeout", "exhausted", "http-422"].map(found),
        [2, 1, 2, 1]
    );
}

#[test]
fn details_that_differ_in_numbers_and_ids_have_one_fingerprint() {
    assert_eq!(
        fingerprint("order ord-17 of `9f3c-aa`: 12.50 € über limit"),
        "order # of `#`: #.# € über limit"
    );
    assert_eq!(
        fingerprint("byte 7 should be UTF-8"),
        "byte # should be UTF-8"
    );
    assert_eq!(
        fingerprint("404 Not Found: order 404"),
        "404 Not Found: order #"
    );
    assert_eq!(fingerprint("404 items are missing"), "# items are missing");
    assert_ne!(
        fingerprint("no such customer"),
        fingerprint("no such article")
    );
    assert!(fingerprint(&"ü".repeat(500)).len() <= LONGEST_FINGERPRINT);
}
