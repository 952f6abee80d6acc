//! Explains from the state topic why a record is held.

use std::collections::BTreeMap;

use crate::keys::collect::{CollectedKey, HeldRecordInfo};
use redrive_core::config::policy::{Contiguous, First, OrderMode, OrderPolicy};
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::state::guard::Version;
use redrive_core::state::{Blocker, DeadPredecessor};

/// Maximum number of missing version ranges to list.
const MAX_RANGES_SHOWN: usize = 3;

/// Explains why the record at `place` is held. With the contiguous guard, `place` is its version.
pub(super) fn held(order: &OrderPolicy, of_key: &CollectedKey, place: i64) -> String {
    let held = of_key.held.get(&place);
    if let Some(fate) = held.and_then(|held| held.fate.as_ref())
        && order.is_strict()
    {
        let then = match fate {
            HeldFate::Due(due) => format!("it is due at {}", due.to_rfc3339()),
            HeldFate::DeadLetter { verdict, .. } => {
                format!("it will become a dead letter `{}`", verdict.reason)
            }
            HeldFate::Unreadable { verdict, .. } => format!(
                "it will become a dead letter `{}`, unless it can be read then",
                verdict.reason
            ),
            HeldFate::Filtered => "the filter excludes it".to_owned(),
        };
        return format!("{}; {then}", parked(of_key, place));
    }
    match &order.mode {
        OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Latest(_)
            if held.is_some_and(|held| !held.due.is_zero()) =>
        {
            "held under a different `order`: its task starts only with that setting".to_owned()
        }
        OrderMode::Contiguous(rules) => contiguous_reason(rules, of_key, place),
        OrderMode::None | OrderMode::Latest(_) if !order.holds() => {
            "held under an earlier `order`: it is released when its task runs".to_owned()
        }
        OrderMode::None | OrderMode::Key | OrderMode::Strict | OrderMode::Latest(_) => {
            parked(of_key, place)
        }
    }
}

/// The version to skip to in order to release the key's first held record. `None` if that record is
/// already next, or if a possibly missing version is waiting in a tier.
pub(super) fn skips_to(order: &OrderPolicy, of_key: &CollectedKey) -> Option<Version> {
    let OrderMode::Contiguous(rules) = &order.mode else {
        return None;
    };
    let first = *of_key.held.first_key_value()?.0;
    let next = next(rules, of_key)?;
    // Versions put aside in a tier have arrived and must not be skipped.
    let first = of_key
        .blockers
        .aside
        .overlapping(next.0..=i64::MAX)
        .next()
        .map_or(first, |run| first.min(*run.start()));
    let waits = !of_key.blockers.waiting.is_empty();
    Version(first)
        .before()
        .filter(|before| *before >= next && !waits)
}

/// The next expected version. `None` if the key's sequence has not started.
fn next(rules: &Contiguous, of_key: &CollectedKey) -> Option<Version> {
    match (&of_key.applied, rules.first) {
        (Some(applied), _) => applied.version.next(),
        (None, First::At(first)) => Some(first),
        (None, First::Any) => None,
    }
}

