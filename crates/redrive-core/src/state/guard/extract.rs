//! Extracts a record's order key and version, and explains why one is missing.

use std::sync::Arc;

use crate::config::policy::{OrderKey, OrderMode, Policy, Source, TombstoneVersion};
use crate::ingest;
use crate::record::Header;
use crate::record::class::Reason;
use crate::record::decoded::{Decoded, Found};
use crate::record::envelope::Envelope;
use crate::state::guard::{Precision, Version};
use crate::time::timestamp;

/// An invalid version is truncated to this many characters for display.
const LONGEST_SHOWN: usize = 40;

/// The detail of a dead letter whose order key is empty.
pub(crate) const EMPTY_KEY: &str = "ordering needs a key, but the key is empty";

/// A version field before it is parsed.
enum RawVersion<'a> {
    InHeader(&'a Header),
    InValue(&'a Found),
}

/// Sets the order key and the version of an envelope.
///
/// # Errors
///
/// Returns the reason and the detail of a dead letter if the record lacks what its guard needs.
pub fn read_order(
    envelope: &mut Arc<Envelope>,
    decoded: Option<&Decoded>,
    policy: &Policy,
) -> Result<(), (Reason, String)> {
    if let Some(key) = decoded.and_then(|decoded| decoded.order_key.as_ref()?.name()) {
        Arc::make_mut(envelope).order_key = Some(key.clone());
    }
    if !ingest::is_joined(envelope, policy) {
        ingest::join_key(Arc::make_mut(envelope), policy);
    }
    let order = &policy.order;
    if !order.needs_key() {
        return Ok(());
    }
    if order.key_of(envelope).is_none() {
        return Err((Reason::NoKey, no_key(&order.key, envelope, decoded)));
    }
    let (sources, tombstone_is_next) = match &order.mode {
        OrderMode::None | OrderMode::Key | OrderMode::Strict => return Ok(()),
        OrderMode::Latest(_) if order.uses_offsets() => return Ok(()),
        OrderMode::Latest(rules) => (
            rules.version.fields(),
            rules.tombstone == TombstoneVersion::Next,
        ),
        OrderMode::Contiguous(rules) => (rules.version.as_slice(), false),
    };
    // A retry keeps the version that it was given before.
    let precision = policy.version_precision;
    Arc::make_mut(envelope).version = precision.reread(envelope.version, || {
        version_of(precision, sources, envelope, decoded)
    });
    let takes_next_version = envelope.value.is_none() && tombstone_is_next;
    if envelope.version.is_none() && !takes_next_version {
        return Err((Reason::NoVersion, no_version(sources, envelope, decoded)));
    }
    Ok(())
}

/// Returns a record's version. The first source that is present and not null decides, even if it is
/// invalid.
pub fn version_of(
    precision: Precision,
    sources: &[Source],
    envelope: &Envelope,
    decoded: Option<&Decoded>,
) -> Option<Version> {
    match find_version(sources, envelope, decoded)? {
        (_, RawVersion::InHeader(header)) => precision.parse(header.value.as_ref()?),
        (_, RawVersion::InValue(Found::Text(text) | Found::Other(text))) => precision.parse(text),
        (_, RawVersion::InValue(found)) => found.version(),
    }
}

/// Whether a field is JSON's `null`. Other formats report a null as a missing field.
pub fn is_null(found: &Found) -> bool {
    matches!(found, Found::Other(text) if text == "null")
}

/// Finds the first source that has a value, or else a null one. If a header is repeated, the last
/// one wins, as in Kafka's own clients.
fn find_version<'a>(
    sources: &'a [Source],
    envelope: &'a Envelope,
    decoded: Option<&'a Decoded>,
) -> Option<(&'a Source, RawVersion<'a>)> {
    let mut present = sources.iter().enumerate().filter_map(|(index, source)| {
        let raw = match source {
            Source::Header(name) => envelope
                .foreign
                .iter()
                .rev()
                .find(|header| header.name == *name)
                .map(RawVersion::InHeader),
            Source::Value(_) => {
                let first = decoded
                    .and_then(|decoded| decoded.version.as_ref())
                    .filter(|(first, _)| *first == index);
                first.map(|(_, found)| RawVersion::InValue(found))
            }
        };
        raw.map(|raw| (source, raw))
    });
    let with_value = present.clone().find(|(_, raw)| match raw {
        RawVersion::InHeader(header) => header.value.is_some(),
        RawVersion::InValue(found) => !is_null(found),
    });
    with_value.or_else(|| present.next())
}

/// Explains why a record has no version.
pub fn no_version(sources: &[Source], envelope: &Envelope, decoded: Option<&Decoded>) -> String {
    let wanted = "a 64-bit integer or a timestamp with a time zone";
    let found = find_version(sources, envelope, decoded);
    let lacks_zone = match &found {
        Some((_, RawVersion::InHeader(header))) => {
            header.value.as_deref().is_some_and(timestamp::lacks_zone)
        }
        Some((_, RawVersion::InValue(Found::Text(text)))) => timestamp::lacks_zone(text),
        Some((_, RawVersion::InValue(_))) | None => false,
    };
    let problem = if lacks_zone {
        format!("but {}", timestamp::NO_ZONE)
    } else {
        format!("not {wanted}")
    };
    match found {
        None => {
            let source_names = sources
                .iter()
                .map(Source::to_string)
                .collect::<Vec<_>>()
                .join(" or ");
            format!("the record has no {source_names}; `order.version` expects {wanted} there")
        }
        Some((source, RawVersion::InHeader(Header { value: None, .. }))) => {
            format!("{source} is null, not {wanted}")
        }
        Some((
            source,
            RawVersion::InHeader(Header {
                value: Some(value), ..
            }),
        )) => {
            let shown: String = String::from_utf8_lossy(value)
                .chars()
                .take(LONGEST_SHOWN)
                .collect();
            format!("{source} is `{}`, {problem}", shown.escape_debug())
        }
        Some((source, RawVersion::InValue(found))) => format!("{source} is {found}, {problem}"),
    }
}

/// Explains why a record has no order key.
pub fn no_key(key: &OrderKey, envelope: &Envelope, decoded: Option<&Decoded>) -> String {
    match key {
        OrderKey::Record if envelope.key.is_some() => EMPTY_KEY.to_owned(),
        OrderKey::Value(pointer) if envelope.order_key.is_some() => {
            format!("the order key `{pointer}` in the value is empty")
        }
        OrderKey::Record | OrderKey::Partition => {
            "ordering needs a record key, but the key is null".to_owned()
        }
        OrderKey::Value(pointer) if envelope.value.is_none() => {
            format!("the order key is `{pointer}` in the value, but the record is a tombstone")
        }
        OrderKey::Value(pointer) => match decoded.and_then(|decoded| decoded.order_key.as_ref()) {
            None => format!("the order key `{pointer}` is missing from the value"),
            Some(found) => {
                format!(
                    "the order key `{pointer}` in the value is {found}, not a string or an integer"
                )
            }
        },
    }
}
