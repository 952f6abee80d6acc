//! One level of a JSON object, with its members in order and as source text.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::text::unescaped;

#[derive(Debug, Default)]
pub(crate) struct Object<'a> {
    pub(crate) members: Vec<Member<'a>>,
}

#[derive(Debug)]
pub(crate) struct Member<'a> {
    pub(crate) name: Cow<'a, str>,
    /// The name with its quotes and escapes.
    pub(crate) label: &'a str,
    pub(crate) json: &'a str,
}

impl<'a> Object<'a> {
    /// `None` unless `json` is a well-formed object.
    pub(crate) fn parse(json: &'a str) -> Option<Self> {
        let mut parser = serde_json::Deserializer::from_str(json);
        let object = parser.deserialize_map(Self::default()).ok()?;
        parser.end().is_ok().then_some(object)
    }

    /// Of duplicate members, the last wins.
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        let member = self.members.iter().rfind(|member| member.name == name)?;
        Some(member.json)
    }

    pub(crate) fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        text(self.get(name)?)
    }
}

/// The content of a well-formed value, if it is a string.
pub(crate) fn text(json: &str) -> Option<Cow<'_, str>> {
    unescaped(json.strip_prefix('"')?.strip_suffix('"')?)
}

impl<'a> Visitor<'a> for Object<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((label, json)) = map.next_entry::<&RawValue, &RawValue>()? {
            let label = label.get();
            let json = json.get();
            let name = text(label).unwrap_or(label.into());
            self.members.push(Member { name, label, json });
        }
        Ok(self)
    }
}
