//! Reads the value of one record from a file or stdin, within a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;

use crate::cli::progress;
use redrive_ops::error::DlqError;

/// As for a line of an import. The broker's default limit is about 1 MB after compression.
const MAX_MIB: u64 = 32;

/// `flag` is the option that names `path`. The path `-` is stdin.
pub(super) fn read(flag: &str, path: &Path) -> Result<Bytes, DlqError> {
    let value = progress::while_hidden(|| {
        if path == Path::new("-") {
            limited(io::stdin())
        } else {
            File::open(path).and_then(limited)
        }
    });
    value.map_err(|error| {
        DlqError::Input(format!(
            "cannot read `{}`: {error}\nhint: {flag} takes a file with one record value, or `-` for standard input",
            path.display()
        ))
    })
}

fn limited(reader: impl Read) -> io::Result<Bytes> {
    let mut value = Vec::new();
    let mut reader = reader.take(MAX_MIB << 20);
    reader.read_to_end(&mut value)?;
    // One more byte in `value` would double its memory.
    if reader.limit() == 0 && reader.into_inner().take(1).read_to_end(&mut Vec::new())? > 0 {
        return Err(io::Error::other(format!("it is larger than {MAX_MIB} MiB")));
    }
    Ok(value.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_up_to_the_limit_and_a_huge_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(32 << 20).unwrap();
        assert_eq!(read("--value", file.path()).unwrap().len(), 32 << 20);
        file.as_file().set_len(3 << 30).unwrap();
        let error = read("--value", file.path()).unwrap_err().to_string();
        assert!(error.contains("larger than 32 MiB"), "{error}");
    }
}
