//! Payloads with schemas, tested through the codec against a mock schema registry.

mod avro;
mod avro_forms;
mod avro_unions;
mod byte_order_mark;
mod fields;
mod filter;
mod formats;
mod json_schema;
mod lookup;
mod outages;
mod protobuf;
mod root_bytes;
mod sources;
mod tenants;
mod unwrap;

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use crate::{Awaited, Codec, NoCall, build_all};
use bytes::Bytes;
use redrive_core::failure::outcome::Outcome;
use redrive_core::record::Record;
use redrive_core::record::decoded::{DecodeError, Decoded, Found, Undecodable, fields_in};
use redrive_core::record::position::{Lane, Offset};
use redrive_core::time::Timestamp;
use redrive_registry_testkit::Stub;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

/// A codec and the records that it has not decoded yet.
struct Lab {
    codec: Codec,
    records: Vec<Record>,
    awaited: Awaited,
}

impl Lab {
    /// Builds the codec of a pipeline with the topology keys `keys` and the registry keys
    /// `of_registry`.
    fn new(keys: &str, urls: &[&str], of_registry: &str) -> Self {
        // No request times out, unless the test sets its own timeout.
        let timeout = if of_registry.contains("timeout") {
            ""
        } else {
            "timeout = \"1m\""
        };
        let handler = if keys.contains("handler.http") {
            ""
        } else {
            "handler.passthrough = {}"
        };
        let registry = format!("[schema-registry]\nurls = {urls:?}\n{timeout}\n{of_registry}");
        let text = format!(
            "edition = 2\napp = \"shop\"\nkafka.bootstrap = [\"k:1\"]\n{}\n[pipeline.p]\nsource = \"s\"\nstart = \"latest\"\n\
             {handler}\nretry.tiers = [\"5s\"]\n{keys}",
            if urls.is_empty() { "" } else { &registry },
        );
        let topology =
            Topology::compile(&text, "test.toml", &Process).unwrap_or_else(|told| panic!("{told}"));
        let codec = build_all(&topology.pipelines).unwrap().remove(0);
        Self {
            codec,
            records: Vec::new(),
            awaited: Awaited::default(),
        }
    }

    /// Builds the codec as a worker does, with the settings that only the topology file has.
    fn of_worker(keys: &str, registry: &Stub) -> Self {
        let text = format!(
            "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\nschema-registry = {{ urls = '{}', timeout = '1m' }}\n\
             [pipeline.p]\nsource = 's'\nstart = 'latest'\nhandler.passthrough.body = 'json'\n\
             retry.tiers = []\n{keys}",
            registry.url
        );
        let topology =
            Topology::compile(&text, "f", &Process).unwrap_or_else(|errors| panic!("{errors}"));
        Self {
            codec: build_all(&topology.pipelines).unwrap().remove(0),
            records: Vec::new(),
            awaited: Awaited::default(),
        }
    }

    /// The output that a handler's response to `record` becomes.
    fn encoded(&mut self, record: Record, response: &str) -> Vec<u8> {
        let (delivery, encoder) = unwrap::deliver(self, record);
        let mut outcome = Outcome::output(&delivery.envelope, Some(response.to_owned().into()));
        encoder.handled(&mut outcome);
        let Outcome::Done(outputs) = outcome else {
            panic!("{outcome:?}")
        };
        outputs[0].value.as_ref().unwrap().to_vec()
    }

    /// The results for the records that can be decoded now.
    fn turn(&mut self) -> Vec<Option<Result<Decoded, Undecodable>>> {
        let ready = self
            .codec
            .decode_lane(Lane::Source, &mut self.records, &mut self.awaited);
        if ready == self.records.len() {
            self.awaited = Awaited::default();
        }
        self.records.drain(..ready).map(decoding_of).collect()
    }

    /// The results for all records.
    fn finish(&mut self) -> Vec<Result<Decoded, Undecodable>> {
        let mut all = Vec::new();
        until("all are read", || {
            all.extend(self.turn().into_iter().flatten());
            self.records.is_empty()
        });
        all
    }

    fn read(&mut self, record: Record) -> Result<Decoded, Undecodable> {
        self.records.push(record);
        self.finish().remove(0)
    }

    /// Why a record waits for another topology, before it is admitted or before its call.
    fn unsettled(&mut self, record: Record) -> Option<String> {
        let mut records = [record.clone()];
        let mut awaited = Awaited::default();
        until("its schema is known", || {
            self.codec
                .decode_lane(Lane::Source, &mut records, &mut awaited)
                == 1
        });
        let unsettled = fields_in(&records[0].decoded).and_then(|found| found.unsettled.as_ref());
        if unsettled.is_some() || !self.codec.take_filtered().is_empty() {
            return unsettled.map(ToString::to_string);
        }
        let mut delivery = unwrap::delivery_of(record);
        let found = fields_in(&records[0].decoded).and_then(|found| found.operation_id.as_ref());
        Arc::make_mut(&mut delivery.envelope).identity.operation_id =
            found.and_then(Found::name).cloned();
        let Err(NoCall::Failed(failure)) = self.codec.prepare_call(&mut delivery, &mut awaited)
        else {
            return None;
        };
        assert!(failure.cause.is_unsettled(), "{failure:?}");
        Some(failure.detail)
    }

    /// The error message once the registry blocks a record.
    fn hindered(&mut self, record: Record) -> String {
        self.records.push(record);
        until("it is held up", || {
            assert_eq!(self.turn(), []);
            self.awaited.hindrance().is_some()
        });
        self.awaited.hindrance().unwrap()
    }
}

/// What the codec has found in a record that does not wait.
fn decoding_of(record: Record) -> Option<Result<Decoded, Undecodable>> {
    Some(record.decoded?.map_err(|error| match error {
        DecodeError::Never(undecodable) => undecodable,
        DecodeError::NotYet => panic!("the codec has passed a record that waits"),
    }))
}

fn until(what: &str, mut is: impl FnMut() -> bool) {
    let is_so = (0..6_000).any(|_| {
        is() || {
            sleep(Duration::from_millis(5));
            false
        }
    });
    assert!(is_so, "not within 30 s: {what}");
}

fn record(value: Vec<u8>) -> Record {
    let offset = Offset(0);
    let timestamp = Timestamp::from_millis(0);
    let value = Some(value.into());
    Record {
        offset,
        timestamp,
        key: None,
        value,
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }
}

fn text(text: &'static str) -> Option<Found> {
    Some(Found::Text(Bytes::from_static(text.as_bytes())))
}

/// Reason and detail.
fn told(decoded: Result<Decoded, Undecodable>) -> String {
    let Undecodable { reason, detail, .. } = decoded.unwrap_err();
    format!("{reason}: {detail}")
}
