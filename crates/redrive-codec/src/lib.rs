//! Decodes record keys and values, and includes the schema registry client.
//!
//! Decoding never changes a record: retry copies and dead letters carry the original bytes.
//! Extracted fields go to the engine with the record ([`redrive_core::record::decoded`]). Tombstones and
//! their keys are not decoded, except with `unwrap`.
//!
//! A record is undecodable only if its bytes are invalid or the registry keeps reporting that its
//! schema does not exist. After any other failure it waits ([`Awaited`]).

use std::sync::Arc;

use document::{DecodeError, SchemaResolver};
use frame::{RecordParts, Side};
use output::OutputEncoding;
use plan::FieldPlan;
use redrive_core::config::policy::Guard;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::Decoded;
use redrive_core::record::filter::{Filter, RecordPart, TopicRecord};
use redrive_core::record::headers::input::Copied;
use redrive_core::record::headers::job::JOB;
use redrive_core::record::mask::Mask;
use redrive_core::record::position::{Lane, Offset, TopicName};
use redrive_core::record::{HeaderName, Record};
use redrive_core::worker::data_warning::DataWarnings;
use redrive_topology::model::{Body, Format, OutputSchema, Pipeline, Route, Unwrap};
use tenant::NameCheck;
use unwrap::Unwrapped;

pub mod avro;
mod cache;
mod call;
mod connect;
mod document;
mod due;
mod filter;
mod frame;
pub mod json;
mod json_schema;
mod key;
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

/// The most schemas prefetched for one lane, so that garbage records cannot monopolize the
/// registry.
const MOST_AWAITED: usize = 64;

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
    /// The header that has a record's due time.
    due: Option<HeaderName>,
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

