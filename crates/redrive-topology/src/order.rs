//! Parses `pipeline.NAME.order`: the mode, the order key and the version guard.

use std::time::Duration;

use crate::code::Code;
use crate::field_source::{AVRO, HEADER, JSON, one_of, pointer, source};
use crate::key::{Key, Setting, key, table};
use crate::kind::{CENTURY, Durations, Numbers, OrWord, Parsed, SWITCH, Sizes, days};
use crate::model::Format;
use crate::name::{TOPIC, TopicRef};
use crate::order::expiry::ForgetAfter;

use crate::parser::{ParseResult, collect_all};
use crate::section::{Field, Section};
use crate::shape::{Shape, TableKeys};
use redrive_core::config::policy::{
    Contiguous, Equal, First, HeldBounds, Latest, OrderKey, OrderMode, OrderPolicy,
    TombstoneVersion, VersionSource, WhileRetrying,
};
use redrive_core::state::guard::Precision;

pub(crate) mod expiry;
mod holding;
mod precision;
pub(crate) mod strict;
mod word;

/// The keys that require a guard.
const GUARD_KEYS: [&str; 5] = [
    VERSION.name(),
    FORGET_AFTER.name(),
    EQUAL.name(),
    STALE_OUTPUT.name(),
    TOMBSTONE.name(),
];

/// The maximum number of version sources. The codec looks for all of them in one pass.
const MAX_VERSION_SOURCES: usize = 32;

/// The parsed `[pipeline.NAME.order]` table.
pub(crate) struct OrderSection {
    pub(crate) policy: OrderPolicy,
    /// The precision of versions that are timestamps.
    pub(crate) precision: Precision,
    /// The topic for stale records.
    pub(crate) stale_output: Option<TopicRef>,
    /// The key expiry time.
    pub(crate) forget: Option<ForgetAfter>,
    /// Whether keys expire with their dead letters.
    pub(crate) has_default_expiry: bool,
}

/// The values of `guard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guard {
    None,
    Latest,
    Contiguous,
    Strict,
}

impl OrderSection {
    /// `default` is what later records do if `order` says nothing about the mode.
    pub(crate) fn read(
        pipeline: &Section<'_>,
        values: ParseResult<Format>,
        default: WhileRetrying,
    ) -> Self {
        let section = word::section(pipeline);
        let key = ordering_key(&section, values);
        let guard = GUARD.try_read(&section);
        let version = VERSION
            .field(&section)
            .map(|field| versions(&field, values));
        let equal = EQUAL.read(&section);
        let tombstone = TOMBSTONE.read(&section);
        let stale_output = STALE_OUTPUT.read(&section);
        if version.is_none() && matches!(guard, Ok(Guard::Latest | Guard::Contiguous)) {
            report_missing_version(&section);
        }
        let version = version
            .and_then(ParseResult::ok)
            .unwrap_or(VersionSource::Fields(Vec::new()));
        let stale = stale_output.as_ref().map(|topic| topic.name.clone());
        let uses_offsets = version == VersionSource::Offset;
        if uses_offsets && let Ok(guard) = guard {
            check_offset_keys(&section, guard);
        }
        let (retrying, held) = match guard {
            Ok(Guard::Strict) => (WhileRetrying::Park, holding::read_bounds(&section)),
            Ok(guard) => holding::read(&section, guard, default),
            Err(_) => (WhileRetrying::default(), HeldBounds::default()),
        };
        let mode = match guard {
            Ok(Guard::Latest) => OrderMode::Latest(Latest {
                version,
                retrying,
                equal,
                tombstone: if uses_offsets {
                    TombstoneVersion::default()
                } else {
                    tombstone
                },
                stale_output: stale,
            }),
            Ok(Guard::Contiguous) => {
                check_contiguous_keys(&section, tombstone);
                let gap_timeout = GAP_TIMEOUT.read_required(&section, "\"10m\"");
                OrderMode::Contiguous(Contiguous {
                    version: version.fields().to_vec(),
                    gap_timeout: gap_timeout.unwrap_or_default(),
                    first: FIRST.read(&section),
                    stale_output: stale,
                })
            }
            Ok(Guard::Strict) => {
                strict::check_keys(&section, &key);
                OrderMode::Strict
            }
            Ok(Guard::None) => {
                check_unguarded_keys(&section, tombstone);
                match retrying {
                    WhileRetrying::Park => OrderMode::Key,
                    WhileRetrying::Overtake => OrderMode::None,
                }
            }
            // The guard is invalid, so further checks would report spurious problems.
            Err(_) => OrderMode::None,
        };
        let is_guarded = matches!(guard, Ok(Guard::Latest | Guard::Contiguous));
        let forget = ForgetAfter::read(&section);
        // Without a guard no record is stale and no key expires, but `defaults` may set both.
        let (stale_output, forget) = if is_guarded {
            (stale_output, forget)
        } else {
            (None, None)
        };
        let policy = OrderPolicy {
            key,
            mode,
            held,
            forget_after: forget.as_ref().map(|forget| forget.time),
        };
        Self {
            has_default_expiry: uses_offsets
                && is_guarded
                && FORGET_AFTER.field(&section).is_none(),
            precision: precision::read(&section, &policy),
            policy,
            stale_output,
            forget,
        }
    }
}

