//! Keys whose range, keywords and defaults are data that the parser and the description share.
//!
//! To add a key, define a [`Setting`] next to the parser of its table, list [`Setting::key`] in the
//! table's keys, and call [`Setting::read`]. In its description, `{min}` and `{max}` stand for the
//! range, and `{default}` for the default.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::parser::{ParseResult, Parser};
use crate::section::{Field, Section};
use crate::shape::{Key, Placeholders, Shape, key};
use crate::size::format_size;
use crate::value::or;
use redrive_core::time::format_duration;

/// A key that takes the values `V`. `D` is [`DefaultValue`], or `()` if it has no fixed default.
#[derive(Clone, Copy)]
pub(crate) struct Setting<V, D = ()> {
    key: Key,
    values: V,
    default: D,
}

/// The fixed default of a key.
#[derive(Clone, Copy)]
pub(crate) struct DefaultValue<T>(T);

pub(crate) type NumberKey<T> = Setting<Numbers, DefaultValue<T>>;
pub(crate) type DurationKey = Setting<Durations, DefaultValue<Duration>>;
pub(crate) type SizeKey = Setting<Sizes, DefaultValue<u64>>;
pub(crate) type SwitchKey = Setting<Booleans, DefaultValue<bool>>;
pub(crate) type WordKey<T> = Setting<Keywords<T>, DefaultValue<T>>;
pub(crate) type CustomKey<T> = Setting<Custom<T>, DefaultValue<T>>;

/// Defines a key that takes a whole number.
pub(crate) const fn number(
    name: &'static str,
    range: RangeInclusive<u64>,
    description: &'static str,
) -> Setting<Numbers> {
    let values = Numbers(*range.start(), *range.end());
    Setting::new(key(name, Shape::Integer, description), values)
}

/// Defines a key that takes a duration.
pub(crate) const fn duration(
    name: &'static str,
    range: RangeInclusive<Duration>,
    description: &'static str,
) -> Setting<Durations> {
    let values = Durations(*range.start(), *range.end());
    Setting::new(key(name, Shape::Duration, description), values)
}

/// Defines a key that takes a size. The range is in bytes.
pub(crate) const fn size(
    name: &'static str,
    range: RangeInclusive<u64>,
    description: &'static str,
) -> Setting<Sizes> {
    let values = Sizes(*range.start(), *range.end());
    Setting::new(key(name, Shape::Size, description), values)
}

/// Defines a key that takes a boolean.
pub(crate) const fn switch(name: &'static str, description: &'static str) -> Setting<Booleans> {
    Setting::new(key(name, Shape::Boolean, description), Booleans)
}

/// Defines a key that takes one of `words`.
pub(crate) const fn word<T: Copy + Debug, const N: usize>(
    name: &'static str,
    words: &'static [(&'static str, T); N],
    description: &'static str,
) -> Setting<Keywords<T>> {
    Setting::new(key(name, Shape::Words(words), description), Keywords(words))
}

/// Defines a key that is read with [`Setting::read_with`]. `show` writes a default as TOML.
pub(crate) const fn custom<T>(
    name: &'static str,
    shape: Shape,
    show: fn(T) -> String,
    description: &'static str,
) -> Setting<Custom<T>> {
    Setting::new(key(name, shape, description), Custom(show))
}

/// `Duration::from_days` is not stable.
pub(crate) const fn days(count: u64) -> Duration {
    Duration::from_hours(count * 24)
}

impl<V> Setting<V> {
    const fn new(key: Key, values: V) -> Self {
        Self {
            key,
            values,
            default: (),
        }
    }

    pub(crate) const fn with_default<T: Copy>(self, value: T) -> Setting<V, DefaultValue<T>>
    where
        V: Copy,
    {
        Setting {
            key: self.key,
            values: self.values,
            default: DefaultValue(value),
        }
    }
}

impl<V, D> Setting<V, D> {
    /// Replaces the shape, for a key that also takes a list or a keyword such as `"off"`.
    pub(crate) const fn with_shape(mut self, shape: Shape) -> Self {
        self.key.shape = shape;
        self
    }

    /// The entry for the keys of a table.
    pub(crate) const fn key(&'static self) -> Key
    where
        Self: Placeholders,
    {
        Key {
            placeholders: Some(self),
            ..self.key
        }
    }

    pub(crate) const fn name(&self) -> &'static str {
        self.key.name
    }

    /// Looks up this key in `section`.
    pub(crate) fn field<'a>(&self, section: &Section<'a>) -> Option<Field<'a>> {
        section.field(self.name())
    }

    /// Parses one value, and reports it if it is invalid.
    pub(crate) fn parse<T>(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<T>
    where
        V: Parse<T>,
    {
        self.values.parse(parser, field)
    }

    /// Like [`Setting::read`], with a default that is derived from other settings.
    pub(crate) fn read_or<T>(&self, parser: &Parser<'_>, section: &Section<'_>, default: T) -> T
    where
        V: Parse<T>,
    {
        or(self.field(section), default, |field| {
            self.parse(parser, &field)
        })
    }
}

impl<V, T: Copy> Setting<V, DefaultValue<T>> {
    pub(crate) const fn default(&self) -> T {
        self.default.0
    }

