//! Decodes the records that a worker has fetched from one lane, and applies the filter to them.

use redrive_core::record::Record;
use redrive_core::record::decoded::{DecodeError, Decoded};
use redrive_core::record::filter::{Filter, TopicRecord};
use redrive_core::record::headers::input::Copied;
use redrive_core::record::headers::job::JOB;
use redrive_core::record::position::{Lane, TopicName};
use redrive_topology::model::Body;

use crate::document::SchemaResolver;
use crate::filter::Selection;
use crate::frame::{RecordParts, Side};
use crate::plan::FieldPlan;
use crate::registry::Awaited;
use crate::unwrap::Unwrapped;
use crate::{Codec, filter, tenant};

/// The most schemas prefetched for one lane, so that garbage records cannot monopolize the
/// registry.
const MOST_AWAITED: usize = 64;

/// How the records of a lane are read.
struct Reading {
    lane: Lane,
    reads_keys: bool,
    /// Whether keys or values are decoded.
    decodes: bool,
    decodes_tombstones: bool,
    /// Set on a pipeline's `source`, where a producer could forge the origin.
    fixed_topic: Option<TopicName>,
}

impl Codec {
    /// Decodes a lane's records in order, stopping at the first one that must wait for a schema.
    /// Returns the number decoded. Pass the same `awaited` again with the remaining records.
    pub fn decode_lane(
        &mut self,
        lane: Lane,
        records: &mut [Record],
        awaited: &mut Awaited,
    ) -> usize {
        self.filtered.clear();
        let Some(reading) = self.reading_of(lane) else {
            return records.len();
        };
        if let Some(encoding) = &self.encoding
            && encoding.writer(awaited).is_none()
        {
            return 0;
        }
        if !reading.decodes && self.filter.is_none() && self.tenant.is_none() {
            return records.len();
        }
        let awaited_before = awaited.len();
        let mut unread = records.iter_mut();
        let Some(first) = unread.position(|record| !self.decode_record(&reading, record, awaited))
        else {
            return records.len();
        };
        if awaited.len() > awaited_before {
            self.prefetch(records.split_at(first).1, awaited);
        }
        first
    }

    /// `None` for the lanes that carry internal records, not source values.
    fn reading_of(&self, lane: Lane) -> Option<Reading> {
        let reads_key_field = self.reads_key_field();
        let (values, needs_keys) = match lane {
            // A replay may have a corrected value, or one that could not be decoded before.
            Lane::Source | Lane::Replay => (&self.source, true),
            Lane::Tier(_) => (&self.tiers, self.body == Body::Json || reads_key_field),
            Lane::Control | Lane::Held => return None,
        };
        let reads_keys = needs_keys && self.resolver.reads(Side::Key);
        let has_fixed_topic = lane == Lane::Source && !self.resolver.has_sources;
        Some(Reading {
            lane,
            reads_keys,
            decodes: values.is_some() || reads_keys,
            decodes_tombstones: self.resolver.unwrap.is_some() || reads_key_field,
            fixed_topic: has_fixed_topic.then(|| self.resolver.source.clone()),
        })
    }