/// Parses `"offset"`, one version source or a list. The first source present in a record wins.
fn versions(field: &Field<'_>, values: ParseResult<Format>) -> ParseResult<VersionSource> {
    if field.is_word("offset") {
        return Ok(VersionSource::Offset);
    }
    if field.value.is_str() || field.is_reference() {
        let resolved = field.resolved()?;
        let message = format!("`{}` does not accept {resolved}", field.path);
        let hint = "write `\"offset\"`, `{ header = \"…\" }` or `{ json = \"/…\" }`";
        return Err(resolved.report(Code::UnknownWord, message, hint));
    }
    let version = |field: &Field<'_>| source(field, VERSION_SOURCE_TABLE, values, None);
    let items = field.one_or_more();
    if items.is_empty() {
        let message = format!("`{}` lists no version source", field.path);
        let hint = "write `version = { header = \"…\" }`";
        return Err(field.report(Code::GuardWithoutVersion, message, hint));
    }
    if items.len() > MAX_VERSION_SOURCES {
        let message = format!(
            "`{}` has {} sources, more than {MAX_VERSION_SOURCES}",
            field.path,
            items.len()
        );
        return Err(field.parser.report(Code::OutOfRange, &field.at, message));
    }
    collect_all(items.iter().map(version)).map(VersionSource::Fields)
}

/// Parses the order key. redrive cannot check that a key taken from the value stays on one
/// partition, so the user must declare `co-partitioned`.
fn ordering_key(section: &Section<'_>, values: ParseResult<Format>) -> OrderKey {
    let key = KEY.try_read_with(section, |field| key_source(field, values));
    let is_confirmed = CO_PARTITIONED.try_read(section);
    match (
        &key,
        is_confirmed,
        KEY.field(section),
        CO_PARTITIONED.field(section),
    ) {
        (Ok(OrderKey::Value(_)), Ok(false), Some(field), _) => {
            let message = format!(
                "`{}` is not the record key, and so may be on more than one partition",
                field.path
            );
            let hint = "if all records with the same order key are on one partition, set `co-partitioned = true`";
            field.report(Code::CoPartitioned, message, hint);
        }
        // An inherited `co-partitioned` only applies to pipelines that also inherit the key.
        (Ok(OrderKey::Record | OrderKey::Partition), Ok(true), _, Some(co_partitioned))
            if CO_PARTITIONED.own_field(section).is_some() || KEY.own_field(section).is_none() =>
        {
            let message = format!("`{}` is redundant with this order key", co_partitioned.path);
            let hint = "it requires `key = { json = \"/…\" }`: remove it";
            co_partitioned.report_key(Code::CoPartitioned, message, hint);
        }
        _ => {}
    }
    key.unwrap_or_default()
}

const KEY_WORDS: [(&str, &OrderKey); 2] = [
    ("record-key", &OrderKey::Record),
    ("partition", &OrderKey::Partition),
];

fn key_source(field: &Field<'_>, values: ParseResult<Format>) -> ParseResult<OrderKey> {
    if field.is_plain_table() {
        return pointer(&one_of(field, ORDER_KEY_TABLE)?, values).map(OrderKey::Value);
    }
    field.word(&KEY_WORDS).cloned()
}

/// Looks up a key that belongs to the guard. Keys from `defaults` are for the pipelines with other
/// guards, unless the guard comes from there too.
fn guard_field<'a>(order: &Section<'a>, name: &str) -> Option<Field<'a>> {
    match GUARD.own_field(order) {
        Some(_) => order.own_field(name),
        None => order.field(name),
    }
}

