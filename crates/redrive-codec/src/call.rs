//! Converts payloads around a handler call: the input to JSON, and the output to Avro.

use std::sync::Arc;

use bytes::Bytes;

use crate::document::Document;
use crate::filter::Selection;
use crate::frame::Side;
use crate::output::Writer;
use crate::registry::Awaited;
use crate::tenant::NameCheck;
use crate::unwrap::Unwrapped;
use crate::{Codec, filter};
use redrive_core::failure::outcome::{
    ENCODE_FAILED, Failure, Outcome, Output, OutputName, VerifyResult,
};
use redrive_core::failure::unsettled::Unsettled;
use redrive_core::record::Header;
use redrive_core::record::class::Class;
use redrive_core::record::decoded::{AsJson, DecodeError, set_decoded_key};
use redrive_core::record::envelope::Envelope;
use redrive_core::record::mask::{Mask, Secrets};
use redrive_core::record::position::Lane;
use redrive_core::redact::Redactor;
use redrive_core::worker::event::Delivery;
use redrive_topology::model::{Body, RootBytes};

/// Post-processes the result of a call: encodes outputs and masks error details.
#[derive(Debug)]
pub struct OutputEncoder {
    /// Schema ID headers of the source value. They do not apply if the handler received JSON.
    stale: Vec<Header>,
    writer: Option<Writer>,
    root_bytes: RootBytes,
    /// The engine cannot decode these parts to mask them, and a handler's error may quote them.
    masked: Option<(Arc<Mask>, Vec<Document>)>,
    /// The unwrapped key and the original, which an output keeps so that it stays in its partition.
    keys: Option<(Bytes, Bytes)>,
    /// Runs on this record if its call fails.
    name_check: Option<(Arc<NameCheck>, Arc<Envelope>)>,
}

/// Why the handler is not called for a record.
#[derive(Debug)]
pub enum NoCall {
    /// The filter excludes it. Only a held record gets that far, because it is read from the state
    /// topic without being decoded.
    Excluded,
    Failed(Failure),
}

impl From<DecodeError> for NoCall {
    fn from(error: DecodeError) -> Self {
        failed(error)
    }
}

fn failed(error: impl Into<Failure>) -> NoCall {
    NoCall::Failed(error.into())
}

impl Codec {
    /// The value as the handler would get it. `None` for a tombstone, or if it cannot be decoded now.
    pub fn body_of(&mut self, envelope: &Envelope) -> Option<Bytes> {
        if self.body == Body::Json
            && let Some(value) = self
                .resolver
                .open(Side::Value, envelope.into(), &mut Awaited::default())
                .ok()?
        {
            return value.to_json().ok();
        }
        envelope.value.clone()
    }

    /// Adds JSON to a delivery, and checks that the output schema is available before the handler
    /// runs.
    ///
    /// Fails with `Cause::NoSchema` if a schema is pending, with `Cause::Unsettled` if the record is
    /// ambiguous, and with `Cause::Undecodable` if it can no longer be decoded.
    pub fn prepare_call(
        &mut self,
        delivery: &mut Delivery,
        awaited: &mut Awaited,
    ) -> Result<Option<Box<OutputEncoder>>, NoCall> {
        if let Some(why) = Unsettled::of(&delivery.envelope) {
            return Err(failed(why.before_call()));
        }
        let parts = (&*delivery.envelope).into();
        let topic = delivery.envelope.origin.topic.as_str();
        let unwrapped = self
            .resolver
            .unwrap
            .map(|_| Unwrapped::read(&mut self.resolver, parts, awaited))
            .transpose()?;
        let is_held = delivery.id.lane == Lane::Held;
        if is_held && let Some(why) = self.resolver.encrypted(parts) {
            return Err(failed(why.before_call()));
        }
        let filter = if is_held {
            self.filter.as_deref()
        } else {
            None
        };
        let selection = match (&unwrapped, filter) {
            (Some(unwrapped), _) => unwrapped.select(filter, topic, &self.resolver),
            (None, Some(filter)) => {
                filter::select(filter, &mut self.resolver, (topic, parts), awaited)?
            }
            (None, None) => Selection::Kept,
        };
        match selection {
            Selection::Kept => {}
            Selection::Excluded => return Err(NoCall::Excluded),
            Selection::Unsettled(why) => return Err(failed(why.before_call())),
        }
        let route_key = self.route_key(parts, awaited)?;
        // The engine masks a value whose bytes are its JSON.
        let mask = if self.resolver.renders(Side::Value) {
            self.mask.as_ref()
        } else {
            None
        };
        let reads = self.body == Body::Json || mask.is_some() || unwrapped.is_some();
        let name_check = self.name_check.clone();
        let value = if reads && unwrapped.is_none() {
            self.resolver.open(Side::Value, parts, awaited)?
        } else {
            None
        };
        let envelope = &delivery.envelope;
        if let Some(why) = self
            .doubts
            .about(envelope, unwrapped.as_ref(), &mut self.resolver)
        {
            return Err(NoCall::Failed(why.before_call()));
        }
        if !reads && route_key.is_none() && self.encoding.is_none() && name_check.is_none() {
            return Ok(None);
        }
        let writer = self
            .encoding
            .as_ref()
            .map(|encoding| encoding.writer(awaited).ok_or(DecodeError::NotYet))
            .transpose()?;
        if let Some(value) = &value
            && self.body == Body::Json
        {
            let key = self.resolver.key_json(parts, awaited)?;
            delivery.json = Some(Arc::new(AsJson {
                key,
                value: value.to_json().map_err(failed)?,
            }));
        }
        let mut documents = Vec::new();
        if mask.is_some() {
            documents.extend(value);
        }
        let mut keys = None;
        if let Some(unwrapped) = unwrapped {
            let original = delivery.envelope.key.clone();
            documents = unwrapped.deliver(delivery).map_err(failed)?;
            keys = delivery.envelope.key.clone().zip(original);
        }
        if let Some(key) = route_key {
            set_decoded_key(Arc::make_mut(&mut delivery.envelope), key);
        }
        Ok(Some(Box::new(OutputEncoder {
            stale: self.stale_headers(&delivery.envelope),
            writer,
            root_bytes: self.resolver.root_bytes,
            masked: if documents.is_empty() {
                None
            } else {
                mask.cloned().map(|mask| (mask, documents))
            },
            keys,
            name_check: name_check.map(|check| (check, Arc::clone(&delivery.envelope))),
        })))
    }

