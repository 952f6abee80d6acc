//! Reads every commit of a group from `__consumer_offsets`. Sampling would miss a short regression.

use std::collections::BTreeMap;

use bytes::Buf;
use redrive_topology::model::Pipeline;

use crate::process::eventually;
use crate::support::{FetchedRecord, Kafka};

/// Counts the commits that lowered an offset, once the source's offsets cover `records` records.
pub(super) fn regressions(kafka: &Kafka, pipeline: &Pipeline, records: usize) -> usize {
    let mut count = 0;
    // An open transaction of another test hides the end of the log.
    eventually("the last commit is visible", || {
        let log = kafka.read("__consumer_offsets");
        let mut latest = BTreeMap::new();
        count = log
            .iter()
            .filter_map(|record| commit(record, &pipeline.group))
            .filter(|&(topic, partition, offset)| {
                latest.insert((topic, partition), offset) > Some(offset)
            })
            .count();
        latest.retain(|(topic, _), _| *topic == pipeline.source.as_str());
        usize::try_from(latest.values().sum::<i64>()) == Ok(records)
    });
    count
}

/// The topic, partition and offset, if the record is an offset commit of `group`.
fn commit<'a>(record: &'a FetchedRecord, group: &str) -> Option<(&'a str, i32, i64)> {
    let mut key = record.key.as_deref()?;
    let mut value = record.value.as_deref()?;
    // Higher key versions hold group metadata.
    if key.get_i16() > 1 || string(&mut key) != group {
        return None;
    }
    let _version = value.get_i16();
    Some((string(&mut key), key.get_i32(), value.get_i64()))
}

fn string<'a>(bytes: &mut &'a [u8]) -> &'a str {
    let length = usize::from(bytes.get_u16());
    str::from_utf8(bytes.split_off(..length).unwrap()).unwrap()
}
