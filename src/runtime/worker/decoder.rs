//! Decodes records for the engine and the handler, and buffers records that wait for a schema.
//!
//! A record whose schema is unavailable is withheld with all later records of its lane, and the
//! lane is not fetched. To the engine the lane looks idle: no attempt is counted, no offset moves,
//! no gap ends, and no fate is assigned.
//!
//! Where topics take turns, that would stop them all. So once its lookup has failed, a source record
//! goes to the engine undecoded, to be deferred.

use std::collections::BTreeMap;

use redrive_codec::{Awaited, Codec, NoCall, OutputEncoder};
use redrive_core::config::policy::{OrderKey, Policy};
use redrive_core::record::Record;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::headers::input;
use redrive_core::record::position::{Lane, Offset, Partition};
use redrive_core::state::deferred::{DeferredLoad, LoadFrom};
use redrive_core::worker::event::Delivery;
use redrive_core::worker::read::{LoadedHeld, RetryScan};
use redrive_engine::Input;
use redrive_kafka::consumer::reader::LaneId;

/// Why a task waits for the registry: one message for each source topic, which names it. The topic is
/// `None` without `sources`.
pub(crate) type SchemaErrors = BTreeMap<Option<String>, String>;

#[derive(Debug)]
pub(crate) struct Decoder {
    codec: Codec,
    has_sources: bool,
    defers_undecoded: bool,
    has_key_in_value: bool,
    /// The schemas that deferred records wait for, by source topic.
    deferred: BTreeMap<(Partition, String), Awaited>,
    filtered: Vec<Offset>,
    withheld: BTreeMap<LaneId, (Vec<Record>, Awaited)>,
    /// Schemas that handler calls wait for. This is rare: it affects held records, which come from
    /// task state instead of a lane.
    calls: BTreeMap<Partition, Awaited>,
    /// Loads of deferred records that wait for a schema, each with how many are decoded.
    loads: BTreeMap<Partition, (Box<DeferredLoad>, usize, Awaited)>,
    /// The same for held records.
    held: BTreeMap<Partition, (LoadedHeld, usize, Awaited)>,
    /// The same for the retries that a new order must know.
    scans: BTreeMap<Partition, (Box<RetryScan>, usize, Awaited)>,
}

impl Decoder {
    pub(crate) fn new(mut codec: Codec, policy: &Policy) -> Self {
        // The registry may have responded before the watcher was installed.
        codec.refresh();
        Self {
            codec,
            has_sources: policy.sources.is_some(),
            defers_undecoded: policy.defers_undecoded(),
            has_key_in_value: matches!(policy.order.key, OrderKey::Value(_)),
            deferred: BTreeMap::new(),
            filtered: Vec::new(),
            withheld: BTreeMap::new(),
            calls: BTreeMap::new(),
            loads: BTreeMap::new(),
            held: BTreeMap::new(),
            scans: BTreeMap::new(),
        }
    }

    /// Decodes fetched records and returns the prefix that is ready for the engine.
    pub(crate) fn admit(&mut self, id: LaneId, records: Vec<Record>) -> Vec<Record> {
        self.decode_prefix(id, (records, Awaited::default()), usize::MAX)
    }

    /// Retries decoding up to `most` withheld records. `None` if the lane has none.
    pub(crate) fn release(&mut self, id: LaneId, most: usize) -> Option<Vec<Record>> {
        self.withheld
            .remove(&id)
            .map(|withheld| self.decode_prefix(id, withheld, most))
    }

    /// The offsets that the filter excludes among the records that were returned last.
    pub(crate) fn take_filtered(&mut self) -> Vec<Offset> {
        std::mem::take(&mut self.filtered)
    }

    /// Whether the lane has withheld records, and so is behind its consumer's position.
    pub(crate) fn withholds(&self, id: LaneId) -> bool {
        self.withheld.contains_key(&id)
    }

    /// Called when the registry responds. Returns the lanes to retry.
    pub(crate) fn on_schemas_fetched(&mut self) -> impl Iterator<Item = LaneId> {
        self.codec.refresh();
        self.withheld.keys().copied()
    }

