//! Codecs: what the keys and values of records hold, as far as a pipeline goes by it.
//!
//! Owns the formats and the client of the schema registry. The bytes themselves stay what they are: whatever is read out of
//! them, copies and dead letters carry them unchanged. What is found is handed to the core with the record
//! ([`redrive_core::decoded`]), which decides what it is good for. A tombstone is not looked at, nor is its key.
//!
//! Only bytes, or a registry that says for long that it has no such schema, make a record undecodable. For everything else it
//! waits ([`Awaited`]).

use std::sync::Arc;

use document::{Opener, Unread};
use frame::Side;
use output::Encoding;
use plan::Plan;
use redrive_core::decoded::Decoded;
use redrive_core::mask::Mask;
use redrive_core::position::Lane;
use redrive_core::record::Record;
use redrive_topology::model::{Body, Format, OutputSchema, Pipeline, PipelineSettings, Topology};

pub mod avro;
mod cache;
mod call;
mod document;
mod frame;
pub mod json;
mod json_schema;
mod key;
mod output;
mod plan;
mod protobuf;
mod registry;
mod schema;

pub use call::Epilogue;
pub use document::Rendered;
pub use key::DecodedKey;
pub use registry::{Awaited, Registry};

/// So many schemas are asked for ahead, for the records of one lane: junk must not keep the registry from the rest.
const MOST_AWAITED: usize = 64;

/// Reads out of the records of a pipeline what the pipeline goes by. Each worker has a clone.
///
/// A record from the source is read in any case, so that one that is not what it should be is found at once. One from a tier was
/// read before, and its identity travels with it: it is read again only for what does not.
#[derive(Clone, Debug)]
pub struct Codec {
    opener: Opener,
    /// Of values; `None` where they are not read.
    source: Option<Plan>,
    tiers: Option<Plan>,
    /// Looks for nothing.
    keys: Plan,
    body: Body,
    /// Where it names places of values that are no JSON.
    mask: Option<Arc<Mask>>,
    encoding: Option<Encoding>,
}

/// Why a codec cannot be made. Found at start: the topology, or a file that it names, must be put right.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// A schema that stands in the topology.
    #[error("`pipeline.{pipeline}.{key}` is no Avro schema: {why}")]
    Schema {
        /// The pipeline.
        pipeline: String,
        /// Its key, with the place in a list.
        key: String,
        /// What is wrong.
        why: avro::BadSchema,
    },
    /// The client of the registry.
    #[error("`schema-registry`: {why}")]
    Registry {
        /// What is wrong.
        why: String,
    },
}

impl Codec {
    /// A codec for the records of a pipeline. The schema of its output is asked for at once.
    ///
    /// # Errors
    /// Where a schema of the topology cannot be read.
    pub fn new(pipeline: &Pipeline, registry: Option<&Registry>) -> Result<Self, CodecError> {
        let reading = Self::reading(pipeline, registry)?;
        let encoding = registry
            .zip(pipeline.payload.encode.as_ref())
            .map(|(registry, schema)| {
                Encoding::ask(
                    registry,
                    schema,
                    pipeline.output.as_ref().unwrap_or(&pipeline.source),
                )
            });
        Ok(Self {
            encoding,
            ..reading
        })
    }

    /// Applies the pipeline's [`Topology::settings`].
    #[must_use]
    pub fn with_settings(mut self, settings: &PipelineSettings) -> Self {
        self.opener.validates_json = !settings.skips_schema_validation;
        self
    }

    /// A codec for commands that call no handler. It has its own registry client, and registers nothing.
    pub fn for_operators(topology: &Topology, pipeline: &Pipeline) -> Result<Self, CodecError> {
        let settings = topology
            .schema_registry
            .as_ref()
            .filter(|_| pipeline.uses_schemas());
        let registry = settings.map(Registry::open).transpose()?;
        Ok(Self::reading(pipeline, registry.as_ref())?.with_settings(&topology.settings(pipeline)))
    }

