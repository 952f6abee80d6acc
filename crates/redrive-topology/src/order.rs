//! Parses `[pipeline.NAME.order]`: the order key and the version guard.

use toml::de::DeValue;

use crate::code::Code;
use crate::field_source::source;
use crate::field_source::{AVRO_KEY, HEADER_KEY, JSON_KEY};
use crate::field_source::{one_of, pointer};
use crate::model::Format;
use crate::name::topic;
use crate::order::expiry::ForgetAfter;
use crate::order::holding::ContiguousSettings;
use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::setting::{SwitchKey, WordKey, switch, word};
use crate::shape::{Shape, TableKeys, key};
use crate::topics::TopicRef;
use crate::value::or;
use redrive_core::config::policy::{
    Contiguous, Equal, Guard, HeldBounds, Latest, OnExhausted, OrderKey, OrderPolicy,
    TombstoneVersion, VersionSource, WhileRetrying,
};

pub(crate) mod expiry;
pub(crate) mod holding;
pub(crate) mod precision;
pub(crate) mod strict;

/// The keys that require a guard.
pub(crate) const GUARD_KEYS: [&str; 5] = [
    "version",
    expiry::FORGET_AFTER.name(),
    EQUAL.name(),
    "stale-output",
    TOMBSTONE.name(),
];

/// The maximum number of version sources. The codec looks for all of them in one pass.
const MAX_VERSION_SOURCES: usize = 32;

/// The parsed `[pipeline.NAME.order]` table.
pub(crate) struct OrderSection {
    pub(crate) policy: OrderPolicy,
    /// The topic for stale records.
    pub(crate) stale_output: Option<TopicRef>,
    /// The key expiry time.
    pub(crate) forget: Option<ForgetAfter>,
    /// Whether keys expire with their dead letters.
    pub(crate) has_default_expiry: bool,
}

/// The values of `guard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    None,
    Latest,
    Contiguous,
    Strict,
}

impl OrderSection {
    pub(crate) fn read(
        parser: &Parser<'_>,
        pipeline: &Section<'_>,
        values: ParseResult<Format>,
    ) -> Self {
        let section = pipeline.section(parser, "order", ORDER);
        let key = ordering_key(parser, &section, values);
        let mode = GUARD.try_read(parser, &section);
        let version = section
            .field("version")
            .map(|field| versions(parser, &field, values));
        let equal = EQUAL.read(parser, &section);
        let tombstone = TOMBSTONE.read(parser, &section);
        let stale_output = or(section.field("stale-output"), None, |field| {
            let resolved = field.resolved(parser)?;
            topic(parser, &resolved).map(|name| {
                Some(TopicRef {
                    name,
                    at: resolved.at,
                })
            })
        });
        if version.is_none() && matches!(mode, Ok(Mode::Latest | Mode::Contiguous)) {
            report_missing_version(parser, &section);
        }
        let version = version
            .and_then(ParseResult::ok)
            .unwrap_or(VersionSource::Fields(Vec::new()));
        let stale = stale_output.as_ref().map(|topic| topic.name.clone());
        let uses_offsets = version == VersionSource::Offset;
        if uses_offsets && let Ok(mode) = mode {
            check_offset_keys(parser, &section, mode);
        }
        let guard = match mode {
            Ok(Mode::Latest) => Guard::Latest(Latest {
                version,
                equal,
                tombstone: if uses_offsets {
                    TombstoneVersion::default()
                } else {
                    tombstone
                },
                stale_output: stale,
            }),
            Ok(Mode::Contiguous) => {
                check_contiguous_keys(parser, &section, tombstone);
                let ContiguousSettings { gap_timeout, first } =
                    ContiguousSettings::read(parser, &section);
                Guard::Contiguous(Contiguous {
                    version: version.fields().to_vec(),
                    gap_timeout,
                    first,
                    stale_output: stale,
                })
            }
            Ok(Mode::Strict) => {
                strict::check_keys(parser, &section, &key);
                Guard::None
            }
            Ok(Mode::None) => {
                check_unguarded_keys(parser, &section, tombstone);
                Guard::None
            }
            // The mode is invalid, so further checks would report spurious problems.
            Err(_) => Guard::None,
        };
        // Without a guard no record is stale, but `defaults` may still name a topic.
        let stale_output = if guard == Guard::None {
            None
        } else {
            stale_output
        };
        let (retrying, held) = match mode {
            Ok(Mode::Strict) => (
                WhileRetrying::Park(OnExhausted::Continue),
                holding::read_bounds(parser, &section),
            ),
            Ok(Mode::None | Mode::Latest | Mode::Contiguous) => {
                holding::read(parser, &section, &guard)
            }
            Err(_) => (WhileRetrying::default(), HeldBounds::default()),
        };
        let forget = ForgetAfter::read(parser, &section);
        let forget = if guard == Guard::None { None } else { forget };
        let forget_after = forget.as_ref().map(|forget| forget.time);
        Self {
            has_default_expiry: uses_offsets
                && guard != Guard::None
                && section.field(expiry::FORGET_AFTER.name()).is_none(),
            policy: OrderPolicy {
                key,
                guard,
                retrying,
                held,
                forget_after,
                is_strict: mode == Ok(Mode::Strict),
            },
            stale_output,
            forget,
        }
    }
}

