//! Parses `http.tokens-file`, which has one table per user with a role and a token.
//!
//! Only the SHA-256 of a token is kept. No message quotes text that may be a token.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::Serialize;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use toml::de::{DeTable, DeValue};
use utoipa::ToSchema;

use crate::http::operations::generated_token::GeneratedToken;
use redrive_core::operator::control::{LONGEST_NAME, is_name};
use redrive_topology::diagnostic::{MAX_SHOWN, pasted_character, shortened};
use redrive_topology::text_file::{self, TextError};
use redrive_topology::toml_size;

mod file;

pub(super) use file::TokensFile;

/// The size limit of a Kubernetes Secret.
const LARGEST_FILE: u64 = 1 << 20;
/// Guessing is not rate-limited, so a token needs 96 bits in base64.
const SHORTEST_TOKEN: usize = 16;
/// A token must fit in a cookie.
const LONGEST_TOKEN: usize = 512;

/// The audit name for the generated token.
const LOCAL: &str = "localhost";

const FORM: &str = "each user is a table: `[ada]`, then `role = \"operator\"` and `token = \"…\"`";

/// Each role includes the permissions of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    /// Sees cases and replays, without values.
    Viewer,
    /// Sees values with the mask applied, changes cases and runs replays.
    Operator,
    /// Unmasks, edits, forces and skips versions.
    Admin,
}

/// The owner of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    /// The name in audit records.
    pub(super) name: String,
    pub(super) role: Role,
}

/// The token hashes and their users.
pub struct Tokens(Vec<(Hash, User)>);

/// The tokens file is invalid. Lists each problem with its line and a hint.
#[derive(Debug, thiserror::Error)]
#[error("`http.tokens-file`: `{}` {words}", path.display())]
pub struct TokensError {
    path: PathBuf,
    words: String,
}

type Hash = [u8; 32];

/// The span, the message and the hint.
type TokensProblem = (Range<usize>, String, &'static str);

impl Role {
    /// The name in the file and in responses.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl Tokens {
    /// The token names no person, so it cannot unmask or edit.
    pub(super) fn generated(token: &GeneratedToken) -> Self {
        let user = User {
            name: LOCAL.to_owned(),
            role: Role::Operator,
        };
        Self(vec![(hash(token.expose()), user)])
    }

    pub(super) fn load(path: &Path) -> Result<Self, TokensError> {
        read_text(path)
            .and_then(|text| Self::read(&text))
            .map_err(|words| TokensError {
                path: path.to_owned(),
                words,
            })
    }

    /// The owner of a token. Takes constant time, whichever entry or prefix matches.
    pub(super) fn holder(&self, token: &str) -> Option<&User> {
        let hash = is_token(token).then(|| hash(token))?;
        self.0.iter().fold(None, |found, (known, user)| {
            if known.as_slice().ct_eq(hash.as_slice()).into() {
                Some(user)
            } else {
                found
            }
        })
    }

    pub fn read(text: &str) -> Result<Self, String> {
        toml_size::check(text).map_err(|error| format!("cannot be read: {error}"))?;
        let mut tokens = BTreeMap::<Hash, User>::new();
        let mut mistakes = Vec::<TokensProblem>::new();
        match DeTable::parse(text) {
            // The parser's full message would quote the line.
            Err(error) => {
                let span = error.span().unwrap_or_default();
                let hint = pasted_character(text, &span).unwrap_or(FORM);
                mistakes.push((span, format!("invalid TOML: {}", error.message()), hint));
            }
            Ok(all) if all.get_ref().is_empty() => {
                mistakes.push((0..0, "the file defines no users".to_owned(), FORM))
            }
            Ok(all) => {
                for (name, keys) in all.get_ref() {
                    match entry(name.get_ref(), name.span(), keys.get_ref()) {
                        Ok((hash, user)) => {
                            let first = tokens.entry(hash).or_insert_with(|| user.clone());
                            if *first != user {
                                let what =
                                    format!("`{}` has the token of `{}`", user.name, first.name);
                                mistakes.push((
                                    name.span(),
                                    what,
                                    "each user needs a unique token, so that the audit can identify them",
                                ));
                            }
                        }
                        Err(mistake) => mistakes.push(mistake),
                    }
                }
            }
        }
        mistakes.sort_by_key(|(place, ..)| place.start);
        let report = |(place, what, hint): &TokensProblem| {
            let line = 1 + text
                .bytes()
                .take(place.start)
                .filter(|byte| *byte == b'\n')
                .count();
            format!("\nline {line}: {}\nhint: {hint}", shortened(what))
        };
        let mut report: String = mistakes.iter().take(MAX_SHOWN).map(report).collect();
        if mistakes.len() > MAX_SHOWN {
            report += &format!(
                "\nthe first {MAX_SHOWN} of {} problems are shown",
                mistakes.len()
            );
        }
        if report.is_empty() {
            Ok(Self(tokens.into_iter().collect()))
        } else {
            Err(format!("cannot be used{report}"))
        }
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|(_, user)| user))
            .finish()
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    text_file::read(path, LARGEST_FILE).map_err(|error| match error {
        TextError::Io(error) => format!(
            "cannot be read: {error}\nhint: a relative path is resolved against the working directory"
        ),
        TextError::TooLarge(_) | TextError::Encoding | TextError::NotUtf8(_) => {
            format!("cannot be read: {error}")
        }
    })
}