fn report_missing_version(section: &Section<'_>) {
    let at = GUARD
        .field(section)
        .map_or_else(|| section.key_at.clone(), |field| field.at);
    let message = format!("`{}` has a guard and no `version`", section.path);
    let hint = "set the source of a record's version: `version = \"offset\"` or `version = { header = \"…\" }`";
    section
        .parser
        .report_with_hint(Code::GuardWithoutVersion, &at, message, hint);
}

/// Reports keys that do not work with `version = "offset"`.
fn check_offset_keys(section: &Section<'_>, guard: Guard) {
    if let Some(field) = VERSION.field(section)
        && guard == Guard::Contiguous
    {
        let message = format!("`{}`: the offsets of a key are not consecutive", field.path);
        let hint = "to handle every record in order, write `order = \"strict\"`";
        field.report(Code::GuardWithoutVersion, message, hint);
    }
    for name in [EQUAL.name(), TOMBSTONE.name()] {
        if let Some(field) = section.own_field(name)
            && guard == Guard::Latest
        {
            let message = format!("`{}` has no effect with `version = \"offset\"`", field.path);
            let hint = "every record has its own offset: remove this key";
            field.report_key(Code::NoEffect, message, hint);
        }
    }
}

/// Reports keys that the `contiguous` guard ignores.
fn check_contiguous_keys(section: &Section<'_>, tombstone: TombstoneVersion) {
    if let Some(field) = EQUAL.own_field(section) {
        let message = format!("`{}` has no effect with the `contiguous` guard", field.path);
        let hint = "a version that was applied is a duplicate, whatever its value: remove this key";
        field.report_key(Code::EqualNeedsLatest, message, hint);
    }
    let next = TOMBSTONE.field(section);
    if let Some(field) = next
        && tombstone == TombstoneVersion::Next
    {
        report_next_needs_latest(&field);
    }
}

fn report_next_needs_latest(field: &Field<'_>) {
    let message = format!("`{}`: `next` needs the latest applied version", field.path);
    let hint = "only `guard = \"latest\"` supports that: add it, or remove this key";
    field.report(Code::NextNeedsLatest, message, hint);
}

/// Reports keys that have no effect without a guard.
fn check_unguarded_keys(section: &Section<'_>, tombstone: TombstoneVersion) {
    let lookup = |name| guard_field(section, name);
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
        field.report_key(Code::NeedsGuard, message, hint);
    }
    if let Some(field) = next_field {
        report_next_needs_latest(&field);
    }
}

pub(crate) const ORDER: Setting = key(
    "order",
    &Shape::AnyOf(&[Shape::Table(&ORDER_TABLE), Shape::Words(&word::WORDS)]),
    r#"The [order of each key's records](ordering.md#choosing-a-mode). Default: {default}; with `handler.consumer`, `"none"`."#,
)
.with_default("key");

