//! The packed form of keys and values. A number takes only the bytes that it needs, and a topic with
//! its partition is a number.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::config::tenant::Tenant;
use crate::record::case_id::CaseId;
use crate::record::position::{Offset, Origin, Partition, TopicName};
use crate::state::guard::{KeyHash, Version};
use crate::time::Timestamp;

/// Numbers up to this one take one byte. A higher first byte counts the bytes that follow, so packed
/// numbers sort as the numbers do.
const HIGHEST_SHORT: u8 = u8::MAX - 8;

pub trait Pack {
    fn pack(&self, to: &mut Writer<'_>);
}

pub trait Unpack: Sized {
    /// Reads exactly what [`Pack::pack`] has written. `None` is a bug.
    fn unpack(from: &mut Reader<'_>) -> Option<Self>;
}

pub struct Writer<'a> {
    bytes: Vec<u8>,
    topics: &'a Topics,
    /// The topics that get the numbers after those of `topics`.
    new_topics: Vec<(TopicName, Partition)>,
}

pub struct Reader<'a> {
    rest: &'a [u8],
    topics: &'a Topics,
}

/// The topics and partitions that the entries of one map have named. With `sources`, there can be
/// thousands.
#[derive(Clone, Default)]
pub(super) struct Topics {
    by_number: Vec<(TopicName, Partition)>,
    numbers: BTreeMap<(TopicName, Partition), usize>,
}

impl Writer<'_> {
    pub fn put<T: Pack + ?Sized>(&mut self, value: &T) -> &mut Self {
        value.pack(self);
        self
    }
}

impl<'a> Reader<'a> {
    pub fn take<T: Unpack>(&mut self) -> Option<T> {
        T::unpack(self)
    }

    fn slice(&mut self) -> Option<&'a [u8]> {
        let length: usize = self.take()?;
        self.rest.split_off(..length)
    }
}

impl Topics {
    pub(super) fn pack<T: Pack + ?Sized>(&mut self, value: &T) -> Vec<u8> {
        let Writer {
            bytes, new_topics, ..
        } = self.write(value);
        for topic in new_topics {
            self.numbers.insert(topic.clone(), self.by_number.len());
            self.by_number.push(topic);
        }
        bytes
    }

    /// A new topic gets a number that no entry has.
    pub(super) fn pack_for_lookup<T: Pack + ?Sized>(&self, value: &T) -> Vec<u8> {
        self.write(value).bytes
    }

    #[expect(clippy::expect_used, reason = "the bytes come from `pack`")]
    pub(super) fn unpack<T: Unpack>(&self, bytes: &[u8]) -> T {
        let mut reader = Reader {
            rest: bytes,
            topics: self,
        };
        let value = reader.take();
        let whole = if reader.rest.is_empty() { value } else { None };
        whole.expect("`unpack` reads what `pack` has written")
    }

    fn write<T: Pack + ?Sized>(&self, value: &T) -> Writer<'_> {
        let mut writer = Writer {
            bytes: Vec::with_capacity(64),
            topics: self,
            new_topics: Vec::new(),
        };
        writer.put(value);
        writer
    }
}

pub(super) fn put_number(to: &mut Vec<u8>, number: u64) {
    match u8::try_from(number) {
        Ok(short) if short <= HIGHEST_SHORT => to.push(short),
        Ok(_) | Err(_) => {
            let digits = number
                .to_be_bytes()
                .into_iter()
                .skip_while(|byte| *byte == 0);
            to.push(digits.clone().fold(HIGHEST_SHORT, |first, _| first + 1));
            to.extend(digits);
        }
    }
}

#[inline]
pub(super) fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let first = *rest.split_off_first()?;
    if first <= HIGHEST_SHORT {
        return Some(first.into());
    }
    let digits = rest.split_off(..usize::from(first - HIGHEST_SHORT))?;
    let append = |number: u64, digit: &u8| number << 8 | u64::from(*digit);
    Some(digits.iter().fold(0, append))
}

impl Pack for u64 {
    fn pack(&self, to: &mut Writer<'_>) {
        put_number(&mut to.bytes, *self);
    }
}

impl Unpack for u64 {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        take_number(&mut from.rest)
    }
}

