//! Validates a JSON document (RFC 8259) in one pass and extracts the values at a few pointers.
//!
//! It builds no tree, copies nothing, and does not allocate once its buffers have grown. It
//! recurses only as deep as a pointer, so no document can overflow the stack. Of duplicate members
//! the last wins, as in the parsers that handlers use. A string with an unpaired surrogate is
//! well-formed, but is not returned as text.

use std::borrow::Cow;
use std::ops::Range;

use redrive_core::record::pointer::{Pointer, Step};
use scanner::{Expected, Scanner};

mod scanner;
pub(crate) mod text;

/// A JSON syntax error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON: byte {at} of {length} should be {expected}")]
pub struct NotJson {
    /// The byte offset of the error.
    pub at: usize,
    /// The length of the input.
    pub length: usize,
    /// What the grammar expects at that offset.
    pub expected: &'static str,
}

/// The value at a pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scalar<'a> {
    /// A string.
    Text(Cow<'a, str>),
    /// A number without fraction or exponent: its digits, with `-` if it is negative.
    Whole(&'a str),
    /// The source text of any other value.
    Other(&'a str),
}

/// Extracts the values at a fixed set of pointers. Reusable across documents.
#[derive(Clone, Debug)]
pub struct Finder {
    places: Vec<Pointer>,
    found: Vec<Option<Range<usize>>>,
    /// The closing brackets of the open arrays and objects.
    open: Vec<u8>,
}

impl Finder {
    /// The maximum number of pointers.
    pub const MOST_PLACES: usize = 64;

    /// Uses the first [`Self::MOST_PLACES`] of these pointers.
    pub fn new(mut places: Vec<Pointer>) -> Self {
        places.truncate(Self::MOST_PLACES);
        let found = vec![None; places.len()];
        Self {
            places,
            found,
            open: Vec::new(),
        }
    }

    /// Returns the value at each pointer, in order, or `None` if it is absent.
    ///
    /// # Errors
    ///
    /// Fails if any part of the document is malformed.
    pub fn read<'a>(
        &mut self,
        document: &'a [u8],
    ) -> Result<impl Iterator<Item = Option<Scalar<'a>>>, NotJson> {
        let length = document.len();
        let text = str::from_utf8(document).map_err(|error| NotJson {
            at: error.valid_up_to(),
            length,
            expected: "UTF-8",
        })?;
        let Self {
            places,
            found,
            open,
        } = self;
        let all = Places::first(places.len());
        let mut walk = Walk {
            scanner: Scanner::new(text),
            open,
            places,
            found,
        };
        let at_expected = |(at, Expected(expected))| NotJson {
            at,
            length,
            expected,
        };
        walk.document(all).map_err(at_expected)?;
        Ok(self
            .found
            .iter()
            .map(move |range| text.get(range.clone()?).map(scalar)))
    }
}

/// Classifies the source text of a well-formed value.
fn scalar(written: &str) -> Scalar<'_> {
    if let Some(inner) = written
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    {
        return text::unescaped(inner).map_or(Scalar::Other(written), Scalar::Text);
    }
    let is_whole = |c: char| c == '-' || c.is_ascii_digit();
    match written {
        "-0" => Scalar::Whole("0"),
        _ if written.chars().all(is_whole) => Scalar::Whole(written),
        _ => Scalar::Other(written),
    }
}

/// A bit set of pointer indexes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Places(u64);

impl Places {
    const NONE: Self = Self(0);

    fn first(count: usize) -> Self {
        let beyond = u32::try_from(count)
            .ok()
            .and_then(|count| 1u64.checked_shl(count));
        Self(beyond.map_or(u64::MAX, |beyond| beyond.wrapping_sub(1)))
    }

    /// Yields each member as a singleton set, with its index.
    fn each(self) -> impl Iterator<Item = (Self, usize)> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let first = rest & rest.wrapping_neg();
            rest ^= first;
            (first != 0).then_some(())?;
            Some((Self(first), usize::try_from(first.trailing_zeros()).ok()?))
        })
    }

    fn filter(self, chosen: impl Fn(usize) -> bool) -> Self {
        let chosen = self.each().filter(|(_, number)| chosen(*number));
        Self(chosen.fold(0, |all, (place, _)| all | place.0))
    }

    fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }
}

/// The traversal of one document.
struct Walk<'d, 'f> {
    scanner: Scanner<'d>,
    open: &'f mut Vec<u8>,
    places: &'f [Pointer],
    found: &'f mut [Option<Range<usize>>],
}

impl Walk<'_, '_> {
    /// Reads the whole document. Fails with the offset and the expected token.
    fn document(&mut self, places: Places) -> Result<(), (usize, Expected)> {
        self.scanner.skip_space();
        let end = self.value(places, 0).and_then(|()| self.scanner.end());
        end.map_err(|expected| (self.scanner.at(), expected))
    }

    /// Reads the next value, which matches the first `level` steps of these pointers.
    fn value(&mut self, places: Places, level: usize) -> Result<(), Expected> {
        // Discard the results from an earlier member with the same name.
        self.set(places, None);
        let here = places.filter(|number| self.step(number, level).is_none());
        let below = places.without(here);
        let start = self.scanner.at();
        match self.scanner.peek() {
            Some(b'{') if below != Places::NONE => self.members(below, level)?,
            Some(b'[') if below != Places::NONE => self.items(below, level)?,
            Some(_) | None => self.scanner.skip_value(self.open)?,
        }
        let end = self.scanner.at();
        self.set(here, Some(start..end));
        Ok(())
    }

    fn members(&mut self, places: Places, level: usize) -> Result<(), Expected> {
        if self.scanner.opens(b'}') {
            return Ok(());
        }
        loop {
            let name = self.scanner.name()?;
            let name = if name.contains('\\') {
                text::unescaped(name)
            } else {
                Some(Cow::Borrowed(name))
            };
            let named = |step: &Step| name.as_deref() == Some(&*step.name);
            let meant = places.filter(|number| self.step(number, level).is_some_and(named));
            self.inner(meant, level)?;
            if !self.scanner.has_more_items(b'}')? {
                return Ok(());
            }
        }
    }

    fn items(&mut self, places: Places, level: usize) -> Result<(), Expected> {
        if self.scanner.opens(b']') {
            return Ok(());
        }
        for item in 0.. {
            let meant = places.filter(|number| {
                self.step(number, level)
                    .is_some_and(|step| step.item == Some(item))
            });
            self.inner(meant, level)?;
            if !self.scanner.has_more_items(b']')? {
                break;
            }
        }
        Ok(())
    }

    fn inner(&mut self, meant: Places, level: usize) -> Result<(), Expected> {
        if meant == Places::NONE {
            return self.scanner.skip_value(self.open);
        }
        self.value(meant, level.saturating_add(1))
    }

    /// Records the range of the value at these pointers.
    fn set(&mut self, places: Places, range: Option<Range<usize>>) {
        for (_, number) in places.each() {
            if let Some(found) = self.found.get_mut(number) {
                found.clone_from(&range);
            }
        }
    }

    fn step(&self, number: usize, level: usize) -> Option<&Step> {
        self.places.get(number)?.steps().get(level)
    }
}

#[cfg(test)]
mod tests;
