//! Reads `[pipeline.NAME.dead-letter]`.

use std::time::Duration;

use crate::core::mask::Mask;
use crate::core::policy::DeadLetterPolicy;
use crate::topology::keys;
use crate::topology::name::header;
use crate::topology::reading::Reading;
use crate::topology::section::{Field, Section};
use crate::topology::source::any_pointer;
use crate::topology::topics::CENTURY;
use crate::topology::value::or;

/// Reads the table.
pub(crate) fn read(reading: &Reading<'_>, pipeline: &Section<'_>) -> DeadLetterPolicy {
    let (section, usual) =
        (pipeline.section(reading, "dead-letter", keys::DEAD_LETTER), DeadLetterPolicy::default());
    let text = |name| or(section.field(name), None, |field| field.string(reading).map(Some));
    DeadLetterPolicy {
        retention: or(section.field("retention"), usual.retention, |field| {
            field.duration(reading, &(Duration::from_secs(60)..=CENTURY))
        }),
        owner: text("owner"),
        runbook: text("runbook"),
        mask: or(section.field("mask"), usual.mask, |field| {
            field.items(reading).map(|items| mask(reading, &items))
        }),
        allow_edit: or(section.field("allow-edit"), usual.allow_edit, |field| {
            field.switch(reading, false, true)
        }),
        max_replays: or(section.field("max-replays"), usual.max_replays, |field| {
            field.number(reading, &(0..=1_000))
        }),
    }
}

/// What begins with `/` is a place in the value; anything else a header.
fn mask(reading: &Reading<'_>, items: &[Field<'_>]) -> Mask {
    let mut mask = Mask::default();
    for (item, told) in items.iter().filter_map(|item| Some((item, item.told(reading).ok()?))) {
        if told.text.starts_with('/') {
            mask.pointers.extend(any_pointer(reading, item, &told));
        } else {
            mask.headers.extend(header(reading, &told, None));
        }
    }
    mask
}
