//! Decodes a held record again that could not be read when it arrived, under `guard = "strict"`.
//!
//! Otherwise each such record would stop its key in turn, even after the cause was corrected.

use std::sync::Arc;

use redrive_core::admission::Inspection;
use redrive_core::config::tenant::Tenant;
use redrive_core::ingest;
use redrive_core::record::Record;
use redrive_core::record::decoded::{Decoding, fields_in};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::headers::Packer;
use redrive_core::record::headers::held_fate::HeldFate;
use redrive_core::record::position::Lane;
use redrive_core::state::Held;

use super::decode::{self, Admission};
use crate::context::Context;
use crate::ordering::strict;

/// Gives a reloaded state entry the headers that it would get if its record arrived now.
pub(crate) fn decode_again(entry: &mut Record, cx: &Context<'_>) {
    if !HeldFate::is_unreadable(&entry.headers) {
        return;
    }
    let held = Held::in_entry(entry);
    let Some(Ok(stored)) = held.map(|held| held.envelope(entry.headers.clone())) else {
        return;
    };
    let envelope = admit(stored, entry.decoded.clone(), cx);
    let packed = Packer::default().of_held(&envelope);
    entry.headers = Tenant::in_headers(&entry.headers).added_to(packed).to_vec();
}

/// The envelope of a source record, with its held fate.
fn admit(stored: Envelope, decoding: Decoding, cx: &Context<'_>) -> Envelope {
    let (mut envelope, named) =
        ingest::read_again(&stored, fields_in(&decoding), &cx.policy.identity);
    envelope.life.in_doubt = stored.life.in_doubt;
    let found = Inspection {
        decoding,
        is_filtered: false,
    };
    match decode::first_delivery(Lane::Source, Arc::new(envelope), named, found, cx) {
        Admission::Deliver { envelope, .. } => Arc::unwrap_or_clone(envelope),
        Admission::Settle { mut envelope, fate } => {
            let Some(fate) = strict::fate_of_source_record(&envelope, &fate, cx.policy) else {
                return stored;
            };
            fate.set(&mut envelope);
            Arc::unwrap_or_clone(envelope)
        }
        Admission::Wait { .. } | Admission::SkipVersions { .. } => stored,
    }
}
