//! The roles that reading record data and filtering by it require.

use crate::dlq::filter::FilterArgs;
use crate::dlq::view::Redaction;
use crate::http::operations::tokens::Role;
use redrive_core::record::mask::{MASKED, Mask};

/// The lowest role that may perform an action.
#[derive(Clone, Debug)]
pub(super) struct Permission {
    pub(super) role: Role,
    /// The subject of the refusal, such as `replaying`.
    pub(super) action: String,
}

impl Role {
    pub(super) fn to(self, action: impl Into<String>) -> Permission {
        Permission {
            role: self,
            action: action.into(),
        }
    }
}

pub(super) fn to_see(redaction: Redaction) -> Option<Permission> {
    match redaction {
        Redaction::Hidden => None,
        Redaction::Masked => Some(Role::Operator.to("seeing values")),
        Redaction::Plain => Some(Role::Admin.to("unmasking")),
    }
}

pub(super) fn to_filter_by(filter: &FilterArgs, mask: &Mask) -> impl Iterator<Item = Permission> {
    filter.words().into_iter().filter_map(move |word| {
        let (role, term) = role_to_filter_by(&word, mask)?;
        Some(role.to(format!(
            "filtering by `{term}`, which reveals hidden values,"
        )))
    })
}

/// A filter as arguments, with the values masked that this role may not filter by.
pub(super) fn filter_for_role(role: Role, filter: &FilterArgs, mask: &Mask) -> Vec<String> {
    let redact = |word: String| match role_to_filter_by(&word, mask) {
        Some((least, term)) if least > role => format!("--{term}={MASKED}"),
        Some(_) | None => word,
    };
    filter.words().into_iter().map(redact).collect()
}

/// The role that a filter argument requires, and the name of the condition. A match reveals the
/// value, so filtering requires the role that may see it.
fn role_to_filter_by(word: &str, mask: &Mask) -> Option<(Role, String)> {
    let (term, value) = word.strip_prefix("--")?.split_once('=')?;
    match term {
        "header" => {
            let name = value.split_once('=').map_or(value, |(name, _)| name);
            Some((
                if mask.hides(name) {
                    Role::Admin
                } else {
                    Role::Operator
                },
                format!("header={name:.64}"),
            ))
        }
        // Each may contain a masked field.
        "key" | "tenant" | "event-id" | "operation-id" | "version" if *mask != Mask::default() => {
            Some((Role::Operator, term.to_owned()))
        }
        _ => None,
    }
}
