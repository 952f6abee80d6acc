//! Reads a header of a record that the engine writes, for `dev` and `try`.

use redrive_core::record::HeaderName;
use redrive_core::worker::event::Write;

/// The value of the first header with this name. `None` if it is missing or null.
pub(super) fn header<'a>(write: &'a Write, name: &HeaderName) -> Option<&'a [u8]> {
    write
        .headers
        .iter()
        .find(|(found, _)| *found == name.as_str())?
        .1
}
