//! Decodes record keys and values, and includes the schema registry client.
//!
//! Decoding never changes a record: retry copies and dead letters carry the original bytes.
//! Extracted fields go to the engine with the record ([`redrive_core::record::decoded`]). Tombstones and
//! their keys are not decoded, except with `unwrap`.
//!
//! A record is undecodable only if its bytes are invalid or the registry keeps reporting that its
//! schema does not exist. After any other failure it waits ([`Awaited`]).

use std::sync::Arc;

use document::SchemaResolver;
use doubt::Doubts;
use frame::Side;
use output::OutputEncoding;
use plan::FieldPlan;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::Record;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::filter::{Filter, RecordPart};
use redrive_core::record::mask::Mask;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::worker::data_warning::DataWarnings;
use redrive_topology::model::{Assumption, Body, Format, OutputSchema, Pipeline, Route, Unwrap};
use tenant::NameCheck;

pub mod avro;
mod cache;
mod call;
mod connect;
mod document;
mod doubt;
mod filter;
mod frame;
pub mod json;
mod json_schema;
mod key;
mod lane;
mod output;
mod plan;
mod protobuf;
mod registry;
mod schema;
mod tenant;
mod unwrap;

pub use call::{NoCall, OutputEncoder};
pub use document::Rendered;
pub use document::edit::encode_edit;
pub use key::DecodedKey;
pub use registry::{Awaited, Registry};

/// Extracts the fields that a pipeline uses from its records. Each worker has a clone.
///
/// Source records are always decoded, so that invalid ones are detected immediately. A tier record
/// carries its identity in headers, and is decoded again only for other fields.
#[derive(Clone, Debug)]
pub struct Codec {
    resolver: SchemaResolver,
    /// The plan for source values. `None` if values are not decoded.
    source: Option<FieldPlan>,
    tiers: Option<FieldPlan>,
    /// Only validates.
    keys: FieldPlan,
    body: Body,
    /// Present if fields are masked.
    mask: Option<Arc<Mask>>,
    encoding: Option<OutputEncoding>,
    filter: Option<Arc<Filter>>,
    doubts: Doubts,
    warnings: DataWarnings,
    /// The part of a record that names its tenant.
    tenant: Option<RecordPart>,
    name_check: Option<Arc<NameCheck>>,
    /// Whether a route has a key field in its condition or its URL.
    routes_read_key: bool,
    /// Whether the guard needs the version of a record that the filter excludes.
    counts_versions: bool,
    /// See [`Self::take_filtered`].
    filtered: Vec<Offset>,
}

/// A codec cannot be created. Raised at startup: fix the topology or a file that it names.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// A schema in the topology is invalid.
    #[error("`pipeline.{pipeline}.{key}` is not a valid Avro schema: {why}")]
    Schema {
        /// The pipeline.
        pipeline: String,
        /// The topology key, with its index if it is in a list.
        key: String,
        /// The cause.
        why: avro::BadSchema,
    },
    /// The registry client cannot be created.
    #[error("`schema-registry`: {why}")]
    Registry {
        /// The cause.
        why: String,
    },
}

/// Builds the codec of each pipeline. They share one schema registry client.
pub fn build_all(pipelines: &[Pipeline]) -> Result<Vec<Codec>, CodecError> {
    let registry = pipelines.iter().find_map(open_registry).transpose()?;
    let build = |pipeline| Codec::for_pipeline(pipeline, registry.as_ref());
    pipelines.iter().map(build).collect()
}

fn open_registry(pipeline: &Pipeline) -> Option<Result<Registry, CodecError>> {
    pipeline.payload.registry.as_deref().map(Registry::open)
}

impl Codec {
    /// Creates a pipeline's codec and starts fetching its output schema.
    ///
    /// # Errors
    ///
    /// Fails if a schema in the topology is invalid.
    pub fn for_pipeline(
        pipeline: &Pipeline,
        registry: Option<&Registry>,
    ) -> Result<Self, CodecError> {
        let reading = Self::reading(pipeline, registry)?;
        let encoding = registry
            .zip(pipeline.payload.encode.as_ref())
            .map(|(registry, schema)| {
                OutputEncoding::ask(
                    registry,
                    schema,
                    pipeline.output().unwrap_or(&pipeline.source),
                )
            });
        Ok(Self {
            encoding,
            ..reading
        })
    }

    /// A codec for commands that call no handler. It has its own registry client, and registers nothing.
    /// It also reads the records that a worker keeps waiting for another topology.
    pub fn for_commands(pipeline: &Pipeline) -> Result<Self, CodecError> {
        let mut codec = Self::reading(pipeline, open_registry(pipeline).transpose()?.as_ref())?;
        codec.resolver.assumptions = Assumption::ALL.into();
        Ok(codec)
    }

