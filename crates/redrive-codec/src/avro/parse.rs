//! Parses schemas as leniently as the Java clients that register them.

use std::collections::BTreeMap;
use std::sync::Once;

use apache_avro::schema::{
    Aliases, DecimalSchema, FixedSchema, InnerDecimalSchema, Name, RecordField, Schema as Parsed,
    UuidSchema,
};
use apache_avro::{AvroResult, validator};
use serde_json::{Value, json};

use super::decimal::MOST_DIGITS;
use super::json::Json;
use super::time::{MICROS, MILLIS, NANOS, Temporal};
use super::{AvroField, LogicalType, Schema, Type, TypeId};
use crate::connect::Types;
use crate::schema::parse_json;

/// The attribute that holds a field's default during parsing. The library rejects a default that
/// does not match its type, but registries accept it, and reading with the writer's schema does not
/// need it.
const DEFAULT: &str = "redrive.default";

/// An invalid schema, with the parser's error message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadSchema(String);

impl Schema {
    /// Parses a schema that may use named types from `before`. Each of those may use types from
    /// earlier ones.
    ///
    /// # Errors
    ///
    /// Fails if any of the schemas is invalid.
    pub fn parse(text: &str, before: &[&str]) -> Result<Self, BadSchema> {
        static ANY_NAMES: Once = Once::new();
        ANY_NAMES.call_once(AnyName::install);
        // Wrap them as fields of one record, because the library parses a list of schemas in
        // arbitrary order.
        let field = |(place, text): (usize, &&str)| {
            let mut json = parse_json(text).map_err(BadSchema)?;
            loosen(&mut json);
            Ok(json!({ "name": format!("f{place}"), "type": json }))
        };
        let fields: Vec<Value> = before
            .iter()
            .chain([&text])
            .enumerate()
            .map(field)
            .collect::<Result<_, _>>()?;
        let all = Parsed::parse(
            &json!({ "type": "record", "name": "RedriveReferences", "fields": fields }),
        );
        let Parsed::Record(all) = all.map_err(|error| BadSchema(error.to_string()))? else {
            return Err(BadSchema("the schema is not a record".to_owned()));
        };
        let mut graph = Graph::default();
        let root = all
            .fields
            .iter()
            .try_fold(TypeId(0), |_, field| graph.add(&field.schema))?;
        let mut schema = Self {
            types: graph.types,
            root,
            has_look_alikes: false,
            connect: Types::of_avro(fields.iter().map(|field| &field["type"])).into(),
        };
        schema.has_look_alikes = schema.finds_look_alikes();
        Ok(schema)
    }
}

