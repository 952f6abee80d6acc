//! Detects that a selection has changed between its preview and the request that applies it.

use std::hash::Hash;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use xxhash_rust::xxh3::Xxh3;

use crate::audit::{AuditAction, AuditLog};
use crate::error::DlqError;

/// A hash of the selected records. It is never stored, and may differ between versions of redrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Digest(String);

impl Digest {
    pub(crate) fn of(selection: &impl Hash) -> Self {
        let mut hasher = Xxh3::new();
        selection.hash(&mut hasher);
        Self(format!("{:016x}", hasher.digest()))
    }
}

impl AuditLog<'_> {
    /// Refuses a request that names the digest of another selection than the `current` one.
    pub(crate) fn check_digest(
        &self,
        action: &AuditAction<'_>,
        previewed: Option<&Digest>,
        current: &Digest,
    ) -> Result<(), DlqError> {
        if previewed.is_none_or(|previewed| previewed == current) {
            return Ok(());
        }
        let why = "the selection has changed since the preview\nhint: preview it again";
        let audited = self.refuse(action, why);
        Err(DlqError::SelectionChanged(audited.to_string()))
    }
}
