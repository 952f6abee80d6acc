//! Detects changes that need a restart: everything except `log`, most `limits`, and the limits of
//! tenants.
//!
//! It compares the keys of the file, not the compiled model. No key can be missed that way, and a
//! change is reported under the name that the user wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use toml::{Table, Value};

use crate::environment::Environment;
use crate::model::{Pipeline, Shown, Text, Topology};
use redrive_core::config::policy::OrderKey;

/// The non-reloadable values by key path. They are only used for comparison.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestartOnlyValues(BTreeMap<String, Text>);

impl Topology {
    /// Returns the keys that differ in `newer` and need a restart, such as
    /// `pipeline.orders.retry.tiers`.
    pub fn needs_restart_for<'a>(&'a self, newer: &'a Self) -> BTreeSet<&'a str> {
        self.fixed.changed_in(&newer.fixed)
    }
}

impl RestartOnlyValues {
    pub(crate) fn changed_in<'a>(&'a self, newer: &'a Self) -> BTreeSet<&'a str> {
        let Self(old) = self;
        let Self(new) = newer;
        old.keys()
            .chain(new.keys())
            .filter(|key| old.get(*key) != new.get(*key))
            .map(String::as_str)
            .collect()
    }

    /// Collects the values of a valid topology file.
    pub(crate) fn of(text: &str, environment: &dyn Environment, pipelines: &[Pipeline]) -> Self {
        let mut fixed = Self::default();
        fixed.add(
            &[],
            &Value::Table(text.parse::<Table>().unwrap_or_default()),
            environment,
        );
        // Here `partitioned` decides the input partition of a record.
        for Pipeline { policy, .. } in pipelines {
            if policy.sources.is_some()
                && policy.order.key == OrderKey::Record
                && policy
                    .tenants
                    .as_ref()
                    .is_some_and(|limits| limits.is_partitioned)
            {
                fixed.note(
                    &["pipeline", &policy.name, "tenants", "partitioned"],
                    "true",
                );
            }
        }
        fixed
    }

    fn add(&mut self, path: &[&str], value: &Value, environment: &dyn Environment) {
        match (path, value) {
            (
                ["log"]
                | [
                    "pipeline",
                    _,
                    "tenants",
                    "rate" | "concurrency" | "overrides" | "partitioned",
                ],
                _,
            ) => {}
            (["defaults", "limits"] | ["pipeline", _, "limits"], _) => {
                if let Some(counts) = value
                    .get("breaker")
                    .and_then(|breaker| breaker.get("counts"))
                {
                    self.note(
                        &[path, &["breaker", "counts"]].concat(),
                        &counts.to_string(),
                    );
                }
            }
            (_, Value::Table(table)) => {
                table.iter().for_each(|(key, value)| {
                    self.add(&[path, &[key]].concat(), value, environment)
                });
            }
            // These files are read again at run time.
            (
                [
                    ..,
                    "http",
                    "token" | "signing-secrets" | "signing_secrets",
                    "file",
                ]
                | [.., "oauth2", "client-secret" | "client_secret", "file"]
                | [.., "oauth2", "parameters", "client_assertion", "file"],
                _,
            ) => self.note(path, &value.to_string()),
            ([.., "file" | "ca-file" | "ca_file"], Value::String(file)) => {
                self.note(
                    path,
                    &format!("{value} {:?}", environment.file(Path::new(file))),
                );
            }
            (_, Value::Array(items)) => {
                self.note(path, &value.to_string());
                items
                    .iter()
                    .for_each(|item| self.add(path, item, environment));
            }
            _ => self.note(path, &value.to_string()),
        }
    }

    /// Records a value. The items of an array are concatenated under one path.
    fn note(&mut self, path: &[&str], value: &str) {
        let empty = Text {
            plain: String::new(),
            shown: Shown::Masked,
        };
        self.0
            .entry(path.join("."))
            .or_insert(empty)
            .plain
            .push_str(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Unreadable;

    const FILE: &str = r#"edition = 2
app = "shop"
kafka = { bootstrap = ["k:1"], properties = { "sasl.password" = { file = "password" } } }
[pipeline.limits]
source = "in"
start = "earliest"
handler.http = { url = "https://h/", token = { file = "token" } }
retry = { tiers = ["5s"], deadline = "1h" }
"#;

    /// Every file has this text.
    struct Files(&'static str);

    impl Environment for Files {
        fn variable(&self, _: &str) -> Result<String, Unreadable> {
            Err(Unreadable {
                why: "it is not set".to_owned(),
            })
        }

        fn file(&self, _: &Path) -> Result<String, Unreadable> {
            Ok(self.0.to_owned())
        }
    }

    fn named(text: &str, secret: &'static str) -> Vec<String> {
        let old = Topology::compile(FILE, "f", &Files("sesame")).unwrap();
        let new = Topology::compile(text, "f", &Files(secret)).unwrap();
        assert!(!format!("{new:?}").contains(secret));
        old.needs_restart_for(&new)
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn limits_comments_and_layout_need_no_restart() {
        let text = FILE.replace("\"5s\"", " '5s', ")
            + "limits.rate = '5/s' # less\n[defaults.limits]\nflood = '9/1m'";
        assert_eq!(named(&text, "sesame"), [""; 0]);
    }

    #[test]
    fn keys_that_are_added_dropped_or_changed_are_named() {
        let text = FILE.replace("\"5s\"], deadline = \"1h\"", "'6s']") + "output = 'out'";
        let keys =
            ["output", "retry.deadline", "retry.tiers"].map(|key| format!("pipeline.limits.{key}"));
        assert_eq!(named(&text, "sesame"), keys);
    }

    #[test]
    fn what_the_breaker_counts_needs_a_restart() {
        let text = format!("{FILE}limits.breaker = {{ counts = 'failures', min = 5 }}");
        assert_eq!(
            named(&text, "sesame"),
            ["pipeline.limits.limits.breaker.counts"]
        );
    }

    #[test]
    fn a_new_password_in_its_file_needs_a_restart_and_a_new_token_does_not() {
        assert_eq!(
            named(FILE, "swordfish"),
            ["kafka.properties.sasl.password.file"]
        );
    }
}
