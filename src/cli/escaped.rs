//! The writer for all output and logs, which can contain arbitrary record data.

use std::io::{self, Write};

use redrive_core::text::invisible;

/// Escapes [invisible characters](invisible). Each write must end on a character boundary, as those
/// of `write!` and serde do.
#[derive(Debug)]
pub(super) struct Escaped<W>(pub(super) W);

impl<W: Write> Write for Escaped<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for chunk in bytes.utf8_chunks() {
            self.0
                .write_all(invisible::escape(chunk.valid()).as_bytes())?;
            self.0.write_all(chunk.invalid())?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
