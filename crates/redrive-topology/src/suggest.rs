//! Suggests corrections for typos.

/// Returns the closest of `known`, if it is close enough to be a likely typo.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // A third of the letters may differ: `tier` finds `tiers`, `rate` does not find `base`.
    let length = word.chars().count();
    let near = (length / 3).clamp(1, 4);
    let similar = known
        .into_iter()
        .filter(|candidate| candidate.chars().count().abs_diff(length) <= near);
    let scored = similar.map(|candidate| (distance(word, candidate), candidate));
    scored
        .filter(|(steps, _)| *steps <= near)
        .min()
        .map(|(_, candidate)| candidate)
}

/// Computes the optimal string alignment distance, treating `-` and `_` as equal.
fn distance(from: &str, to: &str) -> usize {
    strsim::osa_distance(&from.replace('_', "-"), &to.replace('_', "-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_word_finds_the_one_that_was_meant() {
        let known = ["tiers", "in-place", "deadline", "base"];
        let found =
            ["tier", "in_place", "dedline", "rate", "x", ""].map(|word| nearest(word, known));
        assert_eq!(
            found,
            [
                Some("tiers"),
                Some("in-place"),
                Some("deadline"),
                None,
                None,
                None
            ]
        );
    }

    #[test]
    fn the_distance_counts_letters() {
        assert_eq!(distance("", ""), 0);
        assert_eq!(distance("abc", ""), 3);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!(distance("dql", "dlq"), 1);
        assert_eq!(distance("last_teir", "last-tier"), 1);
    }
}
