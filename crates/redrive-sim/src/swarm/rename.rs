//! Renames of the pipeline in a rolling restart, without draining.
//!
//! A rename happens just before one of the plan's own restarts, so it adds no fault, and every plan that is
//! derived from this one has it too. The processes that start afterwards take their names and the scope of
//! their ids from the topology compiler.

use std::sync::LazyLock;
use std::time::Duration;

use redrive_core::config::options::DefaultId;
use redrive_core::config::policy::Policy;

use super::{FIRST_NAME, FIRST_RECORDED_SEED, compile};
use crate::plan::{Fault, Plan, WorkerFault};
use crate::random::Random;

/// The names after the first and the second rename. Records that have one stay the same size.
const NAMES: [&str; 2] = ["ledger", "sales2"];

impl Plan {
    /// The times of the renames, in order. Uses its own random stream.
    pub fn renames(&self) -> Vec<Duration> {
        let random = &mut Random::new(self.seed ^ 0x2e_4a3e);
        let restarts = self.faults.iter().filter(|(_, fault)| ends_process(fault));
        let restarts = Vec::from_iter(restarts.map(|(at, _)| *at));
        if self.seed < FIRST_RECORDED_SEED || restarts.is_empty() {
            return Vec::new();
        }
        let count = *random.pick(&[0, 0, 0, 1, 1, NAMES.len()]);
        let mut times = Vec::from_iter((0..count).map(|_| *random.pick(&restarts)));
        times.sort();
        times
    }

    /// The name of the pipeline in a process that starts now, if it has been renamed.
    pub fn new_name_at(&self, now: Duration) -> Option<&'static str> {
        let past = self.renames().into_iter().filter(|at| *at <= now);
        past.zip(NAMES).map(|(_, name)| name).last()
    }
}

/// The policy that the compiler makes of each of [`NAMES`] with `renamed-from`.
static RENAMED: LazyLock<[Policy; 2]> =
    LazyLock::new(|| NAMES.map(|name| compile(name, &format!("renamed-from = '{FIRST_NAME}'"))));

/// Gives `policy` what depends on the name in a file with `[pipeline.NAME]` and `renamed-from`.
pub(crate) fn rename(policy: &mut Policy, name: &str) {
    let compiled = RENAMED.iter().find(|compiled| compiled.name == name);
    take_names(policy, compiled.expect("one of the names"));
}

/// Like a rename, for a file without `renamed-from`.
pub fn rename_without_line(policy: &mut Policy, name: &str) {
    take_names(policy, &compile(name, ""));
}

fn take_names(policy: &mut Policy, compiled: &Policy) {
    policy.name.clone_from(&compiled.name);
    policy.renamed_from.clone_from(&compiled.renamed_from);
    if let DefaultId::Unique { scope } | DefaultId::Content { scope, .. } = &mut policy.default_id
        && let DefaultId::Unique { scope: new } = &compiled.default_id
    {
        scope.clone_from(new);
    }
}

const fn ends_process(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Drain { .. }
            | Fault::Now {
                strike: WorkerFault::Crash(_),
                ..
            }
    )
}
