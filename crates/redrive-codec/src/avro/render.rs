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
    Ok(render(schema, bytes, names)?.json)
}

/// The names of two records of a union that have the same fields, if the value has one of them.
pub(crate) fn look_alikes<'a>(schema: &'a Schema, bytes: &'a [u8]) -> Option<[&'a str; 2]> {
    if !schema.has_look_alikes {
        return None;
    }
    render(schema, bytes, UnionNames::Omitted).ok()?.look_alikes
}

fn render<'a>(
    schema: &'a Schema,
    bytes: &'a [u8],
    names: UnionNames,
) -> Result<Render<'a>, NotAvro> {
    let json = Vec::with_capacity(bytes.len().saturating_mul(3).min(LARGEST_JSON));
    let mut render = Render {
        cursor: DatumCursor::new(schema, bytes),
        schema,
        names,
        json,
        look_alikes: None,
    };
    render.value(schema.root, 0)?;
    render.cursor.end()?;
    Ok(render)
}

struct Render<'a> {
    cursor: DatumCursor<'a>,
    schema: &'a Schema,
    names: UnionNames,
    json: Vec<u8>,
    look_alikes: Option<[&'a str; 2]>,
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
                if self.schema.has_look_alikes
                    && self.look_alikes.is_none()
                    && let Type::Union(branches) = self.schema.type_of(of)
                    && let Some(other) = self.schema.look_alike(branches, name, fields)
                {
                    // In one order, so that both records wait for the same reason.
                    self.look_alikes = Some([name.min(other), name.max(other)]);
                }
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
