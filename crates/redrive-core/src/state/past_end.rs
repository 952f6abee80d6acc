//! The word `past-end=<log end>` in the metadata of an offset that was found past the end of its log.
//!
//! Once the log has grown, nothing else shows that the records before the offset were never read. A
//! tool that corrects the offset replaces the metadata, and so removes the word.
//!
//! If the log was truncated, the lane's checkpoint is past its end too, and the correction must not be
//! compared with it. The word `cut=<lane>@<time of the checkpoint>` says so. It is in the metadata of
//! another lane, which the tool leaves alone, and it applies to no later checkpoint.

use super::{LanePosition, field};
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

/// Whether this metadata says that the log of `lane` was truncated after the checkpoint.
pub fn is_cut(metadata: &str, lane: &str, checkpoint: &LanePosition) -> bool {
    let word = cut_word(lane, checkpoint);
    metadata.split(' ').any(|found| found == word)
}

/// Adds the word that [`is_cut`] finds.
pub fn with_cut(metadata: &str, lane: &str, checkpoint: &LanePosition) -> String {
    format!("{metadata} {}", cut_word(lane, checkpoint))
}

fn cut_word(lane: &str, checkpoint: &LanePosition) -> String {
    format!("cut={lane}@{}", checkpoint.at.as_millis())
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
