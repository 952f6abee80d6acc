//! Order keys that are a field of the value. The simulated codec finds that field in a header.

use bytes::Bytes;
use redrive_core::record::decoded::{Decoded, Found};
use redrive_core::record::position::Lane;
use redrive_core::record::{Header, HeaderName, Record};
use redrive_engine::Input;

use crate::lineage;
use crate::random::Random;

/// A header, so that the checker also knows the key of a dead letter that has lost its value.
const FIELD: &str = "value-id";

/// Moves the key into the value, if the tasks will get one. The record key then says nothing.
pub(super) fn move_key(record: &mut Record, is_too_large: bool, random: &mut Random) {
    if record.value.is_some() && !is_too_large && record.unnamed_headers == 0 {
        record.headers.push(Header {
            name: HeaderName::from_static(FIELD),
            value: record.key.clone(),
        });
    }
    match random.below(4) {
        0 => {}
        1 => record.key = None,
        _ => record.key = Some(Bytes::from(format!("key-{}", random.below(3)))),
    }
}

pub(crate) fn key_in(record: &Record) -> Option<&[u8]> {
    lineage::text(&record.headers, FIELD).map(str::as_bytes)
}

/// Decodes the records that a worker has read, as the runtime does.
pub(crate) fn decode(input: &mut Input) {
    let records = match input {
        Input::Fetched { lane, records, .. } if *lane != Lane::Control => records,
        Input::DeferredLoaded(load) => &mut load.records,
        Input::RetriesScanned(scan) => &mut scan.records,
        Input::Shutdown(reads) => return reads.iter_mut().for_each(decode),
        _ => return,
    };
    for record in records.iter_mut().filter(|record| record.value.is_some()) {
        record.decoded = Some(Box::new(Ok(Decoded {
            order_key: key_in(record).map(|key| Found::Text(Bytes::copy_from_slice(key))),
            ..Decoded::default()
        })));
    }
}
