//! The types that describe a key of a topology file and the values that it takes.

use std::fmt::Debug;

/// The keys of one table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableKeys {
    /// The unique name of the table in the JSON Schema and in `docs/reference/topology.md`.
    pub(crate) id: &'static str,
    pub(crate) keys: &'static [Key],
}

impl TableKeys {
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        self.keys.iter().map(|key| key.name)
    }

    pub(crate) fn contains(self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }

    /// The names for a message, which supplies the first and the last backtick.
    pub(crate) fn joined_names(self) -> String {
        self.names().collect::<Vec<_>>().join("`, `")
    }
}

/// One key of a table.
#[derive(Clone, Copy)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    /// One line of Markdown, for editors and the manual. A last sentence that starts with
    /// `Default:` or `Required` fills the manual's column of defaults.
    pub(crate) template: &'static str,
    /// Fills in the range and the default, if the key is a [`Setting`](crate::setting::Setting).
    pub(crate) placeholders: Option<&'static dyn Placeholders>,
    /// Whether the table itself must have the key. False if `defaults` can supply it.
    pub(crate) is_required: bool,
}

impl Key {
    /// The description, with the range and the default filled in.
    pub(crate) fn description(&self) -> String {
        self.placeholders.map_or_else(
            || self.template.to_owned(),
            |placeholders| placeholders.fill(self.template),
        )
    }
}

impl Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

/// Replaces `{min}`, `{max}` and `{default}` in the description of a key.
pub(crate) trait Placeholders {
    fn fill(&self, text: &str) -> String;
}

/// A list of keywords, with or without their meanings.
pub(crate) trait WordList: Debug {
    fn words(&self) -> Vec<&'static str>;
}

impl<const N: usize> WordList for [&'static str; N] {
    fn words(&self) -> Vec<&'static str> {
        self.to_vec()
    }
}

impl<T: Debug, const N: usize> WordList for [(&'static str, T); N] {
    fn words(&self) -> Vec<&'static str> {
        self.iter().map(|(word, _)| *word).collect()
    }
}

/// Describes an optional key.
pub(crate) const fn key(name: &'static str, shape: Shape, description: &'static str) -> Key {
    Key {
        name,
        shape,
        template: description,
        placeholders: None,
        is_required: false,
    }
}

/// Describes a required key.
pub(crate) const fn required(name: &'static str, shape: Shape, description: &'static str) -> Key {
    Key {
        is_required: true,
        ..key(name, shape, description)
    }
}

/// The values that a key takes. The variants from `Text` to `Words` also take a reference:
/// `{ env = … }` or `{ file = … }`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    Text,
    Integer,
    Boolean,
    Duration,
    Size,
    Rate,
    /// `0.5` or `"50%"`.
    Fraction,
    Timestamp,
    Words(&'static dyn WordList),
    /// A value of this JSON type that is written in the file itself.
    Literal(&'static str),
    /// The edition number, also as a string.
    Edition,
    Table(&'static TableKeys),
    /// The enclosing table with this id.
    Recursive(&'static str),
    /// A table with exactly one of its keys.
    Choice(&'static TableKeys),
    /// A table whose keys the user chooses.
    Map(&'static Shape),
    /// A table of librdkafka properties.
    ClientProperties,
    /// A table that also takes a topic name for each tier, under a key such as `"retry.5s"`.
    TableWithTiers(&'static TableKeys),
    /// A table whose other keys the user chooses, with values of this shape.
    OpenTable(&'static TableKeys, &'static Shape),
    List(&'static Shape),
    /// A list, or one item by itself.
    OneOrMore(&'static Shape),
    AnyOf(&'static [Shape]),
}

pub(crate) const OFF: Shape = Shape::Words(&["off"]);
