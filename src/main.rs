//! The `redrive` command.

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    #[cfg(feature = "mimalloc")]
    release_free_memory();
    redrive::run_cli()
}

/// mimalloc returns free pages to the system only after many allocations of one thread. An idle
/// process would keep the peak memory of its startup, or of its last backlog.
#[cfg(feature = "mimalloc")]
fn release_free_memory() {
    use std::thread;
    use std::time::Duration;

    // The process also works without this thread.
    let _ = thread::Builder::new()
        .name("allocator".to_owned())
        .spawn(|| {
            loop {
                thread::sleep(Duration::from_secs(1));
                mimalloc::collect(false);
            }
        });
}
