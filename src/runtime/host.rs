//! The name of the machine or pod that the process runs on.

/// The host name from the kernel or else the environment. Empty if neither has one.
#[expect(
    clippy::disallowed_methods,
    reason = "it stands in for --instance, and says where a worker runs"
)]
pub(crate) fn host_name() -> String {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/hostname");
    kernel
        .or_else(|_| std::env::var("HOSTNAME"))
        .unwrap_or_default()
}
