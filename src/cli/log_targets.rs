//! Translates the `--log-level` targets of earlier releases.

/// Module paths of version 0.1.0, which was a single crate, without `redrive::`, and today's paths.
/// A path comes before its parent.
const MOVED: [(&str, &str); 18] = [
    (
        "kafka::archivist",
        "redrive_kafka::task_reader::case_loader",
    ),
    ("kafka::context", "redrive_kafka::client::context"),
    ("kafka::desk", "redrive_kafka::operator::control_client"),
    ("kafka::gauge", "redrive_kafka::admin::offsets"),
    ("kafka::lanes", "redrive_kafka::consumer::lanes"),
    ("kafka::logs", "redrive_kafka::operator::range_reader"),
    ("kafka::lookup::noted", "redrive_kafka::restore::entries"),
    ("kafka::lookup", "redrive_kafka::restore::restorer"),
    (
        "kafka::producer::ledger",
        "redrive_kafka::transaction::producer::delivery_reports",
    ),
    ("kafka::producer", "redrive_kafka::transaction::producer"),
    ("kafka::reader", "redrive_kafka::consumer::reader"),
    ("kafka::side_thread", "redrive_kafka::client::background"),
    ("kafka::state_log", "redrive_kafka::operator::state_log"),
    ("kafka::statistics", "redrive_kafka::client::statistics"),
    (
        "kafka::transaction::recipe",
        "redrive_kafka::transaction::execute",
    ),
    ("kafka", "redrive_kafka"),
    ("fail_point", "redrive_kafka::fail_point"),
    ("telemetry", "redrive_telemetry"),
];

/// Modules that have moved since version 0.3.0, and today's paths.
const MOVED_IN_CRATE: [(&str, &str); 3] = [
    (
        "redrive_kafka::restore::restorer::entries",
        "redrive_kafka::restore::entries",
    ),
    ("redrive_kafka::ops", "redrive_kafka::operator"),
    (
        "redrive_kafka::restore::case_loader",
        "redrive_kafka::task_reader::case_loader",
    ),
];

/// Rewrites the released targets in a filter. `redrive` itself is a prefix of every crate's name.
pub(super) fn translate(filter: &str) -> String {
    let directive = |text: &str| {
        let target = text.trim_start();
        let (table, path) = match target.strip_prefix("redrive::") {
            Some(path) => (MOVED.as_slice(), path),
            None => (MOVED_IN_CRATE.as_slice(), target),
        };
        let moved = table
            .iter()
            .find_map(|(old, new)| Some(format!("{new}{}", path.strip_prefix(old)?)));
        moved.unwrap_or_else(|| text.to_owned())
    };
    filter
        .split(',')
        .map(directive)
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn released_targets_are_translated_and_others_are_kept() {
        assert_eq!(
            translate(
                "info,redrive::kafka=debug,redrive::kafka::lookup::states=off,redrive::runtime=trace,rdkafka"
            ),
            "info,redrive_kafka=debug,redrive_kafka::restore::restorer::states=off,redrive::runtime=trace,rdkafka"
        );
    }

    #[test]
    fn targets_that_moved_within_a_crate_are_translated() {
        assert_eq!(
            translate("redrive_kafka::ops::state_log=debug,redrive_kafka::operator"),
            "redrive_kafka::operator::state_log=debug,redrive_kafka::operator"
        );
    }

    #[test]
    fn every_new_target_is_a_module() {
        for (_, target) in MOVED.into_iter().chain(MOVED_IN_CRATE) {
            let (name, module) = target.split_once("::").unwrap_or((target, "lib"));
            let file = format!(
                "crates/{}/src/{}.rs",
                name.replace('_', "-"),
                module.replace("::", "/")
            );
            assert!(
                Path::new(env!("CARGO_MANIFEST_DIR")).join(&file).is_file(),
                "{file}"
            );
        }
    }
}
