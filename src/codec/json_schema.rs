//! JSON Schema: whether a document is what its writer's schema says.

use std::fmt;

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::Value;
use url::Url;

use crate::codec::schema::{Referred, short};

/// Where a schema stands that does not say so itself; nothing is ever loaded from anywhere.
const HOME: &str = "registry:///schema";

/// A compiled schema.
pub(super) struct Schema {
    all: Schemas,
    own: SchemaIndex,
}

impl Schema {
    pub(super) fn parse(text: &str, referred: &[Referred]) -> Result<Self, String> {
        let json = |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
        let (own, mut compiler, mut all) = (json(text)?, Compiler::new(), Schemas::new());
        // As Confluent's registry.
        compiler.set_default_draft(Draft::V7);
        // Without it `file:` would be read.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        let bases = [Some(HOME), own.get("$id").and_then(Value::as_str)];
        let bases: Vec<Url> = bases.into_iter().filter_map(|base| Url::parse(base?).ok()).collect();
        for Referred { name, text } in referred {
            for place in bases.iter().filter_map(|base| base.join(name).ok()) {
                compiler.add_resource(place.as_str(), json(text)?).map_err(|error| error.to_string())?;
            }
        }
        compiler.add_resource(HOME, own).map_err(|error| error.to_string())?;
        let own = compiler.compile(HOME, &mut all).map_err(|error| error.to_string())?;
        Ok(Self { all, own })
    }

    /// What a well-formed document is where it is not valid. Names the rule of the schema, and nothing of the document.
    pub(super) fn check(&self, document: &[u8]) -> Result<(), String> {
        let json: Value = serde_json::from_slice(document).map_err(|_| {
            "JSON that cannot be checked: too deep, or with a number or an escape out of range".to_owned()
        })?;
        self.all.validate(&json, self.own).map_err(|error| {
            let innermost = std::iter::successors(Some(&error), |error| error.causes.first()).last();
            let ValidationError { schema_url, kind, .. } = innermost.unwrap_or(&error);
            let keyword = kind.keyword_path().map(|path| format!("/{path}")).unwrap_or_default();
            format!(
                "not valid by its schema: it breaks `{}{keyword}`",
                short(schema_url.trim_start_matches(HOME))
            )
        })
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JsonSchema")
    }
}