    /// Returns `false` if the record must wait for a schema.
    fn decode_record(
        &mut self,
        reading: &Reading,
        record: &mut Record,
        awaited: &mut Awaited,
    ) -> bool {
        let is_source = reading.lane == Lane::Source;
        // Such a copy has no value, but is not a tombstone.
        let is_not_copied = is_source
            && self.resolver.has_sources
            && record.value.is_none()
            && Copied::read(&record.headers).is_ok_and(|copy| copy.not_copied.is_some());
        let mut selection = Selection::Kept;
        if let Some(filter) = self.filter.as_deref() {
            let record = TopicRecord {
                topic: reading.topic_of(record),
                view: RecordParts::from(&*record).view(),
            };
            let is_excluded = if is_not_copied {
                filter::excludes_not_copied(filter, &self.resolver, record)
            } else if self.resolver.unwrap.is_some() {
                filter::excludes_wrapped(filter, record)
            } else {
                filter::excludes_undecoded(filter, record)
            };
            if is_excluded {
                selection = filter::doubt::about_mismatch(filter, record, |_| None, &self.resolver);
            }
        }
        // A topic may have records of other formats, whose schemas must not be waited for.
        let is_skipped = selection == Selection::Excluded && is_source && !self.counts_versions;
        let mut values = match reading.lane {
            Lane::Tier(_) => self.tiers.as_mut(),
            Lane::Source | Lane::Replay | Lane::Control | Lane::Held => self.source.as_mut(),
        };
        let has_content = reading.decodes_tombstones || record.value.is_some();
        let mut decoding =
            (reading.decodes && has_content && !is_skipped && !is_not_copied).then(|| {
                let fields = FieldReader {
                    resolver: &mut self.resolver,
                    values: values.as_deref_mut(),
                    keys: reading.reads_keys.then_some(&mut self.keys),
                    filter: self.filter.as_deref(),
                };
                fields.read((reading.topic_of(record), record), &mut selection, awaited)
            });
        let field = values.and_then(|plan| plan.tenant.take()?.name().cloned());
        if matches!(decoding, Some(Err(DecodeError::NotYet))) {
            return false;
        }
        if decoding.is_some()
            && let Some(why) = self.resolver.encrypted((&*record).into())
        {
            selection = Selection::Unsettled(why);
        }
        // A record that the filter excludes must not wait for a schema here either.
        if let Some(key) = &self.tenant
            && !is_skipped
        {
            if !tenant::add_header(record, (key, field), &mut self.resolver, awaited) {
                return false;
            }
            if let Some(check) = &self.name_check {
                check.fetched_record(record, &mut self.resolver);
            }
        }
        // The handler already has the record of an open job, so its result is still awaited.
        let is_open_job = || {
            matches!(reading.lane, Lane::Tier(_))
                && record.headers.iter().any(|header| header.name == JOB)
        };
        match selection {
            Selection::Kept => {}
            Selection::Excluded | Selection::Unsettled(_) if is_open_job() => {}
            Selection::Excluded => self.filtered.push(record.offset),
            // A record that cannot be decoded is no dead letter if it turns out to be excluded.
            Selection::Unsettled(why) => {
                decoding = Some(Ok(Decoded {
                    unsettled: Some(why),
                    ..decoding.and_then(Result::ok).unwrap_or_default()
                }));
            }
        }
        record.decoded = decoding.map(Box::new);
        true
    }

    /// Asks for the schemas of records that are not decoded yet, so that they load concurrently.
    fn prefetch(&mut self, records: &[Record], awaited: &mut Awaited) {
        for record in records.iter().filter(|record| record.value.is_some()) {
            if awaited.len() >= MOST_AWAITED {
                break;
            }
            for side in [Side::Value, Side::Key] {
                drop(self.resolver.open(side, record.into(), awaited));
            }
        }
    }
}

impl Reading {
    /// The topic that a filter sees. It is empty if the engine will reject the record's headers.
    fn topic_of<'a>(&'a self, record: &'a Record) -> &'a str {
        let fixed = self.fixed_topic.as_ref().map(TopicName::as_str);
        let of_origin = || RecordParts::from(record).origin_topic();
        fixed.or_else(of_origin).unwrap_or_default()
    }
}

/// Extracts the fields of one record. A side without a plan is not decoded.
struct FieldReader<'a> {
    resolver: &'a mut SchemaResolver,
    values: Option<&'a mut FieldPlan>,
    keys: Option<&'a mut FieldPlan>,
    filter: Option<&'a Filter>,
}

impl FieldReader<'_> {
    /// Replaces `selection` if the filter can be applied to the decoded record.
    fn read(
        self,
        (topic, record): (&str, &Record),
        selection: &mut Selection,
        awaited: &mut Awaited,
    ) -> Result<Decoded, DecodeError> {
        let resolver = self.resolver;
        if resolver.unwrap.is_some() {
            let unwrapped = Unwrapped::read(resolver, record.into(), awaited)?;
            *selection = unwrapped.select(self.filter, topic, resolver);
            return Ok(unwrapped.decoded(self.values)?);
        }
        let mut of = |side, plan: Option<&mut FieldPlan>| {
            if let Some(plan) = plan
                && let Some(document) = resolver.open(side, record.into(), awaited)?
            {
                return document.decoded(plan).map_err(DecodeError::from);
            }
            Ok(Decoded::default())
        };
        let decoded = of(Side::Value, self.values)?;
        of(Side::Key, self.keys).map_err(|error| error.beside(decoded.schema_id))?;
        if let Some(filter) = self.filter {
            *selection = filter::select(filter, resolver, (topic, record.into()), awaited)?;
        }
        Ok(decoded)
    }
}
