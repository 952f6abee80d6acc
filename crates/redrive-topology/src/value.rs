//! Parses single values: strings, references to variables and files, numbers and keywords.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use toml::de::DeValue;

use crate::code::Code;
use crate::key::{Key, key, table};
use crate::model::{Shown, Text};
use crate::parser::{ByteRange, ParseResult, Parser, Reported};
use crate::secret::{self, holds_secret};
use crate::section::Field;
use crate::shape::{Shape, TableKeys};
use crate::suggest::nearest;
use crate::text_file::strip_bom;
use crate::variable;

/// A resolved string and its origin.
#[derive(Clone)]
pub(crate) struct ResolvedString<'a> {
    pub(crate) text: String,
    pub(crate) from: StringOrigin,
    /// The position of the literal or the reference in the file.
    pub(crate) at: ByteRange,
    pub(crate) parser: &'a Parser<'a>,
}

impl ResolvedString<'_> {
    /// The text as a URL. One that is kept out of the file may be a secret.
    pub(crate) fn as_url(&self) -> Text {
        let shown = match self.from {
            StringOrigin::Literal | StringOrigin::Default(_) => Shown::WithoutQuery,
            StringOrigin::Variable(_) | StringOrigin::File(_) => Shown::HostOnly,
        };
        Text {
            plain: self.text.clone(),
            shown,
        }
    }

    pub(crate) fn report(
        &self,
        code: Code,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Reported {
        self.parser.report_with_hint(code, &self.at, message, hint)
    }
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

/// Formats the value for messages. The contents of a file are not shown, and of a URL in a variable
/// only the host.
impl fmt::Display for ResolvedString<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.from {
            StringOrigin::Literal | StringOrigin::Default(_) => write!(f, "`{}`", self.text),
            StringOrigin::Variable(name) if self.text.contains("://") => {
                write!(f, "`{}` (environment variable `{name}`)", self.as_url())
            }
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
        self.part(&ENV).or(self.part(&FILE)).is_some()
    }

    /// Whether the value is a table that is not a reference.
    pub(crate) fn is_plain_table(&self) -> bool {
        self.value.is_table() && !self.is_reference()
    }

    /// One of the keys of a reference.
    fn part(&self, key: &Key) -> Option<&'a DeValue<'a>> {
        Some(self.value.as_table()?.get(key.name())?.get_ref())
    }

    /// The path of `{ file = … }`.
    pub(crate) fn file(&self) -> Option<&'a str> {
        self.part(&FILE)?.as_str()
    }

    /// Resolves a string: `"…"`, `{ env = "X", default = "…" }` or `{ file = "…" }`.
    pub(crate) fn resolved(&self) -> ParseResult<ResolvedString<'a>> {
        self.resolved_as("a string, `{ env = \"X\" }` or `{ file = \"…\" }`")
    }

    /// Like [`Field::resolved`], but a value of another type is reported as not being `expected`.
    pub(crate) fn resolved_as(&self, expected: &str) -> ParseResult<ResolvedString<'a>> {
        let (text, from) = match self.value.as_str() {
            Some(text) => {
                variable::check(self, text)?;
                (text.to_owned(), StringOrigin::Literal)
            }
            None if self.is_reference() => self.referenced()?,
            None => return Err(self.wrong_type(expected)),
        };
        Ok(ResolvedString {
            text,
            from,
            at: self.at.clone(),
            parser: self.parser,
        })
    }

    fn referenced(&self) -> ParseResult<(String, StringOrigin)> {
        let section = self.section(REFERENCE_TABLE)?;
        let default = DEFAULT.field(&section).map(|field| {
            let text = scalar(field.value).ok_or_else(|| field.wrong_type("a string"))?;
            Ok((text, StringOrigin::Default(field.at)))
        });
        let default = default.transpose()?;
        match (ENV.field(&section), FILE.field(&section)) {
            (Some(variable), None) => {
                let name = variable.literal()?;
                match self.parser.environment.variable(&name) {
                    Ok(text) => Ok((text, StringOrigin::Variable(name))),
                    Err(error) => default.ok_or_else(|| {
                        let message =
                            format!("environment variable `{name}` cannot be used: {error}");
                        let hint = "set it, or give it a `default`";
                        variable.report(Code::VariableUnset, message, hint)
                    }),
                }
            }
            (None, Some(_)) if default.is_some() => {
                let message = format!("`{}`: a `file` has no `default`", self.path);
                Err(self.parser.report(Code::UnknownKey, &self.key_at, message))
            }
            (None, Some(file)) => {
                let path = PathBuf::from(file.literal()?);
                Ok((file.content(&path)?, StringOrigin::File(path)))
            }
            // A reference has at least one of them.
            (Some(_), Some(_)) | (None, None) => {
                let message = format!("`{}` takes `env` or `file`, found both", self.path);
                Err(self.parser.report(Code::WrongType, &self.at, message))
            }
        }
    }

    /// Returns the trimmed text of a scalar or of a resolvable reference. Reports nothing.
    fn peek(&self) -> Option<String> {
        let parts = [ENV, FILE, DEFAULT].map(|key| scalar(self.part(&key)?));
        let text = match (parts, self.value.as_table().map(|table| table.len())) {
            ([Some(name), None, None], Some(1)) => self.parser.environment.variable(&name).ok()?,
            ([Some(name), None, Some(default)], Some(2)) => {
                self.parser.environment.variable(&name).unwrap_or(default)
            }
            ([None, Some(path), None], Some(1)) => {
                strip_bom(self.parser.environment.file(Path::new(&path)).ok()?)
            }
            _ => scalar(self.value)?,
        };
        Some(text.trim().to_owned())
    }

    /// Returns whether the resolved value is `word`.
    pub(crate) fn is_word(&self, word: &str) -> bool {
        self.peek().is_some_and(|text| is_same_word(&text, word))
    }

    /// Whether the value is `"off"`.
    pub(crate) fn is_off(&self) -> bool {
        self.is_word("off")
    }

    /// For a key that also accepts keywords, returns whether to parse the value with
    /// [`Field::number`].
    pub(crate) fn may_be_number(&self) -> bool {
        self.value.is_integer()
            || self.is_reference()
            || self.peek().is_some_and(|text| text.parse::<i128>().is_ok())
    }

    /// Parses a string literal. References are not allowed.
    fn literal(&self) -> ParseResult<String> {
        self.value
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| self.wrong_type("a string"))
    }

    /// Reads a file and strips the trailing newline that editors add.
    pub(crate) fn content(&self, path: &Path) -> ParseResult<String> {
        let mut text = self
            .parser
            .environment
            .file(path)
            .map(strip_bom)
            .map_err(|error| {
                let message = format!(
                    "`{}`: file `{}` cannot be read: {error}",
                    self.path,
                    path.display()
                );
                self.parser.report(Code::FileUnreadable, &self.at, message)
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
    pub(crate) fn string(&self) -> ParseResult<String> {
        self.resolved().map(|resolved| resolved.text)
    }

    /// Resolves a string that a condition compares with. An empty variable or file is an error,
    /// because the condition would silently match everything or nothing.
    pub(crate) fn operand(&self) -> ParseResult<String> {
        let ResolvedString { text, from, .. } = self.resolved()?;
        let origin = match from {
            StringOrigin::Literal | StringOrigin::Default(_) => return Ok(text),
            StringOrigin::Variable(name) => format!("environment variable `{name}`"),
            StringOrigin::File(path) => format!("file `{}`", path.display()),
        };
        if text.trim().is_empty() {
            let message = format!("`{}`: {origin} is empty", self.path);
            let hint =
                "give it a value; to compare with the empty string, write `\"\"` in the topology";
            return Err(self.report(Code::EmptyValue, message, hint));
        }
        Ok(text.trim_matches(['\r', '\n']).to_owned())
    }

    /// Resolves the string of a user-defined key, and masks it if the key's name suggests a secret.
    pub(crate) fn text(&self) -> ParseResult<Text> {
        let is_secret = holds_secret(self.name);
        if is_secret && !self.is_reference() {
            // Hide the value even if it has the wrong type.
            self.parser.hide(&self.at);
        }
        let mut resolved = self.resolved()?;
        if self.is_reference() {
            resolved.text = secret::trim(&resolved.text).to_owned();
        }
        if !is_secret
            && self.is_reference()
            && resolved.text.starts_with("http")
            && resolved.text.contains("://")
        {
            return Ok(resolved.as_url());
        }
        if !is_secret {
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
            self.parser.hide(&at);
            self.parser.report_with_hint(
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

    /// Like [`Field::text`], for a header or a parameter. These carry secrets under any name, so the
    /// value of every reference is masked.
    pub(crate) fn sent_text(&self) -> ParseResult<Text> {
        let mut text = self.text()?;
        if self.is_reference() {
            text.shown = Shown::Masked;
        }
        Ok(text)
    }

    /// Parses an integer within `bounds`.
    pub(crate) fn number<T>(&self, bounds: &RangeInclusive<T>) -> ParseResult<T>
    where
        T: TryFrom<u64> + PartialOrd + fmt::Display,
    {
        let (number, shown) = if let Some(integer) = self.value.as_integer() {
            let number = u64::from_str_radix(integer.as_str(), integer.radix());
            (number.ok(), format!("`{integer}`"))
        } else {
            let (number, resolved) =
                self.parsed("a whole number", |text| text.parse::<i128>().ok())?;
            (u64::try_from(number).ok(), resolved.to_string())
        };
        let number = number.and_then(|number| T::try_from(number).ok());
        number
            .filter(|number| bounds.contains(number))
            .ok_or_else(|| {
                let least = bounds.start();
                let most = bounds.end();
                let message = format!(
                    "`{}`: {shown} is out of range, from {least} to {most}",
                    self.path
                );
                self.parser.report(Code::OutOfRange, &self.at, message)
            })
    }

    /// Parses a boolean.
    pub(crate) fn switch(&self) -> ParseResult<bool> {
        match self.value.as_bool() {
            Some(flag) => Ok(flag),
            None => Ok(self.parsed("`true` or `false`", boolean)?.0),
        }
    }

    /// Returns whether to parse the value with [`Field::switch`].
    pub(crate) fn may_be_switch(&self) -> bool {
        self.is_reference() || self.peek().is_some_and(|text| boolean(&text).is_some())
    }

    /// Resolves a string and converts it with `parse`.
    fn parsed<T>(
        &self,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> ParseResult<(T, ResolvedString<'a>)> {
        let resolved = self.resolved_as(expected)?;
        let Some(value) = parse(resolved.text.trim()) else {
            let message = format!("`{}` takes {expected}, found {resolved}", self.path);
            return Err(self.parser.report(Code::WrongType, &self.at, message));
        };
        Ok((value, resolved))
    }

    /// Parses one of the keywords in `words`.
    pub(crate) fn word<T: Copy>(&self, words: &[(&str, T)]) -> ParseResult<T> {
        let resolved = self.resolved()?;
        let typed = resolved.text.trim();
        if let Some((_, meaning)) = words.iter().find(|(word, _)| is_same_word(typed, word)) {
            return Ok(*meaning);
        }
        let known = words.iter().map(|(word, _)| *word);
        let hint = match nearest(&resolved.text.to_ascii_lowercase(), known.clone()) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("one of `{}`", known.collect::<Vec<_>>().join("`, `")),
        };
        let message = format!("`{}` does not accept {resolved}", self.path);
        Err(self.report(Code::UnknownWord, message, hint))
    }
}

/// Compares keywords, ignoring case and treating `_` as `-`.
fn is_same_word(typed: &str, word: &str) -> bool {
    typed.replace('_', "-").eq_ignore_ascii_case(word)
}

/// Parses the boolean spellings that are common in environment variables.
pub(crate) fn boolean(text: &str) -> Option<bool> {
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

table!(
    pub(crate) const REFERENCE_TABLE: TableKeys = TableKeys::new("reference");

    const ENV: Key = key(
        "env",
        &Shape::Literal("string"),
        r#"`{ env = "X" }` is the value of the environment variable `X`."#,
    );

    const DEFAULT: Key = key(
        "default",
        &Shape::AnyOf(&[
            Shape::Literal("string"),
            Shape::Literal("number"),
            Shape::Literal("boolean"),
        ]),
        "The value to use if the variable is not set.",
    );

    const FILE: Key = key(
        "file",
        &Shape::Literal("string"),
        r#"`{ file = "/run/secrets/x" }` is the file's content without its final newline. A relative path starts at the working directory."#,
    );
);
