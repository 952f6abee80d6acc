//! Recognises the names of secrets, and reads their values. These are masked and must not be written
//! in the topology file.

use std::path::Path;

use crate::text_file::{self, TextError};

/// Substrings that mark a name as secret.
const SECRET: [&str; 9] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "authorization",
    "apikey",
    "cookie",
];

/// Final words that mark a name as metadata about a secret, as in `ssl.key.location`.
const METADATA_SUFFIXES: [&str; 10] = [
    "location",
    "file",
    "path",
    "url",
    "uri",
    "id",
    "type",
    "name",
    "method",
    "algorithm",
];

/// Client properties that hold secrets though their names do not say so.
const SECRET_PROPERTIES: [&str; 3] = [
    "sasl.oauthbearer.config",
    "sasl.jaas.config",
    "basic.auth.user.info",
];

/// The secret in the text of a variable or a file. `echo` and editors add line breaks and a byte
/// order mark. Spaces may be part of a password.
pub fn trim(text: &str) -> &str {
    text.trim_matches(['\u{feff}', '\r', '\n'])
}

/// The secret that a file holds now.
pub fn read(path: &Path) -> Result<String, TextError> {
    text_file::read_named(path).map(|text| trim(&text).to_owned())
}

/// Whether the value under this name is a secret.
pub fn holds_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    if SECRET_PROPERTIES.contains(&name.as_str()) {
        return true;
    }
    let words: Vec<&str> = name.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    let is_secret_word = |word: &&str| {
        *word == "key" || *word == "keys" || SECRET.iter().any(|part| word.contains(part))
    };
    words.iter().any(is_secret_word)
        && words
            .last()
            .is_some_and(|last| !METADATA_SUFFIXES.contains(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_secrets_are_known() {
        for name in [
            "sasl.password",
            "ssl.key.password",
            "ssl.key.pem",
            "ssl.keystore.password",
            "token",
            "Authorization",
            "X-Api-Key",
            "x-apikey",
            "Cookie",
            "sasl.oauthbearer.client.secret",
            "sasl.oauthbearer.config",
            "sasl.oauthbearer.assertion.private.key.passphrase",
        ] {
            assert!(holds_secret(name), "{name}");
        }
    }

    #[test]
    fn names_about_secrets_are_not_names_of_secrets() {
        for name in [
            "sasl.username",
            "ssl.key.location",
            "ssl.keystore.location",
            "ssl.ca.location",
            "security.protocol",
            "sasl.oauthbearer.token.endpoint.url",
            "sasl.kerberos.keytab",
            "sasl.oauthbearer.client.id",
            "ssl.certificate.pem",
            "enable.ssl.certificate.verification",
            "x-tenant",
            "monkey",
            "",
        ] {
            assert!(!holds_secret(name), "{name}");
        }
    }
}
