//! Finds settings that the brokers accept for a new topic, without weakening a guarantee.
//!
//! Every provider words its refusals differently, so messages are shown and never parsed. The
//! search sends validate-only requests instead.

use std::collections::BTreeSet;

use rdkafka::error::RDKafkaErrorCode;

use crate::admin::own_topic::RETENTION_MS;
use crate::admin::plan::{MAX_MESSAGE_BYTES, NewTopicSpec};
use crate::client::raw::create::Refusal;

/// Settings that only affect how soon old records are compacted or deleted.
const TUNING: [&str; 4] = [
    "delete.retention.ms",
    "segment.bytes",
    "segment.ms",
    "min.cleanable.dirty.ratio",
];

/// Retentions for brokers that enforce a minimum: one day, and Kafka's default of seven days.
const LONGER_RETENTIONS_MS: [u64; 2] = [86_400_000, 604_800_000];

/// How far a topic may differ from the settings that redrive asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leeway {
    /// Settings that the user chose, which are never changed.
    pub(super) fixed: BTreeSet<String>,
    /// The lowest acceptable `max.message.bytes`, if it may be lowered.
    pub(super) least_bytes: Option<usize>,
    /// The values of `retention.ms` for brokers that limit it, the longest first.
    pub(super) shorter_retentions: Vec<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fallback {
    /// The brokers accept this topic. There is one warning for each changed setting.
    Accepted(NewTopicSpec, Vec<String>),
    /// The distinct refusals of the alternatives.
    Refused(Vec<Refusal>),
}

/// Returns whether other settings could avoid this refusal.
pub(super) const fn is_about_settings(refusal: &Refusal) -> bool {
    matches!(
        refusal.code,
        RDKafkaErrorCode::PolicyViolation
            | RDKafkaErrorCode::InvalidConfig
            | RDKafkaErrorCode::InvalidRequest
    )
}

/// Returns `wanted` if `validate` accepts it, or else the closest topic that it accepts.
pub(super) fn search<E>(
    wanted: &NewTopicSpec,
    leeway: &Leeway,
    mut validate: impl FnMut(&NewTopicSpec) -> Result<Result<(), Refusal>, E>,
) -> Result<Fallback, E> {
    let first = match validate(wanted)? {
        Ok(()) => return Ok(Fallback::Accepted(wanted.clone(), Vec::new())),
        Err(refusal) if is_about_settings(&refusal) => refusal,
        Err(refusal) => return Ok(Fallback::Refused(vec![refusal])),
    };
    let mut refusals = Vec::new();
    for candidate in alternatives(wanted, leeway) {
        let response = if candidate == *wanted {
            Err(first.clone())
        } else {
            validate(&candidate)?
        };
        match response {
            Ok(()) => return restore(wanted, candidate, validate),
            Err(refusal) if refusals.contains(&refusal) => {}
            Err(refusal) => refusals.push(refusal),
        }
    }
    Ok(Fallback::Refused(refusals))
}

/// Lists the acceptable topics without tuning settings, the closest first.
fn alternatives(wanted: &NewTopicSpec, leeway: &Leeway) -> Vec<NewTopicSpec> {
    let is_free = |name: &str| !leeway.fixed.contains(name);
    let free_number = |name: &str| {
        if !is_free(name) {
            return None;
        }
        wanted.config.get(name)?.parse::<u64>().ok()
    };
    let with = |base: &NewTopicSpec, name: &str, value: u64| {
        let mut changed = base.clone();
        changed.config.insert(name.to_owned(), value.to_string());
        changed
    };
    let mut plain = wanted.clone();
    let is_tuning = |name: &str| TUNING.contains(&name) && is_free(name);
    plain.config.retain(|name, _| !is_tuning(name));
    let mut all = vec![plain.clone()];
    let shorter = leeway.shorter_retentions.iter();
    all.extend(shorter.map(|millis| with(&plain, RETENTION_MS, *millis)));
    let shortest = leeway.shorter_retentions.last().copied();
    let shortest = shortest
        .filter(|_| is_free(RETENTION_MS))
        .or(free_number(RETENTION_MS));
    for longer in LONGER_RETENTIONS_MS {
        if shortest.is_some_and(|millis| millis < longer) {
            all.push(with(&plain, RETENTION_MS, longer));
        }
    }
    let least = leeway.least_bytes.and_then(|least| least.try_into().ok());
    if let Some((least, bytes)) = least.zip(free_number(MAX_MESSAGE_BYTES))
        && least < bytes
    {
        let smaller = all.iter().map(|base| with(base, MAX_MESSAGE_BYTES, least));
        all.extend(smaller.collect::<Vec<_>>());
    }
    all
}

