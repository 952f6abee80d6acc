//! Keeps the tokens up to date with their file.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use toml::de::DeTable;

use super::{Tokens, TokensError, User, read_text};
use crate::lock::locked;
use redrive_core::time::Monotonic;
use redrive_telemetry::event;

/// A request reads the file again if the last read is at least this old.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The tokens of the last valid content of a file.
#[derive(Debug)]
pub(in crate::http::operations) struct TokensFile {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    tokens: Tokens,
    checked: Monotonic,
    /// Logged once.
    error: Option<String>,
}

impl TokensFile {
    pub(in crate::http::operations) fn open(
        path: &Path,
        now: Monotonic,
    ) -> Result<Self, TokensError> {
        Ok(Self {
            path: path.to_owned(),
            state: Mutex::new(State {
                tokens: Tokens::load(path)?,
                checked: now,
                error: None,
            }),
        })
    }

    /// The owner of a token.
    pub(in crate::http::operations) fn holder(&self, token: &str, now: Monotonic) -> Option<User> {
        let mut state = locked(&self.state);
        // A file that is being rewritten in place is briefly empty.
        if now.since(state.checked) >= CHECK_INTERVAL || state.tokens.0.is_empty() {
            state.checked = now;
            match self.read() {
                Ok(tokens) => {
                    if state.error.take().is_some() || tokens.0 != state.tokens.0 {
                        event::process::tokens_reloaded();
                    }
                    state.tokens = tokens;
                }
                Err(error) if state.error.as_ref() == Some(&error) => {}
                Err(error) => event::process::tokens_kept(state.error.insert(error)),
            }
        }
        state.tokens.holder(token).cloned()
    }

    /// Removing the last user revokes that token too, although such a file is an error at startup.
    fn read(&self) -> Result<Tokens, String> {
        let text = read_text(&self.path)?;
        Tokens::read(&text).or_else(|error| {
            let is_empty = redrive_topology::toml_size::check(&text).is_ok()
                && DeTable::parse(&text).is_ok_and(|users| users.get_ref().is_empty());
            is_empty.then(|| Tokens(Vec::new())).ok_or(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_takes_effect_and_an_invalid_one_changes_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let user = |name: &str| format!("[{name}]\nrole = 'admin'\ntoken = 'the-token-of-{name}'");
        std::fs::write(&file, user("ada")).unwrap();
        let mut now = Monotonic::default();
        let tokens = TokensFile::open(file.path(), now).unwrap();
        for (text, valid) in [
            (user("bob"), [false, true]),
            ("[ada".to_owned(), [false, true]),
            (user("ada"), [true, false]),
            ("# nobody".to_owned(), [false, false]),
        ] {
            std::fs::write(&file, &text).unwrap();
            now = now.plus(CHECK_INTERVAL);
            let is_valid = |name| {
                tokens
                    .holder(&format!("the-token-of-{name}"), now)
                    .is_some()
            };
            assert_eq!(["ada", "bob"].map(is_valid), valid, "{text}");
        }
        std::fs::write(&file, user("ada")).unwrap();
        assert!(tokens.holder("the-token-of-ada", now).is_some());
    }
}
