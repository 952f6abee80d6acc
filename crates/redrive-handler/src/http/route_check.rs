//! Finds the records whose routes could erase data or lose a delete: a PUT of a partial row, a tombstone
//! whose route depends on the value, and a delete whose URL has only some fields of the record key.
//!
//! Records are ordered per key. If two keys share a URL, the delete of one can follow the write of
//! the other. Every record of such a key waits, because their writes can replace each other too.

use std::collections::BTreeSet;

use crate::http::outputs::Members;
use crate::http::routes::takes;
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::filter::{Filter, RecordPart, RecordView, TopicRecord, ValueView, parts};
use redrive_core::record::{Header, cdc};
use redrive_core::worker::data_warning::{Name, of_table};
use redrive_topology::model::{Assumption, Pipeline, Placeholder, Route, Unwrap};

#[derive(Debug)]
pub(super) struct RouteCheck {
    routes: Vec<Route>,
    /// The routes that may delete, and whose URLs have fields.
    candidates: Vec<Candidate>,
    unwrap: Option<Unwrap>,
}

#[derive(Debug)]
struct Candidate {
    index: usize,
    is_delete_method: bool,
    in_url: BTreeSet<String>,
    /// The key fields that the filter, this route or an earlier one has a condition on. Their values
    /// may select the URL.
    in_conditions: BTreeSet<String>,
}

impl RouteCheck {
    pub(super) fn new(pipeline: &Pipeline) -> Self {
        let routes = pipeline.handler.routes();
        let mut candidates = Vec::new();
        let mut in_conditions = BTreeSet::new();
        let selected_by = |filter: &Option<Filter>| {
            let all = filter.iter().flat_map(parts);
            let outside_row = all.filter(|part| !matches!(part, RecordPart::Field(_)));
            outside_row.flat_map(field_names).collect::<Vec<_>>()
        };
        in_conditions.extend(selected_by(&pipeline.filter));
        for (index, route) in routes.iter().enumerate() {
            in_conditions.extend(selected_by(&route.when));
            let mut in_url = BTreeSet::new();
            for placeholder in &route.placeholders {
                if let Placeholder::Part(part) = placeholder {
                    in_url.extend(field_names(part));
                }
            }
            let has_whole_key = route
                .placeholders
                .contains(&Placeholder::Part(RecordPart::Key));
            if !in_url.is_empty() && !has_whole_key {
                candidates.push(Candidate {
                    index,
                    is_delete_method: route.method == "DELETE",
                    in_url,
                    in_conditions: in_conditions.clone(),
                });
            }
        }
        // Without a condition, no route can be for deletes alone.
        let has_conditions = routes.iter().any(|route| route.when.is_some());
        candidates.retain(|candidate| candidate.is_delete_method || has_conditions);
        if pipeline
            .payload
            .assumptions
            .contains(&Assumption::UrlsIdentifyRows)
        {
            candidates.clear();
        }
        Self {
            routes: routes.to_vec(),
            candidates,
            unwrap: pipeline.payload.unwrap,
        }
    }

    /// Why a record must wait. `taken` is the index of the route that it takes.
    pub(super) fn doubt(
        &self,
        record: &TopicRecord<'_>,
        taken: Option<usize>,
    ) -> Option<Unsettled> {
        self.partial_put(record, taken)
            .or_else(|| self.tombstone_routed_by_value(record, taken))
            .or_else(|| self.ignored_key_field(record, taken))
    }

    /// The row that a tombstone deletes may have taken another route, unless its own is meant for deletes.
    fn tombstone_routed_by_value(
        &self,
        record: &TopicRecord<'_>,
        taken: Option<usize>,
    ) -> Option<Unsettled> {
        if !matches!(record.view.value, ValueView::Tombstone) {
            return None;
        }
        let needs_value = |when: &Filter| record.passes(when, &|_| true).is_none();
        let mut tried = self
            .routes
            .iter()
            .take(taken.map_or(usize::MAX, |index| index + 1));
        let index = tried.position(|route| route.when.as_ref().is_some_and(needs_value))?;
        let is_for_deletes = |when: &Filter| {
            when.reads_tombstone() || parts(when).contains(&&RecordPart::Header(cdc::OP))
        };
        let own = taken.and_then(|taken| self.routes.get(taken)?.when.as_ref());
        (!own.is_some_and(is_for_deletes)).then(|| {
            Unsettled::new(
                &format!(
                    "a tombstone has no value for the filter of route {}, so it could miss the \
                     endpoint that has its row",
                    index + 1
                ),
                "before it, add a route with `when.tombstone = true`, or select the route by the key \
                 or a header",
            )
        })
    }

    /// A route with a condition on the partial row is meant for it, whatever its method.
    fn partial_put(&self, record: &TopicRecord<'_>, taken: Option<usize>) -> Option<Unsettled> {
        if self.unwrap != Some(Unwrap::Debezium) {
            return None;
        }
        let index = taken?;
        let route = self
            .routes
            .get(index)
            .filter(|route| route.method == "PUT")?;
        RecordPart::Header(cdc::PARTIAL).read(&record.view)?;
        let names = [cdc::PARTIAL, cdc::UNAVAILABLE];
        let mut read = route.when.iter().flat_map(parts);
        let is_meant =
            read.any(|part| matches!(part, RecordPart::Header(name) if names.contains(name)));
        (!is_meant).then(|| {
            Unsettled::new(
                &format!(
                    "an update lacks its unchanged large columns, which route {} (PUT) would erase",
                    index + 1
                ),
                "before it, add a route with `when.exact.header.cdc-partial = \"true\"` and a method \
                 that keeps them, such as PATCH",
            )
        })
    }

