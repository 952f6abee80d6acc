//! Encodes JSON as Avro: the inverse of [`Schema::to_json`]. Never drops a member or rounds a
//! decimal.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::cursor::{MAX_DEPTH, most_values};
use super::{AvroField, LARGEST_JSON, LogicalType, Schema, Type, TypeId, decimal};

/// A non-integer JSON number is parsed as a double, which preserves this many digits.
const DIGITS_OF_DOUBLE: usize = 15;

/// A JSON document does not match the schema. The error includes the path but no values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} should be {expected}", if path.is_empty() { "it".to_owned() } else { format!("`{}`", path.join(".")) })]
pub struct Unfit {
    /// The field names and indexes that lead to the error; `*` stands for a map key.
    pub path: Vec<String>,
    /// What the schema expects there.
    pub expected: String,
}

impl Schema {
    /// Encodes a JSON document and appends it to `avro`.
    ///
    /// # Errors
    ///
    /// Fails if the JSON is invalid or does not match the schema. `avro` may then hold partial
    /// output.
    pub fn write(&self, json: &[u8], avro: &mut Vec<u8>) -> Result<(), Unfit> {
        let value = serde_json::from_slice(json).map_err(|error| {
            unfit(format!(
                "valid JSON of up to 128 levels (error at line {}, column {})",
                error.line(),
                error.column()
            ))
        })?;
        DatumWriter {
            schema: self,
            avro,
            values_left: most_values(json.len()),
        }
        .value(self.root, &value, BytesEncoding::Mapping, 0)
    }
}

/// How bytes are represented in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BytesEncoding {
    /// As in [`Schema::to_json`].
    Mapping,
    /// As in a field default: one character per byte.
    Default,
}

struct DatumWriter<'a> {
    schema: &'a Schema,
    avro: &'a mut Vec<u8>,
    /// Bounds the work: unions are tried branch by branch, and defaults can be recursive.
    values_left: usize,
}

impl DatumWriter<'_> {
    fn value(
        &mut self,
        of: TypeId,
        json: &Value,
        encoding: BytesEncoding,
        depth: usize,
    ) -> Result<(), Unfit> {
        let left = self
            .values_left
            .checked_sub(1)
            .filter(|_| depth <= MAX_DEPTH && self.avro.len() <= LARGEST_JSON);
        self.values_left = left.ok_or_else(|| {
            unfit("simpler: encoding it exceeds the limit on steps, nesting depth or size")
        })?;
        let of = self.schema.type_of(of);
        match (of, json) {
            (Type::Union(branches), _) => self.branch(branches, json, encoding, depth),
            (Type::Record { fields, .. }, Value::Object(members)) => {
                self.record(fields, members, encoding, depth + 1)
            }
            (Type::Array(items), Value::Array(all)) => {
                self.block(all.iter().enumerate(), |this, (place, item)| {
                    this.value(*items, item, encoding, depth + 1)
                        .map_err(|unfit| unfit.within(&place.to_string()))
                })
            }
            (Type::Map(values), Value::Object(all)) => {
                self.block(all.iter(), |this, (key, value)| {
                    this.counted(key.as_bytes());
                    this.value(*values, value, encoding, depth + 1)
                        .map_err(|unfit| unfit.within("*"))
                })
            }
            _ => self
                .scalar(of, json, encoding)
                .ok_or_else(|| unfit(describe_type(of))),
        }
    }

    fn scalar(&mut self, of: &Type, json: &Value, encoding: BytesEncoding) -> Option<()> {
        match of {
            Type::Null => json.as_null()?,
            Type::Boolean => self.avro.push(json.as_bool()?.into()),
            Type::Int => self.long(i32::try_from(json.as_i64()?).ok()?.into()),
            Type::Long { .. } => self.long(json.as_i64()?),
            Type::Float => {
                let wide = double(json)?;
                #[expect(
                    clippy::as_conversions,
                    reason = "the nearest float is what a float field means"
                )]
                let narrow = wide as f32;
                (narrow.is_finite() == wide.is_finite())
                    .then(|| self.avro.extend(narrow.to_le_bytes()))?;
            }
            Type::Double => self.avro.extend(double(json)?.to_le_bytes()),
            Type::String => self.counted(json.as_str()?.as_bytes()),
            Type::Bytes(meaning) => self.counted(&bytes(json, *meaning, None, encoding)?),
            Type::Fixed { size, meaning, .. } => {
                self.avro.extend(
                    bytes(json, *meaning, Some(*size), encoding)
                        .filter(|bytes| bytes.len() == *size)?,
                );
            }
            Type::Enum { symbols, .. } => {
                self.count(symbols.iter().position(|symbol| json == symbol)?)
            }
            Type::Array(_) | Type::Map(_) | Type::Union(_) | Type::Record { .. } => return None,
        }
        Some(())
    }

    /// Writes the first matching branch, preferring those that need no conversion.
    fn branch(
        &mut self,
        branches: &[TypeId],
        json: &Value,
        encoding: BytesEncoding,
        depth: usize,
    ) -> Result<(), Unfit> {
        let schema = self.schema;
        let begin = self.avro.len();
        let rank = |branch: TypeId| match (schema.type_of(branch), encoding) {
            (Type::Double, BytesEncoding::Mapping) => 1,
            (Type::Float | Type::Bytes(_) | Type::Fixed { .. }, BytesEncoding::Mapping) => 2,
            _ => 0,
        };
        let mut deepest: Option<Unfit> = None;
        for turn in 0..3 {
            for (place, branch) in branches
                .iter()
                .enumerate()
                .filter(|(_, branch)| rank(**branch) == turn)
            {
                self.count(place);
                let Err(unfit) = self.value(*branch, json, encoding, depth) else {
                    return Ok(());
                };
                if self.values_left == 0 {
                    return Err(unfit);
                }
                self.avro.truncate(begin);
                if unfit.path.len() > deepest.as_ref().map_or(0, |deepest| deepest.path.len()) {
                    deepest = Some(unfit);
                }
            }
        }
        let all = || {
            branches
                .iter()
                .map(|branch| describe_type(schema.type_of(*branch)))
                .collect::<Vec<_>>()
                .join(" or ")
        };
        Err(deepest.unwrap_or_else(|| unfit(all())))
    }

    fn record(
        &mut self,
        fields: &[AvroField],
        members: &Map<String, Value>,
        encoding: BytesEncoding,
        depth: usize,
    ) -> Result<(), Unfit> {
        let mut used = 0;
        for field in fields {
            let member = members
                .get(&field.name)
                .or_else(|| field.aliases.iter().find_map(|alias| members.get(alias)));
            used += usize::from(member.is_some());
            let written = match (member, &field.default) {
                (Some(member), _) => self.value(field.of, member, encoding, depth),
                (None, Some(default)) => {
                    self.value(field.of, default, BytesEncoding::Default, depth)
                }
                // Many JSON writers omit nulls.
                (None, None) => self
                    .value(field.of, &Value::Null, encoding, depth)
                    .map_err(|_| unfit("present")),
            };
            written.map_err(|unfit| unfit.within(&field.name))?;
        }
        let is_used = |name: &str| {
            fields.iter().any(|field| {
                field.name == name || field.is_called(name) && !members.contains_key(&field.name)
            })
        };
        match members
            .keys()
            .filter(|_| used < members.len())
            .find(|name| !is_used(name))
        {
            Some(name) => Err(unfit("left out: the schema has no such field")
                .within(&name.chars().take(64).collect::<String>())),
            None => Ok(()),
        }
    }

    fn block<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), Unfit>,
    ) -> Result<(), Unfit> {
        if items.len() > 0 {
            self.count(items.len());
        }
        for item in items {
            write(self, item)?;
        }
        self.count(0);
        Ok(())
    }

    fn counted(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.avro.extend_from_slice(bytes);
    }

    fn count(&mut self, count: usize) {
        push_count(self.avro, count);
    }

    fn long(&mut self, number: i64) {
        push_long(self.avro, number);
    }
}

