//! The parts of a masked text that a handler may quote alone, such as the token of `Bearer TOKEN`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// HTTP authentication schemes whose credentials follow after a space (RFC 9110, section 11.4).
const SCHEMES: [&str; 8] = [
    "basic",
    "bearer",
    "token",
    "apikey",
    "api-key",
    "jwt",
    "dpop",
    "negotiate",
];

/// A shorter parameter, such as the `1` of `v=1`, would be masked all over a record.
const SHORTEST_PARAMETER: usize = 6;

/// The credentials of an `Authorization` value, the password of `Basic`, and the values of cookies
/// and other parameters.
pub(super) fn within(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    if let Some((scheme, credentials)) = text.trim().split_once(' ')
        && SCHEMES
            .iter()
            .any(|known| known.eq_ignore_ascii_case(scheme))
    {
        let credentials = credentials.trim();
        parts.push(credentials.to_owned());
        let login = STANDARD
            .decode(credentials)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        parts.extend(
            login
                .as_ref()
                .and_then(|login| login.split_once(':'))
                .map(|(_, password)| password.to_owned()),
        );
    }
    let values = text
        .split([';', ',', '&'])
        .filter_map(|parameter| parameter.split_once('='));
    let values = values.map(|(_, value)| value.trim().trim_matches('"'));
    parts.extend(
        values
            .filter(|value| value.len() >= SHORTEST_PARAMETER)
            .map(str::to_owned),
    );
    parts
}
