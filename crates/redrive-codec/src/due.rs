//! Warns of due times that are too small to be meant as a date. The engine delivers them at once.

use redrive_core::record::headers::read_source_due_time;
use redrive_core::record::{Header, HeaderName};
use redrive_core::time::Timestamp;
use redrive_core::worker::data_warning::{DataWarningKind, DataWarnings, Name};

/// The first time with 13 digits in milliseconds, and with 10 in seconds: September 2001.
const EARLIEST: Timestamp = Timestamp::from_millis(1_000_000_000_000);

pub(super) fn warn_if_small(headers: &[Header], name: &HeaderName, warnings: &DataWarnings) {
    let header = headers.iter().rfind(|header| header.name == *name);
    let number = header.and_then(|header| {
        str::from_utf8(header.value.as_ref()?)
            .ok()?
            .parse::<i64>()
            .ok()
    });
    // Producers write 0 for "no delay".
    if number.is_some_and(|number| number != 0)
        && let Ok(Some(due)) = read_source_due_time(headers, name, EARLIEST)
        && due < EARLIEST
    {
        warnings.raise(DataWarningKind::SmallDueTime, (), || {
            let message = format!(
                "header `{}` has a number that is too small for a due time, so its record is not \
                 delayed",
                Name(name.as_str())
            );
            let hint = "write the time itself, not a delay: seconds or milliseconds since 1970, or \
                        RFC 3339; for no delay, write 0 or leave the header out";
            (message, hint.to_owned())
        });
    }
}
