//! Detects that a selection has changed between its preview and the request that applies it.

use std::hash::Hash;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// A hash of the selected records. It is never stored, and may differ between versions of redrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(String);

impl Digest {
    pub(super) fn of(selection: &impl Hash) -> Self {
        let mut hasher = Xxh3::new();
        selection.hash(&mut hasher);
        Self(format!("{:016x}", hasher.digest()))
    }

    /// The reason to refuse a request that names the digest of another selection.
    pub(crate) fn refusal(&self, previewed: Option<&Self>) -> Option<String> {
        previewed
            .is_some_and(|previewed| previewed != self)
            .then(|| {
                "the selection has changed since the preview\nhint: preview it again".to_owned()
            })
    }
}
