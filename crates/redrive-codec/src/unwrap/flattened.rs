//! Reads the rows of `unwrap = "connect"`, which a transform of Debezium may have flattened.

use super::{Change, Event, Unwrapped};
use crate::connect::{Object, Payload};
use crate::document::Document;
use crate::schema::short;
use redrive_core::record::cdc;
use redrive_core::record::decoded::Undecodable;
use redrive_core::record::filter::{Filter, RecordPart, parts};
use redrive_core::worker::data_warning::{DataWarningKind, DataWarnings};
use redrive_topology::model::Route;

/// The flag that `ExtractNewRecordState` adds as a string, and `ExtractNewDocumentState` as a
/// boolean, in their `rewrite` modes.
const DELETED: &str = "__deleted";

/// The default of those transforms' `add.fields.prefix`.
const ADDED_PREFIX: &str = "__";

/// What a row with `__deleted` is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletedFlag {
    MarksDelete,
    /// A condition reads the flag, and would stop matching without the row.
    IsColumn,
    /// The handler may read the flag, and nothing would send a tombstone as a delete.
    Ambiguous,
}

impl DeletedFlag {
    pub(crate) fn of(routes: &[Route], filter: Option<&Filter>) -> Self {
        let conditions = || routes.iter().filter_map(|route| route.when.as_ref());
        let mut read = conditions().chain(filter).flat_map(parts);
        if read.any(is_flag) {
            Self::IsColumn
        } else if conditions().any(reads_tombstone) {
            Self::MarksDelete
        } else {
            Self::Ambiguous
        }
    }
}

pub(super) fn event(
    value: &Document,
    payload: &Payload,
    flag: DeletedFlag,
) -> Result<Event, Undecodable> {
    let columns = Object::parse(payload.text()).unwrap_or_default();
    let deleted = columns.get(DELETED);
    let is_deleted = matches!(deleted, Some("true" | "\"true\""));
    if flag == DeletedFlag::MarksDelete {
        if is_deleted {
            return Ok(delete(payload, columns));
        }
        if !matches!(deleted, Some("false" | "\"false\"" | "null") | None) {
            return Err(value.is("a flattened row whose `__deleted` is neither true nor false"));
        }
    }
    let row = value.to_json()?;
    // If Debezium's placeholder reached the handler, it would replace the column's value.
    let missing = columns
        .members
        .into_iter()
        .filter(|column| cdc::is_unavailable(column.json));
    let unavailable: Vec<_> = missing.map(|column| column.name.into_owned()).collect();
    if unavailable.is_empty() {
        return Ok(Event {
            is_deleted_row: is_deleted && flag == DeletedFlag::Ambiguous,
            ..Change::Row(row).into()
        });
    }
    let detail = format!(
        "the row lacks `{}`, which the database did not log; set REPLICA IDENTITY FULL, or send \
         whole events to a pipeline with `unwrap = \"debezium\"`",
        short(&unavailable.join("`, `"))
    );
    Ok(Event {
        unavailable,
        ..Change::Incomplete { row, detail }.into()
    })
}

impl Unwrapped {
    /// Call it only for a record that is delivered.
    pub(crate) fn warn_of_deleted_row(&self, warnings: &DataWarnings) {
        if self.event.is_deleted_row {
            warnings.raise(DataWarningKind::DeleteAsRow, (), || {
                let message = "a row whose `__deleted` is true is delivered as a row, because no \
                               route takes deletes";
                let hint = "add a route with `when.tombstone = true`; or, if the handler reads the \
                            flag, a route with `when.exact.json.\"/__deleted\" = \"true\"`";
                (message.to_owned(), hint.to_owned())
            });
        }
    }
}

/// The columns of a delete are those of the old row, but the added fields describe the delete.
fn delete(payload: &Payload, Object { mut members }: Object<'_>) -> Event {
    members.retain(|member| !cdc::is_unavailable(member.json));
    let old_row = payload.readable_struct(&members, payload.types.root).ok();
    members.retain(|member| member.name.starts_with(ADDED_PREFIX));
    Event {
        old_row,
        added_fields: payload.readable_struct(&members, payload.types.root).ok(),
        ..Change::Delete.into()
    }
}

fn is_flag(part: &RecordPart) -> bool {
    let RecordPart::Field(pointer) = part else {
        return false;
    };
    matches!(pointer.steps(), [step] if &*step.name == DELETED)
}

fn reads_tombstone(filter: &Filter) -> bool {
    match filter {
        Filter::Tombstone(_) => true,
        Filter::Compare(..) => false,
        Filter::All(filters) | Filter::Any(filters) => filters.iter().any(reads_tombstone),
        Filter::Not(filter) => reads_tombstone(filter),
    }
}
