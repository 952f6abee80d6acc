//! Parses `[pipeline.NAME.identity]`.

use crate::field_source::{AVRO, HEADER, JSON, source};
use crate::key::{Key, Setting, key, table};
use crate::kind::{List, TEXT};
use crate::model::Format;
use crate::parser::ParseResult;
use crate::section::Section;
use crate::shape::{Shape, TableKeys};
use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::IdentityPolicy;

/// `group` is the scope of the default ids.
pub(crate) fn read(
    pipeline: &Section<'_>,
    values: ParseResult<Format>,
    group: &str,
) -> (IdentityPolicy, DefaultId) {
    let section = IDENTITY.section(pipeline);
    let read = |key: Key, trusted: Option<&str>| {
        key.read_with(&section, |field| {
            source(field, IDENTITY_SOURCE_TABLE, values, trusted)
        })
    };
    // `redrive-event-id` is the only header of an upstream redrive that can be trusted.
    let policy = IdentityPolicy {
        event_id: read(EVENT_ID, Some("redrive-event-id")),
        operation_id: read(OPERATION_ID, None),
    };
    let ignored = IGNORE_HEADERS.read(&section);
    let scope = group.to_owned();
    let default_id = match DEFAULT_ID.read(&section) {
        IdKind::Origin => DefaultId::Origin,
        IdKind::Unique => DefaultId::Unique { scope },
        IdKind::Content => DefaultId::Content { scope, ignored },
    };
    (policy, default_id)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdKind {
    Origin,
    Unique,
    Content,
}

pub(crate) const IDENTITY: Key = key(
    "identity",
    &Shape::Table(&IDENTITY_TABLE),
    "Where a record's event id and operation id come from.",
);

table!(
    const IDENTITY_TABLE: TableKeys = TableKeys::new("identity");

    const EVENT_ID: Key = key(
        "event-id",
        &Shape::Choice(&IDENTITY_SOURCE_TABLE),
        "The header, JSON pointer or [Avro path](payloads.md#places) of the id that identifies the record. A record without a value there gets the default id. Default: the default id.",
    );

    const OPERATION_ID: Key = key(
        "operation-id",
        &Shape::Choice(&IDENTITY_SOURCE_TABLE),
        "The location of the id that identifies the business operation. It is the idempotency key of every attempt. A record without a value there becomes a dead letter `no-operation-id`. Default: the event id.",
    );

    const DEFAULT_ID: Setting<IdKind> = key(
        "default-id",
        &[("origin", IdKind::Origin), ("unique", IdKind::Unique), ("content", IdKind::Content)],
        r#"`"origin"` is `topic/partition/offset`. `"unique"` adds a [hash of the record](http-handler.md#idempotency-keys). `"content"` is only a hash, and [survives a mirror](ids.md). Default: {default}."#,
    )
    .with_default("unique");

    pub(crate) const IGNORE_HEADERS: Setting<Vec<String>> = key(
        "ignore-headers",
        &List(TEXT),
        r#"With `default-id = "content"`, further headers that [do not change the id](ids.md#content-ids), such as one that a mirror adds. With `handler.consumer`, those that [do not tell failures apart](consumers.md#how-failures-are-matched). Default: {default}."#,
    )
    .with_default("[]");
);

const IDENTITY_SOURCE_TABLE: TableKeys = TableKeys {
    id: "identity-source",
    keys: &[HEADER.entry, JSON.entry, AVRO.entry],
};