/// Restores the wanted settings one at a time. Each refusal is then about exactly one setting.
fn restore<E>(
    wanted: &NewTopicSpec,
    mut accepted: NewTopicSpec,
    mut validate: impl FnMut(&NewTopicSpec) -> Result<Result<(), Refusal>, E>,
) -> Result<Fallback, E> {
    let mut warnings = Vec::new();
    for (name, value) in &wanted.config {
        let mut closer = accepted.clone();
        let used = closer.config.insert(name.clone(), value.clone());
        if used.as_ref() == Some(value) {
            continue;
        }
        match validate(&closer)? {
            Ok(()) => accepted = closer,
            Err(refusal) => warnings.push(warning(name, value, used.as_deref(), &refusal)),
        }
    }
    Ok(Fallback::Accepted(accepted, warnings))
}

/// Describes a setting that is `used` instead of `wanted`. `None` is the broker's default.
pub(super) fn warning(name: &str, wanted: &str, used: Option<&str>, refusal: &Refusal) -> String {
    let millis = |text: &str| text.parse().unwrap_or(u64::MAX);
    let effect = match name {
        RETENTION_MS if used.is_some_and(|used| millis(used) < millis(wanted)) => {
            "waiting records and open cases expire if the workers are stopped for that long"
        }
        MAX_MESSAGE_BYTES => "the largest records may not fit with redrive's headers",
        RETENTION_MS => "records are kept longer",
        _ => "old records may be cleaned up later",
    };
    let used = used.unwrap_or("the broker's default");
    format!("`{name}` is {used}, so {effect}; the brokers refuse {wanted}: {refusal}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use super::*;

    const WANTED: [(&str, &str); 6] = [
        ("cleanup.policy", "compact,delete"),
        ("delete.retention.ms", "2"),
        ("max.message.bytes", "1100"),
        ("retention.ms", "3600000"),
        ("segment.bytes", "64"),
        ("segment.ms", "1"),
    ];

    /// Searches on a broker that refuses the first setting for which `refuses` is true.
    fn on_broker(fixed: &[&str], refuses: fn(&str, u64) -> bool) -> Fallback {
        let wanted = NewTopicSpec {
            partitions: 1,
            replication: None,
            config: BTreeMap::from(WANTED.map(|(name, value)| (name.into(), value.into()))),
        };
        let leeway = Leeway {
            shorter_retentions: Vec::new(),
            fixed: fixed.iter().map(|name| (*name).to_owned()).collect(),
            least_bytes: Some(1000),
        };
        let Ok(found) = search(&wanted, &leeway, |topic| {
            let mut settings = topic.config.iter();
            let refused = settings.find(|(name, value)| refuses(name, value.parse().unwrap_or(0)));
            Ok::<_, Infallible>(refused.map_or(Ok(()), |(name, _)| {
                Err(Refusal {
                    code: RDKafkaErrorCode::PolicyViolation,
                    message: format!("no {name}"),
                })
            }))
        });
        found
    }

    #[test]
    fn only_the_refused_settings_change_and_each_warning_has_its_own_reason() {
        let found = on_broker(&[], |name, value| match name {
            "max.message.bytes" => value > 1000,
            "retention.ms" => value < 86_400_000,
            _ => name == "segment.bytes",
        });
        let Fallback::Accepted(topic, warnings) = found else {
            panic!("{found:?}")
        };
        assert_eq!(
            topic.format_summary(),
            "1 partition, cleanup.policy=compact,delete, delete.retention.ms=2, \
             max.message.bytes=1000, retention.ms=86400000, segment.ms=1"
        );
        let names = ["max.message.bytes", "retention.ms", "segment.bytes"];
        assert_eq!(warnings.len(), names.len());
        for (warning, name) in warnings.iter().zip(names) {
            assert!(warning.starts_with(&format!("`{name}` is ")), "{warning}");
            assert!(warning.contains(&format!(": no {name} (")), "{warning}");
        }
    }

    #[test]
    fn a_refused_tombstone_retention_is_dropped_with_a_warning() {
        let found = on_broker(&[], |name, _| name == "delete.retention.ms");
        let Fallback::Accepted(topic, warnings) = found else {
            panic!("{found:?}")
        };
        assert_eq!(topic.config.len(), WANTED.len() - 1);
        assert!(matches!(&warnings[..], [only] if only.starts_with("`delete.retention.ms` is ")));
    }

    #[test]
    fn a_setting_that_a_guarantee_needs_is_never_weakened() {
        let brokers: [fn(&str, u64) -> bool; 3] = [
            |name, _| name == "cleanup.policy",
            |name, value| name == "retention.ms" && value >= 3_600_000,
            |name, value| name == "max.message.bytes" && value >= 1000,
        ];
        for refuses in brokers {
            let found = on_broker(&[], refuses);
            assert!(
                matches!(&found, Fallback::Refused(all) if all.len() == 1),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_setting_that_the_user_chose_is_never_changed() {
        let found = on_broker(&["segment.ms"], |name, _| name == "segment.ms");
        assert!(matches!(found, Fallback::Refused(_)));
        let found = on_broker(&["retention.ms"], |_, value| value == 3_600_000);
        assert!(matches!(found, Fallback::Refused(_)));
    }
}
