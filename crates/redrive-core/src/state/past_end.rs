//! The word `past-end=<log end>` in the metadata of an offset that was found past the end of its log.
//!
//! Once the log has grown, nothing else shows that the records before the offset were never read. A
//! tool that corrects the offset replaces the metadata, and so removes the word.

use super::field;
use crate::record::position::Offset;

const FIELD: &str = "past-end=";

/// The log end at the time when the offset with this metadata was found past it.
pub fn noted_end(metadata: &str) -> Option<Offset> {
    field(metadata, FIELD)?.parse().ok().map(Offset)
}

/// Adds the word.
pub fn with_note(metadata: &str, end: Offset) -> String {
    format!("{metadata} {FIELD}{end}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::commit_mark::CommitMark;

    #[test]
    fn the_note_leaves_the_rest_of_the_metadata_as_it_is() {
        let mark = "1 seq=1 by=0000000000000001 of=1";
        assert_eq!(noted_end(mark), None);
        let noted = with_note(mark, Offset(7));
        assert_eq!(noted, format!("{mark} past-end=7"));
        assert_eq!(noted.parse::<CommitMark>(), mark.parse());
        assert_eq!(noted_end(&with_note("", Offset(7))), Some(Offset(7)));
    }
}
