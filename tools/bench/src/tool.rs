//! Finds the system programs that some benchmarks need.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

/// A program, and the Debian package that has it.
#[derive(Clone, Copy)]
pub(crate) struct Tool {
    name: &'static str,
    package: &'static str,
}

impl Tool {
    pub(crate) const NGINX: Self = Self::new("nginx", "nginx-light");
    pub(crate) const VALGRIND: Self = Self::new("valgrind", "valgrind");
    pub(crate) const VGDB: Self = Self::new("vgdb", "valgrind");
    pub(crate) const WRK: Self = Self::new("wrk", "wrk");

    const fn new(name: &'static str, package: &'static str) -> Self {
        Self { name, package }
    }

    /// Looks on the PATH, and then in /usr/sbin, which only root has on it.
    pub(crate) fn command(self) -> Result<Command> {
        let Self { name, package } = self;
        let exists = |program: &&Path| {
            let probe = Command::new(program).arg("-h").output();
            !probe.is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        [Path::new(name), &Path::new("/usr/sbin").join(name)]
            .into_iter()
            .find(exists)
            .map(Command::new)
            .with_context(|| {
                format!(
                    "`{name}` is missing\nhint: install the package `{package}`, or run `scripts/setup bench`"
                )
            })
    }
}
