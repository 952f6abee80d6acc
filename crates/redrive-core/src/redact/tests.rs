//! Tests of what a redactor shows without a value, and of edits.

use super::*;
use crate::config::tenant::TENANT_HEADER;
use crate::record::class::ReasonName;

const ADDRESS: &str = "ada@shop.example";

fn mask() -> Mask {
    Mask {
        pointers: Vec::new(),
        headers: vec![HeaderName::new("email")],
    }
}

fn redactor(key: &str, value: Option<&str>) -> Redactor {
    let stored = (Some(key.as_bytes()), value.map(str::as_bytes));
    let decoded = DecodedParts::default();
    Redactor::of_parts(stored, &[], decoded, &mask(), Redaction::Masked)
}

fn edit(original: &str, edited: &str) -> Result<(String, Vec<String>), String> {
    let restored =
        redactor("k", Some(original)).restore(Some(original.as_bytes()), edited.as_bytes());
    let RestoredValue { value, kept } = restored.map_err(|error| error.to_string())?;
    let kept = kept.into_iter().map(String::from).collect();
    Ok((String::from_utf8(value).unwrap(), kept))
}

#[test]
fn a_filter_keeps_only_positions_and_harmless_conditions_if_there_is_a_mask() {
    let conditions = [
        ("cases", "orders/3/17#1", "orders/3/17#1"),
        ("cases", ADDRESS, "***"),
        ("event-id", "orders/3/17", "--event-id=orders/3/17"),
        ("event-id", "orders/3/17-ada", "--event-id=***"),
        ("header", "from=ada", "--header=from=***"),
        ("reason", "http-400", "--reason=http-400"),
        ("added-later", ADDRESS, "--added-later=***"),
    ];
    let [masked, open] =
        [mask(), Mask::default()].map(|mask| Redactor::without_record(&mask, Redaction::Masked));
    for (name, value, shown) in conditions {
        assert_eq!(masked.argument(name, value).as_str(), shown);
        assert_eq!(open.condition(name, value).as_str(), value);
    }
}

