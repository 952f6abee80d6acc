//! Parses single values: strings, references to variables and files, durations, numbers and
//! keywords.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use toml::de::DeValue;

use crate::code::Code;
use crate::duration;
use crate::model::{Shown, Text};
use crate::parser::{ByteRange, ParseResult, Parser};
use crate::secret::holds_secret;
use crate::section::Field;
use crate::shape::{Shape, TableKeys, key};
use crate::size;
use crate::suggest::nearest;
use crate::text_file::strip_bom;
use redrive_core::time::format_duration;

/// A resolved string and its origin.
#[derive(Clone)]
pub(crate) struct ResolvedString {
    pub(crate) text: String,
    pub(crate) from: StringOrigin,
    /// The position of the literal or the reference in the file.
    pub(crate) at: ByteRange,
}

/// The origin of a string.
#[derive(Clone)]
pub(crate) enum StringOrigin {
    /// A literal in the topology file.
    Literal,
    /// From an environment variable.
    Variable(String),
    /// The default of an unset environment variable.
    Default(ByteRange),
    /// From a file.
    File(PathBuf),
}

/// Formats the value for messages. The contents of a file are not shown.
impl fmt::Display for ResolvedString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.from {
            StringOrigin::Literal | StringOrigin::Default(_) => write!(f, "`{}`", self.text),
            StringOrigin::Variable(name) => {
                write!(f, "`{}` (environment variable `{name}`)", self.text)
            }
            StringOrigin::File(path) => write!(f, "the text of file `{}`", path.display()),
        }
    }
}

impl<'a> Field<'a> {
    /// Whether the value is `{ env = … }` or `{ file = … }`.
    pub(crate) fn is_reference(&self) -> bool {
        self.value.as_table().is_some_and(|table| {
            table
                .keys()
                .any(|key| matches!(key.get_ref().as_ref(), "env" | "file"))
        })
    }

