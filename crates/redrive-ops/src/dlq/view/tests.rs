use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;
use crate::dlq::import::file::entries;
use crate::record::{header, record};
use redrive_core::record::HeaderName;
use redrive_core::record::position::{Partition, TopicName};

const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

#[expect(clippy::disallowed_methods, reason = "a test shows nothing")]
const PLAIN: Redaction = Redaction::plain();

fn imported(line: &str) -> Option<DeadLetter> {
    let entry = entries(line.as_bytes()).next()?;
    Some(entry.ok()?.letter)
}

fn letter(key: Option<Bytes>, value: Option<Bytes>, headers: Vec<Header>) -> DeadLetter {
    DeadLetter::new(
        &TopicName::new("dlq"),
        Partition(0),
        record(NOW, key, value, headers),
    )
}

fn part() -> impl Strategy<Value = Option<Bytes>> {
    let bytes = prop_oneof![
        vec(any::<u8>(), 0..6),
        ".{0,6}".prop_map(String::into_bytes)
    ];
    option::of(bytes.prop_map(Bytes::from))
}

/// Has a card number in its value, key and detail, and a token in a header.
fn with_secrets(value: &'static str) -> (DeadLetter, Mask) {
    let token = HeaderName::from_static("token");
    let headers = vec![
        header(HeaderName::from_static("Token"), "sesame"),
        header(name::DETAIL, "4111 is refused for sesame"),
        header(HeaderName::from_static("tenant"), "north"),
    ];
    let mask = Mask {
        pointers: vec!["/card".parse().unwrap()],
        headers: vec![token],
    };
    (
        letter(Some("of-4111".into()), Some(value.into()), headers),
        mask,
    )
}

fn printed((letter, mask): &(DeadLetter, Mask), redaction: Redaction) -> String {
    serde_json::to_string(&DeadLetterView::of(
        letter,
        &Rendered::default(),
        mask,
        redaction,
        NOW,
    ))
    .unwrap()
}

#[test]
fn masked_fields_stay_hidden_with_or_without_the_schema_registry() {
    let mask = Mask {
        pointers: vec!["/card".parse().unwrap()],
        headers: Vec::new(),
    };
    let headers = vec![
        header(name::OPERATION_ID, "of-4111"),
        header(HeaderName::from_static("card"), "4111"),
    ];
    let letter = letter(
        Some("\u{8}4111".into()),
        Some("\0\0\0\0\u{7}\u{8}4111".into()),
        headers,
    );
    let key = Some(r#""4111""#.into());
    let value = Some(r#"{"card":"4111"}"#.into());
    let away = Rendered {
        key: key.clone(),
        why_not: Some("away".to_owned()),
        ..Rendered::default()
    };
    for (rendered, redaction) in [
        Rendered {
            key,
            value,
            ..Rendered::default()
        },
        away,
    ]
    .iter()
    .flat_map(|rendered| {
        [Redaction::Hidden, Redaction::Masked, PLAIN].map(|redaction| (rendered, redaction))
    }) {
        let printed = serde_json::to_string(&DeadLetterView::of(
            &letter, rendered, &mask, redaction, NOW,
        ))
        .unwrap();
        assert_eq!(printed.contains("4111"), redaction == PLAIN, "{printed}");
    }
}

proptest! {
    #[test]
    fn any_record_round_trips_through_its_line(key in part(), value in part(), headers in vec(("[a-cé ]{0,2}", part()), 0..4)) {
        let headers = headers.into_iter().map(|(name, value)| Header { name: HeaderName::new(&name), value });
        let shown = (letter(key, value, headers.collect()), Mask::default());
        let back = imported(&printed(&shown, Redaction::Masked)).unwrap().record;
        let given = shown.0.record;
        prop_assert_eq!((back.key, back.value, back.headers), (given.key, given.value, given.headers));
    }
}

#[test]
fn each_redaction_level_shows_only_what_it_allows() {
    let shown = with_secrets(r#"{"card":"4111","again":"card 4111","town":"Ulm"}"#);
    let seen = |redaction| {
        ["4111", "sesame", "Ulm", "north"].map(|word| printed(&shown, redaction).contains(word))
    };
    assert_eq!(seen(Redaction::Hidden), [false; 4]);
    assert_eq!(seen(Redaction::Masked), [false, false, true, true]);
    assert_eq!(seen(PLAIN), [true; 4]);
}

#[test]
fn a_value_in_which_masked_fields_cannot_be_found_is_hidden() {
    let (letter, mask) = with_secrets(r#"{"card":"5500"#);
    let line = DeadLetterView::of(&letter, &Rendered::default(), &mask, Redaction::Masked, NOW);
    assert_eq!(BytesView::display(line.value.as_ref()), "<13 bytes text>");
}

#[test]
fn a_redacted_line_cannot_be_imported() {
    let (letter, mask) = with_secrets(r#"{"card":"4111"}"#);
    for redaction in [Redaction::Hidden, Redaction::Masked] {
        let line = DeadLetterView::of(&letter, &Rendered::default(), &mask, redaction, NOW);
        assert!(!line.is_whole() && imported(&serde_json::to_string(&line).unwrap()).is_none());
    }
}

#[test]
fn a_detail_reveals_neither_a_secret_prefix_nor_parts_of_invalid_json() {
    for (value, detail) in [
        (r#"{"card":"55006600"}"#, "no card 5500"),
        (r#"{"card":"5500 66"#, "5500 is no card"),
    ] {
        let (mut letter, mask) = with_secrets(value);
        letter.record.headers[1] = header(name::DETAIL, detail);
        let printed = printed(&(letter, mask), Redaction::Masked);
        assert!(
            !printed.contains("5500") && printed.contains("no "),
            "{printed}"
        );
    }
}

#[test]
fn a_field_is_masked_however_it_is_written() {
    let values = [
        r#"{"card":"J\u00fcrgen-5500\/99","town":"Ulm"}"#,
        r#"{"card":55006600770088009900110022,"town":"Ulm"}"#,
        r#"{"card":"5500","by":{"5500":1},"town":"Ulm"}"#,
    ];
    for value in values {
        let (mut letter, mask) = with_secrets(value);
        letter.record.headers[1] = header(name::DETAIL, format!("refused: {value}"));
        let line = DeadLetterView::of(&letter, &Rendered::default(), &mask, Redaction::Masked, NOW);
        assert!(
            line.detail.as_str().contains("Ulm")
                && !printed(&(letter, mask), Redaction::Masked).contains("5500"),
            "{line:?}"
        );
    }
}