    fn ignored_key_field(
        &self,
        record: &TopicRecord<'_>,
        taken: Option<usize>,
    ) -> Option<Unsettled> {
        if self.candidates.is_empty() {
            return None;
        }
        // A key with one field has no comma, and needs no parsing.
        let composite = record.view.key.filter(|key| key.contains(&b','));
        let mut key = composite.and_then(key_fields)?;
        // MongoDB's key has the one field `id`, which can be a document.
        let in_id = key
            .get("id")
            .copied()
            .filter(|id| self.unwrap == Some(Unwrap::Debezium) && id.get().starts_with('{'))
            .and_then(|id| serde_json::from_str::<Members<'_>>(id.get()).ok())
            .unwrap_or_default();
        if !in_id.is_empty() {
            key.remove("id");
            key.extend(in_id.clone());
        }
        let mut for_deletes = None;
        for candidate in &self.candidates {
            let is_used = |field: &&String| {
                candidate.in_url.contains(*field) || candidate.in_conditions.contains(*field)
            };
            let Some(field) = key.keys().find(|field| !is_used(field)) else {
                continue;
            };
            // A URL without any field of the key identifies its row in another way.
            let is_by_key =
                |field: &String| field != cdc::ORIGINAL_TOPIC && candidate.in_url.contains(field);
            if !key.keys().any(is_by_key) {
                continue;
            }
            let index = Some(candidate.index);
            if candidate.is_delete_method && taken == index
                || *for_deletes.get_or_insert_with(|| self.route_for_deletes(record)) == index
            {
                return Some(self.describe(
                    candidate.index,
                    field,
                    in_id.contains_key(field),
                    record,
                ));
            }
        }
        None
    }

    /// The route that a tombstone with this key would take, unless it treats that like a row.
    fn route_for_deletes(&self, record: &TopicRecord<'_>) -> Option<usize> {
        let route_of = |op: &'static str, value: ValueView<'static>| {
            let of_row = [cdc::PARTIAL, cdc::UNAVAILABLE];
            let headers = record.view.headers.iter();
            let headers = headers
                .filter(|header| !of_row.contains(&header.name))
                .cloned();
            let op = (self.unwrap == Some(Unwrap::Debezium)).then(|| Header {
                name: cdc::OP,
                value: Some(op.into()),
            });
            // The last header of a name counts.
            let headers: Vec<_> = headers.chain(op).collect();
            let view = RecordView {
                key: record.view.key,
                headers: &headers,
                value,
            };
            let record = TopicRecord { view, ..*record };
            self.routes.iter().position(|route| takes(route, &record))
        };
        let index = route_of("delete", ValueView::Tombstone)?;
        let deletes = self.routes.get(index)?.method == "DELETE"
            || route_of("update", ValueView::Json(b"{}")) != Some(index);
        deletes.then_some(index)
    }

    fn describe(
        &self,
        index: usize,
        field: &str,
        is_in_id: bool,
        record: &TopicRecord<'_>,
    ) -> Unsettled {
        // Without Debezium's envelope, a header of this name is record data.
        let is_debezium = self.unwrap == Some(Unwrap::Debezium);
        let table = RecordPart::Header(cdc::TABLE).read(&record.view);
        let table = match table.as_deref() {
            Some(name) if is_debezium => str::from_utf8(name).ok(),
            Some(_) | None => None,
        };
        let method = self.routes.get(index).map_or("", |route| route.method);
        let message = format!(
            "route {} ({method}) ignores the key field `{}`{}, so the delete of one key can \
                 remove the row of another",
            index + 1,
            Name(field),
            of_table(table)
        );
        let is_table = field == cdc::ORIGINAL_TOPIC;
        let placeholder = if is_table && is_debezium {
            "header:cdc-table".to_owned()
        } else {
            let step = field.replace('~', "~0").replace('/', "~1");
            let parent = if is_in_id { "/id" } else { "" };
            format!("key:{parent}/{}", Name(&step))
        };
        let remedy = format!(
            "add `{{{placeholder}}}` to the URL of each route; if no two live rows can share the URL, \
             and no row changes that field, add {}",
            Assumption::UrlsIdentifyRows.line()
        );
        Unsettled::new(&message, &remedy)
    }
}

/// The key fields that a part can stand for. A column of the row has the name of its key field.
fn field_names(part: &RecordPart) -> Vec<String> {
    match part {
        RecordPart::KeyField(pointer) | RecordPart::Field(pointer) => {
            let steps = pointer.steps().iter();
            steps.map(|step| step.name.to_string()).collect()
        }
        // `ExtractNewRecordState` calls the table's header `__table`.
        RecordPart::Header(name)
            if [cdc::TABLE, cdc::SCHEMA, cdc::DATABASE].contains(name)
                || name.as_str() == "__table" =>
        {
            vec![cdc::ORIGINAL_TOPIC.to_owned()]
        }
        RecordPart::Header(_) | RecordPart::Key => Vec::new(),
    }
}

/// `None` unless the key is a JSON object. Without `unwrap`, it may be in Connect's envelope.
fn key_fields(key: &[u8]) -> Option<Members<'_>> {
    let fields: Members<'_> = serde_json::from_slice(key).ok()?;
    let is_envelope = fields.len() == 2 && fields.contains_key("schema");
    if is_envelope && let Some(payload) = fields.get("payload").copied() {
        return serde_json::from_str(payload.get()).ok();
    }
    Some(fields)
}