    /// The path of `{ file = … }`.
    pub(crate) fn file(&self) -> Option<&'a str> {
        let (_, path) = self
            .value
            .as_table()?
            .iter()
            .find(|(key, _)| key.get_ref() == "file")?;
        path.get_ref().as_str()
    }

    /// Resolves a string: `"…"`, `{ env = "X", default = "…" }` or `{ file = "…" }`.
    pub(crate) fn resolved(&self, parser: &Parser<'_>) -> ParseResult<ResolvedString> {
        const FORMS: &str = "a string, `{ env = \"X\" }` or `{ file = \"…\" }`";
        if let Some(text) = self.value.as_str() {
            return Ok(ResolvedString {
                text: text.to_owned(),
                from: StringOrigin::Literal,
                at: self.at.clone(),
            });
        }
        if !self.is_reference() {
            return Err(self.wrong_type(parser, FORMS));
        }
        let section = self.section(parser, TEXT)?;
        let variable = section.field("env");
        let file = section.field("file");
        let default = section
            .field("default")
            .map(|field| {
                Ok((
                    scalar(field.value).ok_or_else(|| field.wrong_type(parser, "a string"))?,
                    field.at,
                ))
            })
            .transpose()?;
        match (variable, file) {
            (Some(variable), None) => {
                let name = variable.literal(parser)?;
                match (parser.environment.variable(&name), default) {
                    (Ok(text), _) => Ok(ResolvedString {
                        text,
                        from: StringOrigin::Variable(name),
                        at: self.at.clone(),
                    }),
                    (Err(_), Some((text, at))) => Ok(ResolvedString {
                        text,
                        from: StringOrigin::Default(at),
                        at: self.at.clone(),
                    }),
                    (Err(error), None) => Err(parser.report_with_hint(
                        Code::VariableUnset,
                        &variable.at,
                        format!("environment variable `{name}` cannot be used: {error}"),
                        "set it, or give it a `default`",
                    )),
                }
            }
            (None, Some(file)) => {
                if default.is_some() {
                    return Err(parser.report(
                        Code::UnknownKey,
                        &section.key_at,
                        format!("`{}`: a `file` has no `default`", self.path),
                    ));
                }
                let path = PathBuf::from(file.literal(parser)?);
                let text = file.content(parser, &path)?;
                Ok(ResolvedString {
                    text,
                    from: StringOrigin::File(path),
                    at: self.at.clone(),
                })
            }
            (Some(_), Some(_)) => {
                let message = format!("`{}` takes `env` or `file`, found both", self.path);
                Err(parser.report(Code::WrongType, &self.at, message))
            }
            (None, None) => Err(self.wrong_type(parser, FORMS)),
        }
    }

    /// Returns the trimmed text of a scalar or of a resolvable reference. Reports nothing.
    fn peek(&self) -> Option<String> {
        let part = |name: &str| {
            let (_, value) = self
                .value
                .as_table()?
                .iter()
                .find(|(key, _)| key.get_ref() == name)?;
            scalar(value.get_ref())
        };
        let text = match (
            part("env"),
            part("file"),
            part("default"),
            self.value.as_table().map(|table| table.len()),
        ) {
            (Some(name), None, None, Some(1)) => self.environment.variable(&name).ok()?,
            (Some(name), None, Some(default), Some(2)) => {
                self.environment.variable(&name).unwrap_or(default)
            }
            (None, Some(path), None, Some(1)) => {
                strip_bom(self.environment.file(Path::new(&path)).ok()?)
            }
            _ => scalar(self.value)?,
        };
        Some(text.trim().to_owned())
    }

    /// Returns whether the resolved value is `word`.
    pub(crate) fn is_word(&self, word: &str) -> bool {
        self.peek().is_some_and(|text| is_same_word(&text, word))
    }

    /// For a key that also accepts keywords, returns whether to parse the value with
    /// [`Field::number`].
    pub(crate) fn may_be_number(&self) -> bool {
        self.value.is_integer()
            || self.is_reference()
            || self.peek().is_some_and(|text| text.parse::<i128>().is_ok())
    }

    /// Parses a string literal. References are not allowed.
    fn literal(&self, parser: &Parser<'_>) -> ParseResult<String> {
        self.value
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| self.wrong_type(parser, "a string"))
    }

    /// Reads a file and strips the trailing newline that editors add.
    pub(crate) fn content(&self, parser: &Parser<'_>, path: &Path) -> ParseResult<String> {
        let mut text = parser
            .environment
            .file(path)
            .map(strip_bom)
            .map_err(|error| {
                let message = format!(
                    "`{}`: file `{}` cannot be read: {error}",
                    self.path,
                    path.display()
                );
                parser.report(Code::FileUnreadable, &self.at, message)
            })?;
        if text.ends_with('\n') {
            text.pop();
            if text.ends_with('\r') {
                text.pop();
            }
        }
        Ok(text)
    }

    /// Resolves a string that is not secret.
    pub(crate) fn string(&self, parser: &Parser<'_>) -> ParseResult<String> {
        self.resolved(parser).map(|resolved| resolved.text)
    }

    /// Resolves a string that a condition compares with. An empty variable or file is an error,
    /// because the condition would silently match everything or nothing.
    pub(crate) fn operand(&self, parser: &Parser<'_>) -> ParseResult<String> {
        let ResolvedString { text, from, at } = self.resolved(parser)?;
        let origin = match from {
            StringOrigin::Literal | StringOrigin::Default(_) => return Ok(text),
            StringOrigin::Variable(name) => format!("environment variable `{name}`"),
            StringOrigin::File(path) => format!("file `{}`", path.display()),
        };
        if text.trim().is_empty() {
            let message = format!("`{}`: {origin} is empty", self.path);
            let hint =
                "give it a value; to compare with the empty string, write `\"\"` in the topology";
            return Err(parser.report_with_hint(Code::EmptyValue, &at, message, hint));
        }
        Ok(text.trim_matches(['\r', '\n']).to_owned())
    }

    /// Resolves the string of a user-defined key, and masks it if the key's name suggests a secret.
    pub(crate) fn text(&self, parser: &Parser<'_>) -> ParseResult<Text> {
        let secret = holds_secret(self.name);
        if secret && !self.is_reference() {
            // Hide the value even if it has the wrong type.
            parser.hide(&self.at);
        }
        let resolved = self.resolved(parser)?;
        if !secret {
            return Ok(Text {
                plain: resolved.text,
                shown: Shown::Plain,
            });
        }
        let plaintext = match resolved.from {
            StringOrigin::Literal => Some(resolved.at),
            StringOrigin::Default(at) => Some(at),
            StringOrigin::Variable(_) | StringOrigin::File(_) => None,
        };
        if let Some(at) = plaintext
            && !resolved.text.is_empty()
        {
            parser.hide(&at);
            parser.report_with_hint(
                Code::SecretInClear,
                &at,
                format!(
                    "`{}` is a secret and must not be written in the file",
                    self.path
                ),
                "use a reference: `{ env = \"…\" }` or `{ file = \"/run/secrets/…\" }`",
            );
        }
        Ok(Text {
            plain: resolved.text,
            shown: Shown::Masked,
        })
    }

    /// Parses a duration within `bounds`.
    pub(crate) fn duration(
        &self,
        parser: &Parser<'_>,
        bounds: &RangeInclusive<Duration>,
    ) -> ParseResult<Duration> {
        let resolved = match self.value {
            DeValue::Integer(_) | DeValue::Float(_) => {
                return Err(self.wrong_type(parser, "a duration like `\"5s\"`"));
            }
            DeValue::String(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_)
            | DeValue::Array(_)
            | DeValue::Table(_) => self.resolved(parser)?,
        };
        let time = duration::read(&resolved.text).map_err(|error| {
            let message = format!(
                "`{}`: {resolved} is not a duration: {}",
                self.path,
                error.cause()
            );
            let hint = "like `\"250ms\"`, `\"1.5s\"` or `\"1h30m\"`";
            parser.report_with_hint(Code::BadDuration, &resolved.at, message, hint)
        })?;
        if bounds.contains(&time) {
            return Ok(time);
        }
        let least = format_duration(*bounds.start());
        let most = format_duration(*bounds.end());
        let message = format!(
            "`{}`: {resolved} is out of range, from `{least}` to `{most}`",
            self.path
        );
        Err(parser.report(Code::OutOfRange, &resolved.at, message))
    }

    /// Parses a size in bytes within `bounds`.
    pub(crate) fn size(
        &self,
        parser: &Parser<'_>,
        bounds: &RangeInclusive<u64>,
    ) -> ParseResult<u64> {
        if !self.value.is_str() && !self.is_reference() {
            return Err(self.wrong_type(parser, "a size like `\"64MiB\"`"));
        }
        let resolved = self.resolved(parser)?;
        let size = size::parse(&resolved.text).map_err(|cause| {
            let message = format!("`{}`: {resolved} is not a size: {cause}", self.path);
            let hint = "like `\"512KiB\"`, `\"64 MiB\"` or `\"10MB\"`";
            parser.report_with_hint(Code::BadSize, &self.at, message, hint)
        })?;
        if bounds.contains(&size) {
            return Ok(size);
        }
        let least = size::format_size(*bounds.start());
        let most = size::format_size(*bounds.end());
        let message = format!(
            "`{}`: {resolved} is out of range, from `{least}` to `{most}`",
            self.path
        );
        Err(parser.report(Code::OutOfRange, &self.at, message))
    }

    /// Parses an integer within `bounds`.
    pub(crate) fn number<T: TryFrom<u64>>(
        &self,
        parser: &Parser<'_>,
        bounds: &RangeInclusive<u64>,
    ) -> ParseResult<T> {
        let (number, shown) = if let Some(integer) = self.value.as_integer() {
            (
                u64::from_str_radix(integer.as_str(), integer.radix()).ok(),
                format!("`{integer}`"),
            )
        } else {
            let (number, resolved) =
                self.parsed(parser, "a whole number", |text| text.parse::<i128>().ok())?;
            (u64::try_from(number).ok(), resolved.to_string())
        };
        let number = number
            .filter(|number| bounds.contains(number))
            .and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| {
            let least = bounds.start();
            let most = bounds.end();
            let message = format!(
                "`{}`: {shown} is out of range, from {least} to {most}",
                self.path
            );
            parser.report(Code::OutOfRange, &self.at, message)
        })
    }

    /// Parses a boolean and maps it to `off` or `on`.
    pub(crate) fn switch<T>(&self, parser: &Parser<'_>, off: T, on: T) -> ParseResult<T> {
        let flag = match self.value.as_bool() {
            Some(flag) => flag,
            None => self.parsed(parser, "`true` or `false`", boolean)?.0,
        };
        Ok(if flag { on } else { off })
    }

    /// Returns whether to parse the value with [`Field::switch`].
    pub(crate) fn may_be_switch(&self) -> bool {
        self.is_reference() || self.peek().is_some_and(|text| boolean(&text).is_some())
    }

    /// Resolves a string and converts it with `parse`.
    fn parsed<T>(
        &self,
        parser: &Parser<'_>,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> ParseResult<(T, ResolvedString)> {
        if !self.value.is_str() && !self.is_reference() {
            return Err(self.wrong_type(parser, expected));
        }
        let resolved = self.resolved(parser)?;
        match parse(resolved.text.trim()) {
            Some(value) => Ok((value, resolved)),
            None => Err(parser.report(
                Code::WrongType,
                &self.at,
                format!("`{}` takes {expected}, found {resolved}", self.path),
            )),
        }
    }

    /// Parses one of the keywords in `words`.
    pub(crate) fn word<T: Copy>(&self, parser: &Parser<'_>, words: &[(&str, T)]) -> ParseResult<T> {
        let resolved = self.resolved(parser)?;
        self.word_of(parser, &resolved, words)
    }

    /// Like [`Field::word`], for a string that is already resolved.
    pub(crate) fn word_of<T: Copy>(
        &self,
        parser: &Parser<'_>,
        resolved: &ResolvedString,
        words: &[(&str, T)],
    ) -> ParseResult<T> {
        let known = || words.iter().map(|(word, _)| *word);
        words
            .iter()
            .find(|(word, _)| is_same_word(resolved.text.trim(), word))
            .map(|(_, meaning)| *meaning)
            .ok_or_else(|| {
                let hint = match nearest(&resolved.text.to_ascii_lowercase(), known()) {
                    Some(meant) => format!("did you mean `{meant}`?"),
                    None => format!("one of `{}`", known().collect::<Vec<_>>().join("`, `")),
                };
                let message = format!("`{}` does not accept {resolved}", self.path);
                parser.report_with_hint(Code::UnknownWord, &resolved.at, message, hint)
            })
    }
}

