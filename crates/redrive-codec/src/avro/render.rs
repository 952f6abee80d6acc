//! Converts a value to JSON, as described in docs/reference/payloads.md.

use serde::Serialize;

use super::cursor::{Block, DatumCursor, Item, NotAvro};
use super::find::format_bytes;
use super::{Schema, TYPE_MEMBER, Type, TypeId, UnionNames};

/// The size limit of the JSON, which repeats field names and so can be far larger than the input.
pub(crate) const LARGEST_JSON: usize = 16 << 20;

pub(super) fn to_json(
    schema: &Schema,
    bytes: &[u8],
    names: UnionNames,
) -> Result<Vec<u8>, NotAvro> {
    let json = Vec::with_capacity(bytes.len().saturating_mul(3).min(LARGEST_JSON));
    let mut render = Render {
        cursor: DatumCursor::new(schema, bytes),
        schema,
        names,
        json,
    };
    render.value(schema.root, 0)?;
    render.cursor.end()?;
    Ok(render.json)
}

struct Render<'a> {
    cursor: DatumCursor<'a>,
    schema: &'a Schema,
    names: UnionNames,
    json: Vec<u8>,
}

impl Render<'_> {
    fn value(&mut self, of: TypeId, depth: usize) -> Result<(), NotAvro> {
        match self.cursor.item(of, depth)? {
            Item::Null => self.json.extend_from_slice(b"null"),
            Item::Boolean(is) => self.scalar(&is),
            Item::Whole { number, .. } => self.scalar(&number),
            Item::Float(number) if number.is_finite() => self.scalar(&number),
            Item::Double(number) if number.is_finite() => self.scalar(&number),
            Item::Float(number) => self.scalar(non_finite(number.into())),
            Item::Double(number) => self.scalar(non_finite(number)),
            Item::Bytes(bytes, meaning) => self.scalar(&format_bytes(bytes, meaning)),
            Item::Text(text) | Item::Symbol(text) => self.scalar(text),
            Item::Array(items) => self.blocks(*b"[]", items, depth)?,
            Item::Map(values) => self.blocks(*b"{}", values, depth)?,
            Item::Record(name, fields) => {
                self.json.push(b'{');
                if self.names == UnionNames::Written
                    && let Type::Union(branches) = self.schema.type_of(of)
                    && self.schema.has_several_records(branches)
                {
                    self.scalar(TYPE_MEMBER);
                    self.json.push(b':');
                    self.scalar(name);
                    self.json.push(b',');
                }
                for field in fields {
                    self.json.extend_from_slice(field.label.as_bytes());
                    // Check before recursing: a recursive record can repeat a long field name.
                    self.within_bounds()?;
                    self.value(field.of, depth + 1)?;
                    self.json.push(b',');
                }
                self.close(b'}');
            }
        }
        self.within_bounds()
    }

    fn blocks(
        &mut self,
        [opens, closes]: [u8; 2],
        of: TypeId,
        depth: usize,
    ) -> Result<(), NotAvro> {
        let mut block = Block::default();
        self.json.push(opens);
        while self.cursor.has_more(&mut block)? {
            if opens == b'{' {
                let key = self.cursor.text()?;
                self.scalar(key);
                self.json.push(b':');
            }
            self.value(of, depth + 1)?;
            self.json.push(b',');
        }
        self.close(closes);
        Ok(())
    }

    fn close(&mut self, bracket: u8) {
        self.json.pop_if(|last| *last == b',');
        self.json.push(bracket);
    }

    fn scalar(&mut self, value: &(impl Serialize + ?Sized)) {
        // Writing a scalar to a vector cannot fail.
        let _ = serde_json::to_writer(&mut self.json, value);
    }

    fn within_bounds(&self) -> Result<(), NotAvro> {
        if self.json.len() > LARGEST_JSON {
            Err(self
                .cursor
                .flaw("the end of the data (its JSON exceeds the limit of 16 MiB)"))
        } else {
            Ok(())
        }
    }
}

/// The string for a non-finite number, as in Protobuf's JSON mapping.
fn non_finite(number: f64) -> &'static str {
    match (number.is_nan(), number > 0.0) {
        (true, _) => "NaN",
        (false, true) => "Infinity",
        (false, false) => "-Infinity",
    }
}