/// Parses `"offset"`, one version source or a list. The first source present in a record wins.
fn versions(
    parser: &Parser<'_>,
    field: &Field<'_>,
    values: ParseResult<Format>,
) -> ParseResult<VersionSource> {
    if field.is_word("offset") {
        return Ok(VersionSource::Offset);
    }
    if field.value.is_str() || field.is_reference() {
        let resolved = field.resolved(parser)?;
        let message = format!("`{}` does not accept {resolved}", field.path);
        let hint = "write `\"offset\"`, `{ header = \"…\" }` or `{ json = \"/…\" }`";
        return Err(parser.report_with_hint(Code::UnknownWord, &resolved.at, message, hint));
    }
    let version = |field: &Field<'_>| source(parser, field, VERSION_SOURCE, values, None);
    let DeValue::Array(_) = field.value else {
        return version(field).map(|source| VersionSource::Fields(vec![source]));
    };
    let items = field.items(parser)?;
    if items.is_empty() {
        let message = format!("`{}` lists no version source", field.path);
        let hint = "write `version = { header = \"…\" }`";
        return Err(parser.report_with_hint(Code::GuardWithoutVersion, &field.at, message, hint));
    }
    if items.len() > MAX_VERSION_SOURCES {
        let message = format!(
            "`{}` has {} sources, more than {MAX_VERSION_SOURCES}",
            field.path,
            items.len()
        );
        return Err(parser.report(Code::OutOfRange, &field.at, message));
    }
    let read: Vec<_> = items.iter().map(version).collect();
    let sources: ParseResult<_> = read.into_iter().collect();
    sources.map(VersionSource::Fields)
}

/// Parses the order key. redrive cannot check that a key taken from the value stays on one
/// partition, so the user must declare `co-partitioned`.
fn ordering_key(
    parser: &Parser<'_>,
    section: &Section<'_>,
    values: ParseResult<Format>,
) -> OrderKey {
    let field = section.field("key");
    let co_partitioned = section
        .field(CO_PARTITIONED.name())
        .map(|field| (CO_PARTITIONED.parse(parser, &field), field));
    let is_confirmed = co_partitioned
        .as_ref()
        .map_or(Ok(CO_PARTITIONED.default()), |(flag, _)| *flag);
    let key = field.as_ref().map_or(Ok(OrderKey::Record), |field| {
        if field.value.is_table() && !field.is_reference() {
            let place = one_of(parser, field, ORDER_KEY)?;
            return pointer(parser, &place, values).map(OrderKey::Value);
        }
        let words = [
            ("record-key", &OrderKey::Record),
            ("partition", &OrderKey::Partition),
        ];
        field.word(parser, &words).cloned()
    });
    match (&key, field, co_partitioned) {
        (Ok(OrderKey::Value(_)), Some(field), _) if is_confirmed == Ok(false) => {
            let message = format!(
                "`{}` is not the record key, and so may be on more than one partition",
                field.path
            );
            let hint = "if all records with the same order key are on one partition, set `co-partitioned = true`";
            parser.report_with_hint(Code::CoPartitioned, &field.at, message, hint);
        }
        // An inherited `co-partitioned` only applies to pipelines that also inherit the key.
        (Ok(OrderKey::Record | OrderKey::Partition), _, Some((Ok(true), co_partitioned)))
            if section.own_field(CO_PARTITIONED.name()).is_some()
                || section.own_field("key").is_none() =>
        {
            let message = format!("`{}` is redundant with this order key", co_partitioned.path);
            let hint = "it requires `key = { json = \"/…\" }`: remove it";
            parser.report_with_hint(Code::CoPartitioned, &co_partitioned.key_at, message, hint);
        }
        (Ok(_) | Err(_), _, _) => {}
    }
    key.unwrap_or_default()
}

