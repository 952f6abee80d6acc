//! Where a schema has logical types, read from Connect's own notation or from Avro.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::logical::Logical;
use super::toast::columns_without_placeholder;
use crate::avro::decimal::MOST_DIGITS;

/// The types of a schema. The default describes a payload without one.
#[derive(Debug, Default)]
pub(crate) struct Types {
    all: Vec<Type>,
    pub(crate) root: TypeId,
    /// The name of the root type, such as `db.public.orders.Key`.
    pub(crate) name: Option<String>,
    pub(crate) has_schema: bool,
    /// The columns of a change event for which Debezium has no placeholder.
    pub(crate) without_placeholder: BTreeSet<String>,
}

/// An index into [`Types`]. The default is [`Type::Plain`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TypeId(Option<usize>);

#[derive(Debug)]
pub(super) enum Type {
    /// Needs no conversion.
    Plain,
    Logical(Logical),
    Struct(BTreeMap<String, TypeId>),
    Array(TypeId),
    Map {
        keys: TypeId,
        values: TypeId,
    },
}

impl Types {
    /// Reads the `schema` of a `JsonConverter` envelope.
    pub(super) fn of_connect(schema: &Value) -> Result<Self, &'static str> {
        let mut types = Self::default();
        types.root = types.add_connect(schema)?;
        types.name = schema["name"].as_str().map(str::to_owned);
        types.has_schema = true;
        types.without_placeholder = columns_without_placeholder(schema);
        Ok(types)
    }

    /// Reads valid Avro schemas. The last is the root, and may use the types of the others.
    pub(crate) fn of_avro<'a>(schemas: impl Iterator<Item = &'a Value>) -> Self {
        let mut types = Self::default();
        let mut named = BTreeMap::new();
        for schema in schemas {
            types.root = types.add_avro(schema, "", &mut named);
            // An optional type is a union with null.
            let root = match schema.as_array().map(Vec::as_slice) {
                Some([null, root] | [root, null]) if null == "null" => root,
                Some(_) | None => schema,
            };
            types.name = root["connect.name"].as_str().map(str::to_owned);
            types.has_schema = true;
            let columns = columns_without_placeholder(schema);
            types.without_placeholder.extend(columns);
        }
        types
    }

    /// The type of a struct's field or of a map's values.
    pub(crate) fn member(&self, of: TypeId, name: &str) -> TypeId {
        match self.get(of) {
            Type::Struct(fields) => fields.get(name).copied().unwrap_or_default(),
            Type::Map { values, .. } => *values,
            Type::Plain | Type::Logical(_) | Type::Array(_) => TypeId::default(),
        }
    }

    pub(super) fn get(&self, id: TypeId) -> &Type {
        id.0.and_then(|at| self.all.get(at)).unwrap_or(&Type::Plain)
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.all.push(new);
        TypeId(Some(self.all.len() - 1))
    }

    fn add_connect(&mut self, schema: &Value) -> Result<TypeId, &'static str> {
        let kind = schema["type"].as_str().ok_or("a `type` is missing")?;
        let new = match (
            Logical::of_connect(&schema["name"], &schema["parameters"]),
            kind,
        ) {
            (Some(logical), _) => Type::Logical(logical),
            (None, "struct") => {
                let mut fields = BTreeMap::new();
                for field in schema["fields"]
                    .as_array()
                    .ok_or("a struct has no `fields`")?
                {
                    let name = field["field"].as_str().ok_or("a field has no name")?;
                    fields.insert(name.to_owned(), self.add_connect(field)?);
                }
                Type::Struct(fields)
            }
            (None, "array") => Type::Array(self.add_connect(&schema["items"])?),
            (None, "map") => Type::Map {
                keys: self.add_connect(&schema["keys"])?,
                values: self.add_connect(&schema["values"])?,
            },
            (None, _) => return Ok(TypeId::default()),
        };
        Ok(self.add(new))
    }

    fn add_avro<'a>(&mut self, schema: &'a Value, space: &'a str, named: &mut Named<'a>) -> TypeId {
        if let Some(name) = schema.as_str() {
            let found = named
                .get(&full_name(space, name))
                .or(named.get(&("", name)));
            return found.copied().unwrap_or_default();
        }
        if let Some(union) = schema.as_array() {
            let branches = union.iter().filter(|branch| *branch != "null");
            let ids: Vec<_> = branches
                .map(|branch| self.add_avro(branch, space, named))
                .collect();
            // JSON does not show which of several branches a value has.
            return if let [only] = *ids {
                only
            } else {
                TypeId::default()
            };
        }
        if !schema.is_object() || is_avro_decimal(schema) {
            return TypeId::default();
        }
        // The id is reserved first, because nested types may refer to it.
        let id = self.add(Type::Plain);
        let own_space = schema["namespace"].as_str().unwrap_or(space);
        let name = schema["name"]
            .as_str()
            .map(|name| full_name(own_space, name));
        named.extend(name.map(|name| (name, id)));
        let mut inner = |schema| self.add_avro(schema, name.map_or(space, |name| name.0), named);
        let logical = Logical::of_connect(&schema["connect.name"], &schema["connect.parameters"])
            .or_else(|| Logical::of_avro(schema["logicalType"].as_str()?));
        let new = match (logical, schema["type"].as_str()) {
            (Some(logical), _) => Type::Logical(logical),
            (None, Some("record")) => {
                let fields = schema["fields"].as_array().into_iter().flatten();
                let typed = fields.filter_map(|field| {
                    Some((field["name"].as_str()?.to_owned(), inner(&field["type"])))
                });
                Type::Struct(typed.collect())
            }
            (None, Some("array")) => Type::Array(inner(&schema["items"])),
            (None, Some("map")) => Type::Map {
                keys: TypeId::default(),
                values: inner(&schema["values"]),
            },
            (None, _) => return inner(&schema["type"]),
        };
        if let Some(place) = id.0.and_then(|at| self.all.get_mut(at)) {
            *place = new;
        }
        id
    }
}

/// Avro's named types, by namespace and name.
type Named<'a> = BTreeMap<(&'a str, &'a str), TypeId>;

fn full_name<'a>(space: &'a str, name: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((space, name))
}

/// Whether the Avro decoder already writes the digits. It ignores a decimal that is invalid in Avro,
/// such as one with a negative scale.
fn is_avro_decimal(schema: &Value) -> bool {
    let number = |json: &Value| usize::try_from(json.as_u64()?).ok();
    let scale = schema.get("scale").map_or(Some(0), number);
    let bounds = number(&schema["precision"]).zip(scale);
    schema["logicalType"] == "decimal"
        && bounds.is_some_and(|(digits, scale)| digits > 0 && scale <= digits.min(MOST_DIGITS))
}
