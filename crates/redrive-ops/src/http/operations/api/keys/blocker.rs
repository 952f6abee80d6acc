//! Finds the retries and dead letters that held keys wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde::Serialize;
use utoipa::ToSchema;

use crate::client::PipelineClient;
use crate::dlq::dead_letter::DeadLetter;
use crate::dlq::filter::FilterArgs;
use crate::dlq::record_reader::RecordReader;
use crate::dlq::select::CaseReader;
use crate::dlq::view::DeadLetterView;
use crate::error::DlqError;
use crate::keys::report::KeyReport;
use crate::pending::{PendingRecords, PendingSelection};
use redrive_core::config::tenant::Tenant;
use redrive_core::operator::case::State;
use redrive_core::redact::{BytesView, Redacted, Redaction};

/// The record that a key waits for, with its last failure.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(super) struct KeyBlocker {
    /// Its id, for `records` in a filter.
    record: String,
    origin: String,
    class: String,
    reason: String,
    #[schema(value_type = String)]
    detail: Redacted,
    /// The number of attempts so far.
    attempt: u32,
    /// Null for a dead letter.
    next_attempt_at: Option<i64>,
    /// Only for a dead letter.
    case: Option<String>,
    /// Without masks.
    #[serde(skip)]
    pub(super) tenant: Option<Tenant>,
    /// As the list of waiting records or dead letters shows it.
    #[serde(skip)]
    pub(super) shown_tenant: Option<Redacted>,
    /// Its record key, if those lists show it whole.
    #[serde(skip)]
    pub(super) shown_key: Option<Redacted>,
}

/// A task, and the origin or the input position by which its state names a record, or the case that has
/// stopped a key.
type Address = (i32, String);

/// The blockers that were found. One that is being handled or replayed is not among them.
#[derive(Debug, Default)]
pub(super) struct KeyBlockers(BTreeMap<Address, KeyBlocker>);

impl KeyBlockers {
    /// Reads the tiers if a key waits for a retry, and the dead letters if one waits for a case.
    /// After an error, it keeps what it has found.
    pub(super) fn read(
        &mut self,
        client: &PipelineClient,
        keys: &[KeyReport],
    ) -> Result<(), DlqError> {
        let wanted = |is_dead: bool| -> BTreeSet<Address> {
            let keys = keys.iter().filter(|key| key.waiting.is_empty() == is_dead);
            keys.filter_map(address).collect()
        };
        let waiting = wanted(false);
        let dead = wanted(true);
        let records = PendingRecords::new(client);
        let reader = RecordReader::new(client);
        if !waiting.is_empty() {
            // The keys that have waited longest mostly have the first records of a tier.
            let mut missing = waiting.clone();
            records.scan_current(&PendingSelection::default(), None, |pending| {
                if let Some(address) = address_in(&waiting, &pending.letter) {
                    missing.remove(&address);
                    let view = records.view(&pending, Redaction::Hidden);
                    let blocker = KeyBlocker {
                        next_attempt_at: Some(pending.due.as_millis()),
                        ..KeyBlocker::of(reader, &pending.letter, view)
                    };
                    self.0.insert(address, blocker);
                }
                if missing.is_empty() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
        }
        if dead.is_empty() {
            return Ok(());
        }
        // A closed case can still block its key. The last case of a record replaces earlier ones.
        let filter = FilterArgs::default().read(&State::ALL, client.now())?;
        // A stop names its case exactly, and the oldest stops have the first dead letters.
        let are_stops = keys.iter().all(|key| key.dead.is_none());
        let mut missing = dead.clone();
        CaseReader::new(client).scan(&filter, |letter| {
            if let Some(address) = address_in(&dead, &letter) {
                missing.remove(&address);
                let blocker = KeyBlocker {
                    case: Some(letter.id.to_string()),
                    ..KeyBlocker::of(reader, &letter, reader.view(&letter, Redaction::Hidden))
                };
                self.0.insert(address, blocker);
            }
            if are_stops && missing.is_empty() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })
    }

    pub(super) fn of(&self, key: &KeyReport) -> Option<&KeyBlocker> {
        self.0.get(&address(key)?)
    }
}

impl KeyBlocker {
    fn of(reader: RecordReader<'_>, letter: &DeadLetter, view: DeadLetterView) -> Self {
        Self {
            record: letter.record_id(),
            origin: letter.id.origin.to_string(),
            class: view.class,
            reason: view.reason,
            detail: view.detail,
            attempt: view.attempts,
            next_attempt_at: None,
            case: None,
            tenant: reader.tenant(letter),
            shown_tenant: view.tenant,
            shown_key: match view.key {
                Some(BytesView::Text(key)) => Some(key),
                Some(
                    BytesView::Binary { .. } | BytesView::Hidden { .. } | BytesView::Masked { .. },
                )
                | None => None,
            },
        }
    }
}

fn address(key: &KeyReport) -> Option<Address> {
    if let Some(stop) = &key.stop
        && key.waiting.is_empty()
    {
        return Some((key.partition, stop.case.clone()));
    }
    let first = key.waiting.first().or(key.dead.as_ref())?;
    Some((key.partition, first.origin.address().to_owned()))
}

fn address_in(wanted: &BTreeSet<Address>, letter: &DeadLetter) -> Option<Address> {
    let names = [
        letter.position().to_string(),
        letter.id.origin.to_string(),
        letter.id.to_string(),
    ];
    let mut addresses = names.into_iter().map(|name| (letter.task.0, name));
    addresses.find(|address| wanted.contains(address))
}
