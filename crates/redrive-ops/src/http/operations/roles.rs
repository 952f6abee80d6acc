//! The roles that reading record data and filtering by it require.

use crate::dlq::filter::FilterArgs;
use crate::http::operations::tokens::Role;
use redrive_core::record::mask::Mask;
use redrive_core::redact::{Redacted, Redaction, Redactor};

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

pub(super) fn to_see(values: bool, unmask: bool) -> Option<Permission> {
    let to_unmask = unmask.then(|| Role::Admin.to("unmasking"));
    to_unmask.or_else(|| values.then(|| Role::Operator.to("seeing values")))
}

pub(super) fn to_filter_by(filter: &FilterArgs, mask: &Mask) -> impl Iterator<Item = Permission> {
    filter
        .conditions()
        .into_iter()
        .filter_map(move |(term, value)| {
            let (role, term) = role_to_filter_by(&term, &value, mask)?;
            Some(role.to(format!(
                "filtering by `{term}`, which reveals hidden values,"
            )))
        })
}

/// A stored filter as arguments. A viewer sees no header values.
pub(super) fn filter_for_role(role: Role, filter: &FilterArgs, mask: &Mask) -> Vec<Redacted> {
    let redaction = if role >= Role::Operator {
        Redaction::Masked
    } else {
        Redaction::Hidden
    };
    filter.words(&Redactor::without_record(mask, redaction))
}

/// The role that a condition requires, and its name. A match reveals the value, so filtering
/// requires the role that may see it.
fn role_to_filter_by(term: &str, value: &str, mask: &Mask) -> Option<(Role, String)> {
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
