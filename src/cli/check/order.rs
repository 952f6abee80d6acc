//! Describes a pipeline's ordering policy as text and JSON.

use serde_json::{Value, json};

use redrive_core::config::policy::{
    Contiguous, Equal, First, Latest, OrderKey, OrderMode, OrderPolicy, Source, TombstoneVersion,
};
use redrive_core::time::format_duration;

/// Describes the ordering policy.
pub(super) fn describe(order: &OrderPolicy) -> String {
    let key = match &order.key {
        OrderKey::Record => "by record key".to_owned(),
        OrderKey::Partition => "by partition".to_owned(),
        OrderKey::Value(pointer) => format!("by `{pointer}` of the value"),
    };
    let parks = if order.parks() {
        ", held behind a record that waits in a tier"
    } else {
        ""
    };
    let rules = match &order.mode {
        OrderMode::None => "later records overtake a retry".to_owned(),
        OrderMode::Key => {
            "later records wait behind a retry, and continue after a dead letter".to_owned()
        }
        OrderMode::Strict => {
            "every record in source order; a dead letter stops its key until it is replayed or closed".to_owned()
        }
        OrderMode::Contiguous(Contiguous {
            version,
            gap_timeout,
            first,
            stale_output: _,
        }) => {
            let version: Vec<_> = version.iter().map(describe_source).collect();
            let first = match first {
                First::Any => "any version".to_owned(),
                First::At(first) => format!("version {first}"),
            };
            let version = version.join(" or ");
            let gap = format_duration(*gap_timeout);
            format!("versions in {version} from {first} on, gaps wait {gap}")
        }
        OrderMode::Latest(_) if order.uses_offsets() => {
            format!("source offsets as versions{parks}")
        }
        OrderMode::Latest(Latest {
            version,
            equal,
            tombstone,
            ..
        }) => {
            let version: Vec<_> = version.fields().iter().map(describe_source).collect();
            let equal = match equal {
                Equal::Conflict => "conflicting values are dead-lettered",
                Equal::Apply => "conflicting values are handled",
                Equal::Drop => "conflicting values are dropped",
            };
            let tombstone = match tombstone {
                TombstoneVersion::DeadLetter => "",
                TombstoneVersion::Next => {
                    ", a tombstone without a version counts as the next version unless it may be out of order"
                }
            };
            let version = version.join(" or ");
            format!("versions in {version}, {equal}{tombstone}{parks}")
        }
    };
    format!("{}: {key}, {rules}", order.mode.name())
}

/// Describes when key state expires and how a returning key is treated.
pub(super) fn describe_expiry(order: &OrderPolicy) -> Option<String> {
    let after = format_duration(order.forget_after?);
    if order.uses_offsets() {
        return Some(format!(
            "a key when its latest record succeeds, or {after} after its last failure"
        ));
    }
    Some(format!(
        "a key {after} after its last effect; from then on it is a new key, and old versions count as new"
    ))
}

/// Warns about settings that are valid but rarely intended.
pub(super) fn warning(order: &OrderPolicy) -> Option<String> {
    let unsafe_version = order.versions().iter().find_map(version_warning);
    unsafe_version.or_else(|| expiry_warning(order))
}

/// Recognises the positions and times of Debezium, also under the names that its transforms use.
fn version_warning(source: &Source) -> Option<String> {
    let path = match source {
        Source::Header(name) => name.as_str(),
        Source::Value(pointer) => pointer.as_str(),
    };
    let path = format!(
        "_{}",
        path.to_ascii_lowercase().replace(['/', '.', '-'], "_")
    );
    let is = |names: &[&str]| names.iter().any(|name| path.ends_with(name));
    let cause = if is(&["_lsn", "_scn"]) {
        "a snapshot row can have a higher log position than a later change, or none"
    } else if is(&["source_pos"]) {
        "a binlog position starts again in each file"
    } else if is(&["source_txid"]) {
        "transactions do not commit in the order of their ids"
    } else if ["ms", "us", "ns"].iter().any(|unit| {
        // An application's own field can end like these, as `event_ts_ms` does.
        let field = path.strip_suffix(&format!("_ts_{unit}"));
        let parent = field.map(|prefix| prefix.rsplit('_').next().unwrap_or_default());
        matches!(parent, Some("" | "source" | "payload"))
    }) {
        "changes can share this time, and a connector can repeat them with a new one"
    } else {
        return None;
    };
    Some(format!(
        "{} is not a safe version, because {cause}: use `version = \"offset\"`",
        describe_source(source)
    ))
}

