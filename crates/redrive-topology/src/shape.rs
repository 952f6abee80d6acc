//! The types that describe a key of a topology file and the values that it takes.

/// The keys of one table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableKeys {
    /// The unique name of the table in the JSON Schema and in `docs/topology.md`.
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
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    /// One line of Markdown, for editors and the manual. A last sentence that starts with
    /// `Default:` or `Required` fills the manual's column of defaults.
    pub(crate) description: &'static str,
    /// Whether the table itself must have the key. False if `defaults` can supply it.
    pub(crate) is_required: bool,
}

/// Describes an optional key.
pub(crate) const fn key(name: &'static str, shape: Shape, description: &'static str) -> Key {
    Key {
        name,
        shape,
        description,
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
    Words(&'static [&'static str]),
    /// A value of this JSON type that is written in the file itself.
    Literal(&'static str),
    /// An edition number, also as a string.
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