fn report_missing_version(parser: &Parser<'_>, section: &Section<'_>) {
    let at = section
        .field(GUARD.name())
        .map_or_else(|| section.key_at.clone(), |field| field.at);
    let message = format!("`{}` has a guard and no `version`", section.path);
    let hint = "set the source of a record's version: `version = \"offset\"` or `version = { header = \"…\" }`";
    parser.report_with_hint(Code::GuardWithoutVersion, &at, message, hint);
}

/// Reports keys that do not work with `version = "offset"`.
fn check_offset_keys(parser: &Parser<'_>, section: &Section<'_>, mode: Mode) {
    if let Some(field) = section.field("version")
        && mode == Mode::Contiguous
    {
        let message = format!("`{}`: the offsets of a key are not consecutive", field.path);
        let hint = "to handle every record in order, set `guard = \"strict\"` and remove `version`";
        parser.report_with_hint(Code::GuardWithoutVersion, &field.at, message, hint);
    }
    for name in [EQUAL.name(), TOMBSTONE.name()] {
        if let Some(field) = section.own_field(name)
            && mode == Mode::Latest
        {
            let message = format!("`{}` has no effect with `version = \"offset\"`", field.path);
            let hint = "every record has its own offset: remove this key";
            parser.report_with_hint(Code::NoEffect, &field.key_at, message, hint);
        }
    }
}

/// Reports keys that the `contiguous` guard ignores.
fn check_contiguous_keys(parser: &Parser<'_>, section: &Section<'_>, tombstone: TombstoneVersion) {
    if let Some(field) = section.own_field(EQUAL.name()) {
        let message = format!("`{}` has no effect with the `contiguous` guard", field.path);
        let hint = "a version that was applied is a duplicate, whatever its value: remove this key";
        parser.report_with_hint(Code::EqualNeedsLatest, &field.key_at, message, hint);
    }
    let next = section.field(TOMBSTONE.name());
    if let Some(field) = next
        && tombstone == TombstoneVersion::Next
    {
        report_next_needs_latest(parser, &field);
    }
}

fn report_next_needs_latest(parser: &Parser<'_>, field: &Field<'_>) {
    let message = format!("`{}`: `next` needs the latest applied version", field.path);
    let hint = "only `guard = \"latest\"` supports that: add it, or remove this key";
    parser.report_with_hint(Code::NextNeedsLatest, &field.at, message, hint);
}

/// Reports keys that have no effect without a guard. Inherited keys are allowed if the pipeline
/// sets `guard = "none"` itself.
fn check_unguarded_keys(parser: &Parser<'_>, section: &Section<'_>, tombstone: TombstoneVersion) {
    let off = section.own_field(GUARD.name()).is_some();
    let lookup = |name: &str| {
        if off {
            section.own_field(name)
        } else {
            section.field(name)
        }
    };
    // Without a guard, `next` gets its own diagnostic.
    let next_field = match lookup(TOMBSTONE.name()) {
        Some(field) if tombstone == TombstoneVersion::Next => Some(field),
        Some(_) | None => None,
    };
    let ineffective = GUARD_KEYS
        .into_iter()
        .filter(|name| next_field.is_none() || *name != TOMBSTONE.name());
    for field in ineffective.filter_map(lookup) {
        let message = format!("`{}` has no effect without a guard", field.path);
        let hint = "add `guard = \"latest\"`, or remove this key";
        parser.report_with_hint(Code::NeedsGuard, &field.key_at, message, hint);
    }
    if let Some(field) = next_field {
        report_next_needs_latest(parser, &field);
    }
}

