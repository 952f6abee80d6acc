//! Prints the findings of `redrive doctor`.

use std::io::{self, Write};
use std::process::ExitCode;

use serde_json::json;

use crate::cli::check::OutputFormat;
use crate::cli::output::print_json;
use crate::cli::table::escape_control;
use crate::runtime::Ended;
use redrive_ops::doctor::{Finding, Status};

/// Prints text as the findings arrive, and JSON at the end.
pub(super) struct Report<'a> {
    format: OutputFormat,
    out: &'a mut dyn Write,
    findings: Vec<Finding>,
}

impl<'a> Report<'a> {
    pub(super) fn new(format: OutputFormat, out: &'a mut dyn Write) -> Self {
        Self {
            format,
            out,
            findings: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, findings: impl IntoIterator<Item = Finding>) -> io::Result<()> {
        for finding in findings {
            if self.format == OutputFormat::Text {
                let status = finding.status.name();
                let check = finding.check.name();
                let message = escape_control(&finding.message);
                writeln!(self.out, "{status:8} {check:12} {message}")?;
                if let Some(hint) = &finding.hint {
                    writeln!(self.out, "{:21} hint: {hint}", "")?;
                }
            }
            self.findings.push(finding);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> io::Result<ExitCode> {
        let statuses = || self.findings.iter().map(|finding| finding.status);
        let failures: Vec<Ended> = statuses()
            .filter_map(|status| match status {
                Status::Failed(kind) => Some(Ended::of(kind)),
                Status::Ok | Status::Skipped | Status::Warning => None,
            })
            .collect();
        match self.format {
            OutputFormat::Text => {
                let warnings = statuses()
                    .filter(|status| *status == Status::Warning)
                    .count();
                writeln!(
                    self.out,
                    "failures: {}, warnings: {warnings}",
                    failures.len()
                )?;
            }
            OutputFormat::Json => {
                let to_json = |finding: &Finding| {
                    json!({
                        "check": finding.check.name(),
                        "status": finding.status.name(),
                        "message": finding.message,
                        "hint": finding.hint,
                    })
                };
                let findings: Vec<_> = self.findings.iter().map(to_json).collect();
                let report = json!({ "ok": failures.is_empty(), "findings": findings });
                print_json(self.out, &report)?;
            }
        }
        Ok(ExitCode::from(
            failures.into_iter().max().map_or(0, Ended::code),
        ))
    }
}