/// Removes attributes that do not affect the encoding and that the library might reject.
fn loosen(json: &mut Value) {
    match json {
        Value::Array(branches) => branches.iter_mut().for_each(loosen),
        Value::Object(members) => {
            members.remove("default");
            members.retain(|name, value| name != "logicalType" || value.is_string());
            if members.contains_key("fields")
                && members.get("type").is_some_and(|kind| kind == "error")
            {
                members.insert("type".to_owned(), "record".into());
            }
            for key in ["type", "items", "values"] {
                members.get_mut(key).into_iter().for_each(loosen);
            }
            let fields = members.get_mut("fields").and_then(Value::as_array_mut);
            for field in fields
                .into_iter()
                .flatten()
                .filter_map(Value::as_object_mut)
            {
                if let Some(default) = field.remove("default") {
                    field.insert(DEFAULT.to_owned(), default);
                }
                field.get_mut("type").into_iter().for_each(loosen);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[derive(Default)]
struct Graph {
    types: Vec<Type>,
    named: BTreeMap<String, TypeId>,
}

impl Graph {
    fn add(&mut self, parsed: &Parsed) -> Result<TypeId, BadSchema> {
        if let Parsed::Ref { name } = parsed {
            let name = name.fullname(None);
            return self
                .named
                .get(&name)
                .copied()
                .ok_or_else(|| BadSchema(format!("there is no type `{name}`")));
        }
        // Reserve the ID first, because nested types may refer to it.
        let id = TypeId(self.types.len());
        self.types.push(Type::Null);
        let long = |per_milli, temporal| Type::Long {
            per_milli,
            temporal,
        };
        let made = match parsed {
            Parsed::Null | Parsed::Ref { .. } => Type::Null,
            Parsed::Boolean => Type::Boolean,
            Parsed::Int => Type::Int(None),
            Parsed::Date => Type::Int(Some(Temporal::Date)),
            Parsed::TimeMillis => Type::Int(Some(Temporal::Time(MILLIS))),
            Parsed::Long => long(1, None),
            Parsed::TimeMicros => long(1, Some(Temporal::Time(MICROS))),
            Parsed::TimestampMillis => long(1, Some(Temporal::Instant(MILLIS))),
            Parsed::TimestampMicros => long(1_000, Some(Temporal::Instant(MICROS))),
            Parsed::TimestampNanos => long(1_000_000, Some(Temporal::Instant(NANOS))),
            Parsed::LocalTimestampMillis => long(1, Some(Temporal::Local(MILLIS))),
            Parsed::LocalTimestampMicros => long(1_000, Some(Temporal::Local(MICROS))),
            Parsed::LocalTimestampNanos => long(1_000_000, Some(Temporal::Local(NANOS))),
            Parsed::Float => Type::Float,
            Parsed::Double => Type::Double,
            Parsed::Bytes | Parsed::BigDecimal | Parsed::Uuid(UuidSchema::Bytes) => {
                Type::Bytes(LogicalType::None)
            }
            Parsed::String | Parsed::Uuid(UuidSchema::String) => Type::String,
            Parsed::Array(array) => Type::Array(self.add(&array.items)?),
            Parsed::Map(map) => Type::Map(self.add(&map.types)?),
            Parsed::Union(union) => Type::Union(
                union
                    .variants()
                    .iter()
                    .map(|branch| self.add(branch))
                    .collect::<Result<_, _>>()?,
            ),
            Parsed::Record(record) => Type::Record {
                name: self.name(id, &record.name, &record.aliases),
                fields: record
                    .fields
                    .iter()
                    .map(|field| self.field(field))
                    .collect::<Result<_, _>>()?,
            },
            Parsed::Enum(all) => Type::Enum {
                name: self.name(id, &all.name, &all.aliases),
                symbols: all.symbols.as_slice().into(),
            },
            Parsed::Fixed(fixed) | Parsed::Duration(fixed) => {
                self.fixed(id, fixed, LogicalType::None)
            }
            Parsed::Uuid(UuidSchema::Fixed(fixed)) => self.fixed(id, fixed, LogicalType::Uuid),
            Parsed::Decimal(DecimalSchema {
                precision,
                scale,
                inner,
            }) => {
                let precision = *precision;
                let scale = *scale;
                // The specification says to ignore an invalid logical type.
                let meaning = if scale <= MOST_DIGITS {
                    LogicalType::Decimal { precision, scale }
                } else {
                    LogicalType::None
                };
                match inner {
                    InnerDecimalSchema::Bytes => Type::Bytes(meaning),
                    InnerDecimalSchema::Fixed(fixed) => self.fixed(id, fixed, meaning),
                }
            }
        };
        if let Some(place) = self.types.get_mut(id.0) {
            *place = made;
        }
        Ok(id)
    }

    fn name(&mut self, id: TypeId, name: &Name, aliases: &Aliases) -> String {
        for alias in aliases.iter().flatten() {
            self.named
                .entry(alias.fullname(name.namespace()))
                .or_insert(id);
        }
        self.named.insert(name.fullname(None), id);
        name.fullname(None)
    }

    fn fixed(&mut self, id: TypeId, fixed: &FixedSchema, meaning: LogicalType) -> Type {
        Type::Fixed {
            name: self.name(id, &fixed.name, &fixed.aliases),
            size: fixed.size,
            meaning,
        }
    }

    fn field(&mut self, field: &RecordField) -> Result<AvroField, BadSchema> {
        Ok(AvroField {
            name: field.name.clone(),
            label: format!("{}:", Value::from(field.name.as_str())),
            aliases: field.aliases.clone(),
            default: field.custom_attributes.get(DEFAULT).map(Json::from),
            of: self.add(&field.schema)?,
        })
    }
}

/// Accepts any name. Java allows any letter in a name, and long allowed anything in a namespace:
/// `my-company.com` is common.
struct AnyName;

impl AnyName {
    /// Validators are process-wide. An application that has set its own keeps them.
    fn install() {
        let _ = validator::set_schema_name_validator(Box::new(Self));
        let _ = validator::set_schema_namespace_validator(Box::new(Self));
        let _ = validator::set_enum_symbol_name_validator(Box::new(Self));
        let _ = validator::set_record_field_name_validator(Box::new(Self));
    }
}

impl validator::SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl validator::SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}
