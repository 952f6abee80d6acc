//! A cursor over one encoded value, with limits on depth and work.

use super::decimal::MOST_BYTES;
use super::{AvroField, LogicalType, Schema, Type, TypeId};

/// The nesting limit for records, arrays and maps. Each level takes a stack frame.
pub(super) const MAX_DEPTH: usize = 512;
/// Some values take no bytes, so a short input can encode any number of them. The limit is this
/// many values, plus [`VALUES_PER_BYTE`] per byte.
const FREE_VALUES: usize = 100_000;
const VALUES_PER_BYTE: usize = 4;
/// The number of field offsets in an [`FieldOffsets`].
const RECORDED_FIELDS: usize = 32;

const TEXT: &str = "a length followed by that many bytes of UTF-8";

/// The bytes do not match the schema. The error never includes their content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid Avro for its schema: byte {at} of {length} should be {expected}")]
pub struct NotAvro {
    /// The offset of the error, not counting the schema ID prefix.
    pub at: usize,
    /// The length of the input.
    pub length: usize,
    /// What the schema expects at that offset.
    pub expected: &'static str,
}

/// A scalar, or the start of a container.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    Null,
    Boolean(bool),
    Whole {
        number: i64,
        per_milli: i64,
    },
    Float(f32),
    Double(f64),
    Bytes(&'a [u8], LogicalType),
    /// Borrowed from the value.
    Text(&'a str),
    /// Borrowed from the schema.
    Symbol(&'a str),
    Array(TypeId),
    Map(TypeId),
    /// With its full name.
    Record(&'a str, &'a [AvroField]),
}

/// The number of items left in the current block of an array or map.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Block(u64);

pub(super) struct DatumCursor<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    length: usize,
    values_left: usize,
}

/// The offsets of a top-level record's first fields. Validation records them, so that lookups can
/// skip ahead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldOffsets([usize; RECORDED_FIELDS]);

impl FieldOffsets {
    /// The index and byte offset of the last recorded field at or before `field`.
    pub(super) fn nearest(&self, field: usize) -> Option<(usize, usize)> {
        let noted = field.min(RECORDED_FIELDS - 1);
        self.0.get(noted).map(|start| (noted, *start))
    }
}

impl Schema {
    /// Checks that the bytes are exactly one value of this schema.
    ///
    /// # Errors
    ///
    /// Fails if they are not, or if they exceed the limits on depth and work.
    pub fn check(&self, bytes: &[u8]) -> Result<(), NotAvro> {
        self.outline(bytes).map(drop)
    }

    /// Like [`Self::check`], but also returns the field offsets.
    pub(crate) fn outline(&self, bytes: &[u8]) -> Result<FieldOffsets, NotAvro> {
        let mut cursor = DatumCursor::new(self, bytes);
        let mut starts = [0; RECORDED_FIELDS];
        let root = cursor.begin(self.root, 0)?;
        if let Type::Record { fields, .. } = root {
            for (place, field) in fields.iter().enumerate() {
                starts
                    .get_mut(place)
                    .into_iter()
                    .for_each(|start| *start = cursor.at());
                cursor.skip(field.of, 1)?;
            }
        } else {
            cursor.skip_begun(root, 0)?;
        }
        cursor.end().map(|()| FieldOffsets(starts))
    }
}

/// The most values allowed in an input of this length.
pub(super) const fn most_values(bytes: usize) -> usize {
    bytes
        .saturating_mul(VALUES_PER_BYTE)
        .saturating_add(FREE_VALUES)
}

/// Reads a zigzag-encoded `long` and advances `bytes`.
#[inline]
pub(crate) fn zigzag(bytes: &mut &[u8]) -> Option<i64> {
    let mut number = 0_u64;
    let mut shift = 0;
    let mut rest = *bytes;
    loop {
        let byte = *rest.split_off_first()?;
        // The tenth byte holds only one bit and must be the last.
        if shift == 63 && byte > 1 {
            return None;
        }
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            *bytes = rest;
            return Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
        }
        shift += 7;
    }
}

impl<'a> DatumCursor<'a> {
    pub(super) const fn new(schema: &'a Schema, bytes: &'a [u8]) -> Self {
        Self {
            schema,
            rest: bytes,
            length: bytes.len(),
            values_left: most_values(bytes.len()),
        }
    }

