//! Paths into a record value: JSON pointers (RFC 6901, <https://www.rfc-editor.org/rfc/rfc6901>)
//! and Avro paths.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// A path into a value. Each step selects an object member or an array item.
#[derive(Clone, PartialEq, Eq)]
pub struct Pointer {
    text: Arc<str>,
    steps: Arc<[Step]>,
    notation: Notation,
}

/// The syntax of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// `/customer/id`.
    Json,
    /// `customer.id`.
    Avro,
}

impl Notation {
    /// Returns the key used in the topology.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Avro => "avro",
        }
    }
}

/// One step of a pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The name of the member.
    pub name: Box<str>,
    /// The array index, if the name is a valid one.
    pub item: Option<usize>,
}

impl Pointer {
    /// The maximum number of steps. It bounds a codec's recursion depth.
    pub const MOST_STEPS: usize = 64;

    /// Parses a dot-separated Avro path. An empty path selects the whole value.
    ///
    /// # Errors
    ///
    /// Fails if a name is empty or starts with `/`, or if there are too many steps.
    pub fn dotted(text: &str) -> Result<Self, BadPointer> {
        let named = |name: &str| match name.chars().next() {
            None => Err(BadPointer::NoName),
            Some('/') => Err(BadPointer::Slash),
            Some(_) => Ok(Step {
                name: name.into(),
                item: item(name),
            }),
        };
        let steps = if text.is_empty() {
            Vec::new()
        } else {
            text.split('.').map(named).collect::<Result<_, _>>()?
        };
        Self::new(text, steps, Notation::Avro)
    }

    fn new(text: &str, steps: Vec<Step>, notation: Notation) -> Result<Self, BadPointer> {
        if steps.len() > Self::MOST_STEPS {
            return Err(BadPointer::TooDeep { found: steps.len() });
        }
        Ok(Self {
            text: Arc::from(text),
            steps: Arc::from(steps),
            notation,
        })
    }

    /// Returns the syntax that the path was written in.
    pub const fn notation(&self) -> Notation {
        self.notation
    }

    /// The pointer as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the steps. Empty for the whole value.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }
}

/// The error for an invalid path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPointer {
    /// A non-empty JSON pointer does not start with `/`.
    #[error("it does not begin with `/`")]
    NoSlash,
    /// A `~` is not followed by `0` or `1`.
    #[error("`~` must be followed by `0` or `1`")]
    Tilde,
    /// A path has a dot at an end, or two in a row.
    #[error("a name is empty")]
    NoName,
    /// A path is written like a JSON pointer.
    #[error("a name begins with `/`")]
    Slash,
    /// It has too many steps.
    #[error("it has `{found}` steps, more than `{most}`", most = Pointer::MOST_STEPS)]
    TooDeep {
        /// The number of steps.
        found: usize,
    },
}

impl FromStr for Pointer {
    type Err = BadPointer;

    fn from_str(text: &str) -> Result<Self, BadPointer> {
        let steps: Vec<Step> = match text.strip_prefix('/') {
            None if text.is_empty() => Vec::new(),
            None => return Err(BadPointer::NoSlash),
            Some(steps) => steps.split('/').map(step).collect::<Result<_, _>>()?,
        };
        Self::new(text, steps, Notation::Json)
    }
}

fn step(escaped: &str) -> Result<Step, BadPointer> {
    let mut parts = escaped.split('~');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (stands_for, rest) = match part.split_at_checked(1) {
            Some(("0", rest)) => ('~', rest),
            Some(("1", rest)) => ('/', rest),
            Some(_) | None => return Err(BadPointer::Tilde),
        };
        name.push(stands_for);
        name.push_str(rest);
    }
    Ok(Step {
        name: name.into_boxed_str(),
        item: item(escaped),
    })
}

fn item(name: &str) -> Option<usize> {
    if name == "0" || name.starts_with(|c: char| matches!(c, '1'..='9')) {
        name.parse().ok()
    } else {
        None
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(text: &str) -> Vec<(String, Option<usize>)> {
        let pointer: Pointer = text.parse().unwrap();
        assert_eq!(pointer.to_string(), text);
        pointer
            .steps()
            .iter()
            .map(|step| (step.name.to_string(), step.item))
            .collect()
    }

    #[test]
    fn a_pointer_is_read_step_by_step() {
        let name = |name: &str| (name.to_owned(), None);
        assert_eq!(steps(""), []);
        assert_eq!(steps("/"), [name("")]);
        assert_eq!(steps("/operation/id"), [name("operation"), name("id")]);
        assert_eq!(steps("/a//b/"), [name("a"), name(""), name("b"), name("")]);
        assert_eq!(steps("/é \"x\""), [name("é \"x\"")]);
    }

    #[test]
    fn a_slash_and_a_tilde_in_a_name_are_escaped() {
        let name = |name: &str| (name.to_owned(), None);
        assert_eq!(steps("/a~1b"), [name("a/b")]);
        assert_eq!(steps("/m~0n"), [name("m~n")]);
        // RFC 6901, section 4 defines the decoding order, so this is not a slash.
        assert_eq!(steps("/~01"), [name("~1")]);
        assert_eq!(steps("/~1~0~1"), [name("/~/")]);
    }

    #[test]
    fn only_a_number_without_leading_zeros_is_an_item() {
        for (text, item) in [("0", Some(0)), ("7", Some(7)), ("120", Some(120))] {
            assert_eq!(steps(&format!("/{text}")), [(text.to_owned(), item)]);
        }
        for text in [
            "00",
            "01",
            "-",
            "-1",
            "+1",
            "1e0",
            "1.0",
            " 1",
            "1 ",
            "٧",
            "99999999999999999999999",
        ] {
            assert_eq!(steps(&format!("/{text}")), [(text.to_owned(), None)]);
        }
    }

    #[test]
    fn an_avro_path_has_the_same_steps_as_its_json_pointer() {
        for (path, pointer) in [("", ""), ("id", "/id"), ("items.0.sku", "/items/0/sku")] {
            assert_eq!(
                Pointer::dotted(path).unwrap().steps(),
                pointer.parse::<Pointer>().unwrap().steps()
            );
        }
        for path in [".", "a.", ".a", "a..b"] {
            assert_eq!(Pointer::dotted(path), Err(BadPointer::NoName), "{path}");
        }
        assert_eq!(Pointer::dotted("/id"), Err(BadPointer::Slash));
    }

    #[test]
    fn invalid_pointers_are_rejected() {
        for text in ["version", "#/version", "$.version", " /version"] {
            assert_eq!(text.parse::<Pointer>(), Err(BadPointer::NoSlash), "{text}");
        }
        for text in ["/~", "/a~", "/~2", "/a/~b", "/~é"] {
            assert_eq!(text.parse::<Pointer>(), Err(BadPointer::Tilde), "{text}");
        }
        assert!("/a".repeat(Pointer::MOST_STEPS).parse::<Pointer>().is_ok());
        let deep = "/a".repeat(Pointer::MOST_STEPS + 1);
        assert_eq!(
            deep.parse::<Pointer>(),
            Err(BadPointer::TooDeep {
                found: Pointer::MOST_STEPS + 1
            })
        );
    }
}