fn expiry_warning(order: &OrderPolicy) -> Option<String> {
    let after = format_duration(order.forget_after?);
    let OrderMode::Contiguous(rules) = &order.mode else {
        return None;
    };
    let then = match rules.first {
        First::Any => {
            "restarts at the first version that arrives, so an earlier gap goes undetected"
                .to_owned()
        }
        First::At(first) => {
            format!(
                "waits for version {first} again, and its records become dead letters `version-gap`"
            )
        }
    };
    Some(format!(
        "a key that returns after {after} {then}: use `forget-after` only if keys never return"
    ))
}

pub(super) fn describe_source(source: &Source) -> String {
    match source {
        Source::Header(name) => format!("header {}", name.as_str()),
        Source::Value(pointer) => format!("`{pointer}` of the value"),
    }
}

pub(super) fn to_json(order: &OrderPolicy) -> Value {
    let key = match &order.key {
        OrderKey::Record => json!("record-key"),
        OrderKey::Partition => json!("partition"),
        OrderKey::Value(pointer) => json!({ pointer.notation().as_str(): pointer.as_str() }),
    };
    if order.is_strict() {
        return json!({ "mode": "strict", "key": key, "guard": "strict", "while_retrying": "park", "held_bytes": order.held.bytes });
    }
    let mut value = guard_to_json(&order.mode, key);
    if let Some(table) = value.as_object_mut() {
        table.insert("mode".to_owned(), json!(order.mode.name()));
        if order.uses_offsets() {
            table.insert("version".to_owned(), json!(["offset"]));
        }
        let retrying = if order.parks() { "park" } else { "overtake" };
        table.insert("while_retrying".to_owned(), json!(retrying));
        if order.parks() {
            table.insert("on_exhausted".to_owned(), json!("continue"));
        }
        if let Some(after) = order.forget_after {
            table.insert("forget_after".to_owned(), json!(format_duration(after)));
        }
        table.extend(warning(order).map(|warning| ("warning".to_owned(), json!(warning))));
        if order.holds() {
            table.insert("held_per_key".to_owned(), json!(order.held.per_key));
            table.insert("held_bytes".to_owned(), json!(order.held.bytes));
        }
    }
    value
}

fn guard_to_json(mode: &OrderMode, key: Value) -> Value {
    match mode {
        OrderMode::None | OrderMode::Key | OrderMode::Strict => {
            json!({ "key": key, "guard": "none" })
        }
        OrderMode::Contiguous(Contiguous {
            version,
            gap_timeout,
            first,
            stale_output: _,
        }) => json!({
            "key": key,
            "guard": "contiguous",
            "version": version.iter().map(source_to_json).collect::<Vec<_>>(),
            "gap_timeout": format_duration(*gap_timeout),
            "first": match first {
                First::Any => json!("any"),
                First::At(first) => json!(first.0),
            },
        }),
        OrderMode::Latest(Latest {
            version,
            equal,
            tombstone,
            ..
        }) => json!({
            "key": key,
            "guard": "latest",
            "version": version.fields().iter().map(source_to_json).collect::<Vec<_>>(),
            "equal": match equal {
                Equal::Conflict => "conflict",
                Equal::Apply => "apply",
                Equal::Drop => "drop",
            },
            "tombstone_without_version": match tombstone {
                TombstoneVersion::DeadLetter => "dead-letter",
                TombstoneVersion::Next => "next",
            },
        }),
    }
}

fn source_to_json(source: &Source) -> Value {
    match source {
        Source::Header(name) => json!({ "header": name.as_str() }),
        Source::Value(pointer) => json!({ pointer.notation().as_str(): pointer.as_str() }),
    }
}

#[cfg(test)]
mod tests {
    use redrive_core::record::HeaderName;

    use super::*;

    #[test]
    fn log_positions_and_connector_times_are_unsafe_versions() {
        let warns = |path: &str| version_warning(&Source::Value(path.parse().unwrap())).is_some();
        let known = [
            "/payload/source/lsn",
            "/__source/pos",
            "/source/txId",
            "/ts_ms",
            "/__lsn",
        ];
        assert_eq!(known.map(warns), [true; 5]);
        assert_eq!(
            ["/rev", "/pos", "/updated_at", "/lsn/rev", "/event_ts_ms"].map(warns),
            [false; 5]
        );
        assert!(version_warning(&Source::Header(HeaderName::new("__lsn"))).is_some());
    }
}
