//! Lists the project's files.

use std::fs;
use std::path::{Path, PathBuf};

/// The files under `root` as relative paths, without build output and installed packages.
pub(crate) fn files(root: &Path) -> Vec<PathBuf> {
    // Cargo does not tag `target` if `make bench` or `make soak` has created it.
    const SKIPPED: [&str; 6] = [
        "target",
        ".git",
        ".cache",
        ".venv",
        "node_modules",
        "my-kafka",
    ];
    let mut files = Vec::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let is_skipped = SKIPPED.iter().any(|name| path.ends_with(name));
            // Build directories carry this tag: https://bford.info/cachedir/
            if is_skipped || path.is_symlink() || path.join("CACHEDIR.TAG").exists() {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else {
                files.push(path.strip_prefix(root).unwrap().to_path_buf());
            }
        }
    }
    files.sort();
    files
}
