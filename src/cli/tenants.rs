//! How reports name a tenant, and the command that resumes a paused one.

use crate::cli::file_flag::quoted;
use crate::cli::table::escape_control;
use redrive_core::record::mask::MASKED;
use redrive_ops::lag::tenants::{TenantReport, resume_arguments};

pub(super) fn summary(tenant: &TenantReport) -> String {
    let TenantReport {
        state,
        deferred,
        failures,
        ..
    } = tenant;
    let name = shown_name(tenant.name.as_deref());
    format!("{name}  {state}  deferred {deferred}  recent failures {failures}")
}

/// `None` is a masked name.
pub(super) fn shown_name(name: Option<&str>) -> String {
    match name {
        None => MASKED.to_owned(),
        Some("") => "(none)".to_owned(),
        Some(name) => format!("`{}`", name.escape_debug()),
    }
}

/// Has a placeholder for a name that is masked, or that cannot be pasted from a terminal.
pub(super) fn resume_command(pipeline: &str, name: Option<&str>) -> String {
    match name.filter(|name| escape_control(name) == *name) {
        None => format!("redrive {}", resume_arguments(pipeline)),
        Some(name) => {
            let separator = if name.starts_with('-') { '=' } else { ' ' };
            format!(
                "redrive resume {pipeline} --tenant{separator}{}",
                quoted(name)
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_shell_word_or_a_placeholder() {
        let cases = [
            (Some("acme"), " acme"),
            (Some(""), " ''"),
            (Some("a; $b"), " 'a; $b'"),
            (Some("--yes"), "=--yes"),
            (Some("a\nb"), " NAME"),
            (None, " NAME"),
        ];
        for (name, value) in cases {
            let expected = format!("redrive resume pay --tenant{value}");
            assert_eq!(resume_command("pay", name), expected);
        }
    }
}