fn contiguous_reason(rules: &Contiguous, of_key: &CollectedKey, place: i64) -> String {
    let Some(Version(next)) = next(rules, of_key) else {
        return "the key's first version is not known".to_owned();
    };
    if place <= next {
        return "next in order: it is released when its task runs".to_owned();
    }
    let runs = missing(&of_key.held, next, place);
    let mut ranges: Vec<String> = runs
        .iter()
        .take(MAX_RANGES_SHOWN)
        .map(|run| format_range(*run))
        .collect();
    let more = runs.len().saturating_sub(MAX_RANGES_SHOWN);
    if more > 0 {
        ranges.push(format!("{more} more"));
    }
    let versions = match runs.as_slice() {
        [] => "waiting for earlier held versions".to_owned(),
        [(first, last)] if first == last => format!("version {} is missing", ranges.join(", ")),
        _ => format!("versions {} are missing", ranges.join(", ")),
    };
    let is_before = |version: Option<Version>| {
        version.is_some_and(|Version(version)| (next..place).contains(&version))
    };
    let waiting = of_key
        .blockers
        .waiting
        .iter()
        .filter(|blocker| is_before(blocker.version));
    let waiting = waiting.map(|Blocker { origin, version }| {
        format!(
            "version {} waits in a tier ({})",
            version.unwrap_or(Version(0)),
            of_key.record_at(origin)
        )
    });
    let aside = of_key
        .blockers
        .aside
        .overlapping(next..=place.saturating_sub(1))
        .take(MAX_RANGES_SHOWN);
    let aside = aside.map(|run| {
        format!(
            "{} waiting in a tier (held-record limit reached)",
            format_range((*run.start(), *run.end()))
        )
    });
    let dead = of_key
        .blockers
        .dead
        .iter()
        .filter(|dead| is_before(dead.version));
    let dead = dead.map(
        |DeadPredecessor {
             origin, version, ..
         }| {
            format!(
                "version {} is the dead letter {origin}#1",
                version.unwrap_or(Version(0))
            )
        },
    );
    [versions]
        .into_iter()
        .chain(waiting)
        .chain(aside)
        .chain(dead)
        .collect::<Vec<_>>()
        .join("; ")
}

/// The ranges of versions in `next..place` that are not held.
fn missing(held: &BTreeMap<i64, HeldRecordInfo>, next: i64, place: i64) -> Vec<(i64, i64)> {
    let mut runs = Vec::new();
    let mut from = next;
    for there in held
        .range(next..place)
        .map(|(there, _)| *there)
        .chain([place])
    {
        if from < there {
            runs.push((from, there.saturating_sub(1)));
        }
        from = there.saturating_add(1);
    }
    runs
}

pub fn format_range((first, last): (i64, i64)) -> String {
    if first == last {
        first.to_string()
    } else {
        format!("{first} to {last}")
    }
}

