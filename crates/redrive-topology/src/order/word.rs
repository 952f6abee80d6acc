//! Parses `order = "WORD"`, which is short for some keys of the table.

use std::borrow::Cow;

use toml::de::DeValue;

use super::{GUARD, ORDER, ORDER_TABLE, VERSION, WHILE_RETRYING};
use crate::code::Code;
use crate::parser::ParseResult;
use crate::section::{Field, Implied, Level, Section};

#[derive(Clone, Copy)]
pub(super) enum Word {
    Key,
    Strict,
    Latest,
    None,
}

pub(super) const WORDS: [(&str, Word); 4] = [
    ("key", Word::Key),
    ("strict", Word::Strict),
    ("latest", Word::Latest),
    ("none", Word::None),
];

/// Words that are right only inside the table, each with its hint.
const NEED_TABLE: [(&str, &str); 3] = [
    (
        "contiguous",
        r#"it needs the table: write `order = { guard = "contiguous", version = { header = "…" }, gap-timeout = "10m" }`"#,
    ),
    (
        "partition",
        r#"to order whole partitions, write `order = { key = "partition" }`"#,
    ),
    ("park", r#"write `order = "key"`, which is the default"#),
];

/// Returns the pipeline's `order` table, with its words expanded, and reports its unknown keys.
pub(super) fn section<'a>(pipeline: &Section<'a>) -> Section<'a> {
    let section = pipeline.open_abbreviated(ORDER.name(), |field, level| {
        parse(field).map(|word| keys_of(word, level))
    });
    section.check(ORDER_TABLE);
    section
}

fn parse(field: &Field<'_>) -> ParseResult<Word> {
    let resolved = field.resolved_as(r#"`"key"`, `"strict"`, `"latest"`, `"none"` or a table"#)?;
    if let Some((_, hint)) = NEED_TABLE.iter().find(|(word, _)| field.is_word(word)) {
        let message = format!("`{}` does not accept {resolved}", field.path);
        return Err(field.report(Code::UnknownWord, message, *hint));
    }
    field.word(&WORDS)
}

/// A pipeline's word has every key that decides the mode, so that `defaults` cannot change its meaning.
/// A word in `defaults` has as few as possible, so that a pipeline's guard keeps its own defaults.
fn keys_of(word: Word, level: Level) -> Implied {
    type Pair = (&'static str, DeValue<'static>);
    const fn pair(name: &'static str, value: &'static str) -> Pair {
        (name, DeValue::String(Cow::Borrowed(value)))
    }
    const NO_GUARD: Pair = pair(GUARD.name(), "none");
    const LATEST_GUARD: Pair = pair(GUARD.name(), "latest");
    const OFFSET: Pair = pair(VERSION.name(), "offset");
    const OVERTAKE: Pair = pair(WHILE_RETRYING.name(), "overtake");
    static KEY: [Pair; 2] = [NO_GUARD, pair(WHILE_RETRYING.name(), "park")];
    static STRICT: [Pair; 1] = [pair(GUARD.name(), "strict")];
    static LATEST: [Pair; 3] = [LATEST_GUARD, OFFSET, OVERTAKE];
    static INHERITED_LATEST: [Pair; 2] = [LATEST_GUARD, OFFSET];
    static NONE: [Pair; 2] = [NO_GUARD, OVERTAKE];
    static INHERITED_NONE: [Pair; 1] = [NO_GUARD];
    match (word, level) {
        (Word::Key, Level::Pipeline) => &KEY,
        (Word::Key, Level::Defaults) => &[],
        (Word::Strict, _) => &STRICT,
        (Word::Latest, Level::Pipeline) => &LATEST,
        (Word::Latest, Level::Defaults) => &INHERITED_LATEST,
        (Word::None, Level::Pipeline) => &NONE,
        (Word::None, Level::Defaults) => &INHERITED_NONE,
    }
}