    /// Adds deferred records that were read again. [`Self::decode_reads`] returns them.
    pub(crate) fn add_load(&mut self, load: Box<DeferredLoad>) {
        self.loads
            .insert(load.partition, (load, 0, Awaited::default()));
    }

    /// Returns the loads whose records can all be decoded now.
    fn decode_loads(&mut self) -> impl Iterator<Item = Box<DeferredLoad>> {
        let mut complete = Vec::new();
        for (partition, (mut load, mut decoded, mut awaited)) in std::mem::take(&mut self.loads) {
            let rest = load.records.split_at_mut(decoded).1;
            let lane = match load.from {
                LoadFrom::Source => Lane::Source,
                // A stored record needs its order key even if the filter excludes it now.
                LoadFrom::State => Lane::Replay,
            };
            decoded += self.decode_or_defer(LaneId { partition, lane }, rest, &mut awaited);
            load.filtered.append(&mut self.filtered);
            if decoded == load.records.len() {
                complete.push(load);
            } else {
                self.loads.insert(partition, (load, decoded, awaited));
            }
        }
        complete.into_iter()
    }

    /// Adds held records that were read again. [`Self::decode_reads`] returns them.
    pub(crate) fn add_held(&mut self, held: LoadedHeld) {
        self.held
            .insert(held.partition, (held, 0, Awaited::default()));
    }

    /// Returns the loads of held records that need no further schema.
    fn decode_held(&mut self) -> impl Iterator<Item = LoadedHeld> {
        let decoded = self.held.extract_if(.., |_, (held, decoded, awaited)| {
            let rest = held.entries.split_at_mut(*decoded).1;
            *decoded += self.codec.decode_held(rest, awaited);
            *decoded == held.entries.len()
        });
        decoded.map(|(_, (held, ..))| held)
    }

    /// Adds waiting records that were scanned. [`Self::decode_reads`] returns them.
    pub(crate) fn add_scan(&mut self, scan: Box<RetryScan>) {
        self.scans
            .insert(scan.partition, (scan, 0, Awaited::default()));
    }

    /// Returns the scans whose order keys are known.
    fn decode_scans(&mut self) -> impl Iterator<Item = Box<RetryScan>> {
        let decoded = self.scans.extract_if(.., |_, (scan, decoded, awaited)| {
            if !self.has_key_in_value {
                return true;
            }
            let rest = scan.records.split_at_mut(*decoded).1;
            *decoded += self.codec.decode_lane(scan.lane, rest, awaited);
            *decoded == scan.records.len()
        });
        decoded.map(|(_, (scan, ..))| scan)
    }

    /// Returns the background reads that need no further schema.
    pub(crate) fn decode_reads(&mut self) -> Vec<Input> {
        let mut reads: Vec<_> = self.decode_loads().map(Input::DeferredLoaded).collect();
        reads.extend(self.decode_held().map(Input::HeldLoaded));
        reads.extend(self.decode_scans().map(Input::RetriesScanned));
        reads
    }

    /// See [`Codec::prepare_call`].
    pub(crate) fn prepare(
        &mut self,
        delivery: &mut Delivery,
    ) -> Result<Option<Box<OutputEncoder>>, NoCall> {
        let mut awaited = Awaited::default();
        let prepared = self.codec.prepare_call(delivery, &mut awaited);
        if !awaited.is_empty() {
            self.calls
                .entry(delivery.id.partition)
                .or_default()
                .join(awaited);
        }
        prepared
    }

