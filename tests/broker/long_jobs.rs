//! Jobs that a service accepts with 202 and finishes later, while redrive is killed.
//!
//! The service finishes its jobs only when the test says so. So `max-open` is reached, and every kill
//! meets open jobs, on a machine of any speed.

mod run;
mod service;

use self::run::Run;

#[test]
fn open_jobs_survive_a_kill_and_never_exceed_max_open() {
    let mut run = Run::start(40, 16, "300ms", None);
    run.fill();
    run.restart();
    run.await_polls();
    run.assert_in_progress();
    run.finish();
}

mod soak {
    use super::*;
    use crate::size;

    #[test]
    fn thirty_thousand_jobs_under_kills_have_one_output_each_and_no_failing_state() {
        let mut run = Run::start(30_000, 10_000, "5s", None);
        for wave in 0..3 {
            // Calls are in flight, and from the second wave on, so are the outputs of the last one.
            run.await_posts(wave * 10_000 + 2_000);
            run.restart();
            run.fill();
            run.restart();
            if wave == 0 {
                run.await_polls();
                // The source must be without a commit for longer than the 60 s of `STALLED`.
                run.watch_for(65.0);
                run.assert_in_progress();
            }
            run.end_open_jobs();
        }
        run.finish();
    }

    #[test]
    fn a_hundred_thousand_open_jobs_stay_within_the_memory_budget() {
        // Too small for the values of the open jobs, 100 MB, beside the process's reserve.
        const BUDGET_MIB: u32 = 128;
        let jobs = size::either(104_000, 300_000);
        let mut run = Run::start(jobs, 100_000, "30s", Some(BUDGET_MIB));
        run.fill();
        // The next process restores all of them.
        run.restart();
        let peak_mib = run.finish();
        println!("peak RSS {peak_mib} MiB with a budget of {BUDGET_MIB} MiB");
        // The margin of docs/operations/memory.md.
        assert!(peak_mib <= BUDGET_MIB * 6 / 5, "peak RSS {peak_mib} MiB");
    }
}
