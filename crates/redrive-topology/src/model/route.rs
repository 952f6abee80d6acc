//! The routes of an HTTP handler.

use crate::model::Text;
use redrive_core::record::filter::{Filter, RecordPart};

/// Where the records that match a condition are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// `None` matches every record.
    pub when: Option<Filter>,
    /// The HTTP method, in upper case.
    pub method: &'static str,
    /// The absolute URL, with its placeholders as they were written.
    pub url: Text,
    /// The URL's text before, between and after the placeholders.
    pub literals: Vec<String>,
    /// The placeholders. All are in the path or the query.
    pub placeholders: Vec<Placeholder>,
    /// Statuses other than 2xx that count as a success without an output.
    pub success_statuses: Vec<u16>,
}

impl Route {
    /// Whether its condition or its URL needs the decoded key.
    pub fn reads_key_field(&self) -> bool {
        let is_key_field =
            |placeholder| matches!(placeholder, &Placeholder::Part(RecordPart::KeyField(_)));
        self.when.iter().any(Filter::reads_key_field) || self.placeholders.iter().any(is_key_field)
    }
}

/// A part of a route's URL that comes from the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placeholder {
    /// The topic, the key, a header or a field.
    Part(RecordPart),
    /// The event id.
    EventId,
    /// The idempotency key.
    OperationId,
}