    /// The headers that name the source's schema, if the handler receives JSON instead.
    fn stale_headers(&self, envelope: &Envelope) -> Vec<Header> {
        if self.body != Body::Json {
            return Vec::new();
        }
        let headers = envelope.foreign.iter();
        headers
            .filter(|header| names_schema(header))
            .cloned()
            .collect()
    }
}

impl OutputEncoder {
    /// Processes the outcome of an execution.
    pub fn handled(&self, outcome: &mut Outcome) {
        if let Outcome::Done(outputs) = outcome
            && let Err(detail) = outputs
                .iter_mut()
                .try_for_each(|output| self.finish(output))
        {
            *outcome = Outcome::failed(Class::Permanent, ENCODE_FAILED, detail);
        }
        if let Outcome::Failed(failure) = outcome {
            self.scrub(failure);
        }
    }

    /// Processes the result of a verification.
    pub fn verified(&self, finding: &mut VerifyResult) {
        match finding {
            VerifyResult::Applied(outcome) => self.handled(outcome),
            VerifyResult::NoAnswer(failure) => self.scrub(failure),
            VerifyResult::NotApplied | VerifyResult::Pending => {}
        }
    }

    fn finish(&self, output: &mut Output) -> Result<(), String> {
        if let Some((unwrapped, original)) = &self.keys
            && output.key.as_ref() == Some(unwrapped)
        {
            output.key = Some(original.clone());
        }
        let writer = if output.to == OutputName::Main {
            self.writer.as_ref()
        } else {
            None
        };
        // Consumers would prefer a stale schema ID header to the ID in the value.
        output.headers.retain(|header| {
            !(writer.is_some() && names_schema(header) || self.stale.contains(header))
        });
        if let Some((writer, value)) = writer.zip(output.value.as_mut()) {
            *value = writer.write(value, self.root_bytes)?;
        }
        Ok(())
    }

    /// Whether the record may have masked fields that its bytes do not show.
    pub const fn has_parts_to_mask(&self) -> bool {
        self.masked.is_some()
    }

    /// The decoded value, if it may have masked fields that its bytes do not show.
    pub fn json_to_mask(&self) -> Option<Bytes> {
        let (_, documents) = self.masked.as_ref()?;
        documents.first()?.to_json().ok()
    }

    /// The masked fields that the record's bytes may not show. `None` if its bytes show all, or if it
    /// cannot be converted.
    pub fn secrets(&self) -> Option<Secrets> {
        let (mask, documents) = self.masked.as_ref()?;
        documents
            .iter()
            .try_fold(Secrets::default(), |all, document| {
                Some(all.merged(mask.secrets(Some(&document.to_json().ok()?), &[])))
            })
    }

    /// For a record with these headers whose bytes may not show its masked fields. `None` if they
    /// show all, or if it cannot be converted.
    pub fn redactor(&self, headers: &[Header]) -> Option<Redactor> {
        let (mask, documents) = self.masked.as_ref()?;
        let json: Option<Vec<_>> = documents
            .iter()
            .map(|document| document.to_json().ok())
            .collect();
        Some(Redactor::for_documents(&json?, headers, mask))
    }

    /// Removes the record's masked fields from the detail.
    pub fn scrub(&self, failure: &mut Failure) {
        if let Some((check, envelope)) = &self.name_check {
            check.failed_record(envelope, || self.json_to_mask());
        }
        if self.masked.is_none() {
            return;
        }
        failure.detail = match self.redactor(&[]) {
            Some(redactor) => redactor.detail(&failure.detail).into(),
            None => "withheld: the value cannot be converted to JSON to find its masked fields"
                .to_owned(),
        };
    }
}

fn names_schema(header: &Header) -> bool {
    header.name.as_str() == Side::Value.header()
}
