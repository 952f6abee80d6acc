//! The fuzz target for Connect and Debezium envelopes.

use std::sync::LazyLock;

use redrive_codec::json::Finder;
use redrive_codec::{Awaited, Codec, NoCall};
use redrive_core::record::Record;
use redrive_core::record::cdc;
use redrive_core::record::completeness::Completeness;
use redrive_core::record::decoded::DecodeError;
use redrive_core::record::position::{Lane, Offset};
use redrive_core::time::Timestamp;
use redrive_core::worker::event::Delivery;
use redrive_topology::environment::Process;
use redrive_topology::model::Topology;

pub(crate) const SAMPLES: [&str; 11] = [
    r#"{"schema":{"type":"struct","name":"db.public.t.Key","fields":[{"field":"after","type":"struct","fields":[
{"field":"a","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
{"field":"b","type":"struct","name":"io.debezium.data.VariableScaleDecimal"},
{"field":"c","type":"array","items":{"type":"int64","name":"io.debezium.time.NanoTimestamp"}},
{"field":"d","type":"map","keys":{"type":"int32","name":"io.debezium.time.Date"},"values":{"type":"int64","name":"io.debezium.time.MicroTime"}}
]}]},"payload":{"op":"c","source":{"table":"t","lsn":7},"after":{
"a":"BOI=","b":{"scale":-3,"value":"/w=="},"c":[1,-9223372036854775808,null],"d":[[1,2],[-3,-4]],
"card":"s3cret-s3cret-s3cret"}}}"#,
    r#"{"op":"u","source":{"db":"d","schema":"s","table":"t","lsn":8},"after":{"card":"s3cret-s3cret-s3cret",
"a":[95,95,100,101,98,101,122,105,117,109,95,117,110,97,118,97,105,108,97,98,108,101,95,118,97,108,117,101]}}"#,
    r#"{"schema":null,"payload":{"op":"d","before":{"a":"__debezium_unavailable_value"},"after":null,"source":{}}}"#,
    r#"{"id":1,"card":"s3cret-s3cret-s3cret","__lsn":9,"__deleted":"true"}"#,
    r#"{"schema":{"type":"struct","fields":[{"field":"__deleted","type":"boolean"},
{"field":"a","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"8"}},
{"field":"b","type":"string","name":"io.debezium.time.IsoDate"}
]},"payload":{"a":-1.2E-7,"b":"-5877611-06-21Z","__deleted":false}}"#,
    r#"{"schema":{"type":"string","name":"io.debezium.data.Json"},"payload":"{\"card\": \"s3cret-s3cret-s3cret\",\"n\": [1]}"}"#,
    r#""{\"card\": \"s3cret-s3cret-s3cret\",\"n\": [1]}""#,
    r#"{"op":"u","source":{"db":"d","collection":"c"},"before":"{\"a\": NaN,\"card\": \"s3cret-s3cret-s3cret\"}",
"after":"{\"_id\": {\"$oid\": \"65a1b2c3d4e5f60718293a4b\"},\"a\": [{\"$numberLong\": \"5\"},{\"$date\": 1},-Infinity],\"b\": {\"$numberDecimal\": \"1.2E-7\"},\"c\": {\"$binary\": \"aGk=\",\"$type\": \"00\"}}"}"#,
    r#"{"op":"u","source":{"db":"d","collection":"c"},"after":null,"updateDescription":{"updatedFields":"{}"}}"#,
    r#"{"id":"{\"a\": {\"$date\": \"2024-02-29T12:00:00.25Z\"},\"b\": {\"$binary\": {\"base64\": \"AAECAwQFBgcICQoLDA0ODw==\",\"subType\": \"04\"}}}"}"#,
    r#"{"id":"\"s3cret-s3cret-s3cret\"","__dbz__physicalTableIdentifier":"db.d.c"}"#,
];

const MONGODB_DELETE: &[u8] = br#"{"op":"d","source":{"db":"d","collection":"c"}}"#;

static TOPOLOGY: LazyLock<Topology> = LazyLock::new(|| {
    let text = "edition = 2\napp = 'a'\nkafka.bootstrap = 'k:1'\n\
                pipeline.c = { source = 'c', unwrap = 'connect' }\npipeline.d = { source = 'd', unwrap = 'debezium' }\n\
                [defaults]\nstart = 'latest'\ndecode = 'json'\nretry.tiers = []\nhandler.http.url = 'http://localhost'\n\
                handler.http.routes = [{ when.tombstone = true, method = 'DELETE', url = '/rows' }]\n\
                identity.event-id.json = '/__source/lsn'";
    Topology::compile(text, "f", &Process).unwrap()
});

/// Reads the input in both modes, as a value, and as the key of a tombstone and of a MongoDB
/// delete. Returns the first detail of a dead letter.
pub(crate) fn parse(input: &[u8]) -> Result<(), String> {
    let mut result = Ok(());
    for pipeline in &TOPOLOGY.pipelines {
        let mut codec = Codec::for_commands(pipeline).unwrap();
        let value = Delivery::builder().value(input.to_vec());
        let key = Delivery::builder().key(input.to_vec());
        let delete = Delivery::builder()
            .key(input.to_vec())
            .value(MONGODB_DELETE.to_vec());
        for delivery in [value, key, delete] {
            result = result.and(deliver(&mut codec, delivery.build()));
        }
    }
    result
}

/// Panics unless an admitted record waits or reaches the handler as JSON, and the engine and the handler
/// agree on whether it is partial.
fn deliver(codec: &mut Codec, mut delivery: Delivery) -> Result<(), String> {
    let mut records = [Record {
        offset: Offset(0),
        timestamp: Timestamp::from_millis(0),
        key: delivery.envelope.key.clone(),
        value: delivery.envelope.value.clone(),
        headers: Vec::new(),
        unnamed_headers: 0,
        decoded: None,
    }];
    assert_eq!(
        codec.decode_lane(Lane::Source, &mut records, &mut Awaited::default()),
        1
    );
    let [record] = records;
    if let Some(Err(DecodeError::Never(undecodable))) = record.decoded.as_deref() {
        return Err(undecodable.detail.clone());
    }
    let prepared = codec.prepare_call(&mut delivery, &mut Awaited::default());
    if matches!(&prepared, Err(NoCall::Failed(failure)) if failure.cause.is_unsettled()) {
        return Ok(());
    }
    let is_prepared = prepared.is_ok();
    assert_eq!(is_prepared, codec.take_filtered().is_empty());
    let rendered = codec.render(&record);
    for json in delivery
        .body()
        .into_iter()
        .chain(&rendered.key)
        .chain(&rendered.value)
    {
        assert!(Finder::new(Vec::new()).read(json).is_ok(), "invalid JSON");
    }
    let is_partial = delivery
        .envelope
        .foreign
        .iter()
        .any(|header| header.name == cdc::PARTIAL);
    let is_complete = Completeness::in_decoding(&record.decoded) == Completeness::Complete;
    assert!(!is_prepared || is_partial != is_complete);
    Ok(())
}
