//! Enables fail point rules in a running process.
//!
//! On a slow machine, a transaction or a session can time out at any moment. A rule on an error
//! path must therefore stay disabled until the test is ready for it.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

/// Its rules have no effect before [`Self::enable`] is called, or after it is dropped.
pub(crate) struct FailPointSwitch(TempDir);

impl FailPointSwitch {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    /// Makes one rule depend on this switch.
    pub(crate) fn rule(&self, rule: &str) -> String {
        format!("{rule} if {}", self.file().display())
    }

    pub(crate) fn enable(&self) {
        fs::write(self.file(), "").expect("enable the rules");
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("enabled")
    }
}
