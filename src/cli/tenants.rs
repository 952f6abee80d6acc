//! How reports name a tenant, and the command that resumes a paused one.

use crate::cli::file_flag::quoted;
use crate::cli::table::escape_control;
use redrive_core::config::tenant::Tenant;
use redrive_core::record::mask::MASKED;
use redrive_core::redact::Redacted;
use redrive_ops::lag::tenants::{TenantReport, resume_arguments};

pub(super) fn summary(tenant: &TenantReport) -> String {
    let TenantReport {
        state,
        deferred,
        failures,
        ..
    } = tenant;
    let name = shown_name(tenant.name.as_ref().map(Redacted::as_str));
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

/// What a waiting replay says about a paused tenant. It ends with a command. `None` if the replay is
/// `only` for another tenant, which a masked name does not show.
pub(super) fn paused_replay_note(
    pipeline: &str,
    name: Option<&str>,
    only: Option<&Tenant>,
) -> Option<String> {
    let may_wait = name
        .zip(only)
        .is_none_or(|(name, only)| name == only.as_str());
    may_wait.then(|| {
        format!(
            "tenant {} is paused, so its replays wait\nhint: {}",
            shown_name(name),
            resume_command(pipeline, name),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_replay_names_the_paused_tenants_that_its_filter_can_select() {
        let note = |name: Option<&str>, only: Option<&str>| {
            paused_replay_note("pay", name, only.map(Tenant::from).as_ref())
        };
        let expected = |shown: &str, value: &str| {
            Some(format!(
                "tenant {shown} is paused, so its replays wait\nhint: redrive resume pay --tenant {value}"
            ))
        };
        assert_eq!(note(Some("acme"), None), expected("`acme`", "acme"));
        assert_eq!(note(Some("acme"), Some("acme")), expected("`acme`", "acme"));
        assert_eq!(note(Some(""), Some("")), expected("(none)", "''"));
        assert_eq!(note(None, Some("acme")), expected(MASKED, "NAME"));
        assert_eq!(note(Some("acme"), Some("beta")), None);
        assert_eq!(note(Some("acme"), Some("")), None);
    }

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
