//! Finds the value at a JSON pointer. Skips earlier data and does not read later data.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::cursor::{Block, DatumCursor, FieldOffsets, Item};
use super::{LogicalType, Schema, TYPE_MEMBER, Type, TypeId, UnionNames};
use crate::frame::Uuid;
use crate::plan::TypedField;
use redrive_core::record::pointer::{Pointer, Step};

/// Writers may use different scales for one amount, so its digits cannot be compared for equality
/// or order.
const DECIMAL: &str = "a decimal (its digits depend on the scale of its schema)";

impl Schema {
    /// `value` must have been validated. Returns `None` for a missing value and for null, which is
    /// how Avro omits one.
    pub(crate) fn find(
        &self,
        value: &Bytes,
        outline: &FieldOffsets,
        place: &Pointer,
    ) -> Option<TypedField> {
        let mut cursor = DatumCursor::new(self, value);
        let mut outline = Some(outline);
        let of = place.steps().iter().try_fold(self.root, |of, step| {
            enter(&mut cursor, of, step, outline.take())
        })?;
        Some(match cursor.item(of, 0).ok()? {
            Item::Null => return None,
            Item::Whole { number, per_milli } => TypedField::Whole {
                digits: number.into(),
                micros: (per_milli > 1)
                    .then(|| (i128::from(number) * 1_000).div_euclid(per_milli.into())),
            },
            Item::Text(text) => TypedField::Text(value.slice_ref(text.as_bytes())),
            Item::Symbol(symbol) => TypedField::Text(Bytes::copy_from_slice(symbol.as_bytes())),
            Item::Bytes(_, LogicalType::Decimal { .. }) => TypedField::Unfit(DECIMAL),
            Item::Bytes(bytes, meaning) => TypedField::Text(format_bytes(bytes, meaning).into()),
            Item::Boolean(_) => TypedField::Unfit("a boolean"),
            Item::Float(_) | Item::Double(_) => TypedField::Unfit("a floating-point number"),
            Item::Array(_) => TypedField::Unfit("an array"),
            Item::Map(_) => TypedField::Unfit("a map"),
            Item::Record(..) => TypedField::Unfit("a record"),
        })
    }

    /// Whether no value of this schema has anything at a pointer into its JSON.
    pub(crate) fn lacks(&self, place: &Pointer, names: UnionNames) -> bool {
        let mut reached = BTreeSet::from([self.root]);
        for step in place.steps() {
            let mut children = BTreeSet::new();
            for of in &reached {
                let branches = if let Type::Union(branches) = self.type_of(*of) {
                    branches
                } else {
                    std::slice::from_ref(of)
                };
                if &*step.name == TYPE_MEMBER
                    && names == UnionNames::Written
                    && self.has_several_records(branches)
                {
                    return false;
                }
                children.extend(branches.iter().filter_map(|of| self.child(*of, step)));
            }
            reached = children;
        }
        reached.is_empty()
    }

    fn child(&self, of: TypeId, step: &Step) -> Option<TypeId> {
        match (self.type_of(of), step.item) {
            (Type::Map(inner), _) | (Type::Array(inner), Some(_)) => Some(*inner),
            (Type::Record { fields, .. }, _) => {
                let named = fields.iter().find(|field| field.name == *step.name);
                named.map(|field| field.of)
            }
            _ => None,
        }
    }
}

/// Formats bytes for JSON and for IDs.
pub(super) fn format_bytes(bytes: &[u8], meaning: LogicalType) -> String {
    match (meaning, bytes.try_into()) {
        (LogicalType::Uuid, Ok(uuid)) => Uuid(u128::from_be_bytes(uuid)).to_string(),
        (LogicalType::Decimal { scale, .. }, _) => super::decimal::digits(bytes, scale),
        (LogicalType::None | LogicalType::Uuid, _) => STANDARD.encode(bytes),
    }
}

/// Advances to the child that `step` selects and returns its type. Only the root has field offsets.
fn enter(
    cursor: &mut DatumCursor<'_>,
    of: TypeId,
    step: &Step,
    outline: Option<&FieldOffsets>,
) -> Option<TypeId> {
    let item = cursor.item(of, 0).ok()?;
    let mut block = Block::default();
    if let Item::Record(_, fields) = item {
        let named = fields.iter().position(|field| field.name == *step.name);
        let meant =
            named.or_else(|| fields.iter().position(|field| field.is_called(&step.name)))?;
        let mut from = 0;
        if let Some((nearest, start)) = outline.and_then(|outline| outline.nearest(meant)) {
            cursor.skip_to(start)?;
            from = nearest;
        }
        cursor.skip_fields(fields.get(from..meant)?, 0).ok()?;
        return fields.get(meant).map(|field| field.of);
    }
    let (Item::Array(inner) | Item::Map(inner)) = item else {
        return None;
    };
    let mut place = 0;
    while cursor.has_more(&mut block).ok()? {
        let is_meant = if matches!(item, Item::Map(_)) {
            *cursor.text().ok()? == *step.name
        } else {
            step.item? == place
        };
        if is_meant {
            return Some(inner);
        }
        cursor.skip(inner, 0).ok()?;
        place += 1;
    }
    None
}