#[test]
fn the_key_of_a_tombstone_is_hidden_unless_it_has_fields() {
    let bare = redactor(ADDRESS, None);
    assert!(!bare.key(ADDRESS.as_bytes()).is_whole());
    assert_eq!(bare.detail(&format!("no {ADDRESS}")).as_str(), "no ***");
    let key = format!(r#"{{"email":"{ADDRESS}","id":7}}"#);
    assert_eq!(
        BytesView::display(Some(&redactor(&key, None).key(key.as_bytes()))),
        r#"{"email":"***","id":7}"#
    );
}

#[test]
fn the_tenant_header_is_record_data() {
    let value = format!(r#"{{"email":"{ADDRESS}"}}"#);
    let shown = redactor("k", Some(&value)).header(&TENANT_HEADER, ADDRESS.as_bytes());
    assert_eq!(shown, BytesView::masked());
}

#[test]
fn a_name_reveals_a_masked_field_only_by_whole_words() {
    for (field, name, is_revealed) in [
        (ADDRESS, ADDRESS, true),
        (ADDRESS, "shop.example", true),
        (ADDRESS, "eu/ada@shop.example", true),
        (ADDRESS, "exam", false),
        ("4111222233334444", "2222", false),
        ("737", "737", false),
    ] {
        let redactor = redactor("k", Some(&format!(r#"{{"email":"{field}"}}"#)));
        assert_eq!(
            redactor.is_revealed_by(name.as_bytes()),
            is_revealed,
            "{name}"
        );
    }
}

#[test]
fn a_message_quotes_a_key_only_without_a_mask() {
    let message = "the list of retries and dead letters of the key `a\\x00` cannot be read";
    let shown =
        |mask| Redactor::without_record(&mask, Redaction::Masked).quoting_key(message, b"a\0");
    assert_eq!(shown(Mask::default()).as_str(), message);
    assert_eq!(shown(mask()).as_str(), message.replace("a\\x00", MASKED));
}

#[test]
fn an_edit_gets_back_unchanged_masked_fields_and_their_copies() {
    let original = r#"{"by":{"a@b":1},"email":"a@b","n":1.10,"note":"for a@b","sum":1}"#;
    let edited = r#"{"by":{"***":1},"email":"***","n":1.1,"note":"for ***","sum":2}"#;
    let (value, kept) = edit(original, edited).unwrap();
    assert_eq!(value, original.replace(r#""sum":1"#, r#""sum":2"#));
    assert_eq!(kept, ["/by/***", "/email", "/note"]);
}

#[test]
fn an_edit_is_restored_in_objects_moved_items_and_strings_with_json() {
    for (original, edited, expected) in [
        (
            r#"{"email":{"id":89490200001234567891}}"#,
            r#"{"email":"***","new":1}"#,
            r#"{"email":{"id":89490200001234567891},"new":1}"#,
        ),
        (
            r#"[{"email":"a@b","n":1},{"email":"c@d","n":2}]"#,
            r#"[{"email":"***","n":2}]"#,
            r#"[{"email":"c@d","n":2}]"#,
        ),
        (
            r#"[{"email":"a@b","n":1},{"email":"c@d","n":2}]"#,
            r#"[{"email":"***","n":3},{"email":"e@f","n":2}]"#,
            r#"[{"email":"a@b","n":3},{"email":"e@f","n":2}]"#,
        ),
        (
            r#"{"p":"{\"email\":\"a@b\",\"n\":1}"}"#,
            r#"{"p":"{\"email\":\"***\",\"n\":2}"}"#,
            r#"{"p":"{\"email\":\"a@b\",\"n\":2}"}"#,
        ),
    ] {
        assert_eq!(edit(original, edited).unwrap().0, expected);
    }
}

#[test]
fn an_edit_without_the_stars_of_a_mask_is_sent_byte_for_byte() {
    for (original, edited) in [
        (r#"{"email":"a@b"}"#, r#"{ "email": "c@d" }"#),
        (r#"{"email":"a@b"}"#, r#"{"email":"\u002a**"}"#),
        (r#"{"stars":"**"}"#, r#"{ "stars": "***" }"#),
    ] {
        assert_eq!(edit(original, edited), Ok((edited.to_owned(), Vec::new())));
    }
}

#[test]
fn an_edit_with_stars_and_a_syntax_error_is_refused_with_that_error() {
    let error = edit(r#"{"email":"a@b"}"#, "{\"email\":\"***\",\n}").unwrap_err();
    assert!(
        error.contains("is not valid JSON") && error.contains("line 2"),
        "{error}"
    );
}

#[test]
fn stars_with_an_uncertain_original_are_refused_with_their_position() {
    let flat = r#"{"email":"a@b","note":"for a@b"}"#;
    let list = r#"[{"email":"a@b","n":1},{"email":"c@d","n":2}]"#;
    for (original, edited, position) in [
        (flat, r#"{"mail":"***"}"#, " at `/mail`,"),
        (flat, r#"{"email":"***","note":"to ***"}"#, " at `/note`,"),
        (flat, r#"{"email":"***","#, ","),
        (list, r#"[{"email":"***","n":3}]"#, " at `/0`,"),
        (
            list,
            r#"[{"email":"***","n":2},{"email":"***","n":1}]"#,
            " at `/0`,",
        ),
        (
            list,
            r#"[{"email":"***","n":3},{"email":"e@f","n":4}]"#,
            " at `/0`,",
        ),
        (
            list,
            r#"[{"email":"***","n":2},{"email":"***","n":2},{}]"#,
            " at `/1`,",
        ),
    ] {
        let error = edit(original, edited).unwrap_err();
        assert!(error.contains(&format!("`***`{position}")), "{error}");
    }
}

/// A viewer's and an operator's redactor, for a mask by path and by name.
fn redactors(key: &[u8], value: &[u8]) -> Vec<Redactor> {
    let by_path = Mask {
        pointers: vec!["/customer/email".parse().unwrap()],
        headers: Vec::new(),
    };
    let stored = (Some(key), Some(value));
    let of = |mask: &Mask| {
        [Redaction::Hidden, Redaction::Masked]
            .map(|level| Redactor::of_parts(stored, &[], DecodedParts::default(), mask, level))
    };
    [by_path, mask()].iter().flat_map(of).collect()
}

#[test]
fn no_part_of_a_record_repeats_a_masked_field_that_cannot_be_located() {
    let valid = r#"{"customer":{"email":"@"}}"#.replace('@', ADDRESS);
    let texts = [
        r#"{"customer":{"email":"@",}}"#,
        r#"{"customer":{"email":["@"],"n":NaN"#,
        r#"{'customer': {'email': '@'}}"#,
        r#"{"customer":{"email":"@"},"customer":{}}"#,
        r#"{"customer":"{\"email\":[\"@\",]}"}"#,
        "<customer><email>@</email></customer>",
    ];
    let values = texts.map(|text| text.replace('@', ADDRESS).into_bytes());
    let utf16 = valid.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let address = ADDRESS.as_bytes();
    for value in values.into_iter().chain([utf16]) {
        for redactor in redactors(address, &value) {
            let parts = [
                redactor.key(address),
                redactor.header(&HeaderName::new("from"), address),
                redactor.header(&name::EVENT_ID, address),
                redactor.value(&value),
            ];
            let texts = [redactor.id(ADDRESS), redactor.note(ADDRESS)];
            let shown = format!("{parts:?} {texts:?}");
            assert!(!shown.contains("ada"), "{shown}");
            assert!(!parts.iter().any(BytesView::is_whole), "{shown}");
        }
    }
}

#[test]
fn a_field_of_malformed_json_is_masked_in_errors_and_known_as_a_tenant() {
    for redactor in redactors(b"k", br#"{"customer": {"email": "jo@ab.de", "n": 1,}}"#) {
        assert_eq!(redactor.detail("no jo@ab.de").as_str(), "no ***");
        assert!(redactor.is_revealed_by(b"jo@ab.de"));
    }
}

#[test]
fn a_malformed_key_or_another_letter_case_does_not_reveal_a_masked_field() {
    for (key, value) in [
        (r#"{"email":"ada@shop.example",}"#, "{}"),
        ("Struct{email=ada@shop.example}", "{}"),
        (ADDRESS, r#"{"customer":{"email":"Ada@Shop.Example"}}"#),
    ] {
        for redactor in redactors(key.as_bytes(), value.as_bytes()) {
            assert!(!redactor.key(key.as_bytes()).is_whole(), "{key}");
        }
    }
}

#[test]
fn a_remark_in_brackets_or_a_key_with_braces_hides_nothing() {
    let value = r#"{"remark":"[late] email sent","at":"12:00 \":"}"#;
    let key = "{user7}:cart";
    assert!(redactor(key, Some(value)).key(key.as_bytes()).is_whole());
}

#[test]
fn a_note_loses_the_masked_fields_of_all_its_records() {
    let mut note = NoteRedactor::new("ada@longdomain.example is BOB@longdomain.example, sum 12");
    for name in ["ada", "bob", "eve"] {
        let value = format!(r#"{{"email":"{name}@longdomain.example","sum":12}}"#);
        note.add(redactor("k", Some(&value)));
    }
    assert_eq!(note.finish().as_str(), "*** is ***, sum 12");
}

#[test]
fn the_detail_of_a_result_hides_parts_of_another_record_of_the_batch() {
    let values = [
        r#"{"email":"bob@mail.test"}"#,
        r#"{"email":"ann1984@warehouse.example"}"#,
    ];
    let batch = BatchRedactor::new(values.into_iter().map(|value| redactor("k", Some(value))));
    let detail = batch.detail_of(0, "user ANN1984 of Warehouse exists");
    assert_eq!(detail.as_str(), "user *** of *** exists");
}

const MALFORMED: &str = r#"{"email":["ada@shop.example"],}"#;

fn named(reason: ReasonName) -> Failure {
    let cause = Cause::Status {
        status: 409,
        reason: Some(reason),
        code: None,
        headers: Vec::new(),
    };
    Failure::new(cause, "")
}

#[test]
fn a_reason_that_cannot_be_checked_is_removed_unless_it_is_redrives_own() {
    let quoting = named(ReasonName::from_static("taken-ada-shop-example"));
    let unnamed = Failure::new(Cause::status(409), "");
    let kinds: [fn() -> Redactor; 3] = [
        || redactor("k", Some(MALFORMED)),
        || Redactor::for_documents(&[MALFORMED.into()], &[], &mask()),
        || Redactor::without_record(&mask(), Redaction::Masked),
    ];
    for unchecked in kinds {
        let mut failures = [quoting.clone(), named(JOB_FAILED)];
        let mut in_batch = failures.clone();
        for failure in &mut failures {
            unchecked().clear_reason(failure);
        }
        let records = [redactor("k", Some("{}")), unchecked()];
        BatchRedactor::new(records.into_iter()).clear_reasons(&mut in_batch);
        assert_eq!(failures, [unnamed.clone(), named(JOB_FAILED)]);
        assert_eq!(in_batch, failures);
    }
}

#[test]
fn the_detail_of_a_result_hides_the_words_of_a_malformed_record_of_the_batch() {
    let records = ["{}", MALFORMED].map(|value| redactor("k", Some(value)));
    let detail = BatchRedactor::new(records.into_iter()).detail_of(0, "ada@shop.example exists");
    assert_eq!(detail.as_str(), "***@***.*** exists");
}

#[test]
fn a_short_field_in_base64_is_masked_in_an_error() {
    let redactor = redactor("ab", Some(r#"{"email":"ab"}"#));
    assert_eq!(redactor.detail("no key YWI=").as_str(), "no key ***");
}
