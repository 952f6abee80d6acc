//! Encodes JSON as Avro: the inverse of [`Schema::to_json`]. Never drops a member, rounds a
//! decimal or chooses between records.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::cursor::{MAX_DEPTH, most_values};
use super::json::{Json, Members};
use super::time::Temporal;
use super::{AvroField, LARGEST_JSON, LogicalType, Schema, TYPE_MEMBER, Type, TypeId, decimal};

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
        let value = Json::parse(json).map_err(unfit)?;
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
        json: &Json,
        encoding: BytesEncoding,
        depth: usize,
    ) -> Result<(), Unfit> {
        if self.values_left == 0 || depth > MAX_DEPTH || self.avro.len() > LARGEST_JSON {
            return Err(unfit(
                "simpler: encoding it exceeds the limit on steps, nesting depth or size",
            ));
        }
        self.values_left -= 1;
        let of = self.schema.type_of(of);
        match (of, json) {
            (Type::Null, Json::Null) => Ok(()),
            (Type::Boolean, Json::Boolean(flag)) => {
                self.avro.push((*flag).into());
                Ok(())
            }
            (Type::Union(branches), _) => self.branch(branches, json, encoding, depth),
            (Type::Record { name, fields }, Json::Object(members)) => {
                if !may_be(name, fields, members) {
                    return Err(unfit(format!("the record `{name}`")));
                }
                self.record(fields, members, encoding, depth + 1)
            }
            (Type::Array(items), Json::List(all)) => {
                self.block(all.iter().enumerate(), |this, (place, item)| {
                    this.value(*items, item, encoding, depth + 1)
                        .map_err(|unfit| unfit.within(&place.to_string()))
                })
            }
            (Type::Map(values), Json::Object(all)) => {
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

    fn scalar(&mut self, of: &Type, json: &Json, encoding: BytesEncoding) -> Option<()> {
        match of {
            Type::Int(temporal) => self.long(i32::try_from(integer(json, *temporal)?).ok()?.into()),
            Type::Long { temporal, .. } => self.long(integer(json, *temporal)?),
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
            Type::String => self.counted(json.as_text()?.as_bytes()),
            Type::Bytes(meaning) => self.counted(&bytes(json, *meaning, None, encoding)?),
            Type::Fixed { size, meaning, .. } => {
                self.avro.extend(
                    bytes(json, *meaning, Some(*size), encoding)
                        .filter(|bytes| bytes.len() == *size)?,
                );
            }
            Type::Enum { symbols, .. } => {
                let text = json.as_text()?;
                self.count(symbols.iter().position(|symbol| symbol == text)?);
            }
            Type::Null
            | Type::Boolean
            | Type::Array(_)
            | Type::Map(_)
            | Type::Union(_)
            | Type::Record { .. } => return None,
        }
        Some(())
    }

    /// Writes the first matching branch, preferring those that need no conversion.
    fn branch(
        &mut self,
        branches: &[TypeId],
        json: &Json,
        encoding: BytesEncoding,
        depth: usize,
    ) -> Result<(), Unfit> {
        let schema = self.schema;
        let begin = self.avro.len();
        let mut deepest: Option<Unfit> = None;
        for turn in 0..=CONVERTED {
            for (place, branch) in branches
                .iter()
                .enumerate()
                .filter(|(_, branch)| rank(schema.type_of(**branch), json, encoding) == turn)
            {
                self.count(place);
                let Err(unfit) = self.value(*branch, json, encoding, depth) else {
                    let later = branches.get(place + 1..).unwrap_or_default();
                    return match encoding {
                        BytesEncoding::Mapping => {
                            self.check_only_record(*branch, later, json, depth)
                        }
                        // Avro's specification gives a default the first branch that fits.
                        BytesEncoding::Default => Ok(()),
                    };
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

    /// Fails if the branch that was written is a record, and a later record fits too.
    fn check_only_record(
        &mut self,
        written: TypeId,
        later: &[TypeId],
        json: &Json,
        depth: usize,
    ) -> Result<(), Unfit> {
        let schema = self.schema;
        let (Some((first, _)), Json::Object(members)) = (schema.record(written), json) else {
            return Ok(());
        };
        let end = self.avro.len();
        for branch in later {
            // Most records differ in their names, which costs no steps to find out.
            let Some((second, _)) = schema.record(*branch).filter(|(name, fields)| {
                may_be(name, fields, members) && unknown_member(fields, members).is_none()
            }) else {
                continue;
            };
            let trial = self.value(*branch, json, BytesEncoding::Mapping, depth);
            self.avro.truncate(end);
            if trial.is_ok() {
                // Ends the search, or an outer union would choose another branch for this reason.
                self.values_left = 0;
                return Err(unfit(format!(
                    "named by a member `{TYPE_MEMBER}`, because it fits both `{first}` and `{second}`"
                )));
            }
            if self.values_left == 0 {
                return trial;
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        fields: &[AvroField],
        members: &Members,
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
                    .value(field.of, &Json::Null, encoding, depth)
                    .map_err(|_| unfit("present")),
            };
            written.map_err(|unfit| unfit.within(&field.name))?;
        }
        let unknown = (used < members.len()).then(|| unknown_member(fields, members));
        match unknown.flatten() {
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

/// The rank of a branch that takes the JSON only after a conversion to an integer.
const CONVERTED: u8 = 3;

/// The branches of a union are tried from the lowest rank.
fn rank(of: &Type, json: &Json, encoding: BytesEncoding) -> u8 {
    let is_integer = || matches!(json, Json::Number(text) if !text.contains(['.', 'e', 'E']));
    match (of, encoding) {
        (Type::Int(_) | Type::Long { .. }, _) if !is_integer() => CONVERTED,
        (Type::Double, BytesEncoding::Mapping) => 1,
        (Type::Float | Type::Bytes(_) | Type::Fixed { .. }, BytesEncoding::Mapping) => 2,
        // A map would also take an object that names a record.
        (Type::Map(_), _) if matches!(json, Json::Object(members) if members.contains_key(TYPE_MEMBER)) => {
            1
        }
        _ => 0,
    }
}

/// False if the object names another record. It may leave out the namespace.
fn may_be(name: &str, fields: &[AvroField], members: &Members) -> bool {
    let is_name = |given: &str| given == name || name.rsplit('.').next() == Some(given);
    members.get(TYPE_MEMBER).is_none_or(|given| {
        given.as_text().is_some_and(is_name)
            || fields.iter().any(|field| field.is_called(TYPE_MEMBER))
    })
}

/// The first member that no field takes.
fn unknown_member<'a>(fields: &[AvroField], members: &'a Members) -> Option<&'a String> {
    let is_used = |name: &str| {
        fields.iter().any(|field| {
            field.name == name || field.is_called(name) && !members.contains_key(&field.name)
        })
    };
    members
        .keys()
        .find(|name| *name != TYPE_MEMBER && !is_used(name))
}

fn integer(json: &Json, temporal: Option<Temporal>) -> Option<i64> {
    match json.as_text().zip(temporal) {
        // Not as a number: `"20240229"` is no count of days.
        Some((text, temporal)) => temporal.parse(text),
        None => decimal::integer(json.as_numeral()?),
    }
}

fn double(json: &Json) -> Option<f64> {
    match json.as_text() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity") => Some(f64::INFINITY),
        Some("-Infinity") => Some(f64::NEG_INFINITY),
        Some(_) => None,
        None => json
            .as_numeral()?
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite()),
    }
}

fn bytes(
    json: &Json,
    meaning: LogicalType,
    size: Option<usize>,
    encoding: BytesEncoding,
) -> Option<Vec<u8>> {
    match meaning {
        _ if encoding == BytesEncoding::Default => json
            .as_text()?
            .chars()
            .map(|letter| letter.try_into().ok())
            .collect(),
        LogicalType::Decimal { precision, scale } => {
            decimal::bytes(json.as_numeral()?, (precision, scale), size)
        }
        LogicalType::Uuid => {
            let digits = json.as_text()?.replace('-', "");
            let is_whole =
                digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            if !is_whole {
                return None;
            }
            let number = u128::from_str_radix(&digits, 16).ok()?;
            Some(number.to_be_bytes().to_vec())
        }
        LogicalType::None => STANDARD.decode(json.as_text()?).ok(),
    }
}

fn describe_type(of: &Type) -> String {
    let words = match of {
        Type::Null => "null",
        Type::Boolean => "a boolean",
        Type::Int(None) => "a 32-bit integer",
        Type::Long { temporal: None, .. } => "a 64-bit integer",
        Type::Int(Some(temporal))
        | Type::Long {
            temporal: Some(temporal),
            ..
        } => {
            return format!("an integer or {}", temporal.describe());
        }
        Type::Float | Type::Double => "a number",
        Type::String => "a string",
        Type::Array(_) => "a list",
        Type::Map(_) | Type::Union(_) => "an object",
        Type::Record { name, .. } => return format!("an object of the record `{name}`"),
        Type::Enum { name, .. } => return format!("a symbol of `{name}`"),
        Type::Bytes(LogicalType::Decimal { precision, scale })
        | Type::Fixed {
            meaning: LogicalType::Decimal { precision, scale },
            ..
        } => {
            return format!(
                "a decimal of up to {precision} digits, {scale} of them after the decimal point"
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
