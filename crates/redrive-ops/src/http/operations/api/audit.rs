//! Lists the audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Context, Request, keys};
use crate::audit_entries::{self, AuditEntry};
use crate::dlq::filter::time_of;
use crate::http::operations::response::{ApiError, Reply};
use redrive_core::redact::{Redaction, Redactor};

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::http::operations) struct AuditRequest {
    /// An age like `2h`, or a time. The default is all retained entries.
    since: Option<String>,
    /// 50 by default.
    #[schema(minimum = 1, maximum = 500)]
    limit: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(in crate::http::operations) struct AuditEntries {
    /// Newest first.
    entries: Vec<AuditEntry>,
}

pub(in crate::http::operations) fn list(
    request: AuditRequest,
    context: &Context<'_>,
) -> Result<AuditEntries, ApiError> {
    let client = context.client;
    let limit = super::rows_in("limit", request.limit)?;
    let since = request
        .since
        .as_deref()
        .map(|text| time_of("since", text, client.now()));
    let is_masked = !context.mask().is_empty() || context.role < keys::role_to_see_keys(context);
    let redactor = Redactor::for_names(is_masked, Redaction::Masked);
    Ok(AuditEntries {
        entries: audit_entries::newest(client, since.transpose()?, limit, &redactor)?,
    })
}

impl Request for AuditRequest {}
impl Reply for AuditEntries {}
