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
    /// FNV-1a, as in Sarama, kafka-go's `Hash` and librdkafka's `fnv1a_random`.
    Fnv1a,
    /// Any other, or several. The partition of a key is unknown.
    Custom,
}

impl Partitioner {
    /// Those whose hash is known.
    pub const KNOWN: [Self; 3] = [Self::Java, Self::Librdkafka, Self::Fnv1a];

    /// The value of `--partitioner`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::Fnv1a => "fnv1a",
            Self::Custom => "custom",
        }
    }

    /// The inverse of [`Self::name`].
    pub(crate) fn named(name: &str) -> Option<Self> {
        let mut all = Self::KNOWN.into_iter().chain([Self::Custom]);
        all.find(|partitioner| partitioner.name() == name)
    }

    /// Its number in stored entries.
    pub(super) const fn code(self) -> u8 {
        match self {
            Self::Java => 1,
            Self::Librdkafka => 2,
            Self::Fnv1a => 3,
            Self::Custom => 4,
        }
    }

    pub(super) fn from_code(code: u8) -> Option<Self> {
        let mut all = Self::KNOWN.into_iter().chain([Self::Custom]);
        all.find(|partitioner| partitioner.code() == code)
    }

    /// The partition of a record key; `None` if that is unknown, or the client chooses at random.
    pub fn place(self, key: &[u8], partitions: NonZeroU32) -> Option<Partition> {
        let hash = match self {
            Self::Java => murmur2(key) & 0x7fff_ffff,
            Self::Librdkafka if key.is_empty() => return None,
            Self::Librdkafka => crc32fast::hash(key),
            Self::Fnv1a => fnv1a(key).cast_signed().unsigned_abs(),
            Self::Custom => return None,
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

/// With the offset basis and the prime of the 32-bit variant.
fn fnv1a(key: &[u8]) -> u32 {
    key.iter().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fnv1a_takes_the_absolute_value_of_a_signed_hash() {
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
        let place = Partitioner::Fnv1a.place(b"foobar", NonZeroU32::new(1_000).unwrap());
        // The signed hash is -1,080,231,576.
        assert_eq!(place, Some(Partition(576)));
    }
}
