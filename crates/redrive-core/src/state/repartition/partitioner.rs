//! The partitioners that a source's producers may use.

use std::num::NonZeroU32;

use crate::record::position::Partition;

/// The default partitioner of a family of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitioner {
    /// Murmur2; librdkafka calls it `murmur2_random`.
    Java,
    /// CRC-32: `consistent_random`.
    Librdkafka,
}

impl Partitioner {
    /// The partition of a record key; `None` where the client chooses at random.
    pub fn place(self, key: &[u8], partitions: NonZeroU32) -> Option<Partition> {
        let hash = match self {
            Self::Java => murmur2(key) & 0x7fff_ffff,
            Self::Librdkafka if key.is_empty() => return None,
            Self::Librdkafka => crc32fast::hash(key),
        };
        i32::try_from(hash % partitions).ok().map(Partition)
    }

    /// Whether it can have put a record with this key into partition `on`.
    pub fn explains(self, key: &[u8], on: Partition, partitions: NonZeroU32) -> bool {
        self.place(key, partitions)
            .is_none_or(|placed| placed == on)
    }
}

/// With the constants of `org.apache.kafka.common.utils.Utils.murmur2`.
fn murmur2(key: &[u8]) -> u32 {
    let mix = |word: u32| word.wrapping_mul(0x5bd1_e995);
    let (words, tail) = key.as_chunks();
    let mut hash = 0x9747_b28c ^ u32::try_from(key.len()).unwrap_or(u32::MAX);
    for word in words {
        let word = mix(u32::from_le_bytes(*word));
        hash = mix(hash) ^ mix(word ^ (word >> 24));
    }
    if !tail.is_empty() {
        hash = mix(hash
            ^ tail
                .iter()
                .rfold(0, |word, byte| (word << 8) | u32::from(*byte)));
    }
    hash = mix(hash ^ (hash >> 13));
    hash ^ (hash >> 15)
}
