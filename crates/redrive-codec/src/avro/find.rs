//! Finds the value at a JSON pointer. Skips earlier data and does not read later data.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::cursor::{Block, Cursor, Item, Outline};
use super::{Meaning, Schema, TypeId};
use crate::frame::Uuid;
use crate::plan::Typed;
use redrive_core::pointer::{Pointer, Step};

/// Writers may use different scales for one amount, so its digits cannot be compared for equality
/// or order.
const DECIMAL: &str = "a decimal (its digits depend on the scale of its schema)";

impl Schema {
    /// `value` must have been validated. Returns `None` for a missing value and for null, which is
    /// how Avro omits one.
    pub(crate) fn find(&self, value: &Bytes, outline: &Outline, place: &Pointer) -> Option<Typed> {
        let mut cursor = Cursor::new(self, value);
        let mut outline = Some(outline);
        let of = place.steps().iter().try_fold(self.root, |of, step| {
            enter(&mut cursor, of, step, outline.take())
        })?;
        Some(match cursor.item(of, 0).ok()? {
            Item::Null => return None,
            Item::Whole { number, per_milli } => Typed::Whole {
                digits: number.into(),
                version: Some(number.div_euclid(per_milli)),
            },
            Item::Text(text) => Typed::Text(value.slice_ref(text.as_bytes())),
            Item::Symbol(symbol) => Typed::Text(Bytes::copy_from_slice(symbol.as_bytes())),
            Item::Bytes(_, Meaning::Decimal { .. }) => Typed::Unfit(DECIMAL),
            Item::Bytes(bytes, meaning) => Typed::Text(in_letters(bytes, meaning).into()),
            Item::Boolean(_) => Typed::Unfit("a boolean"),
            Item::Float(_) | Item::Double(_) => Typed::Unfit("a floating-point number"),
            Item::Array(_) => Typed::Unfit("an array"),
            Item::Map(_) => Typed::Unfit("a map"),
            Item::Record(_) => Typed::Unfit("a record"),
        })
    }
}

/// Formats bytes for JSON and for IDs.
pub(super) fn in_letters(bytes: &[u8], meaning: Meaning) -> String {
    match (meaning, bytes.try_into()) {
        (Meaning::Uuid, Ok(uuid)) => Uuid(u128::from_be_bytes(uuid)).to_string(),
        (Meaning::Decimal { scale, .. }, _) => super::decimal::digits(bytes, scale),
        (Meaning::None | Meaning::Uuid, _) => STANDARD.encode(bytes),
    }
}

/// Advances to the child that `step` selects and returns its type. Only the root has field offsets.
fn enter(
    cursor: &mut Cursor<'_>,
    of: TypeId,
    step: &Step,
    outline: Option<&Outline>,
) -> Option<TypeId> {
    let (item, mut block) = (cursor.item(of, 0).ok()?, Block::default());
    if let Item::Record(fields) = item {
        let named = fields.iter().position(|field| field.name == *step.name);
        let meant =
            named.or_else(|| fields.iter().position(|field| field.is_called(&step.name)))?;
        let mut from = 0;
        if let Some((nearest, start)) = outline.and_then(|outline| outline.nearest(meant)) {
            cursor.leap_to(start)?;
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
