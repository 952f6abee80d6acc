//! A limit on chains of `$ref` that apply to one value. The validator recurses for each link, however shallow the document is.

use std::collections::BTreeMap;
use std::ptr;

use serde_json::Value;

/// A deep class hierarchy takes about ten.
const LONGEST: usize = 32;
/// The keywords whose subschemas apply to the same value as their parent.
const IN_PLACE: [&str; 7] = ["allOf", "anyOf", "oneOf", "not", "if", "then", "else"];

/// Refuses a schema with a longer chain of JSON pointers into itself.
pub(super) fn check(root: &Value) -> Result<(), String> {
    let mut chains = Chains {
        root,
        lengths: BTreeMap::new(),
    };
    let mut pending = vec![root];
    while let Some(value) = pending.pop() {
        if value.get("$ref").is_some() && chains.length(value, LONGEST).is_none() {
            return Err(format!(
                "it exceeds the nesting limit of {LONGEST} consecutive `$ref`"
            ));
        }
        pending.extend(
            value
                .as_object()
                .into_iter()
                .flat_map(|members| members.values()),
        );
        pending.extend(value.as_array().into_iter().flatten());
    }
    Ok(())
}

struct Chains<'a> {
    root: &'a Value,
    /// By the target of a `$ref`.
    lengths: BTreeMap<*const Value, usize>,
}

impl Chains<'_> {
    /// The longest chain that starts in a schema or a list of schemas; `None` if it has more than `most` links.
    fn length(&mut self, schema: &Value, most: usize) -> Option<usize> {
        let root = self.root;
        let target = schema
            .get("$ref")
            .and_then(|to| root.pointer(to.as_str()?.strip_prefix('#')?));
        let own = match target {
            Some(target) => self.length_of_target(target, most.checked_sub(1)?)? + 1,
            None => 0,
        };
        let subschemas = IN_PLACE.iter().filter_map(|keyword| schema.get(keyword));
        let mut subschemas = subschemas.chain(schema.as_array().into_iter().flatten());
        subschemas.try_fold(own, |longest, subschema| {
            Some(longest.max(self.length(subschema, most)?))
        })
    }

    fn length_of_target(&mut self, target: &Value, most: usize) -> Option<usize> {
        if let Some(&known) = self.lengths.get(&ptr::from_ref(target)) {
            return (known <= most).then_some(known);
        }
        // A cycle ends here, as it does in the validator.
        self.lengths.insert(target, 0);
        let length = self.length(target, most)?;
        self.lengths.insert(target, length);
        Some(length)
    }
}