fn entry(
    name: &str,
    place: Range<usize>,
    keys: &DeValue<'_>,
) -> Result<(Hash, User), TokensProblem> {
    let Some(keys) = keys.as_table() else {
        return Err((place, "expected a table".to_owned(), FORM));
    };
    if !is_name(name) {
        let what = format!("a name has 1 to {LONGEST_NAME} bytes, and no control characters");
        return Err((
            place,
            what,
            "use the name that should appear in audit records",
        ));
    }
    let mut role = None;
    let mut hashes = Vec::new();
    for (key, value) in keys {
        let wrong = |what: &str, hint| (key.span(), format!("`{name}` has {what}"), hint);
        let text = value.get_ref().as_str().unwrap_or_default();
        match &**key.get_ref() {
            "role" => {
                let known = [Role::Viewer, Role::Operator, Role::Admin]
                    .into_iter()
                    .find(|role| role.as_str().eq_ignore_ascii_case(text));
                role = Some(known.ok_or_else(|| {
                    wrong("an unknown `role`", "`viewer`, `operator` or `admin`")
                })?);
            }
            "token" if is_token(text) => hashes.push(hash(text)),
            "token" => {
                let what = format!(
                    "a `token` that is not {SHORTEST_TOKEN} to {LONGEST_TOKEN} letters, digits and `-._~+/=`"
                );
                return Err(wrong(&what, "`openssl rand -hex 24` makes one"));
            }
            "sha256" => hashes.push(unhex(text).ok_or_else(|| {
                wrong(
                    "a `sha256` that is not 64 hexadecimal digits",
                    "`printf %s \"$TOKEN\" | sha256sum` makes it",
                )
            })?),
            _ => {
                return Err(wrong(
                    "an unknown key",
                    "`role`, `token` or `sha256`; a name with a dot needs quotes",
                ));
            }
        }
    }
    match (role, hashes.as_slice()) {
        (Some(role), [hash]) => Ok((
            *hash,
            User {
                name: name.to_owned(),
                role,
            },
        )),
        _ => Err((
            place,
            format!("`{name}` needs a `role`, and either `token` or `sha256`"),
            FORM,
        )),
    }
}

/// Whether both a `Bearer` header (RFC 6750, 2.1) and a cookie can carry the text unescaped.
fn is_token(text: &str) -> bool {
    (SHORTEST_TOKEN..=LONGEST_TOKEN).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte))
}

fn hash(token: &str) -> Hash {
    Sha256::digest(token).into()
}

fn unhex(text: &str) -> Option<Hash> {
    let digits: Vec<u32> = text
        .chars()
        .map(|digit| digit.to_digit(16))
        .collect::<Option<_>>()?;
    let (pairs, []) = digits.as_chunks() else {
        return None;
    };
    let byte = |[high, low]: &[u32; 2]| u8::try_from(high * 16 + low).ok();
    let bytes: Option<Vec<u8>> = pairs.iter().map(byte).collect();
    bytes?.try_into().ok()
}

#[cfg(test)]
mod tests;
