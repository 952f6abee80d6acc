//! Reads the rows of `unwrap = "connect"`, which a transform of Debezium may have flattened.

use super::{Change, Event, Unwrapped};
use crate::connect::{Object, Payload};
use crate::document::{Document, SchemaResolver};
use crate::schema::short;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::cdc;
use redrive_core::record::decoded::Undecodable;
use redrive_core::record::filter::{Filter, RecordPart, parts};
use redrive_topology::model::{Assumption, Pipeline};

/// The flag that `ExtractNewRecordState` adds as a string, and `ExtractNewDocumentState` as a
/// boolean, in their `rewrite` modes.
const DELETED: &str = "__deleted";

/// The field that those transforms add with `add.fields=op`.
const OPERATION: &str = "__op";

/// The default of those transforms' `add.fields.prefix`.
const ADDED_PREFIX: &str = "__";

/// What a row with `__deleted` is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletedFlag {
    MarksDelete,
    /// A condition or the handler reads the flag, and needs the row for that.
    IsColumn,
    /// The handler may read the flag, and nothing would send a tombstone as a delete.
    Ambiguous,
}

impl DeletedFlag {
    pub(crate) fn of(pipeline: &Pipeline) -> Self {
        let (routes, filter) = (pipeline.handler.routes(), pipeline.filter.as_ref());
        let assumptions = &pipeline.payload.assumptions;
        let conditions = || routes.iter().filter_map(|route| route.when.as_ref());
        let mut read = conditions().chain(filter).flat_map(parts);
        if read.any(is_flag) || assumptions.contains(&Assumption::HandlerReadsDeletedFlag) {
            Self::IsColumn
        } else if conditions().any(Filter::reads_tombstone) {
            Self::MarksDelete
        } else {
            Self::Ambiguous
        }
    }
}

pub(super) fn event(
    value: &Document,
    payload: &Payload,
    resolver: &SchemaResolver,
) -> Result<Event, Undecodable> {
    let flag = resolver.deleted_flag;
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
    let may_be_update = !is_deleted && !matches!(columns.get(OPERATION), Some("\"c\"" | "\"r\""));
    let is_ambiguous = |name: &&String| {
        may_be_update
            && columns.get(name) == Some("null")
            && !resolver.null_columns.means_null("", name)
    };
    let without_placeholder = payload.types.without_placeholder.iter();
    let ambiguous = without_placeholder.filter(is_ambiguous).cloned().collect();
    // If Debezium's placeholder reached the handler, it would replace the column's value.
    let missing = columns
        .members
        .into_iter()
        .filter(|column| cdc::is_unavailable(column.json));
    let unavailable: Vec<_> = missing.map(|column| column.name.into_owned()).collect();
    if unavailable.is_empty() {
        return Ok(Event {
            ambiguous,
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
    /// Why the row waits, if it is a delete that the handler would take for an update.
    pub(crate) fn delete_as_row(&self) -> Option<Unsettled> {
        self.event.is_deleted_row.then(|| {
            Unsettled::new(
                "a row whose `__deleted` is true would be delivered as a row, because no route \
                 takes deletes",
                &format!(
                    "add a route with `when.tombstone = true`; if the handler reads the flag, add {}",
                    Assumption::HandlerReadsDeletedFlag.line()
                ),
            )
        })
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