/// Packs a type as another one, given the conversions to that and back.
macro_rules! pack_as {
    ($($own:ty => $other:ty: $there:expr, $back:expr;)*) => {$(
        impl Pack for $own {
            fn pack(&self, to: &mut Writer<'_>) {
                let there: fn($own) -> $other = $there;
                to.put(&there(*self));
            }
        }

        impl Unpack for $own {
            fn unpack(from: &mut Reader<'_>) -> Option<Self> {
                let back: fn($other) -> Option<$own> = $back;
                back(from.take()?)
            }
        }
    )*};
}

pack_as! {
    bool => u64: u64::from, |number| Some(number > 0);
    u32 => u64: u64::from, |number| number.try_into().ok();
    usize => u64: |size| size.try_into().unwrap_or(u64::MAX), |number| number.try_into().ok();
    i64 => u64: i64::cast_unsigned, |number| Some(number.cast_signed());
    Offset => i64: |offset| offset.0, |number| Some(Offset(number));
    Partition => u32: |partition| partition.0.cast_unsigned(), |number| Some(Partition(number.cast_signed()));
    Version => i64: |version| version.0, |number| Some(Version(number));
    Timestamp => i64: Timestamp::as_millis, |millis| Some(Timestamp::from_millis(millis));
    Duration => (u64, u32):
        |time| (time.as_secs(), time.subsec_nanos()),
        |(seconds, nanos)| Some(Duration::new(seconds, nanos));
}

impl Pack for KeyHash {
    fn pack(&self, to: &mut Writer<'_>) {
        to.bytes.extend_from_slice(&self.to_bytes());
    }
}

impl Unpack for KeyHash {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let (bytes, rest) = from.rest.split_first_chunk()?;
        from.rest = rest;
        Some(Self::from_bytes(*bytes))
    }
}

impl Pack for [u8] {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.len()).bytes.extend_from_slice(self);
    }
}

impl Pack for Vec<u8> {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(self.as_slice());
    }
}

impl Unpack for Vec<u8> {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        from.slice().map(<[u8]>::to_vec)
    }
}

impl Pack for Bytes {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put::<[u8]>(self);
    }
}

impl Unpack for Bytes {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        from.slice().map(Self::copy_from_slice)
    }
}

impl Pack for Tenant {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(self.as_str().as_bytes());
    }
}

impl Unpack for Tenant {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        from.slice().map(Self::new)
    }
}

impl Pack for Origin {
    fn pack(&self, to: &mut Writer<'_>) {
        let topic = (self.topic.clone(), self.partition);
        let number = to.topics.numbers.get(&topic).copied().unwrap_or_else(|| {
            let new = &mut to.new_topics;
            let index = new.iter().position(|new| *new == topic).unwrap_or_else(|| {
                new.push(topic.clone());
                new.len() - 1
            });
            to.topics.by_number.len() + index
        });
        to.put(&number).put(&self.offset);
    }
}

impl Unpack for Origin {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let number: usize = from.take()?;
        let (topic, partition) = from.topics.by_number.get(number)?.clone();
        Some(Self {
            topic,
            partition,
            offset: from.take()?,
        })
    }
}

impl Pack for CaseId {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.origin).put(&self.number);
    }
}

impl Unpack for CaseId {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let (origin, number) = from.take()?;
        Some(Self { origin, number })
    }
}

/// The value of a map that is a set.
impl Pack for () {
    fn pack(&self, _: &mut Writer<'_>) {}
}

impl Unpack for () {
    fn unpack(_: &mut Reader<'_>) -> Option<Self> {
        Some(())
    }
}

impl<T: Pack> Pack for Option<T> {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.is_some());
        self.iter().for_each(|value| value.pack(to));
    }
}

impl<T: Unpack> Unpack for Option<T> {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let is_some: bool = from.take()?;
        Some(if is_some { Some(from.take()?) } else { None })
    }
}

impl<T: Pack> Pack for Vec<T> {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.len());
        self.iter().for_each(|item| item.pack(to));
    }
}

impl<T: Unpack> Unpack for Vec<T> {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        let count: usize = from.take()?;
        (0..count).map(|_| from.take()).collect()
    }
}

impl<A: Pack, B: Pack> Pack for (A, B) {
    fn pack(&self, to: &mut Writer<'_>) {
        to.put(&self.0).put(&self.1);
    }
}

impl<A: Unpack, B: Unpack> Unpack for (A, B) {
    fn unpack(from: &mut Reader<'_>) -> Option<Self> {
        Some((from.take()?, from.take()?))
    }
}