fn parked(of_key: &CollectedKey, place: i64) -> String {
    if let Some(given_up) = &of_key.blockers.given_up
        && Some(place) <= given_up.last_held
    {
        return "an operator has given it up: it becomes a dead letter when its task runs"
            .to_owned();
    }
    if let Some(stop) = &of_key.stop {
        return format!("case {} has stopped its key", stop.case);
    }
    let blockers = &of_key.blockers;
    let oldest = blockers
        .waiting
        .iter()
        .min_by_key(|retry| retry.origin.offset);
    match (oldest, of_key.held.range(..place).next_back()) {
        (_, Some((before, _))) if *before < 0 => {
            "waiting for a held retry from before the order was turned on".to_owned()
        }
        (_, Some((before, _))) => format!("waiting for the record held at place {before}"),
        (_, None) if !blockers.precede(place) => {
            "next in order: it is released when its task runs".to_owned()
        }
        (Some(first), None) => format!(
            "{} has the same key and waits in a tier",
            of_key.record_at(&first.origin)
        ),
        (None, None) => "retries from before the order was turned on wait in a tier".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::keys::collect::AppliedVersion;
    use crate::keys::fixture::counting;
    use redrive_core::record::position::{Offset, Origin, Partition, TopicName};
    use redrive_core::time::Timestamp;

    fn origin(offset: i64) -> Origin {
        Origin {
            topic: TopicName::new("orders"),
            partition: Partition(0),
            offset: Offset(offset),
        }
    }

    fn key(applied: Option<i64>, held: &[i64]) -> CollectedKey {
        let at = Timestamp::from_millis(0);
        let applied = applied.map(|version| AppliedVersion {
            version: Version(version),
            first: Some(Version(1)),
            at,
            origin: origin(0),
        });
        let record = |place: &i64| {
            (
                *place,
                HeldRecordInfo {
                    since: at,
                    due: Duration::ZERO,
                    origin: origin(*place),
                    fate: None,
                },
            )
        };
        CollectedKey {
            applied,
            held: held.iter().map(record).collect(),
            ..CollectedKey::default()
        }
    }

    #[test]
    fn missing_versions_are_listed_as_ranges() {
        let any = counting(First::Any);
        let of_key = key(Some(10), &[12, 15, 16, 19, 21, 23, 25]);
        for (place, words) in [
            (12, "version 11 is missing"),
            (15, "versions 11, 13 to 14 are missing"),
            (16, "versions 11, 13 to 14 are missing"),
            (25, "versions 11, 13 to 14, 17 to 18, 3 more are missing"),
        ] {
            assert_eq!(held(&any, &of_key, place), words);
        }
        assert_eq!(
            held(&any, &key(Some(10), &[13]), 13),
            "versions 11 to 12 are missing"
        );
        assert_eq!(
            held(&any, &key(Some(10), &[11, 12]), 12),
            "waiting for earlier held versions"
        );
        assert!(held(&any, &key(Some(10), &[11]), 11).starts_with("next in order"));
        assert!(held(&any, &key(None, &[3]), 3).contains("not known"));
        assert_eq!(
            held(&counting(First::At(Version(1))), &key(None, &[3]), 3),
            "versions 1 to 2 are missing"
        );
        let extreme = key(Some(i64::MIN), &[i64::MAX]);
        assert!(held(&any, &extreme, i64::MAX).ends_with("to 9223372036854775806 are missing"));
    }

    #[test]
    fn a_skip_target_exists_only_if_nothing_waits_in_a_tier() {
        let any = counting(First::Any);
        assert_eq!(skips_to(&any, &key(Some(10), &[13, 15])), Some(Version(12)));
        assert_eq!(skips_to(&any, &key(Some(10), &[11, 15])), None);
        assert_eq!(skips_to(&any, &key(Some(10), &[])), None);
        assert_eq!(
            skips_to(&OrderPolicy::default(), &key(Some(10), &[13])),
            None
        );
        let mut waits = key(Some(10), &[13]);
        waits.blockers.waiting = vec![Blocker {
            origin: origin(4),
            version: Some(Version(11)),
        }];
        assert_eq!(skips_to(&any, &waits), None);
    }

    #[test]
    fn waiting_and_dead_lettered_versions_are_named() {
        let mut of_key = key(Some(10), &[13]);
        of_key.blockers.waiting = vec![Blocker {
            origin: origin(4),
            version: Some(Version(11)),
        }];
        of_key.blockers.dead = Some(DeadPredecessor {
            origin: origin(5),
            version: Some(Version(12)),
            followed_to: None,
        });
        let words = "versions 11 to 12 are missing; version 11 waits in a tier (orders/0/4); version 12 is the dead letter \
                     orders/0/5#1";
        assert_eq!(held(&counting(First::Any), &of_key, 13), words);
    }

    #[test]
    fn versions_put_aside_are_named_and_not_skipped() {
        let any = counting(First::Any);
        let mut of_key = key(Some(10), &[15]);
        of_key.blockers.aside.insert(13..=14);
        assert_eq!(
            held(&any, &of_key, 15),
            "versions 11 to 14 are missing; 13 to 14 waiting in a tier (held-record limit reached)"
        );
        assert_eq!(skips_to(&any, &of_key), Some(Version(12)));
        of_key.blockers.aside.insert(11..=11);
        assert_eq!(skips_to(&any, &of_key), None);
    }

    #[test]
    fn a_parked_record_names_its_blocker() {
        let parks = OrderPolicy::default();
        let mut of_key = key(None, &[0, 1]);
        assert!(held(&parks, &of_key, 0).starts_with("next in order"));
        assert!(held(&OrderMode::None.into(), &of_key, 0).starts_with("held under an earlier"));
        of_key.blockers.waiting = vec![Blocker {
            origin: origin(4),
            version: None,
        }];
        assert_eq!(
            held(&parks, &of_key, 0),
            "orders/0/4 has the same key and waits in a tier"
        );
        assert_eq!(
            held(&parks, &of_key, 1),
            "waiting for the record held at place 0"
        );
        of_key.blockers.dead = Some(DeadPredecessor {
            origin: origin(5),
            version: None,
            followed_to: Some(1),
        });
        assert_eq!(
            held(&parks, &of_key, 1),
            "waiting for the record held at place 0"
        );
    }
}
