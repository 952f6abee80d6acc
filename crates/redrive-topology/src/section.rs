//! TOML tables layered over `defaults`, and their fields with file positions.

use std::collections::BTreeMap;

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use crate::code::Code;
use crate::environment::Environment;
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::shape::TableKeys;
use crate::suggest::nearest;

/// A table as a pipeline sees it: its own fields, falling back to those of `defaults`.
#[derive(Clone)]
pub(crate) struct Section<'a> {
    /// The path shown in messages, such as `pipeline.orders.retry`.
    pub(crate) path: String,
    /// The position of the table's key. Missing keys are reported here.
    pub(crate) key_at: ByteRange,
    own: Option<Layer<'a>>,
    defaults: Option<Layer<'a>>,
    /// An error if the value is not a table. Missing keys are then not reported.
    pub(crate) valid_table: ParseResult<()>,
}

#[derive(Clone)]
struct Layer<'a> {
    path: String,
    table: &'a DeTable<'a>,
    environment: &'a dyn Environment,
}

/// One key with its value.
#[derive(Clone)]
pub(crate) struct Field<'a> {
    /// The path shown in messages, such as `pipeline.orders.retry.deadline`.
    pub(crate) path: String,
    /// The last segment of the path.
    pub(crate) name: &'a str,
    /// The position of the key.
    pub(crate) key_at: ByteRange,
    pub(crate) value: &'a DeValue<'a>,
    /// The position of the value.
    pub(crate) at: ByteRange,
    /// Resolves a reference in the value.
    pub(super) environment: &'a dyn Environment,
}

impl<'a> Layer<'a> {
    fn fields(&self) -> impl Iterator<Item = Field<'a>> {
        self.table
            .iter()
            .map(|(key, value)| self.field_of(key, value))
    }

    fn field_of(
        &self,
        key: &'a Spanned<DeString<'a>>,
        value: &'a Spanned<DeValue<'a>>,
    ) -> Field<'a> {
        let name = key.get_ref().as_ref();
        Field {
            path: if self.path.is_empty() {
                name.to_owned()
            } else {
                format!("{}.{name}", self.path)
            },
            name,
            key_at: key.span(),
            value: value.get_ref(),
            at: value.span(),
            environment: self.environment,
        }
    }

    /// Looks up a key, which may be spelled with dashes or underscores.
    fn field(&self, name: &str) -> Option<Field<'a>> {
        let (key, value) = self
            .table
            .iter()
            .find(|(key, _)| spells(key.get_ref(), name))?;
        Some(self.field_of(key, value))
    }

    fn check(&self, parser: &Parser<'_>, known: TableKeys) {
        let mut seen = BTreeMap::new();
        for field in self.fields().take_while(|_| !parser.is_full()) {
            if let Some(name) = known.names().find(|name| spells(field.name, name)) {
                if let Some(other) = seen.insert(name, field.name) {
                    let message =
                        format!("duplicate key: `{}` is the same as `{other}`", field.name);
                    parser.report_with_hint(
                        Code::Syntax,
                        &field.key_at,
                        message,
                        "keep one of them",
                    );
                }
                continue;
            }
            let table = if self.path.is_empty() {
                String::new()
            } else {
                format!(" in `{}`", self.path)
            };
            let hint = match nearest(&field.name.to_ascii_lowercase(), known.names()) {
                Some(meant) => format!("did you mean `{meant}`?"),
                None => format!("known here: `{}`", known.joined_names()),
            };
            let message = format!("unknown key `{}`{table}", field.name);
            parser.report_with_hint(Code::UnknownKey, &field.key_at, message, hint);
        }
    }
}

/// Whether `typed` is the key `name`, with underscores for any of its dashes.
fn spells(typed: &str, name: &str) -> bool {
    typed.len() == name.len()
        && typed
            .bytes()
            .zip(name.bytes())
            .all(|pair| pair.0 == pair.1 || pair == (b'_', b'-'))
}

impl<'a> Section<'a> {
    /// Creates the section for the top-level table.
    pub(crate) fn root(table: &'a DeTable<'a>, environment: &'a dyn Environment) -> Self {
        Self {
            path: String::new(),
            key_at: 0..0,
            own: Some(Layer {
                path: String::new(),
                table,
                environment,
            }),
            defaults: None,
            valid_table: Ok(()),
        }
    }

    /// Reports unknown keys.
    pub(crate) fn check(&self, parser: &Parser<'_>, known: TableKeys) {
        for layer in [&self.own, &self.defaults].into_iter().flatten() {
            layer.check(parser, known);
        }
    }

    /// Whether the file has this table at all.
    pub(crate) fn is_present(&self) -> bool {
        self.own.is_some() || self.defaults.is_some()
    }