/// The topic that a filter sees. It is empty if the engine will reject the record's headers.
fn topic_of<'a>(record: &'a Record, fixed: Option<&'a str>) -> &'a str {
    let of_origin = || RecordParts::from(record).origin_topic();
    fixed.or_else(of_origin).unwrap_or_default()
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
    pub fn for_commands(pipeline: &Pipeline) -> Result<Self, CodecError> {
        Self::reading(pipeline, open_registry(pipeline).transpose()?.as_ref())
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
        Ok(Self {
            name_check: NameCheck::of(pipeline, &resolver.warnings).map(Arc::new),
            resolver,
            source,
            tiers: reads_tiers.then_some(tiers),
            keys: FieldPlan::nothing(),
            body: payload.body,
            mask,
            encoding: None,
            filter: pipeline.filter.clone().map(Arc::new),
            due: policy.due.clone(),
            tenant,
            routes_read_key: pipeline.handler.routes().iter().any(Route::reads_key_field),
            counts_versions: matches!(policy.order.guard, Guard::Contiguous(_)),
            filtered: Vec::new(),
        })
    }

    /// Collects the warnings of this codec and its clones. The pipeline's handlers add theirs.
    pub const fn warnings(&self) -> &DataWarnings {
        &self.resolver.warnings
    }

    /// Decodes a lane's records in order, stopping at the first one that must wait for a schema.
    /// Returns the number decoded. Pass the same `awaited` again with the remaining records.
    pub fn decode_lane(
        &mut self,
        lane: Lane,
        records: &mut [Record],
        awaited: &mut Awaited,
    ) -> usize {
        if let Some(name) = &self.due
            && lane == Lane::Source
        {
            for record in &*records {
                due::warn_if_small(&record.headers, name, &self.resolver.warnings);
            }
        }
        let reads_key_field = self.reads_key_field();
        let Self {
            resolver,
            source,
            tiers,
            keys,
            body,
            encoding,
            filter,
            tenant,
            name_check,
            counts_versions,
            filtered,
            ..
        } = self;
        filtered.clear();
        let (mut values, reads_keys) = match lane {
            // A replay may have a corrected value, or one that could not be decoded before.
            Lane::Source | Lane::Replay => (source.as_mut(), resolver.reads(Side::Key)),
            Lane::Tier(_) => (
                tiers.as_mut(),
                resolver.reads(Side::Key) && (*body == Body::Json || reads_key_field),
            ),
            // These lanes carry internal records, not source values.
            Lane::Control | Lane::Held => return records.len(),
        };
        if encoding
            .as_ref()
            .is_some_and(|encoding| encoding.writer(awaited).is_none())
        {
            return 0;
        }
        let decodes = values.is_some() || reads_keys;
        if !decodes && filter.is_none() && tenant.is_none() {
            return records.len();
        }
        let awaited_before = awaited.len();
        let unwraps = resolver.unwrap.is_some();
        let reads_copies = lane == Lane::Source && resolver.has_sources;
        // In a pipeline's `source`, a producer could forge the origin.
        let fixed_topic = (lane == Lane::Source && !reads_copies).then(|| resolver.source.clone());
        let fixed_topic = fixed_topic.as_ref().map(TopicName::as_str);
        // Returns the fields, whether the record is excluded, and whether it is a complete change.
        let mut read = |record: &Record,
                        mut values: Option<&mut FieldPlan>,
                        resolver: &mut SchemaResolver,
                        awaited: &mut Awaited| {
            let topic = topic_of(record, fixed_topic);
            if unwraps {
                let unwrapped = Unwrapped::read(resolver, record.into(), awaited)?;
                let decoded = unwrapped.decoded(values);
                let is_excluded = unwrapped.is_excluded(filter.as_deref(), topic);
                if let Some(filter) = filter.as_deref()
                    && is_excluded
                {
                    unwrapped.warn_of_exclusion(filter, topic, &resolver.warnings);
                }
                return Ok((decoded, is_excluded, Some(unwrapped.completeness())));
            }
            let mut of =
                |side, plan: &mut FieldPlan| match resolver.open(side, record.into(), awaited)? {
                    Some(document) => document.decoded(plan).map_err(DecodeError::from),
                    None => Ok(Decoded::default()),
                };
            let decoded = values
                .as_mut()
                .map_or_else(|| Ok(Decoded::default()), |plan| of(Side::Value, plan))?;
            if let Some(Err(unread)) = reads_keys.then(|| of(Side::Key, keys)) {
                return Err(unread.beside(decoded.schema_id));
            }
            let excludes =
                |filter| filter::excludes(filter, resolver, (topic, record.into()), awaited);
            let is_excluded = filter.as_deref().map(excludes).transpose()?;
            Ok((Ok(decoded), is_excluded == Some(true), None))
        };
        let waits = records.iter_mut().position(|record| {
            // Such a copy has no value, but is not a tombstone.
            let is_not_copied = reads_copies
                && record.value.is_none()
                && Copied::read(&record.headers).is_ok_and(|copy| copy.not_copied.is_some());
            let is_excluded = filter.as_ref().is_some_and(|filter| {
                let record = TopicRecord {
                    topic: topic_of(record, fixed_topic),
                    view: RecordParts::from(&*record).view(),
                };
                let is_excluded = if is_not_copied {
                    filter::excludes_not_copied(filter, resolver, record)
                } else if unwraps {
                    filter::excludes_wrapped(filter, record)
                } else {
                    filter::excludes_undecoded(filter, record)
                };
                if is_excluded {
                    filter::warning::of_record(filter, record, &resolver.warnings);
                }
                is_excluded
            });
            // A topic may have records of other formats, whose schemas must not be waited for.
            let is_skipped = is_excluded && lane == Lane::Source && !*counts_versions;
            let decoding = (decodes
                && !is_skipped
                && !is_not_copied
                && (unwraps || reads_key_field || record.value.is_some()))
            .then(|| read(record, values.as_deref_mut(), resolver, awaited));
            if let Some(plan) = values.as_mut()
                && std::mem::take(&mut plan.has_zero_id)
                && lane == Lane::Source
            {
                plan.note_zero_id(record, &resolver.warnings);
            }
            let field = values
                .as_mut()
                .and_then(|plan| plan.tenant.take()?.name().cloned());
            let (decoding, is_excluded, row) = match decoding {
                None => (None, is_excluded, None),
                Some(Ok((decoded, is_excluded, row))) => (Some(decoded), is_excluded, row),
                Some(Err(DecodeError::Never(error))) => (Some(Err(error)), is_excluded, None),
                Some(Err(DecodeError::NotYet)) => return true,
            };
            // A record that the filter excludes must not wait for a schema here either.
            if let Some(key) = &tenant
                && !is_skipped
                && !tenant::add_header(record, (key, field), resolver, awaited)
            {
                return true;
            }
            if let Some(check) = &name_check
                && !is_skipped
            {
                check.fetched_record(record, resolver);
            }
            if unwraps {
                row.unwrap_or(Completeness::Partial)
                    .set(&mut record.headers);
            }
            record.decoded = decoding.map(Box::new);
            // The handler already has the record of an open job, so its result is still awaited.
            let is_open_job = || {
                matches!(lane, Lane::Tier(_))
                    && record.headers.iter().any(|header| header.name == JOB)
            };
            if is_excluded && !is_open_job() {
                filtered.push(record.offset);
            }
            false
        });
        let Some(first) = waits else {
            return records.len();
        };
        if awaited.len() > awaited_before {
            // Prefetch the schemas of later records, so that they load concurrently.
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
                    .for_each(|side| drop(resolver.open(side, record.into(), awaited)));
            }
        }
        first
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