const CO_PARTITIONED: SwitchKey = switch(
    "co-partitioned",
    "Confirms that all records of an order key are in one source partition. Required if `key` comes from the value, because redrive cannot check it and does not order across partitions. Default: {default}.",
)
.with_default(false);

const GUARD: WordKey<Mode> = word(
    "guard",
    &[
        ("none", Mode::None),
        ("latest", Mode::Latest),
        ("contiguous", Mode::Contiguous),
        ("strict", Mode::Strict),
    ],
    r#"`"latest"` handles only versions newer than the applied one. `"contiguous"` handles only the next version, and holds later ones. [`"strict"`](ordering.md#strict-order) handles every record in source order, and stops a key at a dead letter. Default: {default}."#,
)
.with_default(Mode::None);

const EQUAL: WordKey<Equal> = word(
    "equal",
    &[
        ("conflict", Equal::Conflict),
        ("apply", Equal::Apply),
        ("drop", Equal::Drop),
    ],
    r#"Under `"latest"`, a record with the applied version but another value becomes a dead letter `version-conflict`, is handled, or is dropped. An identical value is always dropped. Default: {default}."#,
)
.with_default(Equal::Conflict);

const TOMBSTONE: WordKey<TombstoneVersion> = word(
    "tombstone-without-version",
    &[
        ("dead-letter", TombstoneVersion::DeadLetter),
        ("next", TombstoneVersion::Next),
    ],
    r#"Under `"latest"`, a tombstone without a version becomes a dead letter `no-version`, or [takes the next version](ordering.md#tombstones-without-a-version). Default: {default}."#,
)
.with_default(TombstoneVersion::DeadLetter);

pub(crate) const ORDER: TableKeys = TableKeys {
    id: "order",
    keys: &[
        key(
            "key",
            Shape::AnyOf(&[
                Shape::Words(&["record-key", "partition"]),
                Shape::Choice(&ORDER_KEY),
            ]),
            r#"The order key, which can come from a JSON pointer or an Avro path. Records with the same key are handled one at a time. `"partition"` treats a whole partition as one key. Default: `"record-key"`."#,
        ),
        CO_PARTITIONED.key(),
        key(
            "version",
            Shape::AnyOf(&[
                Shape::Words(&["offset"]),
                Shape::OneOrMore(&Shape::Choice(&VERSION_SOURCE)),
            ]),
            "[`\"offset\"`](ordering.md#the-offset-as-the-version), or the header, JSON pointer or [Avro path](payloads.md#places) of the record's version. With a list of up to 32, the first location that the record has is used. Required with `\"latest\"` and `\"contiguous\"`.",
        ),
        precision::VERSION_PRECISION.key(),
        GUARD.key(),
        EQUAL.key(),
        TOMBSTONE.key(),
        key(
            "stale-output",
            Shape::Text,
            "The topic for the records that are dropped as older than the applied or attempted version, but not duplicates. They have `redrive-version` and the [headers](#headers) of a dead letter, except class, reason and case.",
        ),
        holding::GAP_TIMEOUT.key(),
        key(
            "first",
            Shape::AnyOf(&[Shape::Words(&["any"]), Shape::Integer]),
            r#"The first version of a key under `"contiguous"`. `"any"` takes the first that arrives. Default: `"any"`."#,
        ),
        holding::WHILE_RETRYING.key(),
        holding::ON_EXHAUSTED.key(),
        holding::HELD_PER_KEY.key(),
        holding::HELD_BYTES.key(),
        expiry::FORGET_AFTER.key(),
    ],
};

const ORDER_KEY: TableKeys = TableKeys {
    id: "order-key",
    keys: &[JSON_KEY, AVRO_KEY],
};

const VERSION_SOURCE: TableKeys = TableKeys {
    id: "version-source",
    keys: &[HEADER_KEY, JSON_KEY, AVRO_KEY],
};
