//! Numbers with the words that agree with them.

use std::fmt::Display;

/// `1 record` or `2 records`, for a noun whose plural ends in `s`.
pub fn counted(count: impl Display, noun: &str) -> String {
    agreeing(count, noun, &format!("{noun}s"))
}

/// `1 key is` or `2 keys are`.
pub fn agreeing(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    let words = if count == "1" { singular } else { plural };
    format!("{count} {words}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts = [0, 1, 11].map(|count| counted(count, "key"));
        assert_eq!(texts, ["0 keys", "1 key", "11 keys"]);
    }
}