    /// The tasks that the registry blocks.
    pub(crate) fn blocked_tasks(&mut self) -> BTreeMap<Partition, SchemaErrors> {
        self.calls.retain(|_, awaited| awaited.retain_pending());
        self.deferred.retain(|_, awaited| awaited.retain_pending());
        let mut blocked = BTreeMap::<_, SchemaErrors>::new();
        let mut add = |partition: Partition, topic: Option<&str>, awaited: &Awaited| {
            if let Some(error) = awaited.hindrance() {
                let topic = if self.has_sources { topic } else { None };
                let message = match topic {
                    Some(topic) => format!("source topic `{}`: {error}", topic.escape_debug()),
                    None => error,
                };
                let errors = blocked.entry(partition).or_default();
                errors.insert(topic.map(str::to_owned), message);
            }
        };
        for (partition, awaited) in &self.calls {
            add(*partition, None, awaited);
        }
        for (partition, (held, decoded, awaited)) in &self.held {
            add(*partition, topic_at(&held.entries, *decoded), awaited);
        }
        for (partition, (scan, decoded, awaited)) in &self.scans {
            add(*partition, topic_at(&scan.records, *decoded), awaited);
        }
        // A record that can be deferred is withheld only until its own lookup fails. Until then, an
        // error is that of another topic.
        if !self.defers_undecoded {
            for (partition, (load, decoded, awaited)) in &self.loads {
                add(*partition, topic_at(&load.records, *decoded), awaited);
            }
        }
        for ((partition, topic), awaited) in &self.deferred {
            add(*partition, Some(topic), awaited);
        }
        for (id, (records, awaited)) in &self.withheld {
            if !self.defers_undecoded || id.lane != Lane::Source {
                add(id.partition, topic_at(records, 0), awaited);
            }
        }
        blocked
    }

    /// Drops the state of a closed task.
    pub(crate) fn stop_task(&mut self, partition: Partition) {
        self.withheld.retain(|id, _| id.partition != partition);
        self.deferred.retain(|(task, _), _| *task != partition);
        self.calls.remove(&partition);
        self.loads.remove(&partition);
        self.held.remove(&partition);
        self.scans.remove(&partition);
    }

    fn decode_prefix(
        &mut self,
        id: LaneId,
        (mut records, mut awaited): (Vec<Record>, Awaited),
        most: usize,
    ) -> Vec<Record> {
        let count = most.min(records.len());
        let wanted = records.split_at_mut(count).0;
        let ready = if id.lane == Lane::Source {
            self.decode_or_defer(id, wanted, &mut awaited)
        } else {
            self.decode(id.lane, wanted, &mut awaited)
        };
        if ready == records.len() {
            return records;
        }
        let first = records.drain(..ready).collect();
        self.withheld.insert(id, (records, awaited));
        first
    }

    /// Returns the number of records before the first that lacks a schema.
    fn decode(&mut self, lane: Lane, records: &mut [Record], awaited: &mut Awaited) -> usize {
        let ready = self.codec.decode_lane(lane, records, awaited);
        self.filtered.extend(self.codec.take_filtered());
        ready
    }

    /// Like [`Self::decode`], but passes the records that the engine can defer for their schemas.
    fn decode_or_defer(
        &mut self,
        id: LaneId,
        records: &mut [Record],
        awaited: &mut Awaited,
    ) -> usize {
        let mut ready = self.decode(id.lane, records, awaited);
        while self.defers_undecoded
            && let Some((next, later)) = records.split_at_mut(ready).1.split_first_mut()
        {
            // `awaited` also has the lookups of other topics.
            let mut own = Awaited::default();
            if self.decode(id.lane, std::slice::from_mut(next), &mut own) == 0 {
                if own.hindrance().is_none() {
                    awaited.join(own);
                    break;
                }
                next.decoded = Some(Box::new(Err(DecodeError::NotYet)));
                let topic = input::topic_in(&next.headers)
                    .unwrap_or_default()
                    .to_owned();
                self.deferred
                    .entry((id.partition, topic))
                    .or_default()
                    .join(own);
            }
            ready += 1 + self.decode(id.lane, later, awaited);
        }
        ready
    }
}