    /// Reads the key. Returns the default if it is missing or invalid.
    pub(crate) fn read(&self, parser: &Parser<'_>, section: &Section<'_>) -> T
    where
        V: Parse<T>,
    {
        self.read_or(parser, section, self.default())
    }

    /// Like [`Setting::read`], but fails if the value is invalid.
    pub(crate) fn try_read(&self, parser: &Parser<'_>, section: &Section<'_>) -> ParseResult<T>
    where
        V: Parse<T>,
    {
        self.field(section)
            .map_or(Ok(self.default()), |field| self.parse(parser, &field))
    }

    /// Like [`Setting::read`], but parses the value with `parse`.
    pub(crate) fn read_with<'a, U: From<T>>(
        &self,
        section: &Section<'a>,
        parse: impl FnOnce(Field<'a>) -> ParseResult<U>,
    ) -> U {
        or(self.field(section), self.default().into(), parse)
    }
}

impl<V: Values> Placeholders for Setting<V> {
    fn fill(&self, text: &str) -> String {
        self.values.fill_range(text)
    }
}

impl<V: Values + Show<T>, T: Copy> Placeholders for Setting<V, DefaultValue<T>> {
    fn fill(&self, text: &str) -> String {
        let default = format!("`{}`", self.values.show(self.default()));
        self.values.fill_range(text).replace("{default}", &default)
    }
}

/// The values that a key takes.
pub(crate) trait Values {
    /// The minimum and the maximum as text, if the values have a range.
    fn range(&self) -> Option<[String; 2]> {
        None
    }

    fn fill_range(&self, text: &str) -> String {
        match self.range() {
            Some([min, max]) => text.replace("{min}", &min).replace("{max}", &max),
            None => text.to_owned(),
        }
    }
}

/// Parses a field as one of the values.
pub(crate) trait Parse<T> {
    fn parse(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<T>;
}

/// Writes a default as TOML.
pub(crate) trait Show<T> {
    fn show(&self, value: T) -> String;
}

/// Whole numbers from a minimum to a maximum.
#[derive(Clone, Copy)]
pub(crate) struct Numbers(u64, u64);

impl Values for Numbers {
    fn range(&self) -> Option<[String; 2]> {
        Some([self.0.to_string(), self.1.to_string()])
    }
}

impl<T: TryFrom<u64>> Parse<T> for Numbers {
    fn parse(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<T> {
        field.number(parser, &(self.0..=self.1))
    }
}

/// The debug format of a number, or of a slice of numbers, is valid TOML.
impl<T: Debug> Show<T> for Numbers {
    fn show(&self, value: T) -> String {
        format!("{value:?}")
    }
}

/// Durations from a minimum to a maximum.
#[derive(Clone, Copy)]
pub(crate) struct Durations(Duration, Duration);

impl Values for Durations {
    fn range(&self) -> Option<[String; 2]> {
        Some([self.0, self.1].map(format_duration))
    }
}

impl Parse<Duration> for Durations {
    fn parse(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<Duration> {
        field.duration(parser, &(self.0..=self.1))
    }
}

impl Show<Duration> for Durations {
    fn show(&self, value: Duration) -> String {
        // The manual writes a default of one day or one minute in the next smaller unit.
        match format_duration(value).as_str() {
            "1d" => "\"24h\"".to_owned(),
            "1m" => "\"60s\"".to_owned(),
            text => format!("\"{text}\""),
        }
    }
}

/// Sizes from a minimum to a maximum, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Sizes(u64, u64);

impl Values for Sizes {
    fn range(&self) -> Option<[String; 2]> {
        Some([self.0, self.1].map(format_size))
    }
}

impl Parse<u64> for Sizes {
    fn parse(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<u64> {
        field.size(parser, &(self.0..=self.1))
    }
}

impl Show<u64> for Sizes {
    fn show(&self, value: u64) -> String {
        format!("\"{}\"", format_size(value))
    }
}

/// `true` and `false`.
#[derive(Clone, Copy)]
pub(crate) struct Booleans;

impl Values for Booleans {}

impl Parse<bool> for Booleans {
    fn parse(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<bool> {
        field.switch(parser, false, true)
    }
}

impl Show<bool> for Booleans {
    fn show(&self, value: bool) -> String {
        value.to_string()
    }
}

/// Keywords, each with its meaning.
#[derive(Clone, Copy)]
pub(crate) struct Keywords<T: 'static>(&'static [(&'static str, T)]);

impl<T> Values for Keywords<T> {}

impl<T: Copy> Parse<T> for Keywords<T> {
    fn parse(&self, parser: &Parser<'_>, field: &Field<'_>) -> ParseResult<T> {
        field.word(parser, self.0)
    }
}

impl<T: PartialEq> Show<T> for Keywords<T> {
    fn show(&self, value: T) -> String {
        let found = self.0.iter().find(|(_, meaning)| *meaning == value);
        found.map_or_else(String::new, |(word, _)| format!("\"{word}\""))
    }
}

/// Values that only one key takes, with the function that writes one as TOML.
#[derive(Clone, Copy)]
pub(crate) struct Custom<T>(fn(T) -> String);

impl<T> Values for Custom<T> {}

impl<T> Show<T> for Custom<T> {
    fn show(&self, value: T) -> String {
        (self.0)(value)
    }
}
