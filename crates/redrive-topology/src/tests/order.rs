//! The mode that `order` selects, as a word or as a table, and with `defaults`.

use crate::model::Topology;
use redrive_core::config::policy::{OrderKey, OrderMode, OrderPolicy};

use super::Given;

fn order(defaults: &str, keys: &str) -> Result<OrderPolicy, String> {
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = ['localhost:9092']\n[defaults]\n{defaults}\n[pipeline.p]\nsource = 'in'\n\
         start = 'earliest'\nhandler.passthrough = {{}}\nretry.tiers = ['5s']\n{keys}"
    );
    match Topology::compile(&text, "t.toml", &Given) {
        Ok(mut topology) => Ok(topology.pipelines.remove(0).policy.order),
        Err(problems) => Err(problems.to_string()),
    }
}

const WORDS: [(&str, &str); 4] = [
    ("order = 'key'", "order.while-retrying = 'park'"),
    ("order = 'strict'", "order.guard = 'strict'"),
    (
        "order = 'latest'",
        "order = { guard = 'latest', version = 'offset' }",
    ),
    ("order = 'none'", "order.guard = 'none'"),
];

#[test]
fn a_word_is_short_for_its_table() {
    for (word, table) in WORDS {
        let expected = Ok(order("", table).unwrap());
        assert_eq!(order("", word), expected);
        assert_eq!(order(word, ""), expected);
    }
}

#[test]
fn keys_are_ordered_unless_the_file_says_otherwise() {
    for (keys, mode) in [
        ("", OrderMode::Key),
        ("order = {}", OrderMode::Key),
        ("order.key = 'partition'", OrderMode::Key),
        ("order.held-per-key = 5", OrderMode::Key),
        (
            "order = { while-retrying = 'park', on-exhausted = 'continue' }",
            OrderMode::Key,
        ),
        (
            "order = { guard = 'none', while-retrying = 'park' }",
            OrderMode::Key,
        ),
        ("order.guard = 'none'", OrderMode::None),
        ("order.while-retrying = 'overtake'", OrderMode::None),
        (
            "order = { env = 'UNSET', default = 'None' }",
            OrderMode::None,
        ),
    ] {
        assert_eq!(order("", keys).unwrap().mode, mode, "{keys}");
    }
}

#[test]
fn the_word_of_a_pipeline_means_the_same_whatever_the_defaults() {
    let tables = [
        "order = { guard = 'latest', version.header = 'rev', while-retrying = 'park' }",
        "order = { guard = 'contiguous', version.header = 'rev', gap-timeout = '1m' }",
        "order.while-retrying = 'overtake'",
    ];
    let words = WORDS.map(|(word, _)| word);
    for defaults in words.into_iter().chain(tables) {
        for word in words {
            let expected = Ok(order("", word).unwrap());
            assert_eq!(order(defaults, word), expected, "{defaults}");
        }
    }
}

#[test]
fn a_word_inherits_the_keys_that_do_not_decide_the_mode() {
    let strict = order("order.key = 'partition'", "order = 'strict'").unwrap();
    assert_eq!(
        (strict.key, strict.mode),
        (OrderKey::Partition, OrderMode::Strict)
    );
}

#[test]
fn a_table_is_merged_into_the_word_of_the_defaults() {
    let by_header = "order = { guard = 'latest', version.header = 'rev' }";
    let parked = "order = { guard = 'latest', version = 'offset', while-retrying = 'park' }";
    for (defaults, keys, alone) in [
        ("order = 'key'", by_header, by_header),
        ("order = 'key'", "order.guard = 'none'", "order = 'none'"),
        (
            "order = 'none'",
            "order.while-retrying = 'park'",
            "order = 'key'",
        ),
        (
            "order = 'none'",
            "order.key = 'record-key'",
            "order = 'none'",
        ),
        (
            "order = 'latest'",
            "order.version.header = 'rev'",
            by_header,
        ),
        ("order = 'latest'", "order.while-retrying = 'park'", parked),
        (
            "order = 'latest'",
            "order.guard = 'strict'",
            "order = 'strict'",
        ),
    ] {
        let expected = Ok(order("", alone).unwrap());
        assert_eq!(order(defaults, keys), expected, "{defaults}; {keys}");
    }
}

#[test]
fn a_wrong_word_is_refused_with_the_right_form() {
    for (keys, hint) in [
        ("order = 'stict'", "did you mean `strict`?"),
        ("order = 'off'", "one of `key`, `strict`, `latest`, `none`"),
        ("order = 'contiguous'", "{ guard = \"contiguous\""),
        ("order = 'partition'", "{ key = \"partition\" }"),
        ("order = { env = 'SLOW' }", "environment variable `SLOW`"),
        ("order.on-exhausted = 'follow'", "`order = \"strict\"`"),
    ] {
        for problems in [order("", keys), order(keys, "")].map(Result::unwrap_err) {
            assert!(problems.contains(hint), "{problems}");
        }
    }
}