    /// Looks up a field, falling back to `defaults`.
    pub(crate) fn field(&self, name: &str) -> Option<Field<'a>> {
        [&self.own, &self.defaults]
            .into_iter()
            .flatten()
            .find_map(|layer| layer.field(name))
    }

    /// Looks up a field, ignoring `defaults`.
    pub(crate) fn own_field(&self, name: &str) -> Option<Field<'a>> {
        self.own.as_ref().and_then(|layer| layer.field(name))
    }

    /// Looks up a field unless it is `"off"`, which overrides `defaults`.
    pub(crate) fn unless_off(&self, name: &str) -> Option<Field<'a>> {
        self.field(name).filter(|field| !field.is_off())
    }

    /// Returns a subtable if it is present and not `"off"`.
    pub(crate) fn section_unless_off(
        &self,
        parser: &Parser<'_>,
        name: &str,
        known: TableKeys,
    ) -> Option<Self> {
        self.unless_off(name)?;
        let mut outer = self.clone();
        outer
            .defaults
            .take_if(|layer| layer.field(name).is_some_and(|field| field.is_off()));
        Some(outer.section(parser, name, known))
    }

    /// Looks up a field, and reports it if it is missing.
    pub(crate) fn required(
        &self,
        parser: &Parser<'_>,
        name: &str,
        example: &str,
    ) -> ParseResult<Field<'a>> {
        if let Some(field) = self.field(name) {
            return Ok(field);
        }
        self.valid_table?;
        let table = if self.path.is_empty() {
            String::new()
        } else {
            format!(" in `{}`", self.path)
        };
        let message = format!("missing key `{name}`{table}");
        Err(parser.report_with_hint(
            Code::MissingKey,
            &self.key_at,
            message,
            format!("write `{example}`"),
        ))
    }

    /// All fields, in the order of the file.
    pub(crate) fn fields(&self) -> Vec<Field<'a>> {
        let mut fields = BTreeMap::new();
        for layer in [&self.defaults, &self.own].into_iter().flatten() {
            fields.extend(layer.fields().map(|field| (field.name, field)));
        }
        let mut fields: Vec<_> = fields.into_values().collect();
        fields.sort_by_key(|field| field.key_at.start);
        fields
    }

    /// Returns a subtable that allows any keys. It is empty if the file does not have it.
    pub(crate) fn open_section(&self, parser: &Parser<'_>, name: &str) -> Self {
        let mut valid_table = self.valid_table;
        let mut key_at = self.key_at.clone();
        // The pipeline's own layer comes last, so its position wins.
        let [defaults, own] = [&self.defaults, &self.own].map(|layer| {
            let field = layer.as_ref()?.field(name)?;
            match field.table(parser) {
                Ok(table) => {
                    key_at = field.key_at;
                    Some(Layer {
                        path: field.path,
                        table,
                        environment: field.environment,
                    })
                }
                Err(reported) => {
                    valid_table = Err(reported);
                    None
                }
            }
        });
        let path = if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        };
        Self {
            path,
            key_at,
            own,
            defaults,
            valid_table,
        }
    }

    /// Returns a subtable, and reports its unknown keys.
    pub(crate) fn section(&self, parser: &Parser<'_>, name: &str, known: TableKeys) -> Self {
        let section = self.open_section(parser, name);
        section.check(parser, known);
        section
    }

    /// Returns this table with `defaults` as its fallback.
    pub(crate) fn with_defaults(mut self, defaults: &Self) -> Self {
        self.defaults.clone_from(&defaults.own);
        self
    }

    /// Returns the pipeline's own fields, or those of `defaults` if it has none.
    pub(crate) fn chosen(&self) -> Vec<Field<'a>> {
        let own: Vec<_> = self.own.iter().flat_map(Layer::fields).collect();
        if own.is_empty() {
            self.defaults.iter().flat_map(Layer::fields).collect()
        } else {
            own
        }
    }
}

impl<'a> Field<'a> {
    /// The value as a table.
    pub(crate) fn table(&self, parser: &Parser<'_>) -> ParseResult<&'a DeTable<'a>> {
        self.value
            .as_table()
            .ok_or_else(|| self.wrong_type(parser, "a table"))
    }

    /// Returns the value as a table without defaults, and reports its unknown keys.
    pub(crate) fn section(
        &self,
        parser: &Parser<'_>,
        known: TableKeys,
    ) -> ParseResult<Section<'a>> {
        let table = self.table(parser)?;
        let own = Some(Layer {
            path: self.path.clone(),
            table,
            environment: self.environment,
        });
        let path = self.path.clone();
        let key_at = self.key_at.clone();
        let section = Section {
            path,
            key_at,
            own,
            defaults: None,
            valid_table: Ok(()),
        };
        section.check(parser, known);
        Ok(section)
    }

    /// The items of a list.
    pub(crate) fn items(&self, parser: &Parser<'_>) -> ParseResult<Vec<Field<'a>>> {
        let items = self
            .value
            .as_array()
            .ok_or_else(|| self.wrong_type(parser, "a list"))?;
        let item = |(index, item): (usize, &'a Spanned<DeValue<'a>>)| Field {
            path: format!("{}[{index}]", self.path),
            name: self.name,
            key_at: item.span(),
            value: item.get_ref(),
            at: item.span(),
            environment: self.environment,
        };
        Ok(items.iter().enumerate().map(item).collect())
    }

    /// The items of a list, or the value by itself.
    pub(crate) fn one_or_more(&self, parser: &Parser<'_>) -> Vec<Field<'a>> {
        if self.value.is_array() {
            self.items(parser).unwrap_or_default()
        } else {
            vec![self.clone()]
        }
    }

    /// Whether the value is `"off"`.
    pub(crate) fn is_off(&self) -> bool {
        self.is_word("off")
    }

    /// Reports that the value has the wrong type.
    pub(crate) fn wrong_type(
        &self,
        parser: &Parser<'_>,
        expected: &str,
    ) -> crate::parser::Reported {
        let found = match self.value {
            DeValue::String(_) => "a string",
            DeValue::Integer(_) => "an integer",
            DeValue::Float(_) => "a float",
            DeValue::Boolean(_) => "a boolean",
            DeValue::Datetime(_) => "a date-time",
            DeValue::Array(_) => "a list",
            DeValue::Table(_) => "a table",
        };
        parser.report(
            Code::WrongType,
            &self.at,
            format!("`{}` takes {expected}, found {found}", self.path),
        )
    }
}