    fn reading(pipeline: &Pipeline, registry: Option<&Registry>) -> Result<Self, CodecError> {
        let Pipeline {
            name,
            decode,
            payload,
            policy,
            ..
        } = pipeline;
        let bad = |key: String, why| CodecError::Schema {
            pipeline: name.clone(),
            key,
            why,
        };
        if let Some(OutputSchema::Given { text, .. }) = &payload.encode {
            avro::Schema::parse(text, &[]).map_err(|why| bad("encode-schema".to_owned(), why))?;
        }
        let opener = Opener::new(pipeline, registry)
            .map_err(|(at, why)| bad(format!("decode-schemas[{at}]"), why))?;
        let mask = &policy.dead_letters.mask;
        let mask = (decode.has_schema() && !mask.is_empty()).then(|| Arc::new(mask.clone()));
        let is_for_calls = payload.body == Body::Json || mask.is_some();
        Ok(Self {
            opener,
            source: (*decode != Format::Bytes).then(|| Plan::of_source(policy)),
            tiers: Some(Plan::of_order(policy)).filter(|plan| is_for_calls || !plan.is_empty()),
            keys: Plan::nothing(),
            body: payload.body,
            mask,
            encoding: None,
        })
    }

    /// Reads what was fetched of a lane, in order, up to the first record that has to wait for a schema: how many were read.
    /// `awaited` belongs to the records that are left, and comes again with them.
    pub fn decode(&mut self, lane: Lane, records: &mut [Record], awaited: &mut Awaited) -> usize {
        let Self {
            opener,
            source,
            tiers,
            keys,
            body,
            encoding,
            ..
        } = self;
        let (mut values, reads_keys) = match lane {
            // It may be a corrected value, or one that could not be read before.
            Lane::Source | Lane::Replay => (source.as_mut(), opener.reads(Side::Key)),
            Lane::Tier(_) => (
                tiers.as_mut(),
                opener.reads(Side::Key) && *body == Body::Json,
            ),
            // What operators ask for is no value of the source.
            Lane::Control | Lane::Held => return records.len(),
        };
        if encoding
            .as_ref()
            .is_some_and(|encoding| encoding.writer(awaited).is_none())
        {
            return 0;
        }
        if values.is_none() && !reads_keys {
            return records.len();
        }
        let awaited_before = awaited.len();
        let mut read = |record: &Record| {
            let mut of = |side, plan: &mut Plan| match opener.open(side, record.into(), awaited)? {
                Some(document) => document.decoded(plan).map_err(Unread::from),
                None => Ok(Decoded::default()),
            };
            let decoded = values
                .as_mut()
                .map_or_else(|| Ok(Decoded::default()), |plan| of(Side::Value, plan))?;
            match reads_keys.then(|| of(Side::Key, keys)) {
                Some(Err(unread)) => Err(unread.beside(decoded.schema_id)),
                Some(Ok(_)) | None => Ok(decoded),
            }
        };
        let waits = records.iter_mut().position(|record| {
            let decoding = match record.value.is_some().then(|| read(record)) {
                None => None,
                Some(Ok(decoded)) => Some(Ok(decoded)),
                Some(Err(Unread::Never(undecodable))) => Some(Err(undecodable)),
                Some(Err(Unread::NotYet)) => return true,
            };
            record.decoded = decoding.map(Box::new);
            false
        });
        let Some(first) = waits else {
            return records.len();
        };
        if awaited.len() > awaited_before {
            // So their waits are over together, not one after the other.
            for record in records
                .iter()
                .skip(first)
                .filter(|record| record.value.is_some())
            {
                if awaited.len() >= MOST_AWAITED {
                    break;
                }
                [Side::Value, Side::Key]
                    .into_iter()
                    .for_each(|side| drop(opener.open(side, record.into(), awaited)));
            }
        }
        first
    }

    /// Has `wake` called, from another thread, whenever the registry says something new.
    pub fn watch(&self, wake: impl Fn() + Send + 'static) {
        if let Some(registry) = self.opener.registry() {
            registry.watch(wake);
        }
    }

    /// Takes up a newer schema of the output, if the registry has told of one.
    pub fn refresh(&mut self) {
        self.encoding.iter_mut().for_each(Encoding::refresh);
    }
}

#[cfg(test)]
mod tests;