pub(super) fn push_count(avro: &mut Vec<u8>, count: usize) {
    push_long(avro, i64::try_from(count).unwrap_or(i64::MAX));
}

fn push_long(avro: &mut Vec<u8>, number: i64) {
    let mut rest = (number << 1).cast_unsigned() ^ (number >> 63).cast_unsigned();
    while rest >= 0x80 {
        let [low, ..] = rest.to_le_bytes();
        avro.push(low | 0x80);
        rest >>= 7;
    }
    let [last, ..] = rest.to_le_bytes();
    avro.push(last);
}

fn double(json: &Value) -> Option<f64> {
    match json.as_str() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity") => Some(f64::INFINITY),
        Some("-Infinity") => Some(f64::NEG_INFINITY),
        Some(_) | None => json.as_f64(),
    }
}

fn bytes(
    json: &Value,
    meaning: LogicalType,
    size: Option<usize>,
    encoding: BytesEncoding,
) -> Option<Vec<u8>> {
    match (meaning, json) {
        _ if encoding == BytesEncoding::Default => json
            .as_str()?
            .chars()
            .map(|letter| letter.try_into().ok())
            .collect(),
        (LogicalType::Decimal { precision, scale }, Value::Number(number)) => {
            let precision = if number.is_f64() {
                precision.min(DIGITS_OF_DOUBLE)
            } else {
                precision
            };
            decimal::bytes(&number.to_string(), (precision, scale), size)
        }
        (LogicalType::Decimal { precision, scale }, _) => {
            decimal::bytes(json.as_str()?, (precision, scale), size)
        }
        (LogicalType::Uuid, _) => {
            let digits = json.as_str()?.replace('-', "");
            let is_whole =
                digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            Some(
                u128::from_str_radix(&digits, 16)
                    .ok()
                    .filter(|_| is_whole)?
                    .to_be_bytes()
                    .to_vec(),
            )
        }
        (LogicalType::None, _) => STANDARD.decode(json.as_str()?).ok(),
    }
}

fn describe_type(of: &Type) -> String {
    let words = match of {
        Type::Null => "null",
        Type::Boolean => "a boolean",
        Type::Int => "a 32-bit integer",
        Type::Long { .. } => "a 64-bit integer",
        Type::Float | Type::Double => "a number",
        Type::String => "a string",
        Type::Array(_) => "a list",
        Type::Map(_) | Type::Record { .. } | Type::Union(_) => "an object",
        Type::Enum { name, .. } => return format!("a symbol of `{name}`"),
        Type::Bytes(LogicalType::Decimal { precision, scale })
        | Type::Fixed {
            meaning: LogicalType::Decimal { precision, scale },
            ..
        } => {
            return format!(
                "a decimal of up to {precision} digits, {scale} of them after the decimal point, best as a string"
            );
        }
        Type::Fixed {
            meaning: LogicalType::Uuid,
            ..
        } => "a UUID",
        Type::Fixed { size, .. } => return format!("{size} bytes in base64"),
        Type::Bytes(_) => "base64",
    };
    words.to_owned()
}

fn unfit(expected: impl Into<String>) -> Unfit {
    Unfit {
        path: Vec::new(),
        expected: expected.into(),
    }
}

impl Unfit {
    fn within(mut self, step: &str) -> Self {
        self.path.insert(0, step.to_owned());
        self
    }
}
