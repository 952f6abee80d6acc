//! Reads an OAUTHBEARER token from a file that another program renews.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::client::security::LoginError;
use redrive_topology::secret;

/// The last valid token of each file. A client that is created while the file is being rewritten
/// gets this one.
static TOKENS: Mutex<BTreeMap<PathBuf, KnownToken>> = Mutex::new(BTreeMap::new());

struct KnownToken {
    token: CString,
    /// Whether a failure to read the file again has been logged.
    is_reported: bool,
}

/// Fails only if the file has never held a valid token.
pub(super) fn latest(path: &Path) -> Result<CString, LoginError> {
    let read = read(path);
    let mut tokens = TOKENS.lock().unwrap_or_else(PoisonError::into_inner);
    match (read, tokens.get_mut(path)) {
        (Ok(token), _) => {
            let known = KnownToken {
                token: token.clone(),
                is_reported: false,
            };
            tokens.insert(path.to_owned(), known);
            Ok(token)
        }
        (Err(why), Some(known)) => {
            if !std::mem::replace(&mut known.is_reported, true) {
                tracing::warn!(path = %path.display(), why, "cannot read the token file; using the previous token");
            }
            Ok(known.token.clone())
        }
        (Err(why), None) => Err(LoginError {
            problem: format!(
                "cannot use the OAUTHBEARER token file `{}`: {why}",
                path.display()
            ),
            hint: "`sasl.oauthbearer.token.endpoint.url` must name a file that contains only the token",
        }),
    }
}

fn read(path: &Path) -> Result<CString, String> {
    let text = secret::read(path).map_err(|error| error.to_string())?;
    let token = text.trim();
    if token.is_empty() {
        return Err("it is empty".to_owned());
    }
    // RFC 6750 allows fewer characters. This catches a whole JSON response or header instead.
    let is_valid = |byte: u8| byte.is_ascii_graphic() && byte != b'"';
    if token.bytes().all(is_valid)
        && let Ok(token) = CString::new(token)
    {
        return Ok(token);
    }
    Err("it contains spaces, quotes or other characters that a token cannot have".to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::client::random;

    #[test]
    fn an_unusable_file_is_an_error_only_until_it_has_held_a_token() {
        let path = std::env::temp_dir().join(format!("redrive-token-{}", random()));
        let after = |text: &str| {
            fs::write(&path, text).unwrap();
            latest(&path)
        };
        assert!(
            latest(&path)
                .unwrap_err()
                .problem
                .contains("redrive-token-")
        );
        assert!(after("\n").unwrap_err().problem.ends_with("it is empty"));
        assert!(
            !after("Bearer made-up")
                .unwrap_err()
                .to_string()
                .contains("made-up")
        );
        assert_eq!(after("first\n").unwrap(), c"first");
        assert_eq!(after("").unwrap(), c"first");
        assert_eq!(after("second").unwrap(), c"second");
        fs::remove_file(&path).unwrap();
    }
}
