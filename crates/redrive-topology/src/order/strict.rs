//! Reports the settings that `order.guard = "strict"` ignores or contradicts.

use redrive_core::config::policy::OrderKey;

use crate::code::Code;
use crate::order::GUARD_KEYS;
use crate::order::holding::{GAP_TIMEOUT, HELD_PER_KEY, ON_EXHAUSTED, WHILE_RETRYING};
use crate::parser::Parser;
use crate::pipeline::EXPIRES_AFTER;
use crate::section::{Field, Section};

/// Checks the `order` table. Keys from `defaults` are for the pipelines with other guards, unless the
/// guard comes from there too.
pub(crate) fn check_keys(parser: &Parser<'_>, order: &Section<'_>, key: &OrderKey) {
    let has_own_guard = order.own_field("guard").is_some();
    let lookup = |name: &str| {
        if has_own_guard {
            order.own_field(name)
        } else {
            order.field(name)
        }
    };
    let version_keys = GUARD_KEYS.into_iter().chain([GAP_TIMEOUT.name(), "first"]);
    let unused = version_keys
        .map(|name| (name, "it orders by source offset, without versions"))
        .chain([(
            HELD_PER_KEY.name(),
            "it holds any number of records of a key",
        )]);
    for (field, why) in unused.filter_map(|(name, why)| Some((lookup(name)?, why))) {
        let message = format!("`{}` has no effect with the `strict` guard", field.path);
        let hint = format!("{why}: remove this key");
        parser.report_with_hint(Code::NoEffect, &field.key_at, message, hint);
    }
    if let Some(field) = lookup(WHILE_RETRYING.name())
        && !WHILE_RETRYING.read(parser, order)
    {
        report(
            parser,
            &field,
            "later records always wait for a retry: remove this key",
        );
    }
    if let Some(field) = lookup(ON_EXHAUSTED.name()) {
        let hint =
            "later records wait until the dead letter is replayed or closed: remove this key";
        report(parser, &field, hint);
    }
    if let Some(field) = order.field("key")
        && matches!(key, OrderKey::Value(_))
    {
        let hint = "a value that cannot be decoded has no key to stop: order by `\"record-key\"` or `\"partition\"`";
        report(parser, &field, hint);
    }
}

pub(crate) fn check_pipeline(parser: &Parser<'_>, pipeline: &Section<'_>) {
    if let Some(field) = pipeline.unless_off(EXPIRES_AFTER.name()) {
        let hint = "the records behind a stopped key would expire one by one: write `expires-after = \"off\"`";
        report(parser, &field, hint);
    }
}

fn report(parser: &Parser<'_>, field: &Field<'_>, hint: &str) {
    let message = format!(
        "`{}` cannot be combined with the `strict` guard",
        field.path
    );
    parser.report_with_hint(Code::StrictConflict, &field.key_at, message, hint);
}