    fn reading(pipeline: &Pipeline, registry: Option<&Registry>) -> Result<Self, CodecError> {
        let Pipeline {
            name,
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
        let resolver = SchemaResolver::new(pipeline, registry)
            .map_err(|(at, why)| bad(format!("decode-schemas[{at}]"), why))?;
        let mask = &policy.dead_letters.mask;
        let mask = (!mask.is_empty()).then(|| Arc::new(mask.clone()));
        let tenant = pipeline.tenants.as_ref().map(|tenants| tenants.key.clone());
        let mut source = (payload.decode != Format::Bytes).then(|| FieldPlan::of_source(policy));
        let mut tiers = FieldPlan::of_order(policy);
        if let (Some(RecordPart::Field(place)), Some(source)) = (&tenant, &mut source) {
            source.add_tenant(place);
            tiers.add_tenant(place);
        }
        let is_for_calls =
            payload.body == Body::Json || payload.decode.has_schema() && mask.is_some();
        let is_for_filter = source.is_some()
            && (pipeline.filter.is_some() || payload.unwrap == Some(Unwrap::Debezium));
        let reads_tiers = is_for_calls || is_for_filter || !tiers.is_empty();
        let warnings = DataWarnings::default();
        Ok(Self {
            name_check: NameCheck::of(pipeline, &warnings).map(Arc::new),
            resolver,
            source,
            tiers: reads_tiers.then_some(tiers),
            keys: FieldPlan::nothing(),
            body: payload.body,
            mask,
            encoding: None,
            filter: pipeline.filter.clone().map(Arc::new),
            doubts: Doubts::of(pipeline),
            warnings,
            tenant,
            routes_read_key: pipeline.handler.routes().iter().any(Route::reads_key_field),
            counts_versions: policy.order.mode.is_contiguous(),
            filtered: Vec::new(),
        })
    }

    /// Collects the warnings of this codec and its clones. The pipeline's handlers add theirs.
    pub const fn warnings(&self) -> &DataWarnings {
        &self.warnings
    }

    /// The tenant of a source record or of a copy. Blocks for one registry attempt per missing schema.
    ///
    /// # Errors
    ///
    /// Fails if the pipeline has no tenants, or a schema is unavailable.
    pub fn tenant_of(&mut self, record: &Record) -> Result<Tenant, String> {
        if self.tenant.is_none() {
            return Err("the pipeline has no `tenants` table".to_owned());
        }
        let mut record = record.clone();
        let mut awaited = Awaited::one_try();
        if self.decode_lane(
            Lane::Replay,
            std::slice::from_mut(&mut record),
            &mut awaited,
        ) == 0
        {
            let late = || "its schema has only just been fetched".to_owned();
            return Err(awaited.hindrance().unwrap_or_else(late));
        }
        Ok(Tenant::in_headers(&record.headers))
    }

    /// Renders a record's key and value. Blocks for one registry attempt per missing schema.
    pub fn render(&mut self, record: &Record) -> Rendered {
        let mut rendered = Rendered::default();
        for side in [Side::Key, Side::Value] {
            let is_decoded =
                record.value.is_some() || self.resolver.unwrap.is_some() || self.reads_key_field();
            if !is_decoded || !self.resolver.renders(side) {
                continue;
            }
            let mut awaited = Awaited::one_try();
            let opened = self.resolver.open(side, record.into(), &mut awaited);
            match opened
                .and_then(|document| Ok(document.map(|document| document.to_json()).transpose()?))
            {
                Ok(json) if side == Side::Key => rendered.key = json,
                Ok(json) => rendered.value = json,
                Err(DecodeError::Never(undecodable)) => rendered.why_not = Some(undecodable.detail),
                Err(DecodeError::NotYet) => {
                    rendered.why_not = Some(awaited.hindrance().unwrap_or_else(|| {
                        "its schema has only just been fetched; try again".to_owned()
                    }))
                }
            }
        }
        rendered
    }

    /// Whether a record can end as filtered.
    pub const fn filters(&self) -> bool {
        self.filter.is_some() || self.resolver.unwrap.is_some()
    }

    /// Returns the offsets of the records that the filter has excluded in the last [`Self::decode_lane`].
    pub fn take_filtered(&mut self) -> Vec<Offset> {
        std::mem::take(&mut self.filtered)
    }

    /// Calls `wake` from another thread whenever a schema lookup completes.
    pub fn watch(&self, wake: impl Fn() + Send + 'static) {
        if let Some(registry) = self.resolver.registry() {
            registry.watch(wake);
        }
    }

    /// Switches to a newer output schema, if the registry has returned one.
    pub fn refresh(&mut self) {
        self.encoding.iter_mut().for_each(OutputEncoding::refresh);
    }
}

#[cfg(test)]
mod tests;