    /// Reads the next item at nesting level `depth`, resolving a union to its branch.
    pub(super) fn item(&mut self, of: TypeId, depth: usize) -> Result<Item<'a>, NotAvro> {
        let of = self.begin(of, depth)?;
        self.item_begun(of)
    }

    /// Counts the next value against the limits and returns its type, resolving a union to its
    /// branch.
    #[inline(always)]
    fn begin(&mut self, of: TypeId, depth: usize) -> Result<&'a Type, NotAvro> {
        self.values_left = self
            .values_left
            .checked_sub(1)
            .ok_or_else(|| self.flaw("the end of the data (too many values for its size)"))?;
        if depth > MAX_DEPTH {
            return Err(self.flaw("a value nested at most 512 levels deep"));
        }
        let mut of = self.schema.type_of(of);
        if let Type::Union(branches) = of {
            of = self
                .schema
                .type_of(*self.one_of(branches, "a branch of its union")?);
        }
        Ok(of)
    }

    #[inline(always)]
    fn item_begun(&mut self, of: &'a Type) -> Result<Item<'a>, NotAvro> {
        Ok(match of {
            Type::Null => Item::Null,
            Type::Boolean => {
                Item::Boolean(
                    self.take("a boolean", |rest| match rest.split_off_first()? {
                        0 => Some(false),
                        1 => Some(true),
                        _ => None,
                    })?,
                )
            }
            Type::Int(_) => {
                let number = self.take("an int", |rest| i32::try_from(zigzag(rest)?).ok())?;
                Item::Whole {
                    number: number.into(),
                    per_milli: 1,
                }
            }
            Type::Long { per_milli, .. } => Item::Whole {
                number: self.take("a long", zigzag)?,
                per_milli: *per_milli,
            },
            Type::Float => Item::Float(f32::from_le_bytes(self.take("a float", chunk)?)),
            Type::Double => Item::Double(f64::from_le_bytes(self.take("a double", chunk)?)),
            Type::Bytes(meaning) => {
                self.bytes(*meaning, "a length followed by that many bytes", counted)?
            }
            Type::Fixed { size, meaning, .. } => {
                self.bytes(*meaning, "a complete `fixed` value", |rest| {
                    rest.split_off(..*size)
                })?
            }
            Type::String => Item::Text(self.text()?),
            Type::Enum { symbols, .. } => {
                Item::Symbol(self.one_of(symbols, "a symbol of its enum")?)
            }
            Type::Array(items) => Item::Array(*items),
            Type::Map(values) => Item::Map(*values),
            Type::Record { name, fields } => Item::Record(name, fields),
            Type::Union(_) => return Err(self.flaw("a union branch that is not itself a union")),
        })
    }

    /// Whether an array or a map has a further item.
    pub(super) fn has_more(&mut self, Block(left): &mut Block) -> Result<bool, NotAvro> {
        if *left == 0 {
            *left = self.take("the count of a block", |rest| {
                let count = zigzag(rest)?;
                // A negative count is followed by the block size, for readers that skip blocks.
                (count >= 0 || zigzag(rest)? >= 0).then_some(count.unsigned_abs())
            })?;
        }
        let has_more = *left > 0;
        *left = left.saturating_sub(1);
        Ok(has_more)
    }

    /// A string, or the key of a map.
    pub(super) fn text(&mut self) -> Result<&'a str, NotAvro> {
        self.take(TEXT, |rest| str::from_utf8(counted(rest)?).ok())
    }

    /// Validates and skips a value. Only containers cost a function call.
    #[inline(always)]
    pub(super) fn skip(&mut self, of: TypeId, depth: usize) -> Result<(), NotAvro> {
        let of = self.begin(of, depth)?;
        self.skip_begun(of, depth)
    }

    #[inline(always)]
    fn skip_begun(&mut self, of: &'a Type, depth: usize) -> Result<(), NotAvro> {
        if matches!(of, Type::String) {
            return self.skip_text();
        }
        if let Type::Record { fields, .. } = of {
            return self.skip_fields(fields, depth + 1);
        }
        if let Type::Array(inner) | Type::Map(inner) = of {
            return self.skip_blocks(*inner, matches!(of, Type::Map(_)), depth + 1);
        }
        self.item_begun(of).map(drop)
    }

    pub(super) fn skip_fields(
        &mut self,
        fields: &[AvroField],
        depth: usize,
    ) -> Result<(), NotAvro> {
        for field in fields {
            self.skip(field.of, depth)?;
        }
        Ok(())
    }

    fn skip_blocks(&mut self, of: TypeId, has_keys: bool, depth: usize) -> Result<(), NotAvro> {
        let mut block = Block::default();
        while self.has_more(&mut block)? {
            if has_keys {
                self.skip_text()?;
            }
            self.skip(of, depth)?;
        }
        Ok(())
    }

    /// Most strings are short ASCII, which is much faster to check than UTF-8.
    #[inline(always)]
    fn skip_text(&mut self) -> Result<(), NotAvro> {
        let is_text = |bytes: &&[u8]| bytes.is_ascii() || str::from_utf8(bytes).is_ok();
        self.take(TEXT, |rest| counted(rest).filter(is_text))
            .map(drop)
    }

    /// Advances to byte offset `at`. `None` if that is before the current position or past the end.
    pub(super) fn skip_to(&mut self, at: usize) -> Option<()> {
        self.rest.split_off(..at.checked_sub(self.at())?).map(drop)
    }

    const fn at(&self) -> usize {
        self.length - self.rest.len()
    }

    pub(super) fn end(&self) -> Result<(), NotAvro> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.flaw("the end"))
        }
    }

    pub(super) const fn flaw(&self, expected: &'static str) -> NotAvro {
        NotAvro {
            at: self.at(),
            length: self.length,
            expected,
        }
    }

    fn bytes(
        &mut self,
        meaning: LogicalType,
        expected: &'static str,
        read: impl FnOnce(&mut &'a [u8]) -> Option<&'a [u8]>,
    ) -> Result<Item<'a>, NotAvro> {
        let too_long = self.flaw("a decimal of no more than 512 bytes");
        let bytes = self.take(expected, read)?;
        if matches!(meaning, LogicalType::Decimal { .. }) && bytes.len() > MOST_BYTES {
            return Err(too_long);
        }
        Ok(Item::Bytes(bytes, meaning))
    }

    fn one_of<T>(&mut self, all: &'a [T], expected: &'static str) -> Result<&'a T, NotAvro> {
        self.take(expected, |rest| {
            all.get(usize::try_from(zigzag(rest)?).ok()?)
        })
    }

    /// Advances only if `read` succeeds.
    #[inline]
    fn take<T>(
        &mut self,
        expected: &'static str,
        read: impl FnOnce(&mut &'a [u8]) -> Option<T>,
    ) -> Result<T, NotAvro> {
        let mut rest = self.rest;
        let found = read(&mut rest).ok_or_else(|| self.flaw(expected))?;
        self.rest = rest;
        Ok(found)
    }
}

#[inline]
fn counted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(zigzag(rest)?).ok()?;
    rest.split_off(..length)
}

fn chunk<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
