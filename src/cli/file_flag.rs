//! The topology file as part of a command that is printed to be pasted.

use std::fmt;
use std::path::Path;

/// Shown as ` -f FILE`, quoted for a shell where it must be; the default shows nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FileFlag<'a>(pub(super) Option<&'a Path>);

impl fmt::Display for FileFlag<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(path) = self.0.map(Path::to_string_lossy) else {
            return Ok(());
        };
        let here = if path.starts_with('-') { "./" } else { "" };
        write!(f, " -f {}", quoted(&format!("{here}{path}")))
    }
}

/// A text as one word of a shell.
pub(super) fn quoted(text: &str) -> String {
    if !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
    {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_same_file() {
        let shown =
            ["a/b.toml", "-x", "it's $x"].map(|path| FileFlag(Some(Path::new(path))).to_string());
        assert_eq!(shown, [" -f a/b.toml", " -f ./-x", r" -f 'it'\''s $x'"]);
    }
}
