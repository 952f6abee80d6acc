//! The counts and warnings of a plan, as the dry run shows them.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

use crate::dlq::replay::forecast::Forecast;
use crate::dlq::replay::left_out::OVERTAKEN;
use redrive_core::redact::Redacted;

/// The maximum number of skipped records to list.
const MAX_LISTED: usize = 20;

/// What the dry run shows.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = ReplayPlan)]
pub struct Preview {
    pub matched: u64,
    pub to_send: u64,
    /// The records to send, counted by `class reason`.
    pub groups: BTreeMap<String, u64>,
    /// How many of them would be `stale`, `duplicate`, `failed` or `dropped` if every call succeeds.
    pub foreseen: BTreeMap<&'static str, u64>,
    pub forecast: Forecast,
    pub replayed_before: u64,
    /// The number of skipped records, by reason.
    pub left_out: BTreeMap<&'static str, u64>,
    /// The first skipped records, with their reasons.
    pub left_out_first: Vec<(String, &'static str)>,
    /// The destination topic, and the tier that the records then wait in.
    pub destination: String,
    /// Records per second. `None` means as fast as they are handled.
    pub rate: Option<f64>,
    pub seconds: Option<f64>,
    /// For an edit, the JSON pointers of the masked fields that keep their original values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub kept_masked: Vec<Redacted>,
    /// The resent records from before a failover whose ids have their offsets, and so may have changed.
    pub new_keys_at_most: u64,
    /// How many of the records to send are overtaken. Only `send-overtaken` sends those.
    pub sent_overtaken: u64,
    /// Why the replay could overwrite newer data.
    pub overwrite_warning: Option<String>,
    /// Why the replay would be refused.
    pub refusal: Option<String>,
}

impl Preview {
    /// The number of records that are left out because they are overtaken.
    pub fn overtaken(&self) -> u64 {
        self.left_out.get(OVERTAKEN).copied().unwrap_or(0)
    }

    pub(super) fn leave_out(&mut self, why: &'static str, name: impl FnOnce() -> String) {
        *self.left_out.entry(why).or_default() += 1;
        if self.left_out_first.len() < MAX_LISTED {
            self.left_out_first.push((name(), why));
        }
    }
}
