//! The kinds of values that keys take. Each has its parser and its shape in the JSON Schema.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::code::Code;
use crate::key::Kind;
use crate::parser::{ParseResult, collect_all};
use crate::section::Field;
use crate::shape::Shape;
use crate::size::format_size;
use crate::{duration, size};
use redrive_core::time::format_duration;

/// An upper bound for retention times.
pub(crate) const CENTURY: Duration = days(36_500);

/// `Duration::from_days` is not stable.
pub(crate) const fn days(count: u64) -> Duration {
    Duration::from_hours(count * 24)
}

/// Any string that is not secret.
pub(crate) const TEXT: Parsed<String> = Parsed(Shape::Text, |field| field.string());

/// `true` and `false`.
pub(crate) const SWITCH: Parsed<bool> = Parsed(Shape::Boolean, |field| field.switch());

/// Values of this shape, with a parser of their own.
pub(crate) struct Parsed<T>(
    pub(crate) Shape,
    pub(crate) fn(&Field<'_>) -> ParseResult<T>,
);

impl<T> Kind for Parsed<T> {
    type Value = T;

    fn shape(&'static self) -> Shape {
        self.0
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<T> {
        (self.1)(field)
    }
}

/// Keywords, each with its meaning.
impl<T: Copy, const N: usize> Kind for [(&'static str, T); N] {
    type Value = T;

    fn shape(&'static self) -> Shape {
        Shape::Words(self)
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<T> {
        field.word(self)
    }
}

/// Whole numbers in a range.
pub(crate) struct Numbers<T>(pub(crate) RangeInclusive<T>);

impl<T: TryFrom<u64> + PartialOrd + Display> Kind for Numbers<T> {
    type Value = T;

    fn shape(&'static self) -> Shape {
        Shape::Integer
    }

    fn range(&self) -> Option<[String; 2]> {
        Some([self.0.start(), self.0.end()].map(T::to_string))
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<T> {
        field.number(&self.0)
    }
}

/// Durations in a range.
pub(crate) struct Durations(pub(crate) RangeInclusive<Duration>);

impl Kind for Durations {
    type Value = Duration;

    fn shape(&'static self) -> Shape {
        Shape::Duration
    }

    fn range(&self) -> Option<[String; 2]> {
        Some([*self.0.start(), *self.0.end()].map(format_duration))
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<Duration> {
        if field.value.is_integer() || field.value.is_float() {
            return Err(field.wrong_type("a duration like `\"5s\"`"));
        }
        let resolved = field.resolved()?;
        let time = duration::read(&resolved.text).map_err(|error| {
            let cause = error.cause();
            let message = format!("`{}`: {resolved} is not a duration: {cause}", field.path);
            let hint = "like `\"250ms\"`, `\"1.5s\"` or `\"1h30m\"`";
            field.report(Code::BadDuration, message, hint)
        })?;
        within(field, &resolved, time, &self.0, format_duration)
    }
}

/// Sizes in a range, in bytes.
pub(crate) struct Sizes(pub(crate) RangeInclusive<u64>);

impl Kind for Sizes {
    type Value = u64;

    fn shape(&'static self) -> Shape {
        Shape::Size
    }

    fn range(&self) -> Option<[String; 2]> {
        Some([*self.0.start(), *self.0.end()].map(format_size))
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<u64> {
        let resolved = field.resolved_as("a size like `\"64MiB\"`")?;
        let size = size::parse(&resolved.text).map_err(|cause| {
            let message = format!("`{}`: {resolved} is not a size: {cause}", field.path);
            let hint = "like `\"512KiB\"`, `\"64 MiB\"` or `\"10MB\"`";
            field.report(Code::BadSize, message, hint)
        })?;
        within(field, &resolved, size, &self.0, format_size)
    }
}

fn within<T: Copy + PartialOrd>(
    field: &Field<'_>,
    shown: &dyn Display,
    value: T,
    range: &RangeInclusive<T>,
    format: fn(T) -> String,
) -> ParseResult<T> {
    if range.contains(&value) {
        return Ok(value);
    }
    let [least, most] = [*range.start(), *range.end()].map(format);
    let path = &field.path;
    let message = format!("`{path}`: {shown} is out of range, from `{least}` to `{most}`");
    Err(field.parser.report(Code::OutOfRange, &field.at, message))
}

/// A value of this kind, or a keyword such as `"off"`, which is parsed as `None`.
pub(crate) struct OrWord<K>(pub(crate) K, pub(crate) &'static str);

impl<K: Kind> Kind for OrWord<K> {
    type Value = Option<K::Value>;

    fn shape(&'static self) -> Shape {
        Shape::OrWord(&self.0, &self.1)
    }

    fn range(&self) -> Option<[String; 2]> {
        self.0.range()
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<Self::Value> {
        if field.is_word(self.1) {
            return Ok(None);
        }
        self.0.parse(field).map(Some)
    }
}

/// A list of values of this kind.
pub(crate) struct List<K>(pub(crate) K);

impl<K: Kind> Kind for List<K> {
    type Value = Vec<K::Value>;

    fn shape(&'static self) -> Shape {
        Shape::List(&self.0)
    }

    fn range(&self) -> Option<[String; 2]> {
        self.0.range()
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<Self::Value> {
        collect_all(field.items()?.iter().map(|item| self.0.parse(item)))
    }
}

/// A list of values of this kind, or one by itself.
pub(crate) struct OneOrMore<K>(pub(crate) K);

impl<K: Kind> Kind for OneOrMore<K> {
    type Value = Vec<K::Value>;

    fn shape(&'static self) -> Shape {
        Shape::OneOrMore(&self.0)
    }

    fn range(&self) -> Option<[String; 2]> {
        self.0.range()
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<Self::Value> {
        collect_all(field.one_or_more().iter().map(|item| self.0.parse(item)))
    }
}

/// Values of this kind, in a key that has another shape and parses its parts one by one.
pub(crate) struct Shaped<K>(pub(crate) K, pub(crate) Shape);

impl<K: Kind> Kind for Shaped<K> {
    type Value = K::Value;

    fn shape(&'static self) -> Shape {
        self.1
    }

    fn range(&self) -> Option<[String; 2]> {
        self.0.range()
    }

    fn parse(&self, field: &Field<'_>) -> ParseResult<K::Value> {
        self.0.parse(field)
    }
}
