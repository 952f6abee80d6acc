//! Checks whether a record fits a topic without writing it. The broker limits the compressed size
//! of a batch.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use redrive_core::record::Record;
use redrive_topology::model::Kafka;

/// The header of a record batch, which is never compressed
/// (<https://kafka.apache.org/documentation/#recordbatch>).
const BATCH_HEADER: usize = 61;
/// librdkafka's default.
const ZSTD_LEVEL: i32 = 3;

/// A lower bound on the size of a record, if that exceeds `limit`.
pub(super) fn excess(record: &Record, limit: usize, kafka: &Kafka) -> Option<usize> {
    let headers = record.headers.iter().flat_map(|header| {
        [
            header.name.as_str().as_bytes(),
            header.value.as_deref().unwrap_or_default(),
        ]
    });
    let parts: Vec<&[u8]> = [record.key.as_deref(), record.value.as_deref()]
        .into_iter()
        .flatten()
        .chain(headers)
        .collect();
    if BATCH_HEADER + parts.iter().map(|part| part.len()).sum::<usize>() <= limit {
        return None;
    }
    let plain = parts.concat();
    let compressed = match kafka.compression().map(str::to_ascii_lowercase).as_deref() {
        Some("none") => None,
        Some("gzip") => gzip(&plain),
        // The default. snappy and lz4 compress less, so this bounds them too.
        _ => zstd(&plain),
    };
    Some(BATCH_HEADER + compressed.unwrap_or(plain.len())).filter(|size| *size > limit)
}

fn gzip(plain: &[u8]) -> Option<usize> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder
        .write_all(plain)
        .and_then(|()| encoder.finish())
        .ok()
        .map(|bytes| bytes.len())
}

fn zstd(plain: &[u8]) -> Option<usize> {
    zstd_safe::compress(vec![0; plain.len()].as_mut_slice(), plain, ZSTD_LEVEL).ok()
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::record::record;
    use redrive_core::time::Timestamp;
    use redrive_kafka::fixture;
    use redrive_topology::model::{Shown, Text};

    #[test]
    fn a_record_is_measured_after_compression_with_the_configured_codec() {
        let noise: Vec<u8> = (0..100u8)
            .flat_map(|number| Sha256::digest([number]))
            .collect();
        for (codec, repetition_fits) in [(None, true), (Some("gzip"), true), (Some("None"), false)]
        {
            let mut kafka = fixture::kafka("127.0.0.1:1");
            let text = |codec: &str| Text {
                plain: codec.to_owned(),
                shown: Shown::Plain,
            };
            kafka
                .properties
                .extend(codec.map(|codec| ("compression.type".to_owned(), text(codec))));
            let fits = |value: &[u8]| {
                let record = record(
                    Timestamp::from_millis(0),
                    None,
                    Some(value.to_vec().into()),
                    Vec::new(),
                );
                excess(&record, 1_000, &kafka).is_none()
            };
            assert_eq!(
                [&noise[..900], &noise, &[b'a'; 10_000]].map(fits),
                [true, false, repetition_fits],
                "{codec:?}"
            );
        }
    }
}