fn topic_at(records: &[Record], index: usize) -> Option<&str> {
    input::topic_in(&records.get(index)?.headers)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Duration;

    use redrive_core::ingest;
    use redrive_core::record::class::{Class, Reason, Verdict};
    use redrive_core::record::completeness::Completeness;
    use redrive_core::record::headers::held_fate::HeldFate;
    use redrive_core::record::{Header, HeaderName};

    use redrive_core::record::headers::{self, Packer};
    use redrive_core::record::position::{Epoch, Origin, TierIndex};
    use redrive_core::state::Held;
    use redrive_core::time::Timestamp;
    use redrive_topology::environment::Process;
    use redrive_topology::model::Topology;

    use super::*;

    fn decoder(keys: &str) -> Decoder {
        let text = format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n\
             [pipeline.orders]\nsource = 'orders'\nstart = 'earliest'\ndecode = 'json'\n\
             retry.tiers = ['5s']\nhandler.passthrough = {{}}\n{keys}"
        );
        decoder_of(&text)
    }

    fn decoder_of(text: &str) -> Decoder {
        let topology = Topology::compile(text, "topology.toml", &Process).unwrap();
        let codec = redrive_codec::build_all(&topology.pipelines)
            .unwrap()
            .remove(0);
        Decoder::new(codec, &topology.pipelines[0].policy)
    }

    fn record(value: &'static str) -> Record {
        Record {
            offset: Offset(7),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        }
    }

    /// Reads one record of each topic while the registry closes all connections. Returns how many
    /// pass once `named` topics have a message, and the messages.
    fn without_schemas(keys: &str, topics: &[&'static str], named: usize) -> (usize, Vec<String>) {
        let registry = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = registry.local_addr().unwrap();
        thread::spawn(move || registry.incoming().for_each(drop));
        let mut decoder = decoder_of(&format!(
            "edition = 2\napp = 'shop'\nkafka.bootstrap = ['localhost:9092']\n\
             schema-registry.urls = ['http://{address}']\n\
             [pipeline.tables]\nsources = ['db.*']\nstart = 'earliest'\ndecode = 'avro'\n\
             retry.tiers = ['5s']\nhandler.passthrough = {{}}\n{keys}"
        ));
        let (wake, woken) = mpsc::channel();
        decoder.codec.watch(move || wake.send(()).unwrap_or(()));
        let copy = |topic: &&'static str| Record {
            headers: vec![Header {
                name: headers::name::ORIGIN_TOPIC,
                value: Some((*topic).into()),
            }],
            ..record("\0\0\0\0\x01\x02")
        };
        let id = LaneId {
            partition: Partition(0),
            lane: Lane::Source,
        };
        let mut passed = decoder.admit(id, topics.iter().map(copy).collect());
        // Each topic has its own lookup, and they fail in any order.
        while decoder.blocked_tasks().values().flatten().count() < named {
            woken.recv_timeout(Duration::from_secs(60)).unwrap();
            passed.extend(decoder.release(id, usize::MAX).into_iter().flatten());
        }
        passed.extend(decoder.release(id, usize::MAX).into_iter().flatten());
        let errors = decoder.blocked_tasks().remove(&id.partition).unwrap();
        (passed.len(), errors.into_values().collect())
    }

    #[test]
    fn each_topic_whose_records_are_deferred_for_a_schema_is_named() {
        let order = "order = { guard = 'latest', version.avro = 'rev' }";
        let (passed, messages) = without_schemas(order, &["db.a", "db.b"], 2);
        assert_eq!(passed, 2);
        assert!(messages[0].starts_with("source topic `db.a`: "));
        assert!(messages[1].starts_with("source topic `db.b`: "));
    }

    #[test]
    fn with_the_order_key_in_the_value_the_topic_that_stops_the_lane_is_named() {
        let order = "order = { key.avro = 'customer', co-partitioned = true }";
        let (passed, messages) = without_schemas(order, &["db.b", "db.a"], 1);
        assert_eq!(passed, 0);
        assert!(messages[0].starts_with("source topic `db.b`: "));
    }

    #[test]
    fn a_held_row_is_read_again() {
        let entry = |value| {
            let origin = Origin::read("orders/0/7").unwrap();
            let identity = Policy::default().identity;
            let (envelope, _) = ingest::from_source(record(value), None, origin, &identity);
            Record {
                value: Some(Held::of(&envelope, Duration::ZERO).to_bytes()),
                headers: Packer::default().of_held(&envelope).to_vec(),
                ..record("")
            }
        };
        let values = [
            r#"{"op":"u","before":{"a":"__debezium_unavailable_value"},"after":{"a":"x"}}"#,
            r#"{"op":"u","after":{"a":"__debezium_unavailable_value"}}"#,
        ];
        let mut decoder = decoder("unwrap = 'debezium'");
        decoder.add_held(LoadedHeld {
            partition: Partition(0),
            epoch: Epoch(1),
            entries: values.map(entry).into(),
        });
        let entries = decoder.decode_held().next().unwrap().entries;
        let found = [0, 1].map(|at| Completeness::in_decoding(&entries[at].decoded));
        assert_eq!(found, [Completeness::Complete, Completeness::Partial]);
    }

    #[test]
    fn a_held_record_that_could_not_be_read_is_decoded_and_filtered_again() {
        let entry = |value: &'static str| {
            let origin = Origin::read("orders/0/1").unwrap();
            let mut envelope = Arc::new(headers::salvage_envelope(record(value), origin));
            let verdict = Verdict {
                class: Class::Poison,
                reason: Reason::DecodeFailed,
            };
            let detail = String::new();
            HeldFate::Unreadable { verdict, detail }.set(&mut envelope);
            Record {
                value: Some(Held::of(&envelope, Duration::ZERO).to_bytes()),
                headers: Packer::default().of_held(&envelope).to_vec(),
                ..record("")
            }
        };
        let mut decoder = decoder("filter.exact.json.'/kind' = 'pay'");
        decoder.add_held(LoadedHeld {
            partition: Partition(0),
            epoch: Epoch(1),
            entries: [r#"{"kind":"pay"}"#, r#"{"kind":"ship"}"#, "{"]
                .map(entry)
                .into(),
        });
        let entries = decoder.decode_held().next().unwrap().entries;
        let found = entries.iter().map(|entry| {
            let is_decoded = entry.decoded.as_ref().unwrap().is_ok();
            (is_decoded, HeldFate::is_unreadable(&entry.headers))
        });
        let expected = [(true, true), (true, false), (false, true)];
        assert_eq!(Vec::from_iter(found), expected);
    }

    #[test]
    fn a_stored_record_is_decoded_even_if_its_headers_are_filtered() {
        let mut decoder = decoder(
            "filter.exact.header.type = 'paid'\n\
             order = { key.json = '/customer', co-partitioned = true }",
        );
        for (from, is_decoded) in [(LoadFrom::Source, false), (LoadFrom::State, true)] {
            let mut load = DeferredLoad::new(Partition(0), Epoch(1), (from, Vec::new()), 0);
            load.records.push(record(r#"{"customer":"acme"}"#));
            decoder.add_load(Box::new(load));
            let load = decoder.decode_loads().next().unwrap();
            assert_eq!(load.filtered, [Offset(7)]);
            assert_eq!(load.records[0].decoded.is_some(), is_decoded, "{from:?}");
        }
    }

    #[test]
    fn a_record_that_the_filter_may_be_meant_to_keep_passes_with_its_doubt() {
        let in_quotes = |value| Record {
            headers: vec![Header {
                name: HeaderName::new("type"),
                value: Some(r#""paid""#.into()),
            }],
            ..record(value)
        };
        let id = LaneId {
            partition: Partition(0),
            lane: Lane::Source,
        };
        for (filter, doubtful) in [
            ("json.'/n' = 1", record(r#"{"n":1.0}"#)),
            ("header.type = 'paid'", in_quotes("{}")),
            ("header.type = 'paid'", in_quotes("not JSON")),
        ] {
            let mut decoder = decoder(&format!("filter.exact.{filter}"));
            let passed = decoder.admit(id, vec![doubtful, record(r#"{"n":2}"#)]);
            assert_eq!((passed.len(), decoder.take_filtered().len()), (2, 1));
            assert!(passed[0].fields().unwrap().unsettled.is_some(), "{filter}");
        }
    }

    #[test]
    fn the_filter_does_not_exclude_an_open_job() {
        let mut codec = decoder("filter.exact.header.type = 'paid'").codec;
        let mut records = [record("{}")];
        records[0].headers.push(Header {
            name: headers::job::JOB,
            value: Some("/jobs/1".into()),
        });
        for (lane, excluded) in [(Lane::Source, 1), (Lane::Tier(TierIndex(0)), 0)] {
            codec.decode_lane(lane, &mut records, &mut Awaited::default());
            assert_eq!(codec.take_filtered().len(), excluded, "{lane:?}");
        }
    }
}
