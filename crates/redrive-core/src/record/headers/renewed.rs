//! The header of a dead letter that was copied to the end of its partition before it could expire.

use crate::record::case_id::CaseId;
use crate::record::{HeaderName, Record};
use crate::time::Timestamp;

/// The timestamp of the first dead letter. Retention goes by the timestamp of the copy.
pub const WRITTEN_AT: HeaderName = HeaderName::from_static("redrive-written-at");

/// Returns the copy of a dead letter, or of an earlier copy.
pub fn copy(letter: Record, now: Timestamp) -> Record {
    let mut letter = original(letter);
    let written = letter.timestamp.as_millis();
    super::set(&mut letter.headers, WRITTEN_AT, written);
    letter.timestamp = now;
    letter
}

/// Names the case of a copy.
pub(crate) fn set_case(copy: &mut Record, id: &CaseId) {
    super::set(&mut copy.headers, super::name::CASE, id);
}

/// Returns a dead letter as it was first written, apart from its offset.
pub fn original(mut letter: Record) -> Record {
    letter.timestamp = written_at(&letter);
    letter.headers.retain(|header| header.name != WRITTEN_AT);
    letter
}

/// When a dead letter was first written.
pub fn written_at(letter: &Record) -> Timestamp {
    let mut headers = letter.headers.iter();
    let header = headers.find(|header| header.name == WRITTEN_AT);
    let millis = header.and_then(|header| {
        let text = str::from_utf8(header.value.as_deref()?).ok()?;
        text.parse().ok()
    });
    millis.map_or(letter.timestamp, Timestamp::from_millis)
}
