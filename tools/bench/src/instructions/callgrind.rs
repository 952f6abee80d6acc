//! Runs a program under callgrind, and reads the profile.
//!
//! The format is described in <https://valgrind.org/docs/manual/cl-format.html>.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::report::Figure::{AllocationsPerRecord, InstructionsPerRecord};
use crate::report::Run;
use crate::stage::Bench;
use crate::tool::Tool;

/// The profile from the last dump until the exit.
const LAST_DUMP: &str = "profile";
const FIRST_DUMP: &str = "profile.1";

/// The C library's functions that allocate. mimalloc overrides them.
const STANDARD: [&str; 7] = [
    "malloc",
    "calloc",
    "realloc",
    "strdup",
    "strndup",
    "aligned_alloc",
    "posix_memalign",
];

/// One run of a program.
pub(super) struct Callgrind {
    folder: TempDir,
}

impl Callgrind {
    pub(super) fn new(stage: &Bench) -> Result<Self> {
        let folder = tempfile::tempdir_in(&stage.folder).context("making a folder")?;
        Ok(Self { folder })
    }

    /// The program, counted from its call of the function whose name matches `pattern`.
    pub(super) fn after_call(&self, pattern: &str, program: &Command) -> Result<Command> {
        self.command(&format!("--dump-before={pattern}"), program)
    }

    /// The counts of [`Self::after_call`], once the program has exited.
    pub(super) fn since_call(&self, records: u32) -> Result<Run> {
        ensure!(
            self.folder.path().join(FIRST_DUMP).exists(),
            "callgrind did not find the function to count\nhint: do not strip the benchmark's symbols"
        );
        read(&self.folder.path().join(LAST_DUMP), records)
    }

    /// The program, not counted before [`Self::resume`].
    pub(super) fn paused(&self, program: &Command) -> Result<Command> {
        self.command("--instr-atstart=no", program)
    }

    pub(super) fn resume(&self) -> Result<()> {
        self.control("instrumentation on")
    }

    pub(super) fn since_resume(&self, records: u32) -> Result<Run> {
        self.control("dump")?;
        read(&self.folder.path().join(FIRST_DUMP), records)
    }

    fn command(&self, start: &str, program: &Command) -> Result<Command> {
        let profile = self.folder.path().join(LAST_DUMP);
        let variables = program.get_envs();
        let mut command = Tool::VALGRIND.command()?;
        command
            .args(["--tool=callgrind", "--quiet", "--compress-strings=no"])
            // By default, one busy thread can starve the others.
            .args(["--fair-sched=yes", start])
            .arg(format!("--callgrind-out-file={}", profile.display()))
            .arg(self.pipes())
            .arg(program.get_program())
            .args(program.get_args())
            .envs(variables.filter_map(|(name, value)| Some((name, value?))));
        Ok(command)
    }

    /// The option by which `vgdb` finds this process and no other.
    fn pipes(&self) -> String {
        format!("--vgdb-prefix={}/vgdb", self.folder.path().display())
    }

    /// Returns when the process has executed the order.
    fn control(&self, order: &str) -> Result<()> {
        let output = Tool::VGDB
            .command()?
            .arg(self.pipes())
            // redrive wakes often enough without ptrace, which containers may forbid.
            .args(["--max-invoke-ms=0", "--cmd-time-out=120"])
            .args(order.split(' '))
            .output()?;
        ensure!(output.status.success(), "`vgdb {order}` failed: {output:?}");
        Ok(())
    }
}

fn read(profile: &Path, records: u32) -> Result<Run> {
    let profile = fs::read(profile).context("reading callgrind's profile")?;
    let mut instructions = None;
    let mut allocations = 0.0;
    let mut is_in_allocator = false;
    let mut is_allocation = false;
    let number = |text: &str| text.split_whitespace().next()?.parse::<f64>().ok();
    for line in String::from_utf8_lossy(&profile).lines() {
        if let Some(caller) = line.strip_prefix("fn=") {
            is_in_allocator =
                caller.trim_start_matches('_').starts_with("mi_") || allocates(caller);
        } else if let Some(callee) = line.strip_prefix("cfn=") {
            is_allocation = !is_in_allocator && allocates(callee);
        } else if let Some(calls) = line.strip_prefix("calls=").filter(|_| is_allocation) {
            allocations += number(calls).with_context(|| format!("reading `{line}`"))?;
        } else if let Some(total) = line.strip_prefix("totals:") {
            instructions = number(total);
        }
    }
    let instructions = instructions.context("callgrind's profile has no total")?;
    let mut run = Run::from([(InstructionsPerRecord, instructions / f64::from(records))]);
    // A stripped program has no names.
    if allocations > 0.0 {
        run.insert(AllocationsPerRecord, allocations / f64::from(records));
    }
    Ok(run)
}

/// One function can have several of these names, and callgrind picks any.
fn allocates(function: &str) -> bool {
    // Parameters, a symbol version or a recursion depth may follow the name.
    let name = function.split(['(', '@', '\'']).next().unwrap_or_default();
    match name.strip_prefix("mi_") {
        // Its versions differ in their variants, such as `mi_wmalloc_small` and `mi_zalloc_aligned`.
        Some(name) => name.contains("alloc") || STANDARD.contains(&name),
        None => {
            STANDARD.contains(&name.trim_start_matches("__libc_"))
                || name.starts_with("operator new")
        }
    }
}
