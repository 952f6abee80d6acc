//! Bounds a TOML text before it is parsed. A table takes about 2.5 KB of memory, and can be written
//! in two bytes.

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// Room for 200 pipelines that set most keys, or for the tokens of 5,000 people.
const MAX_ITEMS: usize = 30_000;

const ITEMS: [TokenKind; 7] = [
    TokenKind::Atom,
    TokenKind::BasicString,
    TokenKind::LiteralString,
    TokenKind::MlBasicString,
    TokenKind::MlLiteralString,
    TokenKind::LeftSquareBracket,
    TokenKind::LeftCurlyBracket,
];

/// A text with too many items.
#[derive(Debug, thiserror::Error)]
#[error("it has more than the limit of {MAX_ITEMS} keys, values and tables")]
pub struct TooManyItems;

/// Each part of a dotted key counts as a key.
pub fn check(text: &str) -> Result<(), TooManyItems> {
    let mut items = Source::new(text)
        .lex()
        .filter(|token| ITEMS.contains(&token.kind()));
    if items.nth(MAX_ITEMS).is_some() {
        Err(TooManyItems)
    } else {
        Ok(())
    }
}
