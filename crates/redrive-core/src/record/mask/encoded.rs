//! Finds secrets that a text quotes in hex or base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{SHORTEST_IN_ANY_CASE, SHORTEST_OVERLAP, quotes};

/// The runs of `text` that decode to a secret, to a long part of one, or to a text that quotes one.
pub(super) fn quoting<'a>(
    text: &str,
    secrets: &(impl Iterator<Item = &'a String> + Clone),
) -> Vec<String> {
    let is_secret = |decoded: &str| {
        let mut long = secrets
            .clone()
            .filter(|secret| secret.len() >= SHORTEST_OVERLAP);
        long.any(|secret| {
            quotes(decoded, secret)
                || decoded.len() >= SHORTEST_IN_ANY_CASE && secret.contains(decoded)
        })
    };
    let has_secret = |bytes: &[u8]| {
        let mut texts = bytes.utf8_chunks().map(|chunk| chunk.valid());
        texts.any(|decoded| decoded.len() >= SHORTEST_OVERLAP && is_secret(decoded))
    };
    // A run may begin with letters that are not part of the encoding, so each alignment is tried.
    let hex = text
        .split(|letter: char| !letter.is_ascii_hexdigit())
        .filter(|run| {
            (0..2)
                .filter_map(|skip| run.get(skip..))
                .any(|rest| has_secret(&from_hex(rest)))
        });
    let base64 = text
        .split(|letter: char| !letter.is_ascii_alphanumeric() && !"+/-_".contains(letter))
        .filter(|run| {
            (0..4)
                .filter_map(|skip| run.get(skip..))
                .any(|rest| has_secret(&from_base64(rest)))
        });
    // Many runs decode to a short secret by chance, so only its exact encoding counts.
    let short = secrets
        .clone()
        .filter(|secret| secret.len() < SHORTEST_OVERLAP)
        .map(|secret| STANDARD.encode(secret))
        .filter(|encoded| text.contains(encoded.as_str()));
    hex.chain(base64).map(str::to_owned).chain(short).collect()
}

fn from_hex(run: &str) -> Vec<u8> {
    let pairs = (0..run.len())
        .step_by(2)
        .filter_map(|at| run.get(at..at + 2));
    pairs
        .filter_map(|pair| u8::from_str_radix(pair, 16).ok())
        .collect()
}

/// Reads both alphabets of RFC 4648, and a run that is truncated at any letter.
fn from_base64(run: &str) -> Vec<u8> {
    let mut whole = run.replace('-', "+").replace('_', "/");
    whole.push_str(&"A".repeat(run.len().next_multiple_of(4) - run.len()));
    let mut bytes = STANDARD.decode(whole).unwrap_or_default();
    bytes.truncate(run.len() * 3 / 4);
    bytes
}
