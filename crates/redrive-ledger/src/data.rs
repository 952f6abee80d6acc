//! Models of the handler's data, which has one row per key.
//!
//! The output topic can be in order while the handler's data is not, because a call can take effect
//! without a committed result.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::kind::{Findings, Kind};
use super::lives::{Lives, Origin};
use super::version::{Key, Versions};
use super::{Role, Rules};

/// A call that asks the handler to write a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Identifies the source record.
    pub event_id: String,
    /// As the handler received it.
    pub idempotency_key: String,
    /// The attempt, from 1.
    pub attempt: u32,
    /// Whether the call reached the handler's data, regardless of the response.
    pub took_effect: bool,
}

/// How a handler treats the calls that reach its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model {
    /// Every call replaces the row.
    Overwrites,
    /// Only the first call with an idempotency key replaces the row.
    Deduplicates,
}

impl Model {
    /// Both respond alike, so one log of calls serves both.
    pub const ALL: [Self; 2] = [Self::Overwrites, Self::Deduplicates];

    /// Returns a filter that takes the calls in order, and accepts those that replace a row.
    pub fn filter<'a>(self) -> impl FnMut(&'a Write) -> bool {
        let mut seen = HashSet::new();
        move |write| {
            write.took_effect && (self == Self::Overwrites || seen.insert(&write.idempotency_key))
        }
    }
}

/// The history of one key.
#[derive(Default)]
struct Row {
    /// The newest version with an output.
    emitted: Option<(i64, Origin)>,
    calls: Vec<Call>,
}

struct Call {
    origin: Origin,
    version: i64,
    attempt: u32,
    /// The models in which it replaced the row.
    applied_by: Vec<Model>,
}

/// Checks the row of every key in both models. Returns the number of keys, and of those that end
/// at an old value in either model.
pub(crate) fn check(
    rules: &Rules,
    lives: &Lives,
    versions: &Versions,
    writes: &[Write],
    findings: &mut Findings,
) -> (usize, usize) {
    let mut rows: BTreeMap<Key, Row> = BTreeMap::new();
    for (partition, life) in lives.iter().filter(|(_, life)| life.print.has_key()) {
        let row = rows.entry((partition, life.print.key)).or_default();
        if life.ends.iter().any(|end| end.reason.is_none()) {
            let origin = (partition, life.offset);
            row.emitted = row
                .emitted
                .max(versions.of(rules, origin).zip(Some(origin)));
        }
    }
    let mut filters = Model::ALL.map(|model| (model, model.filter()));
    for write in writes {
        let source = lives
            .origin(rules, &write.event_id)
            .and_then(|origin| Some((origin, lives.at(origin)?, versions.of(rules, origin)?)));
        let Some((origin, life, version)) = source else {
            let place = format!("handler, event id {}", write.event_id);
            let what = "no source record with a version has this event id";
            findings.find(Kind::Stray, place, what.to_owned());
            continue;
        };
        let applied_by = filters
            .iter_mut()
            .filter_map(|(model, applies)| applies(write).then_some(*model))
            .collect();
        let Some(row) = rows.get_mut(&(origin.0, life.print.key)) else {
            continue;
        };
        row.calls.push(Call {
            origin,
            version,
            attempt: write.attempt,
            applied_by,
        });
    }
    let mut old_rows = 0;
    for row in rows.values() {
        let mut is_old = false;
        let mut find = |kind, (partition, offset): Origin, what: &str| {
            let place = rules.place(Role::Source, partition, offset);
            findings.find(kind, place, format!("{what}; calls: {}", row.history()));
        };
        for model in Model::ALL {
            if let Some((version, origin)) = row.emitted
                && row.applied(model).last().map(|call| call.version) < Some(version)
            {
                is_old = true;
                find(
                    Kind::OldRow,
                    origin,
                    &format!("{model:?}: the row ends below version {version}"),
                );
            }
        }
        old_rows += usize::from(is_old);
        if let Some(call) = row.late_retry().or_else(|| row.late_first_effect()) {
            find(
                Kind::LateCall,
                call.origin,
                &format!("version {} follows the effect of a newer one", call.version),
            );
        }
    }
    (rows.len(), old_rows)
}

impl Row {
    fn applied(&self, model: Model) -> impl Iterator<Item = &Call> {
        self.calls
            .iter()
            .filter(move |call| call.applied_by.contains(&model))
    }

    /// A retry that started although a newer version had taken effect since its first attempt.
    /// Earlier effects do not count, because uncommitted source records repeat after a crash.
    fn late_retry(&self) -> Option<&Call> {
        let mut first_attempts = HashMap::new();
        self.calls.iter().enumerate().find_map(|(index, call)| {
            if call.attempt == 1 {
                first_attempts.insert(call.origin, index);
            }
            let since = self.calls.get(*first_attempts.get(&call.origin)?..index)?;
            since
                .iter()
                .any(|other| other.version > call.version && !other.applied_by.is_empty())
                .then_some(call)
        })
    }

    /// A call that lowered the row of a handler that deduplicates. No repeat can undo that.
    fn late_first_effect(&self) -> Option<&Call> {
        let applied = || self.applied(Model::Deduplicates);
        applied()
            .zip(applied().skip(1))
            .find_map(|(before, call)| (call.version < before.version).then_some(call))
    }

    fn history(&self) -> String {
        let describe = |call: &Call| {
            let result = if call.applied_by.is_empty() {
                "failed"
            } else {
                "took effect"
            };
            format!("v{} attempt {} {result}", call.version, call.attempt)
        };
        self.calls
            .iter()
            .map(describe)
            .collect::<Vec<_>>()
            .join(", ")
    }
}