table!(
    const ORDER_TABLE: TableKeys = TableKeys::new("order");

    const KEY: Setting = key(
        "key",
        &Shape::AnyOf(&[Shape::Words(&KEY_WORDS), Shape::Choice(&ORDER_KEY_TABLE)]),
        r#"The order key, which can come from a JSON pointer or an Avro path. Records with the same key are handled one at a time. A null or empty key is no key. `"partition"` treats a whole partition as one key. Default: {default}."#,
    )
    .with_default("record-key");

    const CO_PARTITIONED: Setting<bool> = key(
        "co-partitioned",
        &SWITCH,
        "Confirms that all records of an order key are in one source partition. Required if `key` comes from the value, because redrive cannot check it and does not order across partitions. Default: {default}.",
    )
    .with_default("false");

    const VERSION: Key = key(
        "version",
        &Shape::AnyOf(&[
            Shape::Words(&["offset"]),
            Shape::OneOrMore(&Shape::Choice(&VERSION_SOURCE_TABLE)),
        ]),
        "[`\"offset\"`](ordering.md#the-offset-as-the-version), or the header, JSON pointer or [Avro path](payloads.md#places) of the record's version. With a list of up to 32, the first location that the record has is used. Required with `\"latest\"` and `\"contiguous\"`.",
    );

    const VERSION_PRECISION: Setting<Precision> = key(
        "version-precision",
        &[
            ("milliseconds", Precision::Milliseconds),
            ("microseconds", Precision::Microseconds),
        ],
        r#"The precision of versions that are timestamps, with `guard = "latest"`. Read [how to change it](ordering.md#change-the-order) first. Default: {default}."#,
    )
    .with_default("milliseconds");

    const GUARD: Setting<Guard> = key(
        "guard",
        &[
            ("none", Guard::None),
            ("latest", Guard::Latest),
            ("contiguous", Guard::Contiguous),
            ("strict", Guard::Strict),
        ],
        r#"`"latest"` handles only versions newer than the applied one. `"contiguous"` handles only the next version, and holds later ones. [`"strict"`](ordering.md#strict-order) handles every record in source order, and stops a key at a dead letter. Default: {default}."#,
    )
    .with_default("none");

    const EQUAL: Setting<Equal> = key(
        "equal",
        &[
            ("conflict", Equal::Conflict),
            ("apply", Equal::Apply),
            ("drop", Equal::Drop),
        ],
        r#"Under `"latest"`, a record with the applied version but another value becomes a dead letter `version-conflict`, is handled, or is dropped. An identical value is always dropped. Default: {default}."#,
    )
    .with_default("conflict");

    const TOMBSTONE: Setting<TombstoneVersion> = key(
        "tombstone-without-version",
        &[
            ("dead-letter", TombstoneVersion::DeadLetter),
            ("next", TombstoneVersion::Next),
        ],
        r#"Under `"latest"`, a tombstone without a version becomes a dead letter `no-version`, or [takes the next version](ordering.md#tombstones-without-a-version). Default: {default}."#,
    )
    .with_default("dead-letter");

    const STALE_OUTPUT: Key<TopicRef> = key(
        "stale-output",
        &TOPIC,
        "The topic for the records that are dropped as older than the applied or attempted version, but not duplicates. They have `redrive-version` and the [headers](#headers) of a dead letter, except class, reason and case.",
    );

    const GAP_TIMEOUT: Key<Duration> = key(
        "gap-timeout",
        &Durations(Duration::from_millis(1)..=days(366)),
        r#"How long a held version waits for earlier ones before it becomes a dead letter `version-gap`: {min} to {max}. Only time in which the task is processing counts. Required with `"contiguous"`."#,
    );

    const FIRST: Setting<First> = key(
        "first",
        &Parsed(Shape::AnyOf(&[Shape::Words(&["any"]), Shape::Integer]), holding::first),
        r#"The first version of a key under `"contiguous"`. `"any"` takes the first that arrives. An earlier version becomes a dead letter `version-before-first`. Default: {default}."#,
    )
    .with_default("any");

    const WHILE_RETRYING: Key<WhileRetrying> = key(
        "while-retrying",
        &[
            ("overtake", WhileRetrying::Overtake),
            ("park", WhileRetrying::Park),
        ],
        r#"While a record waits in a tier, later records of its key are handled (`"overtake"`) or held in arrival order (`"park"`). `"park"` cannot be combined with `"contiguous"`. Default: `"park"`; if `guard` is set, `"overtake"`."#,
    );

    const ON_EXHAUSTED: Setting = key(
        "on-exhausted",
        &Parsed(Shape::Words(&["continue"]), holding::on_exhausted),
        r#"When a record becomes a dead letter, the records held behind it are handled. To stop the key instead, use `"strict"`. Default: {default}."#,
    )
    .with_default("continue");

    /// A larger backlog for one key is no longer an ordering problem.
    pub(crate) const HELD_PER_KEY: Setting<usize> = key(
        "held-per-key",
        &Numbers(1..=1_000_000),
        "The maximum number of held records per key: {min} to {max}. See [limits on held records](#limits-on-held-records). Default: {default}.",
    )
    .with_default("10000");

    /// A limit below the minimum would pause a task after only a few records.
    pub(crate) const HELD_BYTES: Setting<u64> = key(
        "held-bytes",
        &Sizes(1 << 20..=1 << 40),
        "The memory for held records per worker, shared equally by its tasks: {min} to {max}. Other held records are read back from the state topic on release. Default: {default}.",
    )
    .with_default("64MiB");

    const FORGET_AFTER: Setting<Option<Duration>> = key(
        "forget-after",
        &OrWord(Durations(Duration::from_secs(1)..=CENTURY), "never"),
        "A guard [forgets a key](../operations/commands.md#forgetting-keys) this long after its last applied or attempted version, unless the key has an open case. Must exceed `retry.deadline` plus `dead-letter.retention`. Default: {default}; with offsets, `retry.deadline` plus `dead-letter.retention` plus 7 days.",
    )
    .with_default("never");
);

const ORDER_KEY_TABLE: TableKeys = TableKeys {
    id: "order-key",
    keys: &[JSON.entry, AVRO.entry],
};

const VERSION_SOURCE_TABLE: TableKeys = TableKeys {
    id: "version-source",
    keys: &[HEADER.entry, JSON.entry, AVRO.entry],
};