/// Compares keywords, ignoring case and treating `_` as `-`.
fn is_same_word(typed: &str, word: &str) -> bool {
    typed.replace('_', "-").eq_ignore_ascii_case(word)
}

/// Parses the boolean spellings that are common in environment variables.
fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Converts a string, number or boolean to the text that an environment variable would hold.
pub(crate) fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .ok()
            .map(|number| number.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// Parses `field` with `read`. Returns the default if the field is missing or invalid.
pub(crate) fn or<'a, T>(
    field: Option<Field<'a>>,
    default: T,
    read: impl FnOnce(Field<'a>) -> ParseResult<T>,
) -> T {
    field
        .map_or(Ok(None), |field| read(field).map(Some))
        .ok()
        .flatten()
        .unwrap_or(default)
}

pub(crate) const TEXT: TableKeys = TableKeys {
    id: "reference",
    keys: &[
        key(
            "env",
            Shape::Literal("string"),
            r#"`{ env = "X" }` is the value of the environment variable `X`."#,
        ),
        key(
            "default",
            Shape::AnyOf(&[
                Shape::Literal("string"),
                Shape::Literal("number"),
                Shape::Literal("boolean"),
            ]),
            "The value to use if the variable is not set.",
        ),
        key(
            "file",
            Shape::Literal("string"),
            r#"`{ file = "/run/secrets/x" }` is the file's content without its final newline. A relative path starts at the working directory."#,
        ),
    ],
};
