//! Reports the settings that `order = "strict"` ignores or contradicts.

use super::{
    FIRST, GAP_TIMEOUT, GUARD_KEYS, HELD_PER_KEY, KEY, ON_EXHAUSTED, WHILE_RETRYING, guard_field,
};
use crate::code::Code;
use crate::retry::EXPIRES_AFTER;
use crate::section::{Field, Section};
use redrive_core::config::policy::{OrderKey, WhileRetrying};

/// Checks the `order` table.
pub(crate) fn check_keys(order: &Section<'_>, key: &OrderKey) {
    let lookup = |name| guard_field(order, name);
    let version_keys = GUARD_KEYS
        .into_iter()
        .chain([GAP_TIMEOUT.name(), FIRST.name()]);
    let unused = version_keys
        .map(|name| (name, "it orders by source offset, without versions"))
        .chain([(
            HELD_PER_KEY.name(),
            "it holds any number of records of a key",
        )]);
    for (field, why) in unused.filter_map(|(name, why)| Some((lookup(name)?, why))) {
        let message = format!("`{}` has no effect with the `strict` guard", field.path);
        let hint = format!("{why}: remove this key");
        field.report_key(Code::NoEffect, message, hint);
    }
    if let Some(field) = lookup(WHILE_RETRYING.name())
        && WHILE_RETRYING.read(order) == Some(WhileRetrying::Overtake)
    {
        report(
            &field,
            "later records always wait for a retry: remove this key",
        );
    }
    if let Some(field) = lookup(ON_EXHAUSTED.name()) {
        let hint =
            "later records wait until the dead letter is replayed or closed: remove this key";
        report(&field, hint);
    }
    if let Some(field) = KEY.field(order)
        && matches!(key, OrderKey::Value(_))
    {
        let hint = "a value that cannot be decoded has no key to stop: order by `\"record-key\"` or `\"partition\"`";
        report(&field, hint);
    }
}

pub(crate) fn check_pipeline(pipeline: &Section<'_>) {
    if let Some(field) = EXPIRES_AFTER.unless_off(pipeline) {
        let hint = "the records behind a stopped key would expire one by one: write `expires-after = \"off\"`";
        report(&field, hint);
    }
}

fn report(field: &Field<'_>, hint: &str) {
    let message = format!(
        "`{}` cannot be combined with the `strict` guard",
        field.path
    );
    field.report_key(Code::StrictConflict, message, hint);
}
